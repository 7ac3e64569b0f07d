"""Adds and removes the marked block in a server.properties that holds settings copied from other nodes. Pure.

A rollback removes the block, unless the checksum in its first line shows that the user has edited it. The marker lines
must not change, because a later pykraft release has to recognise them in a migration that is under way.
"""

import re
import zlib
from collections.abc import Mapping
from typing import Final

from pykraft.config.properties import LATIN_1, Properties, properties_text

_BEGIN: Final = "# Added by pykraft migration, checksum "
_END: Final = "# End of the added settings"
_BLOCK: Final = re.compile(
    rf"{_BEGIN}([0-9a-f]{{8}})(?:\r\n|\r|\n)((?:[^#\r\n][^\r\n]*(?:\r\n|\r|\n))*){_END}(?:\r\n|\r|\n|\Z)"
)
_MARK: Final = "pykraft.end.of.file"


def with_added(text: str, settings: Mapping[str, str]) -> str:
    """Append to a properties text a marked block with those `settings` that it lacks."""
    file = Properties(text)
    lines = properties_text({key: value for key, value in settings.items() if key not in file})
    if not lines:
        return text
    file[_MARK] = ""  # The editor ends the last line properly, and knows the file's line end.
    head, _, line_end = str(file).rpartition(f"{_MARK}=")
    return head + f"{_BEGIN}{_checksum(lines)}\n{lines}{_END}\n".replace("\n", line_end)


def without_added(text: str) -> tuple[str, dict[str, str]]:
    """Remove the added blocks that the user has not edited. Return the remaining text and the removed settings."""
    added: dict[str, str] = {}

    def remove(block: re.Match[str]) -> str:
        if block[1] != _checksum(block[2]):
            return block[0]
        added.update(Properties(block[2]))
        return ""

    return _BLOCK.sub(remove, text), added


def _checksum(lines: str) -> str:
    joined = re.sub(r"[\r\n]+", " ", lines)
    return f"{zlib.crc32(joined.encode(LATIN_1, 'replace')):08x}"
