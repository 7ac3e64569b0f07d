"""`pykraft migration status` and `wait`: show the stages of a migration, and wait for one."""

import argparse
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import msgspec

from pykraft.cli.shared.argument_types import seconds
from pykraft.cli.shared.cluster_common import (
    accept_option,
    check_security_files,
    image_options,
    node_ids,
    zookeeper,
    zookeeper_option,
)
from pykraft.cli.shared.common import CANNOT_RUN, CHECK_FAILED, DONE, client_security, in_trio, json_option, say
from pykraft.toolkit.migration.findings import Acceptances, Severity, shortened
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.progress.status import (
    STANDSTILL_S,
    StageName,
    StatusFacts,
    broker_ids,
    metrics,
    stages,
    verdict,
)
from pykraft.toolkit.migration.progress.status_facts import WRITE_IN_FLIGHT_S
from pykraft.toolkit.migration.progress.waiting import ReadFacts, wait_for_stage
from pykraft.toolkit.migration.status_reader import status_reader
from pykraft.toolkit.migration.tasks import background_tasks, keep_open
from pykraft.zookeeper.port import ZooKeeperPort

WAIT_TIMEOUT_S: Final = 600.0
STAGES: Final = tuple(map(str, StageName))
IF_UNKNOWN: Final = ": give --zookeeper"


def _add_shared(parser: argparse.ArgumentParser) -> None:
    image_options(parser, data=False)
    zookeeper_option(parser, required=False)
    parser.add_argument(
        "--broker-list", type=node_ids, default=frozenset(), metavar="ID,…", help="brokers that must be registered"
    )
    parser.add_argument(
        "--max-lag",
        type=int,
        default=0,
        metavar="RECORDS",
        help="report dual-write as blocked only if ZooKeeper lags the metadata log by more records. A write that"
        f" arrives within {WRITE_IN_FLIGHT_S:g} s is no lag. Any lag blocks the stage once nothing was written for"
        f" {STANDSTILL_S:g} s (default: %(default)s)",
    )
    accept_option(parser)
    json_option(parser)


def add_status(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        f"Show the state of every stage of a migration, with the reason. The stages are {', '.join(STAGES)}.\n"
        "A stage is done, waiting (for an earlier stage or for you), blocked (something must be fixed) or unknown.\n"
        "During dual write, the command compares all znodes with the metadata log, which finds a write that the"
        " controller has dropped. It checks that the brokers get the controller's metadata, with the login in"
        " --command-config. It also searches the log for deleted topics and users that make a restart of Kafka's"
        " nodes harmful.\n"
        "The migration is blocked if any stage is. Once it is finalized, only an unfenced broker in ZooKeeper mode"
        " blocks it: it stays complete with a fenced broker, a lagging voter or a reassignment."
    )
    parser.epilog = (
        "example: pykraft migration status --bootstrap-controller localhost:9093 --zookeeper localhost:2181 --json\n"
        "Exit code: 0 on track or complete, 1 blocked, 2 a stage is unknown, or an error."
    )
    _add_shared(parser)
    parser.set_defaults(func=in_trio(_status))


def add_wait(parser: argparse.ArgumentParser) -> None:
    parser.description = "Wait until a stage is done. Prints the reason for waiting to stderr whenever it changes."
    parser.epilog = (
        "example: pykraft migration wait --until dual-write --bootstrap-controller localhost:9093 --zookeeper"
        " localhost:2181\n"
        "Exit code: 0 done, 1 timed out, 2 error."
    )
    parser.add_argument("--until", required=True, choices=STAGES, metavar="STAGE", help=" | ".join(STAGES))
    parser.add_argument(
        "--timeout",
        type=seconds,
        default=WAIT_TIMEOUT_S,
        metavar="SECONDS",
        help="wait at most this long (default: %(default)g)",
    )
    _add_shared(parser)
    parser.set_defaults(func=in_trio(_wait))


async def _status(options: argparse.Namespace) -> int:
    async with _reader(options) as read:
        facts = await read(say)
        found = stages(facts, IF_UNKNOWN)
    if options.json:
        print(_json(facts))
    else:
        for stage in found:
            print(f"{stage.stage:<14} {stage.state.upper():<8} {stage.detail}")
            for step in stage.steps:
                print(f"{'':<24}{step}")
        for text in shortened(each for each in facts.hazards if each.severity is not Severity.BLOCKER):
            print(text)
        print(verdict(found))
    return {"blocked": CHECK_FAILED, "unknown": CANNOT_RUN}.get(verdict(found), DONE)


async def _wait(options: argparse.Namespace) -> int:
    check_security_files(options)
    async with _reader(options) as read:
        facts, detail = await wait_for_stage(
            read, options.until, options.timeout, say, IF_UNKNOWN, judges_all_stages=options.json
        )
        if facts is None:
            say(f"{options.until} was not done within {options.timeout:g} s: {detail}")
            return CHECK_FAILED
        for text in shortened(each for each in facts.hazards if each.severity is not Severity.ACCEPTED):
            say(text)
        print(_json(facts) if options.json else f"{options.until}: {detail}")
        return DONE


@asynccontextmanager
async def _reader(options: argparse.Namespace) -> AsyncIterator[ReadFacts]:
    """Yield a function that reads the migration's status.

    It reuses one ZooKeeper session, since each new session may first try a server that does not respond. At the
    end it warns of each accepted id that has matched nothing.
    """
    log = LeadersLog(options.bootstrap_controller, client_security(options))
    port: ZooKeeperPort | None = None
    acceptances = Acceptances(options.accept)

    async def session() -> ZooKeeperPort | None:
        nonlocal port
        if port is None and options.zookeeper is not None:
            port = await nursery.start(keep_open, zookeeper(options))
        return port

    async with background_tasks() as nursery:
        yield status_reader(log, session, acceptances, say, expected=options.broker_list, lag_max=options.max_lag)
    for finding in acceptances.unmatched():
        say(str(finding))


def _json(facts: StatusFacts) -> str:
    found = stages(facts, IF_UNKNOWN)
    image, stored = facts.image, None if facts.zookeeper is None else facts.zookeeper.migration
    return json.dumps(
        {
            "verdict": verdict(found),
            "zk_migration_state": image.zk_migration_state.name,
            "metadata_version": image.metadata_version.text,
            "leader_id": facts.leader_id,
            "log_offset": image.offset,
            "voter_lags": {str(voter): lag for voter, lag in facts.voters.items()},
            "brokers": {"zk": broker_ids(image, zk=True), "kraft": broker_ids(image, zk=False)},
            "zookeeper_offset": None if stored is None else stored.kraft_metadata_offset,
            "dual_write_lag": None if stored is None else facts.unwritten,
            "metrics": metrics(facts),
            "stages": msgspec.to_builtins(found),
            "findings": msgspec.to_builtins(facts.hazards),
        },
        indent=1,
    )
