"""Formats the keys and values of Kafka records for display in the web UI."""

from typing import Final

from pykraft.toolkit.ui.elements import shortened

SHOWN_BYTES_MAX: Final = 120


def data_text(data: bytes | None) -> str:
    """Return the beginning of a key or a value: as text if it is printable UTF-8, else in hex."""
    if data is None:
        return "null"
    is_cut = len(data) > SHOWN_BYTES_MAX
    text = data[:SHOWN_BYTES_MAX].decode(errors="replace")
    text = text.removesuffix("\N{REPLACEMENT CHARACTER}") if is_cut else text
    if "\N{REPLACEMENT CHARACTER}" in text or not "".join(text.split()).isprintable():
        return shortened("0x" + data[:SHOWN_BYTES_MAX].hex(), SHOWN_BYTES_MAX // 2)
    if is_cut:
        text += "…"
    return text or '""'
