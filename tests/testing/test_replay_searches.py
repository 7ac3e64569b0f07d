"""Tests that the searches of a replay find what `log history` lists, without reading the log's past again."""

import pytest

from pykraft import open_log
from pykraft.core.log.errors import LogError
from pykraft.testing import replay
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline import history
from pykraft.toolkit.log.timeline.history import Selection
from pykraft.toolkit.log.timeline.points import Window
from pykraft.toolkit.replay import upcoming
from tests.support.work import calls_by_thread
from tests.toolkit.log.logs import Log, change, topic
from tests.toolkit.log.samples import DATA

pytestmark = pytest.mark.integration

INCIDENT = DATA / "incident/follower"


def flapping(path, changes):
    log = Log(path)
    log.add(*topic("orders", [1, 2, 3]))
    for number in range(changes):
        log.add(change("orders", 0, isr=[1, 2, 3][: 2 + number % 2]))
    return log


@pytest.mark.parametrize(
    "subject",
    [{"kind": "partition-changed"}, {"topic": "orders", "partition": 0}, {"broker": 3}, {"until": lambda change: True}],
)
def test_a_search_does_not_replay_the_past_again(tmp_path, monkeypatch, subject):
    flapping(tmp_path, 40)
    with replay(tmp_path, start=20) as r:
        replays = calls_by_thread(monkeypatch, history, "Playback")
        assert [[each.offset for each in r.advance(**subject)] for _ in range(10)] == [[n] for n in range(21, 31)]
        assert replays.total() <= 1


@pytest.mark.parametrize("kept_max", [3, upcoming.CHANGES_AHEAD_MAX])
def test_every_selection_finds_the_changes_of_the_history(monkeypatch, kept_max):
    monkeypatch.setattr(upcoming, "CHANGES_AHEAD_MAX", kept_max)
    log = StoredLog.at(INCIDENT)
    image = log.image()
    window = Window(20, image.offset)
    selections = [Selection(), *(Selection(broker=key) for key in image.brokers)]
    for name in image.topics_by_name:
        selections += [Selection(name), Selection(name, 0), Selection(name, None, min(image.brokers))]
        selections += [Selection(config=key) for key in image.topic_configs(name)]
    ahead = upcoming.Upcoming(log, window)
    for selection in selections:
        assert [*ahead.search(selection, window.first)] == [*history.history(log, selection, window)], selection
    assert ahead.take(window.last) == [*open_log(INCIDENT).history(start=window.first)]


def test_a_search_without_a_match_keeps_few_changes_and_loses_none(tmp_path, monkeypatch):
    monkeypatch.setattr(upcoming, "CHANGES_AHEAD_MAX", 5)
    flapping(tmp_path, 40)
    with replay(tmp_path, start=10) as r:
        with pytest.raises(LogError, match="no such change"):
            r.advance(kind="topic-deleted")
        assert r._server.cursor._upcoming._kept == 5
        assert r.advance() == [*open_log(tmp_path).history(start=11)]


def test_an_interrupted_search_loses_no_change(tmp_path, monkeypatch):
    last = flapping(tmp_path, 10).offset
    ahead = upcoming.Upcoming(StoredLog.at(tmp_path), Window(0, last))

    def interrupted(log, window):
        yield from (each for each in history.candidates(log, window) if each.offset < 8)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        patch.setattr(upcoming, "candidates", interrupted)
        [*ahead.search(Selection(), 0)]
    assert ahead.take(last) == [*open_log(tmp_path).history()]
