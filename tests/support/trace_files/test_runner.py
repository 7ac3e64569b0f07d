"""Tests running and rewriting scenario files, and formatting values for their traces."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

import msgspec
import pytest

from tests.support.trace_files.describe import describe
from tests.support.trace_files.runner import check


class Colour(Enum):
    RED = 1


class Inner(msgspec.Struct):
    number: int = 0
    names: list[str] = []
    id: bytes = b""


@dataclass
class Painted:
    colour: Colour
    count: int = 0
    inner: Inner = field(default_factory=Inner)
    parts: Sequence[Inner] = ()


class Painter:
    hidden = frozenset({"id"})

    def __init__(self) -> None:
        self.painted = 0

    def facts(self) -> Mapping[str, object]:
        return {"painted": self.painted}

    def paint(self, colour: Colour, count: int = 1, names: Sequence[str] = ()) -> list[Painted]:
        self.painted += count
        return [Painted(colour, count, Inner(names=list(names), id=b"secret"))]

    def rest(self) -> None: ...


STORY = """# Why.

> paint RED
Painted colour=RED count=1
now painted=1
> paint RED count=2 names=a,b
Painted colour=RED count=2 inner.names=[a, b]
now painted=3

# And then
> rest
"""


def test_a_scenario_with_correct_traces_passes_and_is_unchanged_by_rewrite(tmp_path: Path) -> None:
    path = tmp_path / "story.txt"
    path.write_text(STORY)
    check(path, Painter(), rewrite=False)
    check(path, Painter(), rewrite=True)
    assert path.read_text() == STORY


def test_a_scenario_with_an_outdated_trace_fails_with_a_diff_and_rewrite_updates_it(tmp_path: Path) -> None:
    path = tmp_path / "story.txt"
    path.write_text(STORY.replace("now painted=3\n", "now painted=4\nand more\n"))
    with pytest.raises(pytest.fail.Exception, match=r"(?s)-now painted=4\n-and more\n\+now painted=3.*--rewrite"):
        check(path, Painter(), rewrite=False)
    check(path, Painter(), rewrite=True)
    assert path.read_text() == STORY


@pytest.mark.parametrize(
    ("command", "error"),
    [("> sing", "no command sing"), ("> facts()", "no command"), ("> paint", "colour"), ("> paint RED count=x", "int")],
)
def test_an_invalid_scenario_command_raises_with_its_file_and_line_number(
    tmp_path: Path, command: str, error: str
) -> None:
    path = tmp_path / "story.txt"
    path.write_text(f"# Why.\n\n{command}\n")
    with pytest.raises((TypeError, ValueError, msgspec.ValidationError), match=error) as caught:
        check(path, Painter(), rewrite=True)
    assert caught.value.__notes__ == [f"{path}:3: {command}"]


def test_text_that_belongs_to_no_command_is_an_error(tmp_path: Path) -> None:
    path = tmp_path / "story.txt"
    path.write_text("# Why.\npaint RED\n")
    with pytest.raises(ValueError, match=r"story\.txt:2: neither a command"):
        check(path, Painter(), rewrite=True)


def test_describe_omits_default_and_hidden_fields_and_wraps_long_lines() -> None:
    two = (Inner(1, id=bytes(16)), Inner(2, ["a b"], b"12"))
    assert describe(Painted(Colour.RED, parts=two)) == [
        "Painted colour=RED parts=[(number=1 id=AAAAAAAAAAAAAAAAAAAAAA), (number=2 names=['a b'] id=2 bytes)]"
    ]
    assert describe(Painted(Colour.RED, parts=two[1:]), {"id"}) == ["Painted colour=RED parts=(number=2 names=['a b'])"]
    long = describe(Painted(Colour.RED, inner=Inner(names=["word"] * 30)))
    assert len(long) == 2
    assert long[1].startswith("  word, word")
    assert max(map(len, long)) <= 120
