"""The log commands on a log whose segments begin before its oldest snapshot."""

from types import SimpleNamespace

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.core.log.errors import LogError
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.testing import replay
from pykraft.toolkit.log.files.reader import time_text
from pykraft.toolkit.log.timeline.bisection import candidates
from pykraft.toolkit.log.timeline.follow import follow
from pykraft.toolkit.log.timeline.history import Selection
from pykraft.toolkit.log.timeline.points import Window
from pykraft.toolkit.ui.cluster_page import ClusterPage
from pykraft.toolkit.ui.elements import to_html
from pykraft.toolkit.ui.page import Reading
from tests.toolkit.log.logs import NOON_MS, Log, broker, change, config, objects, register, topic, topic_id


@pytest.fixture
def log(tmp_path):
    """A log whose first segment creates the cluster."""
    log = Log(tmp_path / "whole")
    log.add(FeatureLevelRecord("metadata.version", 21), *topic("orders", [1, 2], [1, 2]))
    return log


def elect_uncleanly(log, partition):
    offset = log.add(change("orders", partition, leader=2, isr=[2], leader_recovery_state=1))
    log.add(change("orders", partition, isr=[2, 1], leader_recovery_state=0))
    return offset


@pytest.fixture
def incident(log, tmp_path):
    """A trimmed log with two unclean elections and a config change between them, three hours before its snapshot."""
    log.add(change("orders", 0, isr=[1]), change("orders", 1, isr=[1]))
    log.roll()
    first = elect_uncleanly(log, 0)
    log.add(config(2, "orders", "retention.ms", "5"))
    second = elect_uncleanly(log, 1)
    log.add(config(2, "orders", "retention.ms", "6"), after_s=3 * 3600)
    snapshot = log.snapshot()
    point = f"offset {snapshot} ({time_text(log.time_ms)})"
    log.add(*topic("last", [1]))
    path = log.trimmed(tmp_path / "trimmed")
    return SimpleNamespace(path=path, elections=[first, second], snapshot=snapshot, point=point)


def test_diagnose_reports_unclean_elections_before_the_oldest_snapshot(incident, capsys):
    found = objects(capsys, "diagnose", incident.path, "--from", "-6h", code=1)
    assert [(each["kind"], each["topic"], each["offset"]) for each in found] == [
        ("unclean-election", "orders", offset) for offset in incident.elections
    ]
    assert objects(capsys, "diagnose", incident.path, "--from", incident.elections[1], code=1) == found[1:]
    assert not objects(capsys, "diagnose", incident.path, "--from", "-1h")


def test_a_change_without_a_previous_state_has_its_own_kind(incident, capsys):
    found = objects(capsys, "history", incident.path, "--topic", "orders", "--partition", 0)
    assert [(each["kind"], each.get("old"), each["new"]) for each in found] == [
        ("first-seen", None, {"leader": 2, "isr": [2]}),
        ("partition-changed", {"isr": [2]}, {"isr": [2, 1]}),
        ("first-seen", None, "5"),
        ("config", "5", "6"),
    ]
    assert "unclean election, leader ? → 2" in found[0]["text"]
    assert objects(capsys, "history", incident.path, "--broker", 1)[0] == found[0]


def test_a_point_before_the_snapshot_has_a_history_but_no_state(incident):
    trimmed, last = open_log(incident.path), incident.elections[1] + 1
    for until in ("-3h", last):
        assert [each.offset for each in trimmed.history(until=until)] == [*range(incident.elections[0], last + 1)]
        with pytest.raises(LogError, match=f"offset {incident.snapshot}.*pykraft log history"):
            trimmed.diagnose(until=until)
    with pytest.raises(LogError, match="nothing that early"):
        next(trimmed.history(until="-4h"))


def test_lost_sessions_and_an_outage_are_followed_across_the_snapshot(log, tmp_path):
    log.add(*topic("single", [3]))
    log.roll()
    for number in range(3):
        log.add(change("single", 0, leader=-1), broker(3, fenced=1), after_s=60)
        if number == 1:
            log.snapshot()
        log.add(broker(3, fenced=-1), change("single", 0, leader=3))
    found = open_log(log.trimmed(tmp_path / "trimmed")).diagnose(risks=True)
    assert {each.kind for each in found} >= {"flapping-broker", "past-outage"}
    assert found == open_log(log.path).diagnose(risks=True)


