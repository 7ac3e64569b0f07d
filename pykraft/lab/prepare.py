"""Prepares Kafka releases for the lab: fetches their jars and creates a class archive.

The archive (Java's application class data sharing) saves a third of the work of starting Kafka. It is created once per
release and kept with the jars.
"""

import argparse
import re
import sys
import tempfile
from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Final

from pykraft.common.path_checks import exists
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.lab.ports import HOST, free_port

NODE_ID: Final = 1
END_TIMEOUT_S: Final = 300.0
"""The timeout for Kafka's start and for its exit, during which the JVM writes the class archive."""


def prepare_all(versions: Collection[str], progress: jars.Progress, *, compiled: Collection[str] = ()) -> None:
    """Prepare each release, and compile the lab's Java clients for those in `compiled`.

    Raises LabError. Before any work starts, one error names all the programs that are missing or too old.
    """
    jars.require_programs(versions, compiled=compiled)
    for version in dict.fromkeys(versions):
        prepare(version, progress)
    for version in compiled:
        jars.compiled(version)


def prepare(version: str = jars.DEFAULT_VERSION, progress: jars.Progress = lambda _: None) -> None:
    """Fetch a Kafka release's jars and create its class data sharing archive, unless they already exist.

    Safe to call from several processes at once. Raises LabError if the jars cannot be fetched, but not if the archive
    cannot be created.
    """
    jars.ensure(version, progress)
    archive = jars.class_archive(version)
    if exists(archive):
        return
    try:
        with jars.locked(archive.parent / "lock"):
            if not exists(archive):
                progress(f"Kafka {version}: starting it once to create a class archive, for faster starts")
                _archive(version, archive)
    except (LabError, OSError) as error:
        progress(f"  continuing without a class archive: {error}")


def _archive(version: str, archive: Path) -> None:
    """Create a JVM class archive, or an empty file if the JVM cannot, to prevent retries. Raises LabError, OSError."""
    with tempfile.TemporaryDirectory(prefix="classes-", dir=archive.parent) as directory:
        created = Path(directory) / archive.name
        _record_classes(version, Path(directory), created)
        if not exists(created):
            created.touch()
        created.rename(archive)  # Atomic: a partial archive crashes the JVM.


def _record_classes(version: str, directory: Path, archive: Path) -> None:
    """Start and stop Kafka once, so that its JVM writes the loaded classes to `archive`. Raises LabError.

    The node is both broker and controller, so it loads most of Kafka's classes.
    """
    port = free_port()
    listener = f"PLAINTEXT://{HOST}:{free_port()}"
    roles = {
        "process.roles": "broker,controller",
        "listeners": f"{listener},CONTROLLER://{HOST}:{port}",
        "advertised.listeners": listener,
    }
    with Lab(directory, version) as lab:
        options = (f"-XX:ArchiveClassesAtExit={archive}", "-Xlog:cds*=off")
        cluster_id = new_cluster_id()
        node = lab.kraft_controller(NODE_ID, cluster_id, port=port, extra=roles, jvm_options=options, wait=False)
        node.process.wait_log("Kafka Server started", END_TIMEOUT_S)
        if node.stop(END_TIMEOUT_S) < 0:
            archive.unlink(missing_ok=True)  # It was killed, perhaps while it wrote.


def main() -> None:
    """Prepare the releases on the command line, and compile the lab's own classes."""
    parser = argparse.ArgumentParser(
        "python -m pykraft.lab.prepare", description="Fetch the jars of Kafka releases and prepare them for the lab."
    )
    parser.add_argument("releases", nargs="*", default=[jars.DEFAULT_VERSION], metavar="RELEASE", help="such as 3.9.1")
    try:
        # A full version is taken as it is: adding support for a release starts with fetching its jars.
        given = parser.parse_args().releases
        versions = [each if re.fullmatch(r"\d+\.\d+\.\d+", each) else jars.patch_release(each) for each in given]
        prepare_all(versions, partial(print, file=sys.stderr), compiled=versions)
    except LabError as error:
        sys.exit(f"pykraft.lab.prepare: {error}")


if __name__ == "__main__":
    main()
