"""The server.properties of the nodes that a migration changes, with what is kept beside each.

`….before-migration` is the file as it was in ZooKeeper mode. `….restart-due` is the next text of a node that is being
restarted: when it is still there at the next start, that restart is made again.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from pykraft.log.files import replace_file
from pykraft.ops.orchestrator.node_properties import BEFORE_MIGRATION, Kind, Mode, NodeSettings
from pykraft.ops.orchestrator.plan import PlanError

DUE: Final = ".restart-due"
ENCODING: Final = "iso-8859-1"
"""That of Java's properties. It has a character for each byte, so that a file in UTF-8 stays what it is, too."""


class NodeFile:
    """The file of one node at `path`. Methods raise OSError."""

    def __init__(self, path: Path, kind: Kind) -> None:
        self.path, self.kind = path, kind
        self._before, self._due = path.with_name(path.name + BEFORE_MIGRATION), path.with_name(path.name + DUE)

    def read(self) -> NodeSettings:
        """What the files say. Raises PlanError when there is none."""
        if not self.path.is_file():
            raise PlanError(f"{self.path} is missing: copy the server.properties of the {self.kind} there")
        before, due = (path.read_text(ENCODING) if path.exists() else None for path in (self._before, self._due))
        text = self.path.read_text(ENCODING) if due is None else due
        # The file has the text from before the migration until a copy is kept.
        if before is None and due is not None:
            before = self.path.read_text(ENCODING)
        return NodeSettings(self.kind, text, before, due is not None)

    def begin(self, text: str) -> None:
        """Give the node a new text and keep the old one."""
        before = self._before if self._before.exists() else self.path
        original = before.read_text(ENCODING)
        replace_file(self._due, text, ENCODING)  # Whatever is interrupted after this, the text that is due counts.
        replace_file(self._before, original, ENCODING)
        # Not replaced, so that owner and mode stay.
        self.path.write_text(text, ENCODING)

    def end(self, mode: Mode) -> None:
        """The node was restarted in this mode. Nothing is kept of a migration that was rolled back."""
        if mode is Mode.ZOOKEEPER:
            self._before.unlink(missing_ok=True)
        self._due.unlink(missing_ok=True)

    def restore(self, text: str) -> None:
        """Give a controller that was stopped the text that it had before the migration."""
        self._before.unlink(missing_ok=True)
        self._due.unlink(missing_ok=True)
        self.path.write_text(text, ENCODING)
