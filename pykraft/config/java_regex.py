"""Translates Java's regular expressions into Python's, and refuses those whose meaning would change.

Source: the documentation of java.util.regex.Pattern and Matcher.
"""

import re
import sys
import unicodedata
from collections.abc import Iterator
from functools import cache
from itertools import groupby
from typing import Final, NamedTuple

DEPTH_MAX: Final = 50
"""How deeply groups and character classes may be nested."""

_ANY: Final = r"[\s\S]"
_LINE_END: Final = r"\n\r\x85\u2028\u2029"
_BEFORE_LAST_LINE_END: Final = rf"(?=(?:\r\n|(?<!\r)\n|[{_LINE_END[2:]}])?\Z)"
_ANCHORS: Final = {"^": r"\A", r"\A": r"\A", r"\z": r"\Z", "$": _BEFORE_LAST_LINE_END, r"\Z": _BEFORE_LAST_LINE_END}
_CONTROLS: Final = {"t": "\t", "n": "\n", "r": "\r", "f": "\f", "a": "\a", "e": "\x1b"}
_CLASSES: Final = {
    "d": "0-9",
    "s": r" \t-\r",
    "w": "a-zA-Z0-9_",
    "v": rf"\x0b\f{_LINE_END}",
    "h": r" \t\xa0\u1680\u180e\u2000-\u200a\u202f\u205f\u3000",
}
_POSIX: Final = {
    "Lower": "a-z",
    "Upper": "A-Z",
    "ASCII": r"\x00-\x7f",
    "Alpha": "a-zA-Z",
    "Digit": "0-9",
    "Alnum": "a-zA-Z0-9",
    "Punct": r"!-/:-@\[-`{-~",
    "Graph": "!-~",
    "Print": " -~",
    "Blank": r" \t",
    "Cntrl": r"\x00-\x1f\x7f",
    "XDigit": "0-9a-fA-F",
    "Space": r" \t-\r",
}
_CATEGORY: Final = r"(?:Is|gc=|general_category=)?(L[ultmo]?|M[nce]?|N[dlo]?|P[cdseifo]?|S[mcko]?|Z[slp]?|C[cf])"
_OTHER_PROPERTY: Final = r"(?:Is|In|java|\w+=)[\w -]+|C[nos]?|L[CD1]|all"
_CODE_POINT: Final = r"\\(?:0([0-3][0-7]{2}|[0-7]{1,2})|x([0-9a-fA-F]{2})|x\{([0-9a-fA-F]{1,6})\}|u([0-9a-fA-F]{4}))"
_NAME: Final = "[a-zA-Z][a-zA-Z0-9]*"


class JavaRegexError(ValueError):
    """Java rejects the pattern, or Python has nothing with the same meaning."""


class UntranslatableRegexError(JavaRegexError):
    """The pattern has a construct that Java may accept, and for which Python has nothing with the same meaning."""


class _Part(NamedTuple):
    text: str
    can_be_empty: bool


def compile_java(pattern: str) -> re.Pattern[str]:
    """Return the pattern that matches as `pattern` does in Java, with the same groups. Raises JavaRegexError."""
    translator = _Translator(pattern)
    text = translator.alternatives().text
    if translator.take(r"\)"):
        raise JavaRegexError("a ')' closes no group")
    try:
        return re.compile(text, re.ASCII)
    except (re.error, OverflowError) as error:
        reason = getattr(error, "msg", "a number is too large")
        is_valid_in_java = reason.startswith(("look-behind", "invalid group reference", "cannot refer"))
        raise (UntranslatableRegexError if is_valid_in_java else JavaRegexError)(reason) from None


def find_all(pattern: re.Pattern[str], text: str) -> Iterator[re.Match[str]]:
    """Yield the matches as Matcher.find does. Unlike Python, Java skips a character after an empty match."""
    position = 0
    while position <= len(text) and (found := pattern.search(text, position)) is not None:
        yield found
        position = found.end() + (not found[0])


def _without_quotes(pattern: str) -> str:
    r"""Rewrite \Q…\E as escapes, as Java does before it parses."""

    def escape(found: re.Match[str]) -> str:
        return found[0] if found[1] is None else "".join(rf"\x{{{ord(each):x}}}" for each in found[1])

    return re.sub(r"\\Q(.*?)(?:\\E|\Z)|\\.", escape, pattern, flags=re.DOTALL)


