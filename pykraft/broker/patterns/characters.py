"""The character classes of regular expressions, as predicates on a character."""

import unicodedata
from collections.abc import Callable, Collection
from functools import cache
from pathlib import Path
from typing import Final

type CharacterSet = Callable[[str], bool]

POSIX: Final = {
    "alnum": "09AZaz",
    "alpha": "AZaz",
    "ascii": "\0\x7f",
    "blank": "\t\t  ",
    "cntrl": "\0\x1f\x7f\x7f",
    "digit": "09",
    "graph": "!~",
    "lower": "az",
    "print": " ~",
    "punct": "!/:@[`{~",
    "space": "\t\r  ",
    "upper": "AZ",
    "word": "09AZ__az",
    "xdigit": "09AFaf",
}
PERL: Final = {"d": POSIX["digit"], "s": "\t\n\f\r  ", "w": POSIX["word"]}
_CATEGORIES: Final = {"C": "cfos", "L": "lmotu", "M": "cen", "N": "dlo", "P": "cdefios", "S": "ckmo", "Z": "lps"}
_THIRD_CASES: Final = {"k": "\u212a", "s": "\u017f", "\xe5": "\u212b", "\u03c3": "\u03c2", "\u03bc": "\xb5"}


def in_ranges(bounds: str) -> CharacterSet:
    """Return a character set made of ranges. `bounds` has the first and the last character of each range."""
    pairs = list(zip(bounds[::2], bounds[1::2], strict=True))
    return lambda character: any(first <= character <= last for first, last in pairs)


def union(sets: Collection[CharacterSet]) -> CharacterSet:
    return lambda character: any(each(character) for each in sets)


def complement(members: CharacterSet) -> CharacterSet:
    return lambda character: not members(character)


def in_any_case(members: CharacterSet) -> CharacterSet:
    """Return a case-insensitive version of a character set."""

    def contains(character: str) -> bool:
        folded = character.casefold()
        cases = {character, character.lower(), folded, folded.upper(), folded.title(), _THIRD_CASES.get(folded, "")}
        return any(members(each) for each in cases if len(each) == 1 and each.casefold() == folded)

    return contains


def unicode_class(name: str) -> CharacterSet | None:
    """Return a general category such as Lu or a script such as Greek, or None for an unknown name."""
    if name == "Any":
        return lambda _: True
    if len(name) <= 2 and name[:1] in _CATEGORIES and name[1:] in _CATEGORIES[name[0]]:
        categories = {name[0] + each for each in name[1:] or _CATEGORIES[name]}
        return lambda character: unicodedata.category(character) in categories
    return in_ranges(scripts()[name]) if name in scripts() else None


@cache
def scripts() -> dict[str, str]:
    """Return the character ranges of each Unicode script, in the form that `in_ranges` takes."""
    lines = Path(__file__).with_name("scripts.txt").read_text("ascii").splitlines()[1:]
    rows = (line.replace("-", " ").split() for line in lines)
    return {name: "".join(chr(int(each, 16)) for each in bounds) for name, *bounds in rows}
