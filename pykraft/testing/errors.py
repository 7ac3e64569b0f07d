"""The error of a test's controller."""

from __future__ import annotations

from pykraft.errors import PykraftError


class ControllerError(PykraftError):
    """A controller did not start, failed or ended, or a wait timed out."""
