"""`pykraft migration rehearse`: migrates a local copy of a cluster's metadata."""

import argparse
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import trio

from pykraft.cli.migration.run import add_run_options, result_json
from pykraft.cli.migration.terminal import say_with_time
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, say, table
from pykraft.common.documents import read_json
from pykraft.faults.plan import check_plan
from pykraft.rehearsal.rehearse import NOT_COMPARED, real_lab, rehearse, simulated_lab
from pykraft.rehearsal.source import ZNODE_ACLS_NOT_CHECKED, load_source, read_zookeeper
from pykraft.toolkit.migration.orchestrator.decisions.steps import FINALIZED
from pykraft.toolkit.migration.orchestrator.plans.plan import read_plan
from pykraft.toolkit.migration.orchestrator.runner import Outcome
from pykraft.toolkit.migration.preflight.tree import Survey
from pykraft.zookeeper.dump import tree_from_json

TIMEOUT_S: Final = 120.0


def add_rehearse(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Rehearse a migration. Checks the plan's files and Kafka's znodes as a dry run does, copies them into a lab on"
        " this machine, migrates the lab, and compares its behaviour before and after. Only addresses, directories and"
        " what needs your keys or jars are replaced. The real ZooKeeper is only read, and no real node is contacted."
        " Prints the replaced settings, the duration of each stage, and any reason why the migration stops."
    )
    parser.epilog = (
        "examples:\n"
        "  pykraft migration rehearse PLAN.toml\n"
        "  pykraft migration rehearse PLAN.toml --dump cluster.json --release 3.9.1\n"
        "Exit code: 0 the stage is reached, 1 there are blockers or the migration stopped before it, 2 error."
    )
    parser.add_argument(
        "--dump", type=Path, metavar="FILE", help="read the output of `pykraft zk dump --raw` instead of ZooKeeper"
    )
    parser.add_argument(
        "--release",
        metavar="RELEASE",
        help="run Apache Kafka brokers and controllers of this release, 0.5 GB of memory each (default: simulated"
        " brokers and pykraft controllers)",
    )
    parser.add_argument("--pykraft", action="store_true", help="with --release: use pykraft controllers")
    parser.add_argument(
        "--like-kafka",
        action="store_true",
        help="pykraft's controllers send and write what those of Kafka 3.9 do, including their known problems. This is"
        " for test clusters only, such as the rehearsal's copy",
    )
    parser.add_argument(
        "--faults",
        type=Path,
        metavar="FILE",
        help="without --release: a TOML file of fault injection rules for the controllers",
    )
    add_run_options(parser, TIMEOUT_S, FINALIZED)
    parser.set_defaults(func=_rehearse)


def _rehearse(options: argparse.Namespace) -> int:
    if options.faults is not None and options.release is not None:
        raise UsageError("--faults works only with simulated nodes: leave out --release or --faults")
    check_plan(options.faults)
    plan = read_plan(options.plan)
    if options.dump is None:
        survey = trio.run(read_zookeeper, plan, options.plan.parent, say_with_time)
    else:
        tree = read_json(options.dump, "a raw ZooKeeper dump", partial(tree_from_json, source=str(options.dump)))
        survey = Survey(tree=tree)
    source = load_source(plan, options.plan.parent, survey)
    if options.release is None:
        lab, not_compared = simulated_lab(source, options.faults, like_kafka=options.like_kafka), [NOT_COMPARED]
    else:
        lab = real_lab(source, options.release, pykraft=options.pykraft, like_kafka=options.like_kafka)
        not_compared = []
    if options.dump is not None:
        not_compared.append(ZNODE_ACLS_NOT_CHECKED)
    result = rehearse(source, lab, options.until, say_with_time, options.timeout)
    if options.json:
        findings = msgspec.to_builtins(source.findings)
        print(result_json(result, findings=findings, replaced=source.copy.replaced, not_compared=not_compared))
    elif result.outcome is Outcome.REFUSED:
        print(f"{options.until} is not reached: fix the blockers above, or add their ids to `accept` in the plan")
    elif result.outcome is Outcome.UNFIRED_RULE:
        print(
            f"{options.until} is reached, but a fault rule never fired: correct the rule, or give it `optional = true`"
        )
    else:
        for text in not_compared:
            say(text)
        rows = [
            (name, each.restarts, round(each.seconds), round(each.seconds + each.restarts * plan.settle_s))
            for name, each in result.phases.items()
        ]
        print(table([("stage", "restarts", "seconds", f"with pauses of {plan.settle_s:g} s"), *rows], right={1, 2, 3}))
        print(f"{options.until} is {'reached' if result.reached else 'not reached: see the reason for waiting above'}")
    return DONE if result.reached else CHECK_FAILED
