"""Compiles a regular expression to instructions for a nondeterministic automaton (Thompson's construction).

Callers only test whether a whole string matches, so capture groups and greediness make no difference.
"""

import re
import sys
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import lru_cache
from typing import Final, NoReturn

from pykraft.broker.patterns.characters import (
    PERL,
    POSIX,
    CharacterSet,
    complement,
    in_any_case,
    in_ranges,
    unicode_class,
    union,
)
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode

PATTERN_INSTRUCTIONS_MAX: Final = 10_000
"""How many more instructions a compiled regular expression may have than its pattern has characters.

Only repetitions such as `a{100}` cause an excess. Matching time is proportional to the number of instructions.
"""
REPETITIONS_MAX: Final = 1000
_SHOWN_MAX: Final = 1000
_COMPILED_MAX: Final = 32


class Anchor(Enum):
    """A zero-width assertion in a regular expression, such as `^` or a word boundary."""

    TEXT_START = auto()
    TEXT_END = auto()
    LINE_START = auto()
    LINE_END = auto()
    WORD_BOUNDARY = auto()
    NO_WORD_BOUNDARY = auto()


type Program = list[CharacterSet | Anchor | tuple[int, ...]]
"""A compiled pattern.

An instruction consumes a character, checks an anchor, or branches to relative positions; reaching the end means a
match.
"""

_ANCHORS: Final = {
    "^": Anchor.TEXT_START,
    "$": Anchor.TEXT_END,
    r"\A": Anchor.TEXT_START,
    r"\z": Anchor.TEXT_END,
    r"\b": Anchor.WORD_BOUNDARY,
    r"\B": Anchor.NO_WORD_BOUNDARY,
}
_MULTILINE_ANCHORS: Final = _ANCHORS | {"^": Anchor.LINE_START, "$": Anchor.LINE_END}
_CONTROLS: Final = dict(zip("afnrtv", "\a\f\n\r\t\v", strict=True))
_REPETITION: Final = r"(?:([*+?])|\{(0|[1-9][0-9]*)(,(0|[1-9][0-9]*)?)?\})\??"


@lru_cache(_COMPILED_MAX)
def compile_pattern(pattern: str) -> Program:
    """Compile a regular expression to matching instructions. Raises ApiError INVALID_REGULAR_EXPRESSION."""
    return _Parser(pattern).parse()


@dataclass(slots=True)
class _Group:
    """A parenthesized group that is being parsed: its finished alternatives, and the atoms of the current one."""

    flags: frozenset[str]
    alternatives: list[Program] = field(default_factory=list)
    atoms: list[Program] = field(default_factory=list)

    def end_alternative(self) -> None:
        self.alternatives.append(joined := [])
        for atom in self.atoms:
            joined += atom
        self.atoms = []

    def close(self) -> Program:
        self.end_alternative()
        if len(self.alternatives) == 1:
            return self.alternatives[0]
        end = sum(len(each) + 1 for each in self.alternatives)
        program: Program = [()]
        starts = []
        for each in self.alternatives:
            starts.append(len(program))
            program += [*each, (end - len(program) - len(each),)]
        return [tuple(starts), *program[1:-1]]


