"""The errors of replaying a metadata log."""

from __future__ import annotations

from pykraft.errors import PykraftError


class ReplayError(PykraftError):
    """A record that cannot follow on what was replayed before it; the image is unchanged."""
