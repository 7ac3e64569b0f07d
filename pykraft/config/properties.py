"""A Java properties file: parsed as java.util.Properties.load parses it, and edited without changing other bytes."""

import json
import re
from collections.abc import Iterator, Mapping, MutableMapping
from pathlib import Path
from typing import Final, NamedTuple, Self

from pykraft.common.user_files import MIB, decode, read_bytes
from pykraft.config.errors import ConfigError

PROPERTIES_BYTES_MAX: Final = 2 * MIB
LATIN_1: Final = "iso-8859-1"
"""The encoding in which Kafka reads its configuration. Every byte is a character, so edits preserve UTF-8 too."""

_BLANKS: Final = " \t\f"
_LINE: Final = re.compile(r"([^\r\n]*)(\r\n|\r|\n|)")
_LINE_END: Final = re.compile(r"\r\n|\r|\n")
_KEY_AND_SEPARATOR: Final = re.compile(r"([^\\=: \t\f]*(?:\\.[^\\=: \t\f]*)*)[ \t\f]*[=:]?[ \t\f]*")
_ESCAPE: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|.)")
_CONTROLS: Final = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}
_ESCAPED: Final = {control: f"\\{letter}" for letter, control in _CONTROLS.items()}
_SPECIAL_IN_VALUE: Final = re.compile(r"^ |\\|[^ -~]")
_SPECIAL_IN_KEY: Final = re.compile(r"[ =:#!\\]|[^ -~]")


class _Entry(NamedTuple):
    """The raw lines of one setting in a properties file, or of comments and blank lines if `key` is None."""

    lines: str
    key: str | None = None
    value: str = ""
    head: str = ""
    """The key and the separator as they were written."""


