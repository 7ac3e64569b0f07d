"""Kafka's own command-line tools, run by their main class."""

import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from pykraft.lab import jars
from pykraft.lab.errors import LabError
from pykraft.lab.jvm import jvm_command

TOOL_TIMEOUT_S = 120.0

TOPICS = "org.apache.kafka.tools.TopicCommand"
CONFIGS = "kafka.admin.ConfigCommand"
ACLS = "kafka.admin.AclCommand"
STORAGE = "kafka.tools.StorageTool"
DUMP_LOG = "kafka.tools.DumpLogSegments"
FEATURES = "org.apache.kafka.tools.FeatureCommand"
METADATA_QUORUM = "org.apache.kafka.tools.MetadataQuorumCommand"
METADATA_SHELL = "org.apache.kafka.shell.MetadataShell"
CONSOLE_PRODUCER = "kafka.tools.ConsoleProducer"
CONSOLE_CONSUMER = "org.apache.kafka.tools.consumer.ConsoleConsumer"

_MOVED: Final[Mapping[str, tuple[int, int]]] = {
    ACLS: (4, 0),
    CONSOLE_PRODUCER: (4, 0),
    DUMP_LOG: (4, 3),
    CONFIGS: (4, 4),
}
"""The tools that have moved to org.apache.kafka.tools, and the first release that has them there."""


def main_class(main: str, version: str) -> str:
    """Return the name that the tool class `main` has in a release such as 4.4.0."""
    major, minor, *_ = version.split(".")
    if main in _MOVED and (int(major), int(minor)) >= _MOVED[main]:
        return f"org.apache.kafka.tools.{main.rpartition('.')[2]}"
    return main


def run(
    main: str,
    *arguments: str,
    version: str = jars.DEFAULT_VERSION,
    timeout_s: float = TOOL_TIMEOUT_S,
    check: bool = True,
    stdin: str = "",
    class_path: str | None = None,
) -> str:
    """Run a tool with `stdin` as its input and return its stdout. The tool logs errors to stderr.

    `class_path` replaces the release's jars, for tools that are not in them. Raises LabError on timeout, and on a
    non-zero exit code if `check` is true. A JVM takes one to two seconds to start: for many calls use
    `pykraft.lab.admin.AdminShell`.
    """
    with tempfile.TemporaryDirectory(prefix="pykraft-tool-") as directory:
        command = jvm_command(
            version,
            Path(directory),
            main_class(main, version),
            list(arguments),
            class_path=class_path,
            log_level="ERROR",
            log_target="System.err",
        )
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=timeout_s, input=stdin, check=False)
        except subprocess.TimeoutExpired:
            raise LabError(f"{main} {' '.join(arguments)} has not ended within {timeout_s:.0f} s") from None
    if check and done.returncode:
        raise LabError(f"{main} {' '.join(arguments)} exited with code {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout
