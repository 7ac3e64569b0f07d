"""Tells which snapshots a controller serves. Their files do not: each has its name before the controller lists it."""

from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.testing import Controller
from pykraft.testing.controllers.handle import group_of


def served_snapshot(controller: Controller) -> OffsetAndEpoch | None:
    """Return the latest snapshot that the controller serves, or None. This does not block, so trio may call it."""
    [thread] = group_of(controller).threads
    return thread.node.log.latest_snapshot
