"""A jump of the host's clock affects the timestamps that a controller writes, but not its timeouts."""

from types import SimpleNamespace

import pytest
import trio

from pykraft import open_log
from pykraft.common import real_time
from pykraft.core.raft import requests
from pykraft.server import clock
from pykraft.testing import quorum, simulated_brokers

HOUR_MS = 3_600_000


@pytest.fixture
def host(monkeypatch):
    """Patch the nodes' system clock. Setting `ahead_ms` on the returned object puts it that far ahead of real time."""
    host = SimpleNamespace(ahead_ms=0, monotonic=real_time.monotonic)
    host.time = lambda: real_time.time() + host.ahead_ms / 1000
    monkeypatch.setattr(clock, "real_time", host)
    return host


def hours_ahead(time_ms):
    return round((time_ms - real_time.time_ms()) / HOUR_MS)


@pytest.mark.real_time
async def test_the_wall_clock_follows_only_forward_host_clock_jumps_and_timeouts_ignore_all_jumps(host):
    now_ms = clock.wall_clock()
    timeouts_ms = clock.without_pauses(now_ms)
    seen = []
    for hours in 5, 1, 6:
        host.ahead_ms = hours * HOUR_MS
        seen.append((hours_ahead(now_ms()), hours_ahead(timeouts_ms())))
    assert seen == [(5, 0), (5, 0), (6, 0)]


async def test_the_wall_clock_ignores_host_clock_jumps_under_a_mock_clock(host, autojump_clock):
    now_ms = clock.wall_clock()
    before_ms = now_ms()
    host.ahead_ms = HOUR_MS
    await trio.sleep(2)
    assert now_ms() - before_ms == pytest.approx(2_000, abs=1)


@pytest.mark.integration
def test_a_clock_jump_changes_record_timestamps_but_ends_no_session_or_leadership(host, tmp_path):
    with quorum(data_directory=tmp_path) as q, simulated_brokers(q, [11]) as (broker,):
        leader, epoch = q.leader, q.read(lambda image: image.epoch)
        host.ahead_ms = 5 * HOUR_MS
        q.create_topic("orders")
        (described,) = broker.ask(requests.describe_quorum()).topics[0].partitions
        assert {hours_ahead(each.last_fetch_timestamp) for each in described.current_voters} == {5}
        assert q.read(lambda image: (image.epoch, image.brokers[11].fenced)) == (epoch, False)
    last = [each for each in open_log(tmp_path / str(leader.node_id)) if type(each.message).__name__ == "TopicRecord"]
    assert [hours_ahead(each.timestamp_ms) for each in last] == [5]
