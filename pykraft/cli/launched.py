"""`pykraft controller` as the child of a JVM that runs the jar of `pykraft lab launcher`.

Users keep that jar across upgrades, so this module's name and the following interface must not change:

- The arguments are Kafka's version, and then those of kafka-server-start.sh. The jar may instead pass the latter as
  the system properties `pykraft.argument.0`, `pykraft.argument.1` and so on.
- stdin carries the JVM's system properties, up to an empty line. Any further line requests a shutdown. The end of
  stdin means that the JVM was killed.
- stderr has the log. A message `TYPE NAME VALUE` of the logger `pykraft.gauges` sets a gauge.
- If the jar sets the system property `pykraft.kafka.loggers`, a log line's logger name may be followed by a comma and
  the name of the matching Kafka logger.
"""

import argparse
import logging
import os
import shlex
import signal
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import count, takewhile
from typing import BinaryIO, Final

import trio
from msgspec.structs import replace

from pykraft.cli import controller
from pykraft.cli.controller.settings import configure
from pykraft.cli.main import parse
from pykraft.cli.shared.common import UsageError, run, set_up_logging
from pykraft.common import collector, imports
from pykraft.config.properties import LATIN_1, Properties
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.log_lines import kafka_logger
from pykraft.lab.downloads import version_of_build
from pykraft.security.settings import JVM_PROPERTIES
from pykraft.server.kafka_defaults import as_kafka_server
from pykraft.server.settings import NodeSettings

OPTIONS_VARIABLE: Final = "PYKRAFT_OPTS"
KAFKA_LOGGERS_PROPERTY: Final = "pykraft.kafka.loggers"
"""Turns on Kafka's logger names. A stored jar of pykraft 0.5.0 does not set this property."""
GAUGE_INTERVAL_S: Final = 0.1
_ZOOKEEPER_TLS: Final = ("zookeeper.ssl.", "zookeeper.client.secure")
"""The system properties with which ZooKeeper's Java client uses TLS."""

gauge_log = logging.getLogger("pykraft.gauges")


def _run(kafka_version: str, arguments: Sequence[str]) -> int:
    # A thread that waits in a buffered stream would abort the interpreter's exit.
    from_jvm = open(sys.stdin.fileno(), "rb", buffering=0, closefd=False)  # noqa: SIM115 - open until the end
    lines = list(takewhile(bytes.strip, from_jvm))
    system_properties = Properties(b"".join(lines).decode(LATIN_1))
    threading.Thread(target=_end_with_jvm, args=[from_jvm], daemon=True).start()
    arguments = arguments or _passed_arguments(system_properties)
    options = parse(["controller", *_overrides(system_properties), *arguments, *_user_options()])
    if options.controllers is not None:
        raise UsageError(f"{OPTIONS_VARIABLE} has --controllers, but Kafka's script starts one node: remove the option")
    options.release = options.release or version_of_build(kafka_version)
    if KAFKA_LOGGERS_PROPERTY in system_properties:
        _name_kafkas_loggers()
    return controller.run(options, _configure)


def _end_with_jvm(from_jvm: BinaryIO) -> None:
    for _ in from_jvm:
        os.kill(os.getpid(), signal.SIGTERM)
    os.kill(os.getpid(), signal.SIGKILL)


def _passed_arguments(system_properties: Mapping[str, str]) -> list[str]:
    keys = (f"pykraft.argument.{index}" for index in count())
    return [system_properties[key] for key in takewhile(lambda key: key in system_properties, keys)]


def _overrides(system_properties: Mapping[str, str]) -> list[str]:
    """Convert the JVM's system properties that pykraft obeys into --override options. Raises UsageError."""
    for key in system_properties:
        if key.startswith(_ZOOKEEPER_TLS):
            raise UsageError(
                f"pykraft cannot obey -D{key}: remove it, and set zookeeper.ssl.client.enable and the other"
                " zookeeper.ssl.* settings in the controller's file"
            )
    return [f"--override={key}={system_properties[key]}" for key in JVM_PROPERTIES if key in system_properties]


def _user_options() -> list[str]:
    try:
        return shlex.split(os.environ.get(OPTIONS_VARIABLE, ""))
    except ValueError as error:
        raise UsageError(f"{OPTIONS_VARIABLE}: {error}. Quote its options as in a shell") from None


def _configure(options: argparse.Namespace, environment: Mapping[str, str]) -> tuple[ControllerConfig, NodeSettings]:
    # An image's entry script has applied the KAFKA_* variables already.
    config, settings = configure(options, environment if options.env else {})
    config, settings = as_kafka_server(config, settings, has_directory_option=options.data is not None)
    return config, replace(settings, watch_gauges=_log_gauges)


def _name_kafkas_loggers() -> None:
    """Set up logging so that log records also carry the name of the matching Kafka logger.

    Unless PYKRAFT_LOG is set, `pykraft.server` logs at DEBUG, and the parent JVM filters the lines by level.
    """
    set_up_logging()
    for handler in logging.getLogger().handlers:
        handler.addFilter(_add_kafka_logger)
    if "PYKRAFT_LOG" not in os.environ:
        logging.getLogger("pykraft.server").setLevel(logging.DEBUG)


def _add_kafka_logger(record: logging.LogRecord) -> bool:
    if (kafkas := kafka_logger(record.name, record.levelno)) is not None:
        record.name = f"{record.name},{kafkas}"
    return True


async def _log_gauges(read: Callable[[], Mapping[str, Mapping[str, object]]]) -> None:
    gauge_log.setLevel(logging.INFO)
    logged: set[str] = set()
    while True:
        lines = {f"{type_} {name} {value}" for type_, gauges in read().items() for name, value in gauges.items()}
        for line in lines - logged:
            gauge_log.info("%s", line)
        logged = lines
        await trio.sleep(GAUGE_INTERVAL_S)


if __name__ == "__main__":
    imports.defer_all()
    collector.own_process()
    sys.exit(run("controller", partial(_run, sys.argv[1], sys.argv[2:])))
