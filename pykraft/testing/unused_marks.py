"""Finds options in a test's pytest marks that had no effect, and reports them in pytest's summary.

They are not reported as Python warnings, which would fail the tests of users who turn warnings into errors.
"""

from __future__ import annotations

import inspect
from collections.abc import Collection, Iterable, Iterator
from typing import Final

import pytest

_OF_REAL_BROKERS: Final = ("kafka_broker", "kafka_cluster", "kafka_migration")


def notes_on(
    item: pytest.Item, read: Collection[str], marks: Collection[str], fixtures: Collection[str]
) -> Iterator[str]:
    """Yield a sentence for each of a test's marks that has no effect.

    `fixtures` names all of the plugin's fixtures, `marks` those that take options from a mark, and `read` those that
    have read this test's marks.
    """
    used = {*getattr(item, "fixturenames", ()), *read}
    own = [mark for mark in item.own_markers if mark.name in fixtures and (mark.args or mark.kwargs)]
    for mark in own:
        subject = f"@pytest.mark.{mark.name}"
        if mark.name not in marks:
            yield f"{subject} has no effect: give the options in the call of {mark.name}(…)"
        elif mark.name not in used:
            yield f"{subject} has no effect: {_remedy(mark.name, [name for name in fixtures if name in used], marks)}"
        elif mark is not item.get_closest_marker(mark.name):
            yield f"a second {subject} has no effect: give all options in one mark"
        elif mark.name in _OF_REAL_BROKERS:
            yield from _notes_on_words(mark, subject)


def _notes_on_words(mark: pytest.Mark, subject: str) -> Iterator[str]:
    """Yield a note for each single-word keyword argument of a mark that is neither an option nor a Kafka setting.

    Keywords with underscores are not checked, since they may be settings of a real broker's plugins.
    """
    from pykraft.controller.known_keys import KNOWN
    from pykraft.testing import kafka_cluster, kafka_migration

    start = kafka_migration if mark.name == "kafka_migration" else kafka_cluster
    options = [name for name in inspect.signature(start).parameters if name not in ("folder", "overrides")]
    for word in mark.kwargs:
        if word.isalpha() and word not in (*options, "folder", "fresh") and word not in KNOWN:
            yield f"{word}= in {subject} has no effect: the options are {', '.join(options)} and Kafka's settings"


def _remedy(name: str, used: list[str], marks: Collection[str]) -> str:
    remedy = f"add the fixture {name} to the test's arguments"
    if not used:
        return remedy
    place = f"to @pytest.mark.{used[0]}" if used[0] in marks else f"in the call of {used[0]}(…)"
    return f"give the options {place}, or {remedy}"


def summary(notes_by_run: Iterable[tuple[str, list[str]]]) -> list[str]:
    """Return the summary lines about marks without effect.

    For a parametrized test, a note is reported only if it applies to every case, since cases may use different
    fixtures.
    """
    common: dict[str, set[str]] = {}
    for node_id, notes in notes_by_run:
        common.setdefault(node_id.partition("[")[0], set(notes)).intersection_update(notes)
    return [f"{test}: {note}" for test, notes in sorted(common.items()) for note in sorted(notes)]
