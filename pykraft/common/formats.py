"""Versions of the formats that pykraft itself defines. docs/stability.md says what is promised for them."""

from typing import Final

from pykraft.errors import PykraftError

FIRST_VERSION: Final = 1
"""The version of a file or znode that states no version."""


class FormatVersionError(PykraftError, ValueError):
    """A file or znode has a format version that this release cannot read."""


def check_format_version(found: object, newest: int, source: str) -> int:
    """Validate and return the format version `found` in `source`. A missing version (None) counts as version 1.

    Call this before any other validation: a newer format may have keys that this release would reject as unknown.
    Raises FormatVersionError for a version above `newest` and for a value that is not a version.
    """
    if found is None:
        return FIRST_VERSION
    if type(found) is not int or found < FIRST_VERSION:
        raise FormatVersionError(f"{source} has the format version {found!r:.40}: expected a whole number from 1")
    if found > newest:
        raise FormatVersionError(
            f"{source} has format version {found}, and this pykraft reads up to version {newest}: upgrade pykraft"
        )
    return found
