"""Finds the unpacked Kafka downloads that `$PYKRAFT_KAFKA_HOME` names. Their jars are used in place, without Maven."""

import os
import re
from pathlib import Path
from typing import Final

from pykraft.common.path_checks import is_file
from pykraft.common.user_files import user_path
from pykraft.lab.errors import LabError

VARIABLE: Final = "PYKRAFT_KAFKA_HOME"
_CORE_JAR: Final = re.compile(r"kafka_2\.\d+-(.+)\.jar")
_BUILD: Final = re.compile(r"(?P<major>\d+)(?P<rest>\.\d+\.\d+)(?P<suffix>[-.+_A-Za-z][-.+\w]*)?")
_CONFLUENT_MAJORS: Final = {"7": "3", "8": "4"}
"""Maps Confluent Platform's major versions to Apache Kafka's: 7.9 is built from Kafka 3.9."""


def version_of_build(name: str) -> str | None:
    """Return the Kafka version of a build such as `3.9.2-SNAPSHOT` or `7.9.0-ccs`; None if `name` is no version."""
    found = _BUILD.fullmatch(name)
    return None if found is None else _CONFLUENT_MAJORS.get(found["major"], found["major"]) + found["rest"]


def require_build(name: str) -> str:
    """Return the Kafka version of a build such as `3.9.2-SNAPSHOT`.

    Raises LabError unless `$PYKRAFT_KAFKA_HOME` lists that build, ahead of any other build of the same version.
    """
    version = version_of_build(name) or name
    if (libs := downloads().get(version)) is None or name not in _builds(libs):
        raise LabError(f"unknown release {name!r}: to run a build of your own, name its directory first in {VARIABLE}")
    return version


def _builds(libs: Path) -> list[str]:
    return [found[1] for jar in libs.glob("kafka_*.jar") if (found := _CORE_JAR.fullmatch(jar.name))]


def downloads() -> dict[str, Path]:
    """Return the `libs` directory of each Kafka download in `$PYKRAFT_KAFKA_HOME`, by Kafka version.

    If two have the same version, the first wins. Raises LabError for an entry that is not a binary download of Kafka.
    """
    found: dict[str, Path] = {}
    for entry in filter(None, os.environ.get(VARIABLE, "").split(os.pathsep)):
        home = user_path(entry)
        found.setdefault(_version(home), home / "libs")
    return found


def _version(home: Path) -> str:
    if is_file(home):
        raise LabError(f"{VARIABLE} names the file {home}: unpack it with `tar xf`, and name the directory")
    versions = set(filter(None, map(version_of_build, _builds(home / "libs"))))
    if len(versions) > 1:
        raise LabError(f"{home / 'libs'} mixes Kafka {' and '.join(sorted(versions))}: unpack the download again")
    if not versions:
        raise LabError(
            f"{VARIABLE} names {home}, which has no libs/kafka_2.13-VERSION.jar: name the directory of an unpacked"
            " binary download of Apache Kafka, such as kafka_2.13-3.9.1"
        )
    return versions.pop()


def advice() -> str:
    """Return a hint for error messages on how to use an unpacked Kafka download instead of Maven."""
    if found := downloads():
        return f"Or select a release that {VARIABLE} has: {', '.join(found)}"
    return f"Maven is not needed if {VARIABLE} names the directory of an unpacked Kafka download"
