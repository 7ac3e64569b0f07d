"""`pykraft conformance broker`: tests a broker, with pykraft as its controller."""

import argparse
import logging
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from pykraft.broker.mode import BROKER_MODES, is_zookeeper_mode
from pykraft.cli.conformance.common import EXIT_CODES, add_run_options, changed, given, interruptible, selection
from pykraft.cli.shared.common import UsageError, say
from pykraft.common.wording import listed
from pykraft.conformance import broker, zk_broker
from pykraft.conformance.broker.process import NAMES, AttachedProcess, BrokerProcess, CommandProcess
from pykraft.conformance.broker.target import QUIET_PERIOD_S, RESPONSE_TIMEOUT_S, Broker, Settings
from pykraft.conformance.case import Group
from pykraft.conformance.suite import Output, run_suite
from pykraft.conformance.zk_broker.target import ZkBroker


def add_broker(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `broker`."""
    parser.description = (
        "Test a broker. pykraft acts as the controller, starts and restarts the broker with COMMAND, injects faults and"
        " checks the broker's requests and responses. In COMMAND, {properties} becomes the path of a generated"
        " server.properties, and {node_id}, {host}, {port}, {data}, {cluster_id} and {voters} become single values of"
        " that configuration."
    )
    example = "pykraft conformance broker --case B-REG -- bin/kafka-server-start.sh {properties}"
    parser.epilog = f"example: {example}\n{EXIT_CODES}"
    option = parser.add_argument
    option("command", nargs="*", metavar="COMMAND", help="the command that runs the broker in the foreground")
    option(
        "--mode",
        choices=BROKER_MODES,
        default="kraft",
        help="zk or zookeeper: migrate and test a ZooKeeper-mode broker of 3.4 to 3.9 (default: kraft)",
    )
    option("--zookeeper", metavar="HOST:PORT", help="the ZooKeeper for --mode zk; each run leaves a chroot /pykraft-…")
    option("--attach", action="store_true", help="no COMMAND: you start and stop the broker when prompted")
    option("--slow", action="store_true", help="also run the cases that wait a minute for a timeout of the broker")
    option(
        "--stop-command",
        metavar="COMMAND",
        help="shuts the broker down where SIGTERM does not reach it, such as 'docker stop my-broker'",
    )
    option("--data", type=Path, metavar="DIR", help="directory for the broker's output and data (default: temporary)")
    add_run_options(parser, "B-REG", RESPONSE_TIMEOUT_S, QUIET_PERIOD_S)
    parser.set_defaults(func=interruptible("broker", _test_broker))


async def _test_broker(options: argparse.Namespace, results: Output) -> int:
    if is_zookeeper_mode(options.mode) != (options.zookeeper is not None):
        raise UsageError("--mode zk and --zookeeper HOST:PORT must be given together")
    if is_zookeeper_mode(options.mode):
        return await _run(options, results, ZkBroker, zk_broker.groups(), given(options, "--mode", "--zookeeper"))
    return await _run(options, results, Broker, broker.groups(), [])


async def _run[B: Broker](
    options: argparse.Namespace, results: Output, kind: type[B], groups: Sequence[Group[B]], mode: list[str]
) -> int:
    selected = selection(options, groups)
    # The controller and the peer brokers would warn of the faults that the cases inject, which reads like a finding.
    logging.getLogger("pykraft").setLevel(logging.ERROR)
    logging.getLogger("pykraft.conformance").setLevel(logging.WARNING)
    start = ["--attach"] if options.attach else ["--", *options.command]
    with nullcontext(options.data) if options.data else TemporaryDirectory(prefix="pykraft-broker-") as name:
        directory = Path(name)
        await trio.Path(directory).mkdir(parents=True, exist_ok=True)
        settings = Settings(
            _process(options, directory),
            directory,
            selected.release,
            options.timeout,
            options.quiet_period,
            zookeeper=options.zookeeper,
        )
        async with kind.started(settings) as target:
            waits = changed(options, {"--timeout": RESPONSE_TIMEOUT_S, "--quiet-period": QUIET_PERIOD_S})
            arguments = [*mode, *given(options, "--stop-command"), *waits, *start]
            return await run_suite(groups, target, selected, results, arguments)


def _process(options: argparse.Namespace, directory: Path) -> BrokerProcess:
    """Return the object that starts and stops the broker under test, by its command or by prompting the user.

    Raises UsageError if --attach is combined with a command, or if the start command lacks a placeholder such as
    `{properties}`, through which the broker learns the controller's address.
    """
    if options.attach:
        if options.command or options.stop_command:
            raise UsageError("--attach takes neither COMMAND nor --stop-command: you start and stop the broker")
        return AttachedProcess(say, _wait_for_enter)
    if not options.command:
        raise UsageError("give the command that starts the broker, such as: -- bin/kafka-server-start.sh {properties}")
    placeholders = [f"{{{name}}}" for name in NAMES]
    if not any(each in word for each in placeholders for word in options.command):
        raise UsageError(
            f"the arguments of {options.command[0]} have no placeholder, so the broker cannot learn the controller's"
            f" address: pass it {{properties}} or {{voters}}. The placeholders are {listed(placeholders)}"
        )
    say(f"starting the broker, which logs to {directory / 'broker.log'}")
    return CommandProcess(options.command, directory, options.stop_command)


async def _wait_for_enter() -> None:
    if not await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True):
        raise UsageError("--attach waits for Enter, but stdin is closed: run it in a terminal")
