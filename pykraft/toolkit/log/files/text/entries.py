"""Splits pasted text into entries: the lines that Kafka printed, however they were wrapped, joined or coloured."""

import re
from collections.abc import Iterable, Iterator
from typing import Final

ENTRY_CHARACTERS_MAX: Final = 16 * 1024 * 1024
COLOUR: Final = re.compile(r"\x1b\[[0-9;]*[mK]")
BARE_RECORD: Final = r'\{\s*"type"\s*:\s*"[A-Z_\\]+RECORD"'

_START: Final = re.compile(
    r"(?P<batch>baseOffset:\s*[0-9])|(?P<record>\boffset: [0-9]+ (?:isValid|CreateTime|LogAppendTime)|\| offset:)"
    r'|(?P<json>\{\s*"offset":)|(?P<segment>(?:Log s|S)tarting offset:|Dumping\s)'
    rf"|(?P<payload>payload:(?=\s*(?:\\?\{{|$|Error))|{BARE_RECORD})"
    r"|(?P<snapshot>Snapshot end offset:|KRaft bootstrap snapshot)|(?P<edited>Edited excerpt:)"
)
_START_OR_STRING: Final = re.compile(rf'{_START.pattern}|"(?>[^"\\]|\\.)*+"?')
_QUOTE: Final = re.compile(r"[\s>]*")
_CONTENT_BEGUN: Final = re.compile(r"\{|controlType:|payload:\s*Error")


def entries(lines: Iterable[str]) -> Iterator[tuple[str, list[str]]]:
    """Group wrapped lines into dump entries, and yield (kind, lines). Leading text has the kind `other`."""
    kind, parts, size = "other", list[str](), 0
    for line in (piece for each in lines for piece in _pieces(COLOUR.sub("", each).rstrip("\r\n"))):
        start = _START.search(line)
        if start is not None and not _continues(kind, parts, start):
            yield kind, parts
            kind, parts, size = start.lastgroup or "", [line[start.start() :]], 0
        elif size < ENTRY_CHARACTERS_MAX:
            quote = _QUOTE.match(line)
            parts.append(line[quote.end() if quote else 0 :])
            size += len(parts[-1]) + 1
    yield kind, parts


def _continues(kind: str | None, parts: list[str], start: re.Match[str]) -> bool:
    """Return whether the payload at `start` continues the previous dump entry, which still lacks its payload."""
    if start.lastgroup != "payload" or kind not in ("record", "payload"):
        return False
    text = "".join(parts)
    return not _CONTENT_BEGUN.search(text) and (start[0].startswith("{") or "payload:" not in text)


def _pieces(line: str) -> Iterator[str]:
    """Split a line in which several dump entries were joined. Never splits inside a JSON string."""
    begin = 0
    heads = line.count("baseOffset:") + line.count(" offset:") + line.count('{"offset":')
    payloads = line.count('"data"')
    may_have_several = heads > 1 or payloads > 1 or (payloads and "baseOffset:" in line)
    if may_have_several and (last := _START.search(line)):
        for found in _START_OR_STRING.finditer(line, last.end()):
            if found.lastgroup and not _continues(last.lastgroup, [line[last.start() : found.start()]], found):
                yield line[begin : found.start()]
                begin, last = found.start(), found
    yield line[begin:]
