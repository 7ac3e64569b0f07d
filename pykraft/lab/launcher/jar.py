"""Compiles the launcher's Java sources into a jar."""

import io
import sys
import tempfile
import zipfile
from pathlib import Path
from typing import Final

from pykraft.common.path_checks import exists, is_dir, is_file
from pykraft.lab import downloads, jars, programs
from pykraft.lab.errors import LabError

INTERPRETER_ENTRY: Final = "pykraft/python"
"""The file in the jar with the path of the Python that has pykraft."""


def write_launcher(path: Path, progress: jars.Progress) -> None:
    """Write a jar to `path` that lets Kafka's start script run pykraft with the current Python interpreter.

    The sources are compiled against the user's Kafka download, or else the lab's default release. The jar runs with any
    release. Raises OSError or LabError, for example if `path` exists and is not a launcher jar.
    """
    if exists(path) and not _is_launcher(path):
        raise LabError(f"{path} exists and is not a launcher: give the name of a new file, such as pykraft.jar")
    if not is_dir(path.parent):
        raise LabError(f"the directory {path.parent} does not exist: create it first")
    programs.require({"javac": programs.JDK_VERSION})
    libs = jars.ensure(next(iter(downloads.downloads()), jars.DEFAULT_VERSION), progress)
    content = io.BytesIO()
    with tempfile.TemporaryDirectory() as directory, zipfile.ZipFile(content, "w") as jar:
        classes = Path(directory, "classes")
        jars.compile_into(classes, Path(__file__).parent, libs, "--release", str(jars.KAFKA_3_JAVA_VERSION))
        for file in sorted(classes.rglob("*.class")):
            jar.write(file, file.relative_to(classes))
        jar.writestr(INTERPRETER_ENTRY, sys.executable)
    path.unlink(missing_ok=True)  # A running JVM keeps reading the old file.
    path.write_bytes(content.getvalue())


def _is_launcher(path: Path) -> bool:
    if not is_file(path) or not zipfile.is_zipfile(path):
        return False
    with zipfile.ZipFile(path) as jar:
        return INTERPRETER_ENTRY in jar.namelist()
