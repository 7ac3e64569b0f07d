"""Tests stepping through a log replay, its fault rules, and the addresses that it gives to brokers."""

import shutil
import socket
from contextlib import contextmanager

import pytest

from pykraft import open_log
from pykraft.broker.broker import SimulatedBroker, running
from pykraft.common.address import HostPort
from pykraft.core.log.batch import ControlRecordType
from pykraft.core.log.errors import LogError
from pykraft.protocol.messages.voters_record import VotersRecord
from pykraft.testing import (
    FaultError,
    RejectedError,
    UnmetRuleError,
    WaitTimeoutError,
    controller,
    replay,
    simulated_brokers,
)
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.replay.cursor import Cursor
from tests.toolkit.log.following import WAIT_S, follow
from tests.toolkit.log.logs import Log, topic
from tests.toolkit.log.samples import CONTROLLER_DATA, DATA, SEGMENT, dump_text, recorded

pytestmark = pytest.mark.integration

INCIDENT = DATA / "incident/follower"


@contextmanager
def broker_with_metadata(r, broker_id):
    broker = SimulatedBroker(broker_id, r.cluster_id, HostPort.parse(r.address))
    broker.serve_clients({"broker.heartbeat.interval.ms": "10"})
    with running([broker]):
        broker.wait_unfenced(WAIT_S)
        yield broker


@pytest.mark.parametrize("path", [INCIDENT, CONTROLLER_DATA], ids=["incident", "migration"])
def test_a_simulated_broker_agrees_with_the_image_after_each_step(path):
    log = open_log(path)
    with replay(path) as r, broker_with_metadata(r, 99) as broker:
        first = r.offset
        assert r.read(lambda image: (bool(image.features), image.brokers)) == (True, {})
        steps = follow(r, log, {99: broker.port})
        assert [change for each in steps for change in each] == [*log.history(start=first + 1)]
        assert len(steps) >= (20 if path is INCIDENT else 10)
        assert (r.offset, r.step()) == (log.image().offset, [])


def test_advance_stops_at_a_given_offset_time_or_kind_of_change(kraft_replay):
    log, r = open_log(INCIDENT), kraft_replay(INCIDENT, start=33)
    assert r.offset == 33
    assert r.advance(until=68)[-1].text == "Broker 14 fenced"  # The end of that batch.
    assert (r.offset, r.advance(75)) == (75, [])
    assert r.advance("08:10:16")[-1].offset == 78
    assert r.advance(topic="orders", kind="partition-offline")[-3].offset == 208
    assert r.advance({"broker": 16})[-1].kind == "broker-registered"
    assert r.advance(lambda change: "unclean" in change.text)[-1].offset == r.offset == 237
    for wrong in ({"until": 100}, {"until": 999}, {"topic": "ordres"}, {"kind": "none"}, {"until": "soon"}):
        with pytest.raises(LogError) as refused:
            r.advance(**wrong)
        assert not isinstance(refused.value, NotALogError), wrong
    for wrong in ({"topics": "orders"}, {"until": 300, "topic": "orders"}, {"until": 2.5}, {"wait_for": "1"}):
        with pytest.raises(FaultError):
            r.advance(**wrong)
    assert r.offset == 237
    assert r.play(pace=1e4) == [*log.history(start=238)]
    assert [each["offset"] for each in r.find_events("change", kind="unclean-election")] == [237]
    assert r.find_events("served") == [{"event": "served", "end_offset": 435}]


def test_a_replay_supports_rules_and_restarts_and_rejects_metadata_changes(kraft_replay, simulated_brokers):
    r = kraft_replay(INCIDENT, start=100)
    [broker] = simulated_brokers(r, [14])
    held = r.on("Fetch", broker=14, hold=True, times=None)
    r.step()
    held.wait(WAIT_S)
    with pytest.raises(WaitTimeoutError, match="broker 14"):
        r.step(wait_for=14, timeout_s=0.05)
    held.remove()
    r.restart()
    r.advance(wait_for=14, timeout_s=WAIT_S)
    assert broker.leaders["orders", 7] == -1
    assert r.requests("BrokerRegistration", broker=14)
    for change in (lambda: r.create_topic("t"), lambda: r.fence(14)):
        with pytest.raises(RejectedError):
            change()


def test_leaving_a_replay_with_an_unused_rule_raises_unmet_rule_error():
    with pytest.raises(UnmetRuleError), replay(INCIDENT) as r:
        r.on("Fetch", drop=True)


def test_a_snapshot_or_a_text_dump_can_be_replayed(tmp_path):
    segment, snapshot = recorded("3.9.1")
    shutil.copy(snapshot, tmp_path)
    (tmp_path / "text").write_text(dump_text(segment, "3.9"))
    expected = image_to_json(open_log(segment).image())["topics"]
    for source, start in ((tmp_path / snapshot.name, None), (segment.parent, 95), (tmp_path / "text", 40)):
        with replay(source, start=start) as r, simulated_brokers(r, [7]) as [broker]:
            r.advance(wait_for=7, timeout_s=WAIT_S)
            assert broker.read(image_to_json)["topics"] == expected


