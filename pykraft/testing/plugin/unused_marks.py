"""Finds options in a test's pytest marks that had no effect, and reports them in pytest's summary.

They are not reported as Python warnings, which would fail the tests of users who turn warnings into errors.
"""

import inspect
from collections.abc import Collection, Iterable, Iterator
from functools import cache
from typing import Final

import pytest

from pykraft.common.spelling import nearest, unit_note
lazy from pykraft.core.controller.configs.broker_definitions import broker_config_synonyms
lazy from pykraft.core.controller.configs.release_definitions import broker_definitions
lazy from pykraft.core.controller.known_keys import KNOWN
lazy from pykraft.core.controller.releases import RELEASES
lazy from pykraft.testing import kafka_cluster, kafka_migration

_OF_REAL_BROKERS: Final = ("kafka_broker", "kafka_cluster", "kafka_migration")
_PREFIXES: Final = (
    "authorizer.zookeeper.",
    "config.providers.",
    "kafka.csv.metrics.",
    "metrics.context.",
    "metrics.jmx.",
    "remote.log.metadata.",
    "rlmm.config.",
    "rsm.config.",
)
"""The beginnings of the settings that Kafka's own classes read, although KafkaConfig does not define them."""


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
        else:
            yield from notes_on_keywords(mark)


def notes_on_skipped(item: pytest.Item, read: Collection[str]) -> Iterator[str]:
    """Yield the notes on the keywords of the marks in `read`, for a test that was skipped during its set-up.

    A misspelt `simulated=True` gets a test skipped on a machine without Java.
    """
    for mark in item.own_markers:
        if mark.name in read:
            yield from notes_on_keywords(mark)


def notes_on_keywords(mark: pytest.Mark) -> Iterator[str]:
    """Yield a note for each keyword in a mark for real brokers that is neither an option nor one of Kafka's settings.

    Such a keyword becomes a broker setting, which Kafka ignores. That is no error, since a plugin may read the setting.
    """
    if mark.name not in _OF_REAL_BROKERS:
        return
    start = kafka_migration if mark.name == "kafka_migration" else kafka_cluster
    options = [name for name in inspect.signature(start).parameters if name not in ("folder", "overrides")]
    for word in mark.kwargs:
        if word not in (*options, "folder", "fresh") and not _is_kafka_setting(word.replace("_", ".")):
            settings = (each.replace(".", "_") for each in sorted(_kafka_settings()))
            meant = nearest(word, options) or nearest(word, settings, completes=False)
            hint = f"did you mean {meant}{unit_note(word, meant)}? The" if meant else "the"
            yield (
                f"{word}= in @pytest.mark.{mark.name} has no effect, unless a plugin of the brokers reads it:"
                f" {hint} options are {', '.join(options)} and Kafka's settings"
            )


def _is_kafka_setting(key: str) -> bool:
    """Return whether the broker of any supported release reads a key, which may have a listener's prefix."""
    return key.startswith(_PREFIXES) or not _kafka_settings().isdisjoint(broker_config_synonyms(key))


@cache
def _kafka_settings() -> frozenset[str]:
    return KNOWN.union(*map(broker_definitions, RELEASES))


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
