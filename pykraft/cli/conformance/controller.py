"""`pykraft conformance controller`: tests a running KRaft controller."""

import argparse
import sys
from dataclasses import replace
from functools import partial

import trio

from pykraft.cli.conformance.common import (
    EXIT_CODES,
    add_run_options,
    changed,
    given,
    interruptible,
    seconds,
    selection,
)
from pykraft.cli.shared.cluster_common import addresses
from pykraft.cli.shared.common import client_security, command_config_option
from pykraft.conformance.controller import groups
from pykraft.conformance.controller.histories.cases import FAILOVER_CASE
from pykraft.conformance.controller.instruments import examine
from pykraft.conformance.controller.target import (
    HISTORY_SEED,
    QUIET_PERIOD_S,
    RESPONSE_TIMEOUT_S,
    SESSION_S,
    Controller,
    Settings,
)
from pykraft.conformance.suite import Output, run_suite
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper


def add_controller(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `controller`."""
    parser.description = (
        "Test a running KRaft controller by sending it the requests of brokers, clients and other controllers. The"
        " cases register brokers and create topics, and remove them afterwards. Some send malformed frames, so use a"
        " test cluster."
    )
    example = "pykraft conformance controller --bootstrap-controller 127.0.0.1:9093 --case C-REG"
    parser.epilog = f"example: {example}\n{EXIT_CODES}"
    option = parser.add_argument
    option(
        "--bootstrap-controller",
        required=True,
        type=addresses,
        metavar="HOST:PORT,…",
        help="controllers of the quorum; list several to test the followers too",
    )
    option(
        "--bootstrap-server",
        type=addresses,
        metavar="HOST:PORT,…",
        help="a broker of the cluster: topics are created through it, and it gets the admin requests that the"
        " controller's listener does not offer",
    )
    option(
        "--allow-brokers",
        action="store_true",
        help="run although the cluster has running brokers, which --bootstrap-server also allows; a partition that"
        " another client creates during the run may then never get a leader",
    )
    command_config_option(parser)
    option("--cluster-id", metavar="ID", help="the cluster id; needed before 3.7, where controllers do not report it")
    option("--disruptive", action="store_true", help="also run the cases that force a quorum election")
    option(
        "--hostile", action="store_true", help="also run the cases that may crash the controller; test clusters only"
    )
    option(
        "--session-timeout",
        type=seconds,
        default=SESSION_S,
        metavar="SECONDS",
        help="broker.session.timeout.ms of a controller before 3.7 (default: %(default)g)",
    )
    option(
        "--seed",
        type=int,
        metavar="NUMBER",
        help=f"seed of the generated histories, C-GEN; another seed sends other requests (default: {HISTORY_SEED})",
    )
    option(
        "--restart-command",
        metavar="COMMAND",
        help="shell command that kills and restarts the leader; adds the durability case",
    )
    option(
        "--zookeeper",
        metavar="HOST:PORT",
        help="the empty ZooKeeper that the controller (3.4 to 3.9) is configured to migrate from; adds the"
        " migration cases, which write to it and allow every user all operations on the cluster while they run."
        " Both keep the migrated cluster and its brokers, so discard them afterwards (use with --case C-MIG and"
        " --disruptive)",
    )
    add_run_options(parser, "C-REG", RESPONSE_TIMEOUT_S, QUIET_PERIOD_S)
    parser.set_defaults(func=interruptible("controller", _test_controller))


async def _test_controller(options: argparse.Namespace, results: Output) -> int:
    selected = selection(options, groups())
    settings = Settings(
        options.bootstrap_controller,
        brokers=options.bootstrap_server or (),
        allows_brokers=options.allow_brokers,
        cluster_id=options.cluster_id,
        release=selected.release,
        timeout_s=options.timeout,
        quiet_s=options.quiet_period,
        session_s=options.session_timeout,
        restart=options.restart_command
        and partial(trio.run_process, options.restart_command, shell=True, stdout=sys.stderr),
        security=client_security(options),
        zookeeper=options.zookeeper and partial(open_zookeeper, ZooKeeperConfig(connect=options.zookeeper)),
        is_selected=selected.allows,
        history_seed=HISTORY_SEED if options.seed is None else options.seed,
        # --case does not matter, because a failure of any case may need the failover to recur.
        histories_fail_over=replace(selected, run=()).allows(FAILOVER_CASE),
        show_progress=results.status.show,
    )
    flags = (
        "--bootstrap-controller",
        "--bootstrap-server",
        "--command-config",
        "--cluster-id",
        "--restart-command",
        "--zookeeper",
        "--seed",
    )
    waits = {"--timeout": RESPONSE_TIMEOUT_S, "--quiet-period": QUIET_PERIOD_S, "--session-timeout": SESSION_S}
    arguments = [*given(options, *flags), *changed(options, waits), *["--allow-brokers"] * options.allow_brokers]
    return await run_suite(groups(), await Controller.find(settings), selected, results, arguments, examine)
