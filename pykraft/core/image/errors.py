"""The errors of replaying a metadata log."""

from pykraft.errors import PykraftError


class ReplayError(PykraftError):
    """A record is inconsistent with the metadata replayed before it. The image is unchanged."""
