"""The polls that keep the tabs with a controller's live state current."""

from types import SimpleNamespace

from pykraft.toolkit.ui import live_cluster
from pykraft.toolkit.ui.live_state import LiveState


def test_a_poll_that_outlasts_the_idle_time_still_refreshes_the_open_tab_once(monkeypatch):
    clock, news, polls = SimpleNamespace(now_s=100.0, sleep=lambda seconds: None), [], iter(range(3))
    clock.monotonic = lambda: clock.now_s
    monkeypatch.setattr(live_cluster, "real_time", clock)

    def ask(query):
        if (number := next(polls, None)) is None:
            raise EOFError
        if number == 0:
            assert [*cluster._live_part("migration")]
        clock.now_s += 2 * live_cluster.IDLE_S
        return LiveState(None, "", None, None)

    cluster = live_cluster.LiveCluster(ask, ask, {}, lambda offset: None)
    cluster.read(lambda: news.append(clock.now_s))
    assert news == [100 + 2 * live_cluster.IDLE_S]