def test_the_history_lists_changes_of_things_that_deleted_records_created(log, tmp_path):
    acl_id = b"a" * 16
    log.add(AccessControlEntryRecord(acl_id), UserScramCredentialRecord("bob", 1))
    start = log.roll()
    log.add(RemoveAccessControlEntryRecord(acl_id), RemoveUserScramCredentialRecord("bob", 1))
    log.add(ClientQuotaRecord([EntityData("user", "bob")], "producer_byte_rate", 5.0))
    log.add(FeatureLevelRecord("metadata.version", 22), config(4, "1", "ssl.key.password", "sesame"))
    log.add(config(2, "orders", "retention.ms", "5"), RemoveTopicRecord(topic_id("orders")))
    again = topic("second", [1])
    again[0].name = "orders"
    log.add(*again)
    log.add(config(2, "orders", "retention.ms", "6"))
    log.snapshot()
    found, whole = [*open_log(log.trimmed(tmp_path / "trimmed")).history()], [*open_log(log.path).history(start=start)]
    assert [(each.offset, each.new) for each in found] == [(each.offset, each.new) for each in whole]
    assert [each.kind for each in found[:-2]] == ["acl", "credential", *["first-seen"] * 4, "topic-deleted"]
    assert found[-2:] == whole[-2:]
    assert "sesame" not in repr(found)


@pytest.mark.parametrize("end", [EndTransactionRecord(), AbortTransactionRecord()])
def test_a_log_that_begins_inside_a_transaction_has_its_changes_unless_it_is_aborted(log, tmp_path, end):
    log.add(BeginTransactionRecord())
    start = log.roll()
    log.add(*topic("new", [1]), end)
    log.add(*topic("last", [1]))
    log.snapshot()
    assert [*open_log(log.trimmed(tmp_path / "trimmed")).history()] == [*open_log(log.path).history(start=start)]


@pytest.fixture
def damaged(incident):
    """Damage the record between the incident's elections, and return its offset."""
    [segment] = incident.path.glob("*.log")
    segment.write_bytes(segment.read_bytes().replace(b"retention", b"detention", 1))
    return incident.elections[1] - 1


def page_of(path):
    page = ClusterPage(Reading("log"))
    page.read_once(open_log(path).reader, lambda done, total: None)
    return to_html(page.show({}).nodes)


def test_the_page_reaches_the_end_despite_damage_before_the_snapshot(incident, damaged):
    assert "Topic last created" in page_of(incident.path)


def test_a_bisection_ignores_damage_before_the_snapshot(incident, damaged, log):
    reader = open_log(incident.path).reader
    assert [*candidates(reader)[0]] == [incident.snapshot, log.offset]
    assert [*candidates(reader, last=incident.snapshot)[0]] == [incident.snapshot]


def test_diagnose_says_that_it_reports_only_unclean_elections_before_damage(incident, damaged, caplog):
    open_log(incident.path).diagnose()
    assert f"up to offset {damaged - 1}, only unclean elections" in caplog.text


def test_the_error_for_damage_before_the_snapshot_does_not_recommend_an_image_there(incident, damaged):
    with pytest.raises(LogError, match=f"`pykraft log history --until {damaged - 1}`"):
        [*open_log(incident.path)]
    assert [*open_log(incident.path).history(until=damaged - 1)]


def test_the_error_for_an_offset_before_all_records_does_not_recommend_the_history(incident):
    with pytest.raises(LogError, match="begins at offset") as raised:
        next(open_log(incident.path).history(until=1))
    assert "log history" not in str(raised.value)


@pytest.mark.parametrize("stopped", [(1,), (1, 2, 3)])
def test_the_page_reports_an_early_pause_as_an_outage_only_if_a_broker_was_running(log, tmp_path, stopped):
    log.roll()
    log.add(*(broker(key, fenced=1) for key in stopped))
    log.idle(5)
    log.elect(100, after_s=100)
    log.add(*(broker(key, fenced=-1) for key in stopped))
    log.snapshot()
    assert ("no working controller" in page_of(log.trimmed(tmp_path / "trimmed"))) == (stopped == (1,))


def test_damage_before_the_snapshot_only_warns_and_the_elections_around_it_are_found(incident, damaged, caplog):
    trimmed = open_log(incident.path)
    assert [each.offset for each in trimmed.diagnose()] == incident.elections
    assert f"offsets {damaged} to {damaged}" in caplog.text
    assert [(each.kind, each.new) for each in trimmed.history(config="retention.ms")] == [("first-seen", "6")]


