"""Describes the metadata log's disk operations, so that a test can intercept one and make it fail."""

from collections.abc import Callable
from enum import Enum
from pathlib import Path

import msgspec


class DiskStep(Enum):
    """The kinds of disk operations that the metadata log performs."""

    APPEND = "append"
    """Batches are written to a segment."""
    FSYNC = "fsync"
    """The written bytes are made durable."""
    REPLACE = "replace"
    """A small file gets new content, durably: `quorum-state`, `leader-epoch-checkpoint`."""
    SNAPSHOT = "snapshot"
    """A part of a snapshot is written, or its file is renamed to the final name."""
    DELETE = "delete"
    """Snapshots and segments that are not needed any more are removed."""


class DiskOperation(msgspec.Struct, frozen=True):
    """One disk operation, such as an append or an fsync, on the file or directory at `path`."""

    step: DiskStep
    path: Path


type Disk = Callable[[DiskOperation, Callable[[], None]], None]
"""A hook for injecting disk faults.

A worker thread calls it with each operation and the function that performs it. It runs that function, or raises OSError
instead.
"""


def perform(operation: DiskOperation, step: Callable[[], None]) -> None:
    """Run a disk operation without injecting a fault. This is the default `Disk` hook."""
    step()
