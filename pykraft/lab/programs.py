"""Finds Java and Maven, and names everything that is missing or too old in one error."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final

from pykraft.common.path_checks import is_file
from pykraft.lab.errors import LabError

JDK_VERSION: Final = 17
"""The Java version that Kafka 4 and the lab's own Java clients need."""
VERSION_TIMEOUT_S: Final = 60.0

_JDK: Final = f"JDK {JDK_VERSION}"
_MAVEN: Final = "Maven"
_HOMEBREW_JDK: Final = f"$(brew --prefix openjdk@{JDK_VERSION})/libexec/openjdk.jdk/Contents/Home"
_VERSION: Final = re.compile(r'(?:version "|^javac |^JAVA_VERSION=")(?:1\.)?(\d+)', re.MULTILINE)


def find(name: str) -> str | None:
    """Return the path of a program in `$JAVA_HOME/bin` or on the PATH."""
    home = os.environ.get("JAVA_HOME")
    return (home and shutil.which(name, path=Path(home) / "bin")) or shutil.which(name)


def require(needed: Mapping[str, int], without_maven: str = "") -> list[str]:
    """Find the required programs and return their paths.

    `needed` maps `mvn` or a JDK program to its minimum version, or to 0 for any version. Raises one LabError that lists
    all problems, with the hint `without_maven` added if Maven is missing or unusable.
    """
    found = {name: find(name) for name in needed}
    missing = [name for name, path in found.items() if path is None]
    unfit = {name: text for name, path in found.items() if path and (text := _version_problem(path, needed[name]))}
    if not missing and not unfit:
        return [path for path in found.values() if path is not None]
    problems = [*([f"not found on the PATH: {', '.join(missing)}"] if missing else []), *unfit.values()]
    products = list(dict.fromkeys(_MAVEN if name == "mvn" else _JDK for name in needed if name in (*missing, *unfit)))
    advice = [f"Install {' and '.join(products)}, for example: {_install_command(products)}"]
    if _JDK in products and sys.platform == "darwin":
        advice.append(f'Homebrew leaves that JDK off the PATH, so then run: export JAVA_HOME="{_HOMEBREW_JDK}"')
    elif unfit:
        advice.append("JAVA_HOME selects among several JDKs")
    if _MAVEN in products and without_maven:
        advice.append(without_maven)
    raise LabError(". ".join(["; ".join(problems), *advice]))


def java_version() -> int | None:
    """Return the major version of the `java` that the lab runs, or None if that is missing or prints none."""
    path = find("java")
    try:
        return None if path is None else _java_version(Path(path).resolve(), path)
    except OSError, subprocess.SubprocessError:
        return None


def _install_command(products: list[str]) -> str:
    if sys.platform == "darwin":
        command, jdk = "brew install", f"openjdk@{JDK_VERSION}"
    else:
        command, jdk = "apt-get install", f"openjdk-{JDK_VERSION}-jdk-headless"
    return " ".join([command, *("maven" if product == _MAVEN else jdk for product in products)])


def _version_problem(path: str, lowest: int) -> str | None:
    if not lowest:
        return None
    try:
        version = _java_version(Path(path).resolve(), path)
    except OSError, subprocess.SubprocessError:
        return f"`{path} -version` fails"  # macOS has a `java` even without a JDK.
    if version is not None and version < lowest:
        return f"{path} is Java {version}, but {lowest} or later is needed"
    return None


@cache
def _java_version(program: Path, command: str) -> int | None:
    """Return the major version of `java` or `javac`, None if it prints none. Raises OSError, SubprocessError."""
    release = program.parent.parent / "release"  # Reading a JDK's own file saves the start of a JVM.
    found = _VERSION.search(release.read_text(errors="replace")) if is_file(release) else None
    if found is None:
        done = subprocess.run(
            [command, "-version"], stdin=subprocess.DEVNULL, capture_output=True, timeout=VERSION_TIMEOUT_S, check=True
        )
        found = _VERSION.search((done.stdout + done.stderr).decode(errors="replace"))
    return None if found is None else int(found[1])
