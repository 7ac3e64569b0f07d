"""Parses Java's login configuration: the value of `sasl.jaas.config`, and JAAS files with their sections.

Both are split into tokens as java.io.StreamTokenizer does, in time linear in the length. The text is full of passwords,
so errors give a position and never quote a token.

Source: clients/.../security/JaasConfig.java, sun.security.provider.ConfigFile.
"""

import re
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from pykraft.security.settings import SecurityError

_FLAGS: Final = ("REQUIRED", "REQUISITE", "SUFFICIENT", "OPTIONAL")
_WORD: Final = "word"
_END: Final = "end"
_LETTERS: Final = r"A-Za-z_$\xa0-\U0010ffff"


def _token_pattern(letters: str) -> re.Pattern[str]:
    """Build the tokenizer's regular expression. It matches at every position, so that no text is scanned twice."""
    return re.compile(
        r"(?P<skipped>[\x00-\x20]+|/\*.*?(?:\*/|\Z)|/.?[^\r\n]*)"  # One slash starts a comment too.
        r"|(?P<number>-?(?=[0-9.])[0-9]*\.?[0-9]*)"
        rf"|(?P<word>[{letters}][{letters}0-9.-]*)"
        r'|"(?P<double>[^"\\\r\n]*(?:\\.?[^"\\\r\n]*)*)"?'  # The end of the line ends a string too.
        r"|'(?P<single>[^'\\\r\n]*(?:\\.?[^'\\\r\n]*)*)'?"
        r"|.",
        re.DOTALL,
    )


_ESCAPE: Final = re.compile(r"\\(?:([0-3][0-7]{0,2}|[4-7][0-7]?)|(.?))", re.DOTALL)
_ESCAPED: Final = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}


class LoginModule(NamedTuple):
    """A login module: the name of its Java class, and its options."""

    name: str
    options: dict[str, str]

    def __repr__(self) -> str:
        return f"LoginModule({self.name})"  # The options are secrets.


class _Token(NamedTuple):
    kind: str
    """The token's type: `word`, `number`, `end`, `double` or `single` (quoted strings), or the character itself."""
    text: str | None
    """The value of a word or string."""
    position: int


def _tokens(text: str, letters: str) -> Iterator[_Token]:
    """Yield the tokens of a JAAS text, followed by an endless series of `end` tokens."""
    for found in _token_pattern(letters).finditer(text):
        kind = found.lastgroup
        if kind in ("double", "single"):
            yield _Token(kind, _ESCAPE.sub(_unescape, found[kind]), found.start())
        elif kind != "skipped":
            yield _Token(kind or found[0], found[_WORD], found.start())
    while True:
        yield _Token(_END, None, len(text))


def _unescape(found: re.Match[str]) -> str:
    return chr(int(found[1], 8)) if found[1] else _ESCAPED.get(found[2], found[2])


class _Parser:
    """A parser for `sasl.jaas.config` values and JAAS files. `source` names the setting or file in errors."""

    def __init__(self, text: str, source: str, *, is_file: bool) -> None:
        self._text, self._source, self._is_file = text, source, is_file
        self._tokens = _tokens(text, f"{_LETTERS}*" if is_file else _LETTERS)
        self.next = next(self._tokens)

    def error(self, expected: str) -> SecurityError:
        before = self._text[: self.next.position]
        line, column = before.count("\n") + 1, len(before) - before.rfind("\n")
        where = f"in line {line}, column {column}" if self._is_file else f"at character {len(before) + 1}"
        if self.next.kind == _END:
            where = "at the end"
        form = 'org.apache.kafka.….PlainLoginModule required user_alice="…";'
        advice = f"write sections as: KafkaServer {{ {form} }};" if self._is_file else f"write one line, as: {form}"
        return SecurityError(f"{self._source} cannot be read: expected {expected} {where}; {advice}")

    def take(self) -> _Token:
        token, self.next = self.next, next(self._tokens)
        return token

    def expect(self, kind: str) -> None:
        if self.next.kind != kind:
            raise self.error(f"'{kind}'")
        self.take()

    def text(self, expected: str, is_valid: Callable[[str], bool] = lambda _: True) -> str:
        """Consume a word or a quoted string and return its value. As in Java, a file may not use single quotes."""
        text = self.next.text
        if text is None or (self._is_file and self.next.kind == "single") or not is_valid(text):
            raise self.error(expected)
        self.take()
        return text

    def module(self) -> LoginModule:
        name = self.text("the class of a login module", bool)
        self.text("required, requisite, sufficient or optional", lambda flag: flag.upper() in _FLAGS)
        options = {}
        while self.next.kind != ";":
            if self._is_file or self.next.kind == _END:
                key: str | None = self.text("an option or ';'")
            else:
                key = self.take().text  # Kafka accepts any token as a key.
            self.expect("=")
            value = self.text("a value in double quotes")
            if key is not None:
                options[key] = value
        self.take()
        return LoginModule(name, options)


def parse_jaas(text: str, key: str) -> LoginModule:
    """Return the login module in the value of the setting `key`. Raises SecurityError."""
    parser = _Parser(text, key, is_file=False)
    module = parser.module()
    if parser.next.kind != _END:
        raise parser.error("nothing after the one login module")
    return module


def parse_jaas_file(text: str, source: str) -> dict[str, list[LoginModule]]:
    """Return the login modules of each section. As in Java, an error in any section raises SecurityError."""
    parser = _Parser(text, source, is_file=True)
    sections: dict[str | None, list[LoginModule]] = {}
    while parser.next.kind != _END:
        if parser.next.text in sections:
            raise parser.error("a section name that is not used yet")
        modules = sections[parser.take().text] = []
        parser.expect("{")
        while parser.next.kind != "}":
            modules.append(parser.module())
        parser.take()
        parser.expect(";")
    return {name: modules for name, modules in sections.items() if name is not None and modules}


def expand_properties(value: str, lookup: Callable[[str], str]) -> str:
    """Replace each `${name}` in an option of a JAAS file. Source: sun.security.util.PropertyExpander."""
    parts, done = [], 0
    while (start := value.find("${", done)) >= 0:
        is_literal = value.startswith("{", start + 2)
        end = value.find("}}" if is_literal else "}", start + 2)
        if end < 0:
            break
        if is_literal:
            parts.append(value[done : end + 2])
        else:
            parts += value[done:start], lookup(value[start + 2 : end])
        done = end + 1 + is_literal
    return "".join(parts) + value[done:]
