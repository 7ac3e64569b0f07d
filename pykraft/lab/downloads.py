"""Finds the unpacked Kafka downloads that `$PYKRAFT_KAFKA_HOME` names. Their jars are used in place, without Maven."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from pykraft.lab.errors import LabError

VARIABLE: Final = "PYKRAFT_KAFKA_HOME"
_CORE_JAR: Final = re.compile(r"kafka_2\.\d+-(\d+\.\d+\.\d+)\.jar")


def downloads() -> dict[str, Path]:
    """Return the `libs` directory of each download by its Kafka version; of equal versions, the first.

    Raises LabError for an entry that is not a binary download of Kafka.
    """
    found: dict[str, Path] = {}
    for entry in filter(None, os.environ.get(VARIABLE, "").split(os.pathsep)):
        home = Path(os.path.expanduser(entry)).absolute()
        found.setdefault(_version(home), home / "libs")
    return found


def _version(home: Path) -> str:
    if home.is_file():
        raise LabError(f"{VARIABLE} names the file {home}: unpack it with `tar xf`, and name the directory")
    versions = {found[1] for jar in (home / "libs").glob("kafka_*.jar") if (found := _CORE_JAR.fullmatch(jar.name))}
    if len(versions) > 1:
        raise LabError(f"{home / 'libs'} mixes Kafka {' and '.join(sorted(versions))}: unpack the download again")
    if not versions:
        raise LabError(
            f"{VARIABLE} names {home}, which has no libs/kafka_2.13-VERSION.jar: name the directory of an unpacked"
            " binary download of Apache Kafka, such as kafka_2.13-3.9.1"
        )
    return versions.pop()


def advice() -> str:
    """Return a sentence that says how to do without Maven."""
    if found := downloads():
        return f"Or select a release that {VARIABLE} has: {', '.join(found)}"
    return f"Maven is not needed if {VARIABLE} names the directory of an unpacked Kafka download"