def with_a_fetched_snapshot(tmp_path, segment):
    """Create and return a follower's log directory with the leader's snapshot (topics a and b, up to offset 7).

    `segment` selects the follower's own log segment: "short" ends before the snapshot, "diverged" has records that the
    leader lacks, and any other value leaves it empty.
    """
    leader = Log(tmp_path / "leader")
    leader.add(*topic("a", [1]))
    old = (leader.path / SEGMENT).read_bytes()
    leader.elect(100)
    assert leader.add(*topic("b", [2])) == 7
    leader.compact()
    follower = Log(tmp_path / "follower")
    follower.add(*topic("a", [1]))
    shutil.copy(*leader.path.glob("*.checkpoint"), follower.path)
    if segment == "diverged":
        follower.add(*topic("uncommitted", [3]))
        follower.add(*topic("later", [3]))
    else:
        (follower.path / SEGMENT).write_bytes(old if segment == "short" else b"")
    return follower.path


@pytest.mark.parametrize(
    ("segment", "options", "end", "topics"),
    [
        ("short", {}, 4, ["a"]),
        ("short", {"start": 2}, 4, ["a"]),
        ("diverged", {}, 6, ["a", "uncommitted"]),
        ("short", {"start": 7}, 7, ["a", "b"]),
        ("short", {"until": 7}, 7, ["a", "b"]),
        ("diverged", {"until": 7}, 7, ["a", "b"]),
        ("empty", {}, 7, ["a", "b"]),
    ],
)
def test_a_replay_uses_either_the_segments_or_the_snapshot_if_offsets_are_missing_between_them(
    tmp_path, caplog, segment, options, end, topics
):
    with replay(with_a_fetched_snapshot(tmp_path, segment), **options) as r, simulated_brokers(r, [7]) as [broker]:
        assert r.last_offset == end
        r.advance(wait_for=7, timeout_s=WAIT_S)
        assert (r.offset, broker.read(lambda image: sorted(image.topics_by_name))) == (end, topics)
    assert ("start at offset 7" in caplog.text) == (end < 7)


@pytest.mark.parametrize("options", [{"start": 2, "until": 7}, {"start": 5}])
def test_a_replay_is_refused_if_the_requested_range_includes_offsets_missing_from_the_log(tmp_path, options):
    path = with_a_fetched_snapshot(tmp_path, "short")
    with pytest.raises(LogError, match="start at offset 7"), replay(path, **options):
        pass


def test_a_replay_replaces_recorded_addresses_unless_isolate_is_false(tmp_path):
    with controller(data_directory=tmp_path) as c, simulated_brokers(c, [11, 12]) as brokers:
        c.create_topic("orders", 1, 2)
    recorded_ports = {each.port for each in brokers}

    def addresses(r):
        r.advance()
        served = open_log(r.data_directory)
        voters = [
            VotersRecord.decode(value, 0).voters[0].endpoints[0]
            for each in served.reader.batches()
            for kind, value in zip(each.batch.control_types, each.batch.values, strict=False)
            if kind == ControlRecordType.KRAFT_VOTERS
        ]
        image = served.image()
        controllers = {f"{each.host}:{each.port}" for each in (*voters, *image.controllers[1].listeners)}
        assert voters
        return controllers, {
            key: (each.listeners[0].host, each.listeners[0].port) for key, each in image.brokers.items()
        }

    with replay(tmp_path, hosts={brokers[1].address: "127.0.0.2:7"}) as r:
        controllers, found = addresses(r)
        assert (controllers, found[12]) == ({r.address}, ("127.0.0.2", 7))
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(found[11], WAIT_S)
        assert r.broker_properties(11)["listeners"] == f"PLAINTEXT://127.0.0.1:{found[11][1]}"
    with replay(tmp_path, isolate=False) as r:
        controllers, found = addresses(r)
        assert (controllers, {port for _, port in found.values()}) == ({c.address}, recorded_ports)


def test_a_replay_copies_consecutive_noop_batches_unchanged_and_many_at_a_time(tmp_path, kraft_replay, monkeypatch):
    log = Log(tmp_path)
    for name in "ab":
        log.idle(700)
        log.elect(100)
        log.add(*topic(name, [1]))
    log.idle(100)
    released, release = [], Cursor.release
    monkeypatch.setattr(Cursor, "release", lambda self: released.append(self.offset) or release(self))
    r = kraft_replay(tmp_path, start=50, isolate=False)
    assert (r.offset, r.advance(until=600), r.offset) == (50, [], 600)
    assert r.advance() == [*open_log(tmp_path).history(start=601)]
    with simulated_brokers(r, [99]):
        r.advance(wait_for=99)
    recorded, served = (open_log(each).reader.segments[0].read_bytes() for each in (tmp_path, r.data_directory))
    assert (served == recorded, len(released) < 30) == (True, True)


def test_a_replay_can_advance_to_a_kind_of_problem_that_log_diagnose_reports(kraft_replay):
    assert kraft_replay(INCIDENT).advance(topic="orders", kind="offline-partition")[-3].offset == 208
