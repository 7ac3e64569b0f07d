"""What the log does to the disk, step by step, so that a test can let a step fail."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from pathlib import Path
from typing import TypeAlias

import msgspec


class DiskStep(Enum):
    """The steps that change files."""

    APPEND = "append"
    """Batches are written to a segment."""
    FSYNC = "fsync"
    """The written bytes are made durable."""
    REPLACE = "replace"
    """A small file gets new content, durably: `quorum-state`, `leader-epoch-checkpoint`."""
    SNAPSHOT = "snapshot"
    """A part of a snapshot is written, or its file gets its name."""
    DELETE = "delete"
    """Snapshots and segments that are not needed any more are removed."""


class DiskOperation(msgspec.Struct, frozen=True):
    """A step, on the file or directory at `path`."""

    step: DiskStep
    path: Path


Disk: TypeAlias = Callable[[DiskOperation, Callable[[], None]], None]
"""Called in a worker thread with each operation and the function that performs it; raises what that function raises, or
OSError in its place."""


def perform(operation: DiskOperation, step: Callable[[], None]) -> None:
    """The disk as it is."""
    step()
