"""`pykraft conformance broker`: judges a broker of any make, whose controller pykraft is."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from pykraft.cli.common import UsageError, in_trio, say
from pykraft.cli.conformance.common import EXIT_CODES, chosen, output, run_options

if TYPE_CHECKING:
    from pykraft.conformance.broker.process import BrokerProcess
    from pykraft.conformance.case import Group

PATIENCE_S: Final = 10.0
SILENCE_S: Final = 1.0


def add_broker(parser: argparse.ArgumentParser) -> None:
    """Arguments of `broker`."""
    parser.description = (
        "Judge a broker. pykraft is its controller, starts it again and again with COMMAND, and sees how it takes what"
        " happens. In COMMAND, {properties} becomes the path of a server.properties; {node_id}, {port}, {data},"
        f" {{cluster_id}}, {{voters}} and {{host}} are what it says. {EXIT_CODES}"
    )
    parser.epilog = "example: pykraft conformance broker --run B-REG -- bin/kafka-server-start.sh {properties}"
    option = parser.add_argument
    option("command", nargs="*", metavar="COMMAND", help="starts the broker, and runs as long as it does")
    option("--mode", choices=("kraft", "zk"), default="kraft",
           help="zk: a broker of 3.4 to 3.9 in ZooKeeper mode, which migrates (default: %(default)s)")  # fmt: skip
    option("--zookeeper", metavar="HOST:PORT", help="for --mode zk: each run makes a znode there, /pykraft-…")
    option("--attach", action="store_true", help="somebody else starts and ends the broker, when asked to")
    option("--slow", action="store_true", help="run cases that wait a minute until the broker gives up, too")
    option("--stop-command", metavar="COMMAND",
           help="ends the broker in order where SIGTERM does not reach it: 'docker stop my-broker'")  # fmt: skip
    option("--folder", type=Path, metavar="DIR", help="directory for its log and data (default: a new temporary one)")
    run_options(parser, PATIENCE_S, SILENCE_S)
    parser.set_defaults(func=in_trio(judge_broker))


async def judge_broker(options: argparse.Namespace) -> int:
    """Run the cases for brokers."""
    from pykraft.conformance import broker, zk_broker
    from pykraft.conformance.broker.target import Broker, Settings
    from pykraft.conformance.judge import judge
    from pykraft.conformance.zk_broker.target import ZkBroker

    if (options.mode == "zk") != (options.zookeeper is not None):
        raise UsageError("--mode zk and --zookeeper HOST:PORT go together")
    cases: list[Group[Any]] = broker.groups() if options.mode == "kraft" else zk_broker.groups()
    kind: type[Broker] = Broker if options.mode == "kraft" else ZkBroker
    choice = chosen(options, cases)
    with _folder(options.folder) as folder:
        settings = Settings(
            _process(options, folder),
            folder,
            like_kafka=choice.like_kafka,
            patience_s=options.patience,
            silence_s=options.silence,
            zookeeper=options.zookeeper,
        )
        words = ["--attach"] if options.attach else ["--", *options.command]
        if options.stop_command is not None:
            words = ["--stop-command", options.stop_command, *words]
        if options.mode == "zk":
            words = ["--mode", "zk", "--zookeeper", options.zookeeper, *words]
        async with kind.started(settings) as target:
            return await judge(cases, target, choice, output(options), words)


def _process(options: argparse.Namespace, folder: Path) -> BrokerProcess:
    """Raises UsageError for a command that cannot know what it is to start."""
    from pykraft.conformance.broker.process import NAMES, AttachedProcess, CommandProcess

    if options.attach:
        if options.command or options.stop_command:
            raise UsageError("--attach takes no command: somebody else starts and ends the broker")
        return AttachedProcess(say, _enter)
    if not any(f"{{{name}}}" in word for name in NAMES for word in options.command):
        raise UsageError("give the command that starts the broker, such as: -- bin/kafka-server-start.sh {properties}")
    say(f"starting the broker, which logs to {folder / 'broker.log'}")
    return CommandProcess(options.command, folder, options.stop_command)


async def _enter() -> None:
    """Wait until somebody presses Enter. Raises UsageError where nobody can."""
    import trio

    if not await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True):
        raise UsageError("--attach needs somebody who answers at stdin")


@contextmanager
def _folder(given: Path | None) -> Iterator[Path]:
    if given is not None:
        given.mkdir(parents=True, exist_ok=True)
        yield given
        return
    with tempfile.TemporaryDirectory(prefix="pykraft-broker-") as temporary:
        yield Path(temporary)
