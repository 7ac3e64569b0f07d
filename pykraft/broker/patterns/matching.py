"""Matches names against a regular expression without backtracking, by simulating its nondeterministic automaton."""

from collections.abc import Collection, Iterable, Iterator
from functools import cache
from typing import Final

import trio

from pykraft.broker.patterns.characters import PERL, in_ranges
from pykraft.broker.patterns.syntax import Anchor, Program, compile_pattern

STEPS_IN_PART: Final = 10_000
"""The number of matching steps (instructions and characters) between yields to the event loop; a few ms."""
_REMEMBERED_STEPS_MAX: Final = 200_000
_is_word: Final = in_ranges(PERL["w"])


async def matched(pattern: str, names: Iterable[str]) -> list[str]:
    """Return the names that fully match a pattern, yielding to the event loop regularly. Raises ApiError."""
    found = []
    for part in matching(pattern, list(names)):
        found += part
        await trio.lowlevel.checkpoint()
    return found


def matching(pattern: str, names: Iterable[str]) -> Iterator[list[str]]:
    """Yield the names that fully match a regular expression, in chunks. Raises ApiError.

    A chunk, possibly empty, is yielded about every STEPS_IN_PART matching steps, so that the caller can let other tasks
    run.
    """
    program = compile_pattern(pattern)
    moves: dict[tuple[frozenset[int], str, str], frozenset[int]] = {}
    part: list[str] = []
    steps = remembered = 0
    for name in names:
        positions = frozenset({0})
        for before, after in zip(["", *name], [*name, ""], strict=True):
            if (move := (positions, before, after)) not in moves:
                if remembered > _REMEMBERED_STEPS_MAX:
                    moves, remembered = {}, 0
                reached = _reachable(program, positions, _anchors(before, after))
                moves[move] = _take(program, reached, after)
                steps, remembered = steps + len(reached) + len(pattern), remembered + len(reached)
            positions, steps = moves[move], steps + 1
            if steps >= STEPS_IN_PART:
                yield part
                part, steps = [], 0
            if not positions:
                break
        else:
            part.append(name)
    yield part


def _anchors(before: str, after: str) -> Collection[Anchor]:
    """Return the regex anchors that match between two characters; "" stands for the start or end of the text."""
    holds = {
        Anchor.TEXT_START: not before,
        Anchor.TEXT_END: not after,
        Anchor.LINE_START: before in ("", "\n"),
        Anchor.LINE_END: after in ("", "\n"),
        Anchor.NO_WORD_BOUNDARY if _is_word(before) == _is_word(after) else Anchor.WORD_BOUNDARY: True,
    }
    return [anchor for anchor, is_true in holds.items() if is_true]


def _reachable(program: Program, positions: Collection[int], anchors: Collection[Anchor]) -> set[int]:
    """Return the program positions that can be reached without consuming a character (the epsilon closure)."""
    reached, waiting = set(positions), list(positions)
    while waiting:
        position = waiting.pop()
        instruction = program[position] if position < len(program) else ()
        past_anchor = (1,) if instruction in anchors else ()
        distances = instruction if isinstance(instruction, tuple) else past_anchor
        for distance in distances:
            if position + distance not in reached:
                reached.add(position + distance)
                waiting.append(position + distance)
    return reached


def _take(program: Program, positions: set[int], character: str) -> frozenset[int]:
    """Return the positions in the compiled pattern that are reached from `positions` by consuming `character`.

    An empty `character` means the end of the text. Only the accepting position is then kept, if it is in `positions`.
    """
    end = {len(program)}
    if not character:
        return frozenset(positions & end)
    accepts = cache(lambda members: members(character))  # A repetition has the same set many times.
    return frozenset(each + 1 for each in positions - end if callable(program[each]) and accepts(program[each]))
