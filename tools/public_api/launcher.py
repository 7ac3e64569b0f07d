"""Lists the interface that the launcher jar depends on: the Python module, its arguments, stdin and log lines.

Users keep the jar across upgrades. This module imitates the jars of 0.5.0 and 0.6.0, so it needs no Java.
"""

from __future__ import annotations

import re
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import chdir, contextmanager
from pathlib import Path
from typing import IO, Final
from unittest.mock import patch

from tools.public_api import Listing, commands
from tools.public_api.members import find
from tools.public_api.outputs import printed
from tools.public_api.samples import CLUSTER_ID, TIMEOUT_S, checkout_environment

MODULE: Final = "pykraft.cli.launched"
ARGUMENTS: Final = ("controller.properties", "--override", "log.dirs=data")
LOG_LINE: Final = re.compile(r"\[[^]]*] [A-Z]+ (?P<message>.*) \((?P<logger>\S+)\)")
GAUGE: Final = re.compile(r"\S+ (current-state \S+|\S+-(rate|avg|total) (nan|[-+.e\d]+)|\S+ -?\d+)")
"""Matches the gauge log messages whose value the launcher jar can parse."""
PROPERTIES: Final = """\
process.roles=controller
node.id=1
controller.listener.names=CONTROLLER
listeners=CONTROLLER://127.0.0.1:{port}
controller.quorum.voters=1@127.0.0.1:{port}
log.dirs=overridden
"""


def listing() -> Listing:
    if "pykraft lab launcher" not in commands.listing():
        return {}
    from pykraft.testing import controller

    with tempfile.TemporaryDirectory() as directory, chdir(directory):
        with controller(data_directory="data", cluster_id=CLUSTER_ID) as formatted:
            Path("controller.properties").write_text(PROPERTIES.format(port=formatted.address.rpartition(":")[2]))
        with patch("pykraft.cli.lab.write_launcher"):
            found = printed(("lab launcher", "pykraft.jar"))
        if find("pykraft.controller.log_lines") is not None:
            found |= _with_kafkas_loggers() | _log_lines() | _defaults()
        return found | _until_shutdown() | _until_jvm_is_killed() | _with_system_property()


def _until_shutdown() -> Listing:
    with _launched(options="--journal 'the journal'") as (process, stdin, log):
        gauges = _gauge_messages(log)
        messages = list(_until_loaded(gauges))
        print(file=stdin, flush=True)
        messages += gauges
        code = process.wait()
    unreadable = sorted({message for message in messages if not GAUGE.fullmatch(message)})
    return {f"gauge {message.rpartition(' ')[0]}": "" for message in messages} | {
        "gauges that the jar cannot convert": f"= {unreadable}",
        f"{MODULE} VERSION FILE --override: exit code after an empty line": f"= {code}",
        "variable PYKRAFT_OPTS is obeyed": f"= {Path('the journal').exists()}",
    }


def _until_jvm_is_killed() -> Listing:
    with _launched() as (process, stdin, log):
        list(_until_loaded(_gauge_messages(log)))
        stdin.close()
        return {f"{MODULE}: exit code after the end of stdin": f"= {process.wait(TIMEOUT_S / 2)}"}


def _with_system_property() -> Listing:
    with _launched(system_properties="zookeeper.client.secure=true\n") as (process, _, log):
        list(log)
        return {f"{MODULE}: exit code if stdin has a system property that is refused": f"= {process.wait()}"}


def _with_kafkas_loggers() -> Listing:
    """Start the controller with pykraft.kafka.loggers=true, and list which logger writes `Kafka Server started`."""
    passed = "".join(f"pykraft.argument.{index}={word}\n" for index, word in enumerate(ARGUMENTS))
    with _launched(system_properties=f"pykraft.kafka.loggers=true\n{passed}", arguments=()) as (_, _, log):
        line = next(line for line in log if "Kafka Server started" in line)
    return {f"{MODULE} with pykraft.argument.N and pykraft.kafka.loggers: end of a line": f"= {line.split()[-1]}"}


def _log_lines() -> Listing:
    tables = find("pykraft.controller.log_lines")
    lines = {f"log line {re.sub('{.*?}', 'VALUE', line.words)}": f"= {line.logger}" for line in tables.LogLine}
    return lines | {f"logger {own}": f"= {kafkas}" for own, kafkas in tables.KAFKA_LOGGERS.items()}


def _defaults() -> Listing:
    """List the default settings that the launcher uses for an empty properties file.

    No controller is started, because it would need the fixed default port.
    """
    config, _ = find(f"{MODULE}:_configure")(find("pykraft.cli.main:parse")(["controller", "--data", "data"]), {})
    settings = find("pykraft.controller.configs.controller_config:SETTINGS")
    values = {key: getattr(config, key.replace(".", "_"), None) for key in settings}
    values["log.dir"] = str(find("pykraft.server.kafka_defaults:KAFKA_DIRECTORY"))
    return {f"default of {key}": f"= {value}" for key, value in values.items() if isinstance(value, int | str)}


@contextmanager
def _launched(
    options: str = "", system_properties: str = "", arguments: Sequence[str] = ARGUMENTS
) -> Iterator[tuple[subprocess.Popen[str], IO[str], Iterator[str]]]:
    """Start the controller as the jar does. Yields its process, its stdin and the lines of its log."""
    with subprocess.Popen(
        [sys.executable, "-P", "-m", MODULE, "3.9.1", *arguments],
        env=checkout_environment() | {"PYKRAFT_OPTS": options, "PYKRAFT_LOG": "INFO"},
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdin is not None
        assert process.stderr is not None
        watchdog = threading.Timer(TIMEOUT_S, process.kill)
        watchdog.start()
        try:
            print(f"#A date\njava.version=17\n{system_properties}", file=process.stdin, flush=True)
            yield process, process.stdin, process.stderr
        finally:
            watchdog.cancel()
            process.kill()


def _gauge_messages(lines: Iterable[str]) -> Iterator[str]:
    for line in lines:
        parts = LOG_LINE.fullmatch(line.rstrip("\n"))
        if parts and parts["logger"] == "pykraft.gauges":
            yield parts["message"]
        else:
            print(line, end="", file=sys.stderr)


def _until_loaded(messages: Iterable[str]) -> Iterator[str]:
    for message in messages:
        yield message
        if message.startswith("KafkaController ZkMigrationState "):
            return
    raise AssertionError(f"{MODULE} has ended without gauges of its metadata")
