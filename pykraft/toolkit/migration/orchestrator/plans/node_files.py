"""Reads and writes a node's server.properties and the two files that a migration keeps next to it.

`….before-migration` is the file as it was in ZooKeeper mode. `….restart-due` is the new file of a node that is being
restarted: if a run finds that file, it repeats the restart. Both are plain Java properties that become the node's
server.properties, so they carry no format version. Any other content needs a new suffix.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import lru_cache, partial
from pathlib import Path
from typing import Final

from pykraft.common.path_checks import exists, is_file
from pykraft.common.user_files import UserFileError, read_bytes
from pykraft.config.errors import ConfigError
from pykraft.config.properties import LATIN_1, PROPERTIES_BYTES_MAX, Properties
from pykraft.core.log.files import replace_file
from pykraft.toolkit.migration.orchestrator.plans.node_properties import (
    BEFORE_MIGRATION,
    FILES_KEPT_MAX,
    Kind,
    Mode,
    NodeProperties,
)
from pykraft.toolkit.migration.orchestrator.plans.plan import PlanError

DUE: Final = ".restart-due"
FETCHED: Final = ".fetched"
"""The suffix of the temporary file that the plan's `fetch` command writes."""


class NodeFile:
    """Reads and writes one node's server.properties at `path`, and its backup. Methods raise OSError, PlanError."""

    def __init__(self, path: Path, kind: Kind) -> None:
        self.path, self.kind = path, kind
        self._before, self._due = path.with_name(path.name + BEFORE_MIGRATION), path.with_name(path.name + DUE)

    def read(self) -> NodeProperties:
        """Read server.properties, its backup and any pending new version.

        Raises PlanError if server.properties is missing.
        """
        if not is_file(self.path):
            raise PlanError(f"{self.path} is missing: copy the server.properties of the {self.kind} there")
        before, due = (_read(path) if exists(path) else None for path in (self._before, self._due))
        text = _read(self.path) if due is None else due
        # Until the backup exists, the file itself still has the text from before the migration.
        if before is None and due is not None:
            before = _read(self.path)
        return NodeProperties(self.kind, text, before, due is not None)

    @contextmanager
    def fetching(self) -> Iterator[Callable[[], str]]:
        """Create an empty temporary file for the plan's `fetch` command, and yield a function that reads it.

        The file has the mode 600.
        """
        path = self.path.with_name(self.path.name + FETCHED)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        path.touch(0o600)
        try:
            yield partial(_read, path)
        finally:
            path.unlink(missing_ok=True)

    def adopt(self, text: str) -> None:
        """Replace the server.properties with the text that was fetched from the node."""
        self.path.touch(0o600)
        self.path.write_bytes(text.encode(LATIN_1))

    def begin(self, text: str) -> None:
        """Write the new server.properties, and mark the node's restart as pending.

        The pre-migration file is backed up first, including any edits that the user has made since.
        """
        original = self.read().original()
        replace_file(self._due, text, LATIN_1)  # From here on, an interrupted run resumes with this text.
        replace_file(self._before, original, LATIN_1)
        # Written in place, to keep the file's owner and permissions.
        self.path.write_bytes(text.encode(LATIN_1))

    def end(self, mode: Mode) -> None:
        """Record that the node has restarted in `mode`. A return to ZooKeeper mode also deletes the backup."""
        if mode is Mode.ZOOKEEPER:
            self._before.unlink(missing_ok=True)
        self._due.unlink(missing_ok=True)

    def restore(self, text: str) -> None:
        """Restore the original server.properties of a stopped controller."""
        self.end(Mode.ZOOKEEPER)
        self.path.write_bytes(text.encode(LATIN_1))


def _read(path: Path) -> str:
    """Read a properties file as Latin-1 text. Raises PlanError if it is unreadable or wrongly encoded for Kafka."""
    try:
        return _checked_text(read_bytes(path, PROPERTIES_BYTES_MAX), path)
    except (ConfigError, UserFileError) as error:
        raise PlanError(str(error)) from error


@lru_cache(maxsize=FILES_KEPT_MAX)
def _checked_text(saved: bytes, path: Path) -> str:
    if (problem := Properties.of_bytes(saved, path).encoding_problem()) is not None:
        raise PlanError(f"{path} {problem}: save it as UTF-8 without a byte-order mark")
    return saved.decode(LATIN_1)