class _Parser:
    def __init__(self, pattern: str) -> None:
        self._pattern, self._position, self._size = pattern, 0, 0
        self._groups = [_Group(frozenset())]
        self._names: set[str] = set()

    def parse(self) -> Program:
        is_repeated = False
        while self._position < len(self._pattern):
            if repetition := self._take(_REPETITION):
                if is_repeated:
                    self._fail(f"invalid nested repetition operator: {repetition[0]}")
                self._repeat(repetition)
                is_repeated = True
            else:  # RE2/J counts a literal brace as a repetition.
                is_repeated = self._pattern[self._position] == "{"
                self._read_element()
        if len(self._groups) > 1:
            self._fail("missing closing )")
        return self._groups[0].close()

    def _fail(self, reason: str) -> NoReturn:
        shown, reason = self._pattern[:_SHOWN_MAX], reason[:_SHOWN_MAX]
        message = f"SubscribedTopicRegex `{shown}` is not a valid regular expression: {reason}."
        raise ApiError(ErrorCode.INVALID_REGULAR_EXPRESSION, message)

    def _take(self, token: str) -> re.Match[str] | None:
        if found := re.compile(f"(?s){token}").match(self._pattern, self._position):
            self._position = found.end()
        return found

    def _grow(self, instructions: int) -> None:
        self._size += instructions
        if self._size > len(self._pattern) + PATTERN_INSTRUCTIONS_MAX:
            self._fail(f"its repetitions add more than the {PATTERN_INSTRUCTIONS_MAX} instructions that pykraft allows")

    def _add(self, instruction: CharacterSet | Anchor) -> None:
        self._grow(1)
        self._groups[-1].atoms.append([instruction])

    # -- structure -----------------------------------------------------------------------------------------------

    def _read_element(self) -> None:
        group = self._groups[-1]
        if self._take(r"\("):
            self._open(group)
        elif self._take(r"\)"):
            if len(self._groups) == 1:
                self._fail("unexpected )")
            self._groups.pop()
            self._groups[-1].atoms.append(group.close())
        elif self._take(r"\|"):
            self._grow(1)
            group.end_alternative()
        elif anchor := self._take(r"[$^]|\\[AzbB]"):
            self._add((_MULTILINE_ANCHORS if "m" in group.flags else _ANCHORS)[anchor[0]])
        elif self._take(r"\."):
            self._add(complement(in_ranges("" if "s" in group.flags else "\n\n")))
        elif quoted := self._take(r"\\Q(.*?)(?:\\E|\Z)"):
            for character in quoted[1]:
                self._add(self._flagged(in_ranges(2 * character)))
        elif bracket := self._take(r"\[(\^?)"):
            self._add(complement(self._read_class()) if bracket[1] else self._read_class())
        else:
            self._add(self._read_escaped_class() or self._flagged(in_ranges(2 * self._read_character())))

    def _open(self, outer: _Group) -> None:
        flags = outer.flags
        if named := self._take(r"\?P?<([0-9A-Za-z_]+)>"):
            if named[1] in self._names:
                self._fail(f"duplicate capture group name: {named[1]}")
            self._names.add(named[1])
        elif changed := self._take(r"\?([imsU]*)(?:-([imsU]+))?([:)])"):
            flags = flags.union(changed[1]).difference(changed[2] or "")
            if changed[3] == ")":
                outer.flags = flags
                return
        elif unknown := self._take(r"\?.?"):
            self._fail(f"invalid or unsupported Perl syntax: ({unknown[0]}")
        self._groups.append(_Group(flags))

    def _repeat(self, repetition: re.Match[str]) -> None:
        operator, lower, comma, upper = repetition.groups()
        least = int(operator == "+") if operator else int(lower[:9])
        most = 1 if operator == "?" else int(upper[:9]) if upper else None if operator or comma else least
        if not least <= (least if most is None else most) <= REPETITIONS_MAX:
            self._fail(f"invalid repeat count: {repetition[0]}")
        if not (atoms := self._groups[-1].atoms):
            self._fail(f"missing argument to repetition operator: {repetition[0]}")
        size = len(atom := atoms[-1])
        rest: Program
        if most is not None:
            rest, times = [(1, size + 1), *atom], most - least
        else:
            rest, times = [(-size, 1)] if least else [(1, size + 2), *atom, (-size, 1)], 1
        self._grow(size * (least - 1) + len(rest) * times)
        atoms[-1] = atom * least + rest * times

    # -- characters ----------------------------------------------------------------------------------------------

    def _flagged(self, members: CharacterSet, *, is_negated: bool = False) -> CharacterSet:
        members = in_any_case(members) if "i" in self._groups[-1].flags else members
        return complement(members) if is_negated else members

    def _read_class(self) -> CharacterSet:
        """Parse a character class after its `[`. A `]` in the first position is a literal."""
        sets: dict[str, CharacterSet] = {}
        while not (sets and self._take("]")):
            start = self._position
            if self._pattern.startswith("[:", start) and (end := self._pattern.find(":]", start)) >= 0:
                name, self._position = self._pattern[start + 2 : end], end + 2
                if (bounds := POSIX.get(name.removeprefix("^"))) is None:
                    self._fail(f"invalid character class range: [:{name}:]")
                members = self._flagged(in_ranges(bounds), is_negated=name.startswith("^"))
            else:
                members = self._read_escaped_class() or self._read_range()
            sets[self._pattern[start : self._position]] = members
        return union(sets.values())

    def _read_range(self) -> CharacterSet:
        first = self._read_character()
        last = self._read_character() if self._take("-(?!])") else first
        if last < first:
            self._fail(f"invalid character class range: {first!a}-{last!a}")
        return self._flagged(in_ranges(first + last))

    def _read_escaped_class(self) -> CharacterSet | None:
        if perl := self._take(r"\\([dswDSW])"):
            return self._flagged(in_ranges(PERL[perl[1].lower()]), is_negated=perl[1].isupper())
        if not (named := self._take(r"\\([pP])(?:\{(\^?)([^}]*)\}|(.))")):
            return None
        if (members := unicode_class(named[4] or named[3])) is None:
            self._fail(f"invalid character class range: {named[0]}")
        return self._flagged(members, is_negated=(named[1] == "P") != bool(named[2]))

    def _read_character(self) -> str:
        start = self._position
        if plain := self._take(r"[^\\]|\\[^0-9A-Za-z]"):
            return plain[0][-1]
        if control := self._take(r"\\([afnrtv])"):
            return _CONTROLS[control[1]]
        if octal := self._take(r"\\([0-7]{2,3}|0)"):
            return chr(int(octal[1], 8))
        digits = self._take(r"\\x(?:([0-9a-fA-F]{2})|\{([0-9a-fA-F]+)\})")
        if digits and (code := int(digits[1] or digits[2], 16)) <= sys.maxunicode:
            return chr(code)
        escape = self._pattern[start : start + 2]
        return self._fail(f"invalid escape sequence: {escape}" if escape else "missing closing ]")
