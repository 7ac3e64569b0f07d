"""Limits the memory for responses that their clients have not read yet."""

from typing import Final

import trio

UNSENT_BYTES_MAX: Final = 32 * 1024 * 1024
RECORDS_BYTES_MAX: Final = 1024 * 1024
"""A soft limit on the record bytes in one response: a Fetch gets its first batch whole, even if that is larger.

Kafka sends up to 8 MB from the page cache, but pykraft copies each response several times while other requests wait.
"""
RECORDS_BYTES_MIN: Final = 64 * 1024


class UnsentResponses:
    """Counts the bytes of responses that are being sent, and shrinks new responses as that count grows.

    A single client gets RECORDS_BYTES_MAX per response. Many clients that do not read their responses use little more
    than UNSENT_BYTES_MAX in total. Clients fetch the remaining records with their next request.
    """

    def __init__(self) -> None:
        self.size = 0
        """Bytes of the responses that are being sent."""
        self.reading = trio.Lock()
        """A lock held while a thread reads records for a response, so that all reads respect the memory limit."""

    @property
    def records_bytes_max(self) -> int:
        """How many bytes of records the next response may have."""
        return max((UNSENT_BYTES_MAX - self.size) * RECORDS_BYTES_MAX // UNSENT_BYTES_MAX, RECORDS_BYTES_MIN)