class Properties(MutableMapping[str, str]):
    """The settings of a properties file, untrimmed and with placeholders unresolved. Of duplicate keys the last counts.

    Assigning rewrites the last occurrence of a key or appends a line; deleting removes every occurrence. `str()` is
    the text of the file.
    """

    def __init__(self, text: str = "", name: object = "the properties", saved: bytes | None = None) -> None:
        """Parse `text`. Raises ConfigError for a malformed Unicode escape.

        `name` is the file's name for errors, and `saved` is the file's content from which `text` was decoded.
        """
        self._saved = saved
        self._name = name
        self._entries = list(_entries(text, name))
        self._values = {entry.key: entry.value for entry in self._entries if entry.key is not None}
        line_end = _LINE_END.search(text)
        self._line_end = "\n" if line_end is None else line_end[0]

    @classmethod
    def read(cls, path: Path, codec: str = LATIN_1) -> Self:
        """Read a file. Unlike Java, skip a byte-order mark and decode UTF-16. Raises ConfigError, UserFileError."""
        return cls.of_bytes(read_bytes(path, PROPERTIES_BYTES_MAX), path, codec)

    @classmethod
    def of_bytes(cls, saved: bytes, path: Path, codec: str = LATIN_1) -> Self:
        """Like `read`, for the content that the file at `path` has."""
        return cls(decode(saved, path, codec), path, saved)

    def __str__(self) -> str:
        return "".join(entry.lines for entry in self._entries)

    def __repr__(self) -> str:
        return f"Properties({', '.join(self)})"  # Values may be secrets.

    def __bytes__(self) -> bytes:
        """Return the file as it was saved or, after an edit, in the encoding that Kafka reads."""
        return str(self).encode(LATIN_1, "backslashreplace") if self._saved is None else self._saved

    def as_kafka_reads(self) -> Properties:
        """Parse the file's bytes again as Kafka would: as Latin-1, with any byte-order mark in the first key."""
        return Properties(bytes(self).decode(LATIN_1), self._name)

    def encoding_problem(self) -> str | None:
        """Return why Kafka would miss settings of this file, or None if Kafka reads them all."""
        codec = json.detect_encoding(bytes(self))
        if not codec.startswith("utf-8"):
            return f"is saved as {codec.upper()}, in which Kafka finds no setting"
        if codec == "utf-8-sig":
            found = self.as_kafka_reads()
            for key in self:
                if found.get(key) != self[key]:
                    return f"begins with a byte-order mark, because of which Kafka does not find {key}"
        return None

    def __getitem__(self, key: str) -> str:
        return self._values[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __setitem__(self, key: str, value: str) -> None:
        if key not in self._values:
            self._end_last_line()
            head = f"{_escape(key, _SPECIAL_IN_KEY)}="
            self._entries.append(_Entry(head + _escape(value, _SPECIAL_IN_VALUE) + self._line_end, key, value, head))
        elif self._values[key] != value:
            at = max(at for at, entry in enumerate(self._entries) if entry.key == key)
            self._entries[at] = _with_value(self._entries[at], value)
        self._values[key], self._saved = value, None

    def __delitem__(self, key: str) -> None:
        del self._values[key]
        self._saved = None
        self._entries = [entry for entry in self._entries if entry.key != key]

    def _end_last_line(self) -> None:
        """Add line ends until a setting can be appended, in case the last line has none or ends with a backslash."""
        while self._entries:
            last = self._entries[-1]
            if list(_entries(f"{last.lines}next=", self._name))[-1].lines == "next=":
                return
            self._entries[-1] = last._replace(lines=last.lines + self._line_end)


def properties_text(settings: Mapping[str, str]) -> str:
    """Return the text of a new file with these settings, in ASCII."""
    return "".join(
        f"{_escape(key, _SPECIAL_IN_KEY)}={_escape(value, _SPECIAL_IN_VALUE)}\n" for key, value in settings.items()
    )


def _entries(text: str, name: object) -> Iterator[_Entry]:
    """Split a properties text into settings and comment blocks, whose `lines` concatenate to the original text."""
    done = start = 0  # The text before `done` was yielded; the current setting begins at `start`.
    parts: list[str] = []
    for line in _LINE.finditer(text):
        content = line[1].lstrip(_BLANKS)
        if not parts and (not content or content[0] in "#!"):
            start = line.end()
            continue
        continues = (len(content) - len(content.rstrip("\\"))) % 2 == 1
        if part := content[: len(content) - continues]:
            parts.append(part)
        if continues and line.end() < len(text):
            continue
        if not parts:  # A backslash alone on the last line. Java makes an empty key of it, which nothing reads.
            break
        if done < start:
            yield _Entry(text[done:start])
        try:
            yield _setting(text[start : line.end()], "".join(parts))
        except ConfigError as error:
            raise ConfigError(
                f"{name} cannot be read at line {len(_LINE_END.findall(text, 0, start)) + 1}: {error}"
            ) from None
        done = start = line.end()
        parts = []
    if done < len(text):
        yield _Entry(text[done:])


def _setting(lines: str, joined: str) -> _Entry:
    head = _KEY_AND_SEPARATOR.match(joined)
    assert head is not None
    return _Entry(lines, _unescape(head[1]), _unescape(joined[head.end() :]), head[0])


def _with_value(entry: _Entry, value: str) -> _Entry:
    """Return a copy of `entry` with a new value, keeping its indentation, separator and line ending."""
    lines, head = entry.lines, entry.head
    found = _KEY_AND_SEPARATOR.match(head)
    assert found is not None
    separator = head[found.end(1) :]
    if not separator or (not separator.strip(_BLANKS) and value.startswith(("=", ":"))):
        head += "="
    indentation = lines[: len(lines) - len(lines.lstrip(_BLANKS))]
    line_end = "\r\n" if lines.endswith("\r\n") else lines[-1] if lines[-1] in "\r\n" else ""
    return _Entry(indentation + head + _escape(value, _SPECIAL_IN_VALUE) + line_end, entry.key, value, head)


def _unescape(text: str) -> str:
    if "\\" not in text:
        return text
    # Two escapes can be the halves of one character.
    return _ESCAPE.sub(_character, text).encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")


def _character(escape: re.Match[str]) -> str:
    code = escape[1]
    if code == "u":
        raise ConfigError(r"\u is not followed by four hexadecimal digits: write a backslash as \\")
    return chr(int(code[1:], 16)) if len(code) > 1 else _CONTROLS.get(code, code)


def _escape(text: str, special: re.Pattern[str]) -> str:
    def escape(found: re.Match[str]) -> str:
        character = found[0]
        if " " <= character <= "~":
            return f"\\{character}"
        units = character.encode("utf-16-be", "surrogatepass").hex(" ", 2).split()
        return _ESCAPED.get(character) or "".join(f"\\u{unit}" for unit in units)

    return special.sub(escape, text)