def _literal(character: str) -> str:
    return rf"\U{ord(character):08x}"


@cache
def _category(name: str) -> str:
    """Return the ranges of a general category of Unicode, for use in a character class."""
    ranges = []
    for inside, run in groupby(map(chr, range(sys.maxunicode + 1)), lambda c: unicodedata.category(c).startswith(name)):
        if inside:
            characters = list(run)
            ranges.append(f"{_literal(characters[0])}-{_literal(characters[-1])}")
    return "".join(ranges)


class _Translator:
    """A recursive-descent parser whose methods return Python's spelling of the text that they consume."""

    def __init__(self, pattern: str) -> None:
        self._pattern = _without_quotes(pattern)
        self._position = 0
        self._flags: frozenset[str] = frozenset()
        self._groups = 0
        self._depth = 0

    def peek(self, pattern: str) -> re.Match[str] | None:
        return re.compile(pattern, re.DOTALL).match(self._pattern, self._position)

    def take(self, pattern: str) -> re.Match[str] | None:
        if (found := self.peek(pattern)) is not None:
            self._position = found.end()
        return found

    def alternatives(self) -> _Part:
        branches = [self._sequence()]
        while self.take(r"\|"):
            branches.append(self._sequence())
        return _Part("|".join(each.text for each in branches), any(each.can_be_empty for each in branches))

    def _sequence(self) -> _Part:
        parts = []
        while self.peek("[^|)]"):
            if flags := self.take(r"\(\?([a-zA-Z]*)(?:-([a-zA-Z]*))?\)"):
                self._set_flags(flags)
            else:
                parts.append(self._repeated())
        return _Part("".join(each.text for each in parts), all(each.can_be_empty for each in parts))

    def _set_flags(self, found: re.Match[str]) -> None:
        on, off = set(found[1]), set(found[2] or "")
        if unknown := (on | off) - set("is"):
            error = UntranslatableRegexError if unknown <= set("cdmuxU") else JavaRegexError
            raise error(f"the flag {min(unknown)} is not supported, only i and s are")
        self._flags = (self._flags | on) - off

    def _repeated(self) -> _Part:
        groups, is_capture = self._groups, self.peek(rf"\((?!\?)|\(\?<{_NAME}>") is not None
        atom = self._atom()
        found = self.take(r"([?*+]|\{([0-9]{1,9})(?:,[0-9]{0,9})?\})([?+]?)")
        if found is None:
            return atom
        count, least, mode = found.groups()
        # The engines differ in what such groups have captured after an empty round, or after backtracking.
        if count != "?" and atom.can_be_empty:
            raise UntranslatableRegexError("repeating something that can be empty is not supported")
        if self._groups - groups > (0 if mode == "+" else sys.maxsize if count == "?" else is_capture):
            raise UntranslatableRegexError(
                "a capturing group in a repeated or possessive group is not supported: use (?:…)"
            )
        text = f"(?>(?:(?>{atom.text})){count})" if mode == "+" else f"(?:{atom.text}){count}{mode}"
        return _Part(text, atom.can_be_empty or count in "?*" or int(least or 1) == 0)

    def _atom(self) -> _Part:
        if found := self.take(r"[$^]|\\[AzZ]"):
            return _Part(_ANCHORS[found[0]], True)
        if found := self.take("[?*+{]"):
            is_count = found[0] == "{" and self.peek(r"[0-9]+(?:,[0-9]*)?\}") is not None
            error = UntranslatableRegexError if is_count else JavaRegexError
            raise error(f"'{found[0]}' has nothing to repeat, or is no valid repetition")
        if self.take(r"\("):
            return self._group()
        if self.take(r"\."):
            return _Part(_ANY if "s" in self._flags else f"[^{_LINE_END}]", False)
        if found := self.take(rf"\\k<({_NAME})>|\\([1-9])(?![0-9])"):
            part = _Part(f"(?P={found[1]})" if found[1] else rf"(?:\{found[2]})", True)
        else:
            part = _Part(
                self._class() if self.take(r"\[") else self._named_class() or _literal(self._character()), False
            )
        return _Part(f"(?i:{part.text})", part.can_be_empty) if "i" in self._flags else part

    def _enter(self) -> None:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise UntranslatableRegexError(f"groups are nested more than {DEPTH_MAX} deep")

    def _group(self) -> _Part:
        self._enter()
        outer_flags, groups = self._flags, self._groups
        if special := self.take(r"\?(?:<?[=!]|>)"):
            opening = special[0]
        elif flags := self.take(r"\?([a-zA-Z]*)(?:-([a-zA-Z]*))?:"):
            self._set_flags(flags)
            opening = "?:"
        else:
            self._groups += 1
            opening = f"?P<{named[1]}>" if (named := self.take(rf"\?<({_NAME})>")) else ""
        inner = self.alternatives()
        if not self.take(r"\)"):
            raise JavaRegexError("a group is not closed")
        if special and self._groups > groups:
            raise UntranslatableRegexError(
                "a capturing group in a lookaround or atomic group is not supported: use (?:…)"
            )
        self._flags, self._depth = outer_flags, self._depth - 1
        return _Part(f"({opening}{inner.text})", inner.can_be_empty or opening[-1:] in ("=", "!"))

    def _class(self) -> str:
        """Translate a character class after its `[`. Lookaheads express unions, intersections and negation."""
        self._enter()
        is_negated = self.take(r"\^") is not None
        operands = [self._union(is_first=True)]
        while self.take("&&"):
            operands.append(self._union(is_first=False))
        if not self.take(r"\]"):
            raise JavaRegexError("a character class is not closed")
        self._depth -= 1
        test = "".join(f"(?={each})" for each in operands)
        return f"(?:(?!{test}){_ANY})" if is_negated else f"(?:{test}{_ANY})"

    def _union(self, *, is_first: bool) -> str:
        members: list[str] = []
        nested = 0
        while self.peek(r"(?!&&)." if is_first and not members else r"(?!&&)[^\]]"):
            if not is_first and self.peek("&"):
                raise UntranslatableRegexError(r"write \& for an ampersand after &&")
            if self.take(r"\["):
                members.append(self._class())
                nested += 1
            else:
                members.append(self._named_class() or self._range())
        # Releases of Java disagree about these.
        if not members or (not is_first and 0 < nested < len(members)):
            error = UntranslatableRegexError if self.peek(".") else JavaRegexError
            raise error("a character class needs characters, and after && either characters or classes")
        return "|".join(members)

    def _range(self) -> str:
        first = self._character()
        last = self._character() if self.take(r"-(?![\[\]])") else first
        return f"[{_literal(first)}-{_literal(last)}]"

    def _named_class(self) -> str | None:
        r"""Translate a predefined character class such as \d or \p{Alnum} at the current position, else return None."""
        if found := self.take(r"\\([dswhvDSWHV])"):
            ranges = _CLASSES[found[1].lower()]
        elif found := self.take(r"\\([pP])(?:\{([^}]*)\}|([A-Z]))"):
            name = found[2] or found[3] or ""
            category = re.fullmatch(_CATEGORY, name)
            if category is None and name not in _POSIX:
                error = UntranslatableRegexError if re.fullmatch(_OTHER_PROPERTY, name) else JavaRegexError
                raise error(f"{found[0]} is not supported, only POSIX classes and general categories are")
            if "i" in self._flags and (category[1] if category else name) in ("Lower", "Upper", "Lu", "Ll", "Lt"):
                raise UntranslatableRegexError(f"{found[0]} with the flag i depends on the release of Java")
            ranges = _category(category[1]) if category else _POSIX[name]
        else:
            return None
        return f"[{'^' * found[1].isupper()}{ranges}]"

    def _character(self) -> str:
        if found := self.take(_CODE_POINT):
            code = int(found[found.lastindex or 0], 8 if found[1] else 16)
            if code > sys.maxunicode or 0xD800 <= code <= 0xDFFF:
                error = JavaRegexError if code > sys.maxunicode else UntranslatableRegexError
                raise error(rf"{found[0]} is not a character: write \x{{…}} with its code point")
            return chr(code)
        if found := self.take(r"\\([tnrfae])"):
            return _CONTROLS[found[1]]
        if found := self.take(r"\\c([@-_])"):
            return chr(ord(found[1]) ^ 64)
        if found := self.take(r"\\([^a-zA-Z0-9])|([^\\])"):
            return found[1] or found[2]
        rest = self._pattern[self._position : self._position + 2]
        error = UntranslatableRegexError if self.peek(r"\\(?:[bBGRX1-9]|N\{|c.)") else JavaRegexError
        raise error(f"{rest} is not supported here" if len(rest) == 2 else "the pattern ends too early")
