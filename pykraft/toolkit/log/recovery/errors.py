"""The error of a survey or a recovery."""

from __future__ import annotations

from pykraft.errors import PykraftError


class RecoveryError(PykraftError):
    """The inputs or options do not allow a recovery. The message says what to do."""
