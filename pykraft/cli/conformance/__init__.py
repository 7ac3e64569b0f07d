"""`pykraft conformance`: judges controllers and brokers of any make."""

from __future__ import annotations

import argparse
import sys
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from pykraft.cli.common import DONE, add_subcommands, client_security, command_config_option, in_trio, json_option
from pykraft.cli.conformance.common import EXIT_CODES, chosen, output, run_options

if TYPE_CHECKING:
    from pykraft.conformance.case import Group

PATIENCE_S: Final = 5.0
SILENCE_S: Final = 0.3
SUBCOMMANDS: Final = {
    "controller": ("conformance", "judge a KRaft controller over the wire"),
    "broker": ("conformance.broker", "judge a broker, with pykraft as its controller"),
    "list": ("conformance", "print the cases"),
    "matrix": ("conformance.reports", "show several reports as one table"),
    "replay": ("conformance.reports", "send again what was sent in a case"),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Arguments of `conformance`."""
    parser.description = "Judge a controller or a broker: does it do what Kafka's brokers and controllers rely on?"
    parser.epilog = "example: pykraft conformance controller --bootstrap-controller 127.0.0.1:9093"
    add_subcommands(parser, SUBCOMMANDS)


def add_controller(parser: argparse.ArgumentParser) -> None:
    """Arguments of `controller`."""
    parser.description = (
        "Judge a KRaft controller. It is asked as brokers ask it; brokers and topics that this takes are removed at the"
        f" end. {EXIT_CODES}"
    )
    parser.epilog = "example: pykraft conformance controller --bootstrap-controller 127.0.0.1:9093 --run C-REG"
    option = parser.add_argument
    option("--bootstrap-controller", required=True, metavar="HOST:PORT[,…]", help="controllers of the quorum")
    command_config_option(parser)
    option("--cluster-id", metavar="ID", help="needed for controllers before 3.7, which do not say it")
    option("--disruptive", action="store_true", help="run cases that depose the leader, too")
    option("--hostile", action="store_true", help="run cases that may end the process, too: never where it is needed")
    option("--session-timeout", type=float, default=9.0, metavar="S",
           help="broker.session.timeout.ms, which controllers before 3.7 do not say (default: 9)")  # fmt: skip
    option("--restart-command", metavar="COMMAND",
           help="kills the leader and starts it again: what was answered has to be there")  # fmt: skip
    option("--zookeeper", metavar="HOST:PORT",
           help="an empty ZooKeeper, from which the controller is to migrate (3.4 to 3.9): it is filled")  # fmt: skip
    run_options(parser, PATIENCE_S, SILENCE_S)
    parser.set_defaults(func=in_trio(judge_controller))


def add_list(parser: argparse.ArgumentParser) -> None:
    """Arguments of `list`."""
    parser.epilog = "example: pykraft conformance list"
    json_option(parser, "print a JSON object for each")
    parser.set_defaults(func=show_list)


def show_list(options: argparse.Namespace) -> int:
    """Print the cases."""
    import msgspec

    from pykraft.conformance import broker, controller, zk_broker

    groups: list[Group[Any]] = [*controller.groups(), *broker.groups(), *zk_broker.groups()]
    for group in groups:
        for case in group:
            facts = {"id": case.id, "level": case.level, "title": case.title, "source": case.source}
            print(msgspec.json.encode(facts).decode() if options.json else f"{case.id:<9} {case.level:<6} {case.title}")
    return DONE


async def judge_controller(options: argparse.Namespace) -> int:
    """Run the cases for controllers."""
    import trio

    from pykraft.conformance.controller import groups
    from pykraft.conformance.controller.target import Controller, Settings
    from pykraft.conformance.judge import judge
    from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper

    cases = groups()
    choice = chosen(options, cases)
    settings = Settings(
        options.bootstrap_controller.split(","),
        cluster_id=options.cluster_id,
        like_kafka=choice.like_kafka,
        patience_s=options.patience,
        silence_s=options.silence,
        session_s=options.session_timeout,
        restart=options.restart_command
        and partial(trio.run_process, options.restart_command, shell=True, stdout=sys.stderr),
        security=client_security(options),
        zookeeper=options.zookeeper and partial(open_zookeeper, ZooKeeperConfig(connect=options.zookeeper)),
    )
    words = ["--bootstrap-controller", options.bootstrap_controller]
    if options.command_config is not None:
        words += ["--command-config", str(options.command_config)]
    if options.cluster_id is not None:
        words += ["--cluster-id", options.cluster_id]
    if options.restart_command is not None:
        words += ["--restart-command", options.restart_command]
    if options.zookeeper is not None:
        words += ["--zookeeper", options.zookeeper]
    return await judge(cases, await Controller.find(settings), choice, output(options), words)