@pytest.mark.integration
def test_no_damaged_byte_before_the_snapshot_is_an_error(incident):
    [segment], trimmed = incident.path.glob("*.log"), open_log(incident.path)
    data = segment.read_bytes()
    for position in range(0, trimmed.reader.place_of(incident.snapshot + 1).position, 3):
        segment.write_bytes(data[:position] + bytes([data[position] ^ 0x55]) + data[position + 1 :])
        assert set() < {each.offset for each in trimmed.diagnose()} <= {*incident.elections}, position
        assert [*trimmed.history()][-1].topic == "last"


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("diagnose --json", 1),
        ("history --json", 0),
        ("verify", 0),
        ("bisect -- true", 1),
        ("view --export page.html", 0),
    ],
)
def test_a_command_says_from_where_its_result_is_complete(incident, log, words, code, capsys, caplog, monkeypatch):
    monkeypatch.chdir(log.path.parent)
    command, *options = words.split()
    assert main(["log", command, str(log.path), *options]) == code
    assert not caplog.text
    assert main(["log", command, str(incident.path), *options]) == code
    assert incident.point in caplog.text
    assert incident.point not in capsys.readouterr().out


def test_the_note_has_the_offset_and_time_of_the_first_record(incident, caplog):
    open_log(incident.path).diagnose()
    assert f"offset {incident.elections[0]} ({time_text(NOON_MS + 3000)})" in caplog.text


@pytest.mark.parametrize("command", ["diagnose", "history"])
def test_a_result_that_starts_after_the_snapshot_has_no_note(incident, log, command, caplog):
    for start in incident.snapshot + 1, time_text(log.time_ms):
        assert main(["log", command, str(incident.path), "--from", str(start)]) == 0
    assert not caplog.text
    assert main(["log", command, str(incident.path), "--from", str(incident.snapshot)]) == 0
    assert incident.point in caplog.text


@pytest.mark.parametrize(("other", "lost"), [(broker(1, fenced=1), [1]), (UnregisterBrokerRecord(1, 0), [])])
def test_a_repeated_fencing_is_no_lost_session_although_another_broker_leaves_at_that_time(log, tmp_path, other, lost):
    log.add(broker(3, in_controlled_shutdown=1), broker(3, fenced=1))
    log.roll()
    # Kafka 4.0 fences a stopped broker again when its session expires.
    log.add(change("orders", 0, leader=2, isr=[2]), other, broker(3, fenced=1))
    for key in 1, 3:
        log.add(register(key, fenced=True, epoch=9, incarnation_id=bytes([key]) * 16), broker(key, epoch=9, fenced=-1))
    log.snapshot()
    for path in log.path, log.trimmed(tmp_path / "trimmed"):
        assert [each.broker for each in open_log(path).diagnose(risks=True) if each.kind == "past-fencing"] == lost


def test_the_history_does_not_claim_that_a_brokers_first_fencing_has_changed_its_state(log, tmp_path):
    log.add(broker(3, fenced=1))
    log.roll()
    for fenced in 1, -1, 1:  # Kafka 4.0 fences a fenced broker again.
        log.add(broker(3, fenced=fenced))
    log.snapshot()
    changes = open_log(log.trimmed(tmp_path / "trimmed")).history(broker=3)
    assert [(each.new, "?" in each.text) for each in changes] == [
        ("fenced", True),
        ("unfenced", False),
        ("fenced", False),
    ]


def test_the_page_has_the_early_events_and_says_where_its_timeline_begins(incident):
    html = page_of(incident.path)
    assert "2 partitions had an unclean election" in html
    assert incident.point in html


def test_follow_begins_at_the_snapshot_and_says_so(incident, caplog):
    assert next(follow(open_log(incident.path).reader, Selection(), Window(), lambda place: None)).topic == "last"
    assert incident.point in caplog.text


@pytest.mark.integration
def test_the_error_for_a_snapshot_that_is_never_served_has_the_leaders_error_code(incident, capsys):
    with replay(incident.path) as r:
        r.on("FetchSnapshot", error="UNKNOWN_SERVER_ERROR", times=None)
        assert main(["log", "image", "--bootstrap-controller", r.address]) == 2
    assert "UNKNOWN_SERVER_ERROR" in capsys.readouterr().err


@pytest.mark.integration
def test_a_replay_begins_at_the_snapshot_and_a_live_read_of_it_points_to_a_nodes_directory(incident, caplog):
    with replay(incident.path) as r:
        assert r.offset == incident.snapshot
        assert incident.point in caplog.text
        assert [each.topic for each in r.advance()] == ["last"]
        caplog.clear()
        assert main(["log", "diagnose", "--bootstrap-controller", r.address, "--until", str(r.offset)]) == 0
    assert any(incident.point in each and "directory" in each for each in caplog.messages)
