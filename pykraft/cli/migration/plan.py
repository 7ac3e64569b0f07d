"""`pykraft migration plan`: writes a migration plan and the controllers' files for a cluster."""

import argparse
import json
import re
import shlex
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.cli.shared.cluster_common import zookeeper, zookeeper_option
from pykraft.cli.shared.common import DONE, in_trio, json_option
from pykraft.common.address import PORT_MAX, HostPort
from pykraft.config.properties import Properties
from pykraft.toolkit.migration.orchestrator.plans.controller_files import LOG_DIRECTORY, Quorum
from pykraft.toolkit.migration.orchestrator.plans.format_command import LAST_RELEASE
from pykraft.toolkit.migration.orchestrator.plans.new_plan import PlanRequest, backups_of, existing_copies, write_plan
from pykraft.toolkit.migration.orchestrator.plans.plan import read_plan
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.progress.status_facts import BROKER_TIMEOUT_S
from pykraft.toolkit.migration.progress.zk_survey import (
    dynamic_configs,
    granted_sessions,
    moved_brokers,
    read_cluster_id,
    registered_brokers,
)
from pykraft.transport import NODE_ID_MAX

CONTROLLER_PORT: Final = 9093
_VOTER: Final = re.compile(r"(\d{1,10})@((?:[\w.-]+@)?([\w.-]+|\[[0-9a-fA-F:.]+\]))(?::(\d{1,5}))?", re.ASCII)


class _Voter(NamedTuple):
    """A planned controller: the `[user@]host` for the plan's ssh commands, and the address of its listener."""

    host: str
    address: HostPort


def add_plan(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Write a plan for `pykraft migration run`, with the brokers that are registered in ZooKeeper. With the brokers'"
        " files, also write a complete file for each controller, so that the cluster behaves as before. The files go to"
        " nodes/ next to the plan, readable only for you; no file is overwritten. The plan's commands assume ssh and"
        " systemd: edit them for your hosts.\n"
        "To roll back a migration by hand, give the present file of every broker and controller. Each broker's settings"
        " for ZooKeeper mode must lie beside its file, under the same name plus .before-migration."
    )
    parser.epilog = (
        "example: pykraft migration plan PLAN.toml --zookeeper zk:2181 --voters 3000@c1,3001@c2,3002@c3"
        " --properties b1.properties b2.properties b3.properties\n"
        "Exit code: 0 written, 2 error."
    )
    parser.add_argument("plan", type=Path, metavar="PLAN.toml", help="the file to create")
    zookeeper_option(parser, required=True)
    parser.add_argument(
        "--voters",
        type=_voters,
        required=True,
        metavar="ID@HOST[:PORT],…",
        help=f"the KRaft controllers (default port: {CONTROLLER_PORT})",
    )
    parser.add_argument(
        "--properties",
        type=Path,
        nargs="+",
        default=[],
        action="extend",
        metavar="FILE",
        help="the server.properties of every broker (default: the files nodes/broker-ID.properties, if they exist)",
    )
    parser.add_argument(
        "--quorum",
        choices=("static", "dynamic"),
        default="static",
        help="a dynamic quorum can change its voters later, and needs Kafka 3.9 (default: %(default)s)",
    )
    parser.add_argument(
        "--log-dir",
        default=LOG_DIRECTORY,
        metavar="DIR",
        help="the controllers' data directory, which no other node may use; {id} is replaced (default: %(default)s)",
    )
    parser.add_argument(
        "--release",
        metavar="RELEASE",
        help=f"the brokers' release, if their files have no inter.broker.protocol.version (default: {LAST_RELEASE})",
    )
    json_option(parser)
    parser.set_defaults(func=in_trio(_plan))


def _voters(text: str) -> dict[int, _Voter]:
    voters = {}
    for entry in text.split(","):
        match = _VOTER.fullmatch(entry.strip())
        port = 0 if match is None else int(match[4] or CONTROLLER_PORT)
        if match is None or not 0 < port <= PORT_MAX:
            raise argparse.ArgumentTypeError(f"{text!r} is not ID@HOST[:PORT],…, such as 3000@c1,3001@c2,3002@c3")
        if int(match[1]) > NODE_ID_MAX:
            raise argparse.ArgumentTypeError(f"{text!r} has the id {match[1]}: the highest node.id is {NODE_ID_MAX}")
        if int(match[1]) in voters:
            raise argparse.ArgumentTypeError(f"{text!r} has {match[1]} twice: each controller needs its own id")
        voters[int(match[1])] = _Voter(match[2], HostPort(match[3].strip("[]"), port))
    return voters


async def _plan(options: argparse.Namespace) -> int:
    broker_files = {str(path): Properties.read(path) for path in options.properties}
    async with zookeeper(options) as port:
        facts = SurveyedCluster(brokers=await registered_brokers(port), cluster_id=await read_cluster_id(port))
        moved = await moved_brokers(port, BROKER_TIMEOUT_S)
        broker_files = broker_files or existing_copies(options.plan, {*facts.brokers, *(moved or ())})
        facts.broker_configs = await dynamic_configs(port)
        facts.granted_ms = await granted_sessions(port, broker_files.values())
    voters: dict[int, _Voter] = options.voters
    request = PlanRequest(
        zookeeper=options.zookeeper,
        hosts={node_id: voter.host for node_id, voter in voters.items()},
        quorum=Quorum(
            {id_: each.address for id_, each in voters.items()}, options.quorum == "dynamic", options.log_dir
        ),
        broker_files=broker_files,
        backups=backups_of(broker_files),
        moved=moved,
        release=options.release,
        zk_tls_config_file=None if options.zk_tls_config_file is None else str(options.zk_tls_config_file.absolute()),
    )
    files, notes = write_plan(options.plan, request, facts)
    brokers = sorted(read_plan(options.plan).brokers.hosts)
    if options.json:
        ids = {"brokers": brokers, "controllers": sorted(voters)}
        print(json.dumps({"plan": str(options.plan), **ids, "files": list(map(str, files)), "notes": notes}))
    else:
        print(f"{options.plan} has {len(brokers)} brokers and {len(voters)} controllers.")
        for line in (*(f"Wrote {path}." for path in files), *notes):
            print(line)
        quoted = shlex.quote(str(options.plan))
        print(f"Edit the plan's commands, then run `pykraft migration run {quoted} --until finalized --dry-run`.")
        if moved:
            print(f"To go back instead, run `pykraft migration rollback {quoted} --dry-run`.")
    return DONE
