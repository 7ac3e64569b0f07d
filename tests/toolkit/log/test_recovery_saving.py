"""Tests which replica `log recover` makes leader, what it backs up, and what its printed shell commands do."""

import json
import shutil
import time
from pathlib import Path

import pytest

import pykraft
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.log.batch import encode_batch
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_broker_record import BrokerFeature
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.log.errors import warn_once
from pykraft.toolkit.log.recovery import decision, repairs
from tests.toolkit.log.disks import FUTURE, STRAY, write_offsets, write_replica, write_segment
from tests.toolkit.log.logs import Log, change, config, register, topic, topic_id
from tests.toolkit.log.recovery_operator import (
    host_commands,
    in_shell,
    log_command,
    output_of,
    paste,
    saved_segments,
    without_config_file,
)

WHOLE = {0: [0] * 10, 10: [0] * 10, 20: [0] * 5}
"""A complete replica: maps each segment's base offset to the leader epochs of its messages.

In this format, None stands for a message that compaction has removed.
"""
TAIL = {20: [0] * 5}
DISKS = {1: Path("broker's $HOME"), 2: Path("b2"), 9: Path("c")}
HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def log(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for node, disk in DISKS.items():
        disk.mkdir()
        write_meta_properties(disk, MetaProperties("MkU3OEVBNTcwNTJENDM2Qg", node, b"%16d" % node))
    log = Log(DISKS[9] / METADATA_DIRECTORY, ())
    log.add(FeatureLevelRecord("metadata.version", 25))
    for node in (1, 2):
        log.add(register(node, log_dirs=[b"%16d" % node]))
        write_offsets(DISKS[node] / "recovery-point-offset-checkpoint", {})
    log.add(*topic("a", [1, 2]))
    shutil.copytree(log.path, DISKS[1] / METADATA_DIRECTORY)
    return log


def replica(node, segments, suffix="", epochs=((0, 0),), name="a", hours=30):
    """Write a replica and return its directory. The message at offset N is `hours` - N hours old."""
    directory = write_replica(DISKS[node], f"{name[: 253 - len(suffix)]}-0{suffix}", topic_id(name), [], epochs)
    for file in directory.glob("0*"):
        file.unlink()
    first_ms = int(time.time() * 1000 - hours * HOUR_MS)
    for base, own in segments.items():
        batches = [
            encode_batch([b"x"], base_offset=offset, leader_epoch=epoch, timestamp_ms=first_ms + offset * HOUR_MS)
            for offset, epoch in enumerate(own, base)
            if epoch is not None
        ]
        write_segment(directory, base, batches)
    return directory


def checkpoint(node, kind, offset):
    write_offsets(DISKS[node] / f"{kind}-offset-checkpoint", {("a", 0): offset})


def recover(*inputs):
    """Run `log recover`, and return its JSON and the brokers in the ISR or ELR of a-0."""
    found = json.loads(output_of("recover", *(inputs or DISKS.values()), "--to=new", "--node-id=9", "--json"))
    state = pykraft.open_log("new").image().partition(topic_id("a"), 0)
    return found, {*state.isr, *state.elr}


def saved(found):
    return [
        (copy["broker"], "moved" if copy["is_moved"] else "copied", copy["offsets"]) for copy in found["saved_replicas"]
    ]


def steps(found):
    return "\n".join(found["steps"])


def files():
    paths = [path for disk in DISKS.values() for path in disk.rglob("*") if path.stem != "steps"]
    return {path: path.read_bytes() for path in paths if path.is_file()}


@pytest.mark.parametrize(("policy", "segments"), [("delete", TAIL), ("compact", TAIL), ("compact", WHOLE | {10: []})])
def test_a_missing_segment_is_not_mistaken_for_an_intended_record_deletion(policy, segments, log):
    log.add(config(2, "a", "cleanup.policy", policy))
    replica(1, segments)
    whole = replica(2, WHOLE)
    found, electable = recover()
    assert (electable, found["deletions"]) == ({2}, [])
    assert saved(found) == [(1, "moved", [])]
    new_files = [*whole.glob("*.log"), *Path("new", METADATA_DIRECTORY).iterdir()]
    assert found["hosts"][0]["disks"][0]["needed_bytes"] == sum(file.stat().st_size for file in new_files)


@pytest.mark.parametrize("other", [None, {0: [0] * 5}])
def test_a_stray_replica_becomes_leader_if_it_is_the_most_complete(other, log):
    log.add(change("a", 0, isr=[1]))
    replica(1, WHOLE, STRAY)
    if other:
        replica(2, other)
    found, electable = recover()
    assert (electable, found["lost_partitions"]) == ({1}, [])
    assert found["renamed_replicas"][0]["offsets"] == [[0, 24]]
    paste(steps(found))
    assert len([*DISKS[1].glob("a-0/*.log")]) == 3


def test_a_stray_replica_without_its_first_segments_is_elected_over_a_lagging_replica(log):
    log.add(change("a", 0, isr=[1]))
    replica(1, TAIL, STRAY)
    replica(2, {0: [0] * 5})
    checkpoint(2, "replication", 5)
    found, electable = recover()
    assert (electable, saved(found)) == ({1}, [(2, "copied", [[0, 4]])])


def test_recovery_prefers_a_replica_with_a_later_leader_epoch_to_a_longer_stray_replica(log):
    log.add(change("a", 0, leader=2), change("a", 0, isr=[1], leader=1))
    replica(1, WHOLE, STRAY)
    replica(2, {0: [0, 0, 1]}, epochs=[(0, 0), (1, 2)])
    unknown = replica(1, WHOLE, STRAY, name="unknown")
    found, electable = recover()
    assert (electable, saved(found), found["restored_topics"]) == ({2}, [(1, "copied", [[2, 24]])], [])
    paste(steps(found))
    assert [copy["directory"] for copy in found["stray_replicas"]] == [str(unknown.resolve(strict=True))]


def test_a_future_replica_that_missed_a_truncation_is_elected_over_a_diverged_replica():
    replica(1, {0: [0, 0]}, epochs=[(0, 0), (2, 5)])
    replica(1, {0: [0] * 7}, FUTURE)
    diverged = replica(2, {0: [0, 0, 0], 3: [1, 1]}, epochs=[(0, 0), (1, 3)]) / f"{3:020}.log"
    found, electable = recover()
    assert (electable, saved(found)) == ({1}, [(1, "moved", []), (2, "copied", [[3, 4]])])
    paste(steps(found))
    [copy] = saved_segments(DISKS[2], "a-0")
    assert (copy.read_bytes(), copy.samefile(diverged)) == (diverged.read_bytes(), False)


def test_recovery_moves_a_diverged_follower_aside_if_the_leaders_epoch_checkpoint_is_empty():
    replica(1, {0: [0, 2, 2]}, epochs=[])
    replica(2, {0: [0, 0]})
    assert saved(recover()[0]) == [(2, "moved", [[1, 1]])]


@pytest.mark.parametrize(("watermark", "leader", "lacked"), [(20, 2, [[20, 24]]), (21, 1, [[0, 19]])])
def test_a_replica_without_gaps_is_elected_unless_it_ends_below_the_high_watermark(watermark, leader, lacked):
    replica(1, TAIL)
    replica(2, {0: [0] * 20})
    checkpoint(1, "replication", watermark)
    found, electable = recover()
    assert (electable, saved(found)[0][2]) == ({leader}, lacked)


@pytest.mark.parametrize(
    ("configs", "is_explained"),
    [
        ({"retention.ms": 10 * HOUR_MS + 600_000}, True),
        ({"retention.ms": 12 * HOUR_MS}, False),
        ({"retention.ms": HOUR_MS, "cleanup.policy": "compact"}, False),
        ({"retention.bytes": 100}, True),
        ({"retention.bytes": 1000}, False),
        ({"remote.storage.enable": "true", "local.retention.ms": HOUR_MS}, True),
        ({"local.retention.ms": HOUR_MS}, False),
    ],
)
def test_missing_first_segments_do_not_count_as_damage_if_retention_explains_them(configs, is_explained, log):
    log.add(*(config(2, "a", key, str(value)) for key, value in configs.items()))
    replica(1, TAIL)
    replica(2, WHOLE)
    found, electable = recover()
    assert (electable, saved(found)) == (({1, 2}, []) if is_explained else ({2}, [(1, "moved", [])]))


@pytest.mark.parametrize(("hours", "electable"), [(9, {1, 2}), (12, {2})])
def test_recovery_applies_a_brokers_retention_even_if_replicas_have_different_segment_boundaries(hours, electable):
    replica(1, TAIL)
    replica(2, {0: [0] * 25})
    Path("server.properties").write_text(f"log.retention.hours={hours}\n")
    output_of("survey", DISKS[1], "--config=server.properties", "--to=one")
    assert recover("one", "b2", "c")[1] == electable


TRIMMED = {10: [0] * 10, 20: [0] * 5}
FIRST_SEGMENT_EXPIRED = 168 + 9.5
"""The age of a replica's first message, in hours, at which just its first segment (offsets 0 to 9) has expired.

Messages are one hour apart, and Kafka's default retention is 168 hours.
"""
OWN = "node.id=2\nlog.dirs=b2\n"
WEEK = "log.retention.hours=168\n"


def surveyed_with(properties):
    """Run `log survey` on broker 2 with this server.properties text, and return the inputs for `log recover`."""
    Path("server.properties").write_text(properties or "")
    output_of("survey", "b2", "--to=two", *(["--config=server.properties"] if properties else []))
    return DISKS[1], "two", "c"


@pytest.mark.parametrize("stopped", [{0: [0] * 10, 10: [0] * 10}, {0: [0] * 20}], ids=["same rolls", "other rolls"])
@pytest.mark.parametrize(
    ("properties", "leader"),
    [
        (None, 2),
        (OWN, 2),
        ("node.id=77\nlog.retention.hours=720", 2),
        ("log.retention.hours=720", 2),
        (f"{OWN}config.providers=env\nlog.retention.ms=${{env:RETENTION}}", 2),
        (f"{OWN}log.retention.hours=720", 1),
        (f"{OWN}log.retention.ms=-1", 1),
        ("node.id=2\nlog.dirs=mounted-elsewhere\nlog.retention.hours=-1", 1),
    ],
)
def test_the_newest_replica_is_elected_if_retention_could_explain_its_missing_segments(properties, leader, stopped):
    replica(1, stopped, hours=FIRST_SEGMENT_EXPIRED)
    replica(2, TRIMMED, hours=FIRST_SEGMENT_EXPIRED)
    checkpoint(2, "replication", 20)
    found, electable = recover(*surveyed_with(properties))
    assert electable == {leader}
    assert saved(found) == [(1, "copied", [[0, 9]]) if leader == 2 else (2, "moved", [[20, 24]])]


@pytest.mark.parametrize("properties", [OWN, OWN + WEEK])
@pytest.mark.parametrize(
    ("first_epoch_start", "hours", "stays"),
    [(10, FIRST_SEGMENT_EXPIRED, True), (0, FIRST_SEGMENT_EXPIRED, False), (10, 30, False)],
    ids=["removed by Kafka", "removed by hand", "nothing has expired"],
)
def test_an_intact_replica_with_other_segment_boundaries_stays_in_the_isr(properties, first_epoch_start, hours, stays):
    replica(1, {0: [0] * 25}, hours=hours)
    replica(2, TRIMMED, epochs=[(0, first_epoch_start)], hours=hours)
    found, electable = recover(*surveyed_with(properties))
    assert (electable, saved(found)) == (({1, 2}, [(1, "copied", [])]) if stays else ({1}, [(2, "moved", [])]))


@pytest.mark.parametrize(("properties", "is_advised"), [(None, True), (OWN + WEEK, False)])
def test_recovery_suggests_the_config_flag_if_a_brokers_size_retention_could_explain_a_gap(properties, is_advised, log):
    log.add(config(2, "a", "retention.ms", "-1"))
    replica(1, {0: [0] * 20})
    replica(2, TRIMMED)
    checkpoint(2, "replication", 20)
    found, electable = recover(*surveyed_with(properties))
    assert (electable, any("--config" in loss for loss in found["losses"])) == ({1}, is_advised)


@pytest.mark.parametrize(
    "directories", ["log.dirs=b2\nmetadata.log.dir=${env:DIR}", "log.dirs=${env:DIR}\nmetadata.log.dir=second"]
)
def test_log_survey_warns_if_a_log_directory_setting_is_a_config_provider_placeholder(directories, caplog):
    Path("server.properties").write_text(f"node.id=2\nconfig.providers=env\n{directories}")
    warn_once.cache_clear()
    output_of("survey", "b2", shutil.copytree("b2", "second"), "--config=server.properties", "--to=two")
    assert "not confirmed" in caplog.text


@pytest.mark.parametrize("is_survey_old", [False, True])
@pytest.mark.parametrize(
    ("epochs", "configs", "leader"),
    [
        pytest.param([(0, 15)], {"retention.ms": -1}, 2, id="DeleteRecords"),
        pytest.param([(0, 10)], {"cleanup.policy": "compact,delete"}, 2, id="cleaned and then expired"),
        pytest.param([(0, 0)], {"remote.storage.enable": "true"}, 2, id="tiered storage"),
        pytest.param([], {}, 2, id="no evidence"),
        pytest.param([(0, 0)], {}, 1, id="by hand"),
        pytest.param([(0, 5)], {}, 1, id="by Kafka and then by hand"),
    ],
)
def test_recovery_elects_the_newest_replica_unless_its_first_segments_were_deleted_manually(
    epochs, configs, leader, is_survey_old, log
):
    log.add(*(config(2, "a", key, str(value)) for key, value in configs.items()))
    replica(1, {0: [0] * 10, 10: [0] * 10})
    replica(2, TRIMMED, epochs=epochs)
    checkpoint(2, "replication", 20)
    first, survey, controller = surveyed_with(OWN)
    found, electable = recover(first, without_config_file(survey) if is_survey_old else survey, controller)
    assert electable == {leader}
    assert saved(found) == [(1, "copied", [[0, 9]]) if leader == 2 else (2, "moved", [[20, 24]])]


@pytest.mark.parametrize(("renamed_end", "leader"), [(10, 2), (5, 1)], ids=["by Kafka", "by Kafka and then by hand"])
def test_a_replica_is_not_treated_as_damaged_if_its_missing_segments_have_the_deleted_suffix(renamed_end, leader):
    replica(1, {0: [0] * 10, 10: [0] * 10})
    replica(2, {0: [0] * renamed_end, **TRIMMED}, epochs=[(0, 0)])
    for path in list((DISKS[2] / "a-0").glob(f"{0:020}.*")):
        path.rename(f"{path}.deleted")
    checkpoint(2, "replication", 20)
    found, electable = recover(*surveyed_with(OWN))
    assert electable == {leader}
    assert saved(found) == [(1, "copied", [[0, 9]]) if leader == 2 else (2, "moved", [[20, 24]])]


def test_among_replicas_with_the_newest_messages_the_most_complete_is_elected():
    replica(1, TAIL, epochs=[(0, 20)])
    replica(1, {0: [0] * 20}, FUTURE)
    replica(2, TRIMMED)
    checkpoint(1, "replication", 20)
    assert recover()[1] == {2}


@pytest.mark.parametrize("has_tiered_storage", [False, True])
def test_recovery_tolerates_missing_first_segments_of_an_unknown_topic_if_tiered_storage_is_in_use(
    has_tiered_storage, log
):
    if has_tiered_storage:
        log.add(*topic("__remote_log_metadata", [1]))
    replica(1, {0: [0] * 20}, name="later")
    replica(2, TRIMMED, name="later")
    write_offsets(DISKS[2] / "replication-offset-checkpoint", {("later", 0): 20})
    assert saved(recover()[0]) == [(1, "copied", [[0, 9]]) if has_tiered_storage else (2, "moved", [[20, 24]])]


def test_the_replica_with_the_newest_messages_is_elected_for_a_restored_topic():
    replica(1, {0: [0] * 10, 10: [0] * 10}, name="later", hours=FIRST_SEGMENT_EXPIRED)
    replica(2, TRIMMED, name="later", hours=FIRST_SEGMENT_EXPIRED)
    assert saved(recover()[0]) == [(1, "copied", [[0, 9]])]


@pytest.mark.parametrize("crash", ["before the cleaner's checkpoint", "in a write"])
def test_the_newest_replica_is_elected_if_compaction_could_explain_its_offset_gap(crash, log):
    log.add(config(2, "a", "cleanup.policy", "compact"))
    replica(1, {0: [0] * 20})
    last = replica(2, {0: [0] * 5} | TAIL) / f"{20:020}.log"
    if crash == "in a write":
        checkpoint(2, "cleaner", 20)
        last.write_bytes(last.read_bytes()[:-2])
    found, electable = recover()
    assert (electable, saved(found)[0]) == ({2}, (1, "copied", [[5, 19]]))


@pytest.mark.parametrize(
    ("properties", "outcome"),
    [
        (OWN + WEEK, "expired"),
        (f"broker.id=-1\nlog.dir=./b2/ \n{WEEK}", "expired"),
        (OWN, "assumed"),
        ("node.id=2\nlog.dirs=mounted-elsewhere", "assumed"),
        (f"node.id=2\nlog.dirs=c\n{WEEK}", "assumed"),
        (WEEK, "assumed"),
        (None, "unknown"),
        (f"node.id=77\nlog.dirs=b2\n{WEEK}", "ignored"),
        (f"log.dirs=c\n{WEEK}", "ignored"),
        (f"node.id=2\nlog.dirs=foreign\n{WEEK}", "ignored"),
        (f"{OWN}log.retention.hours=7d", "ignored"),
        ("bootstrap.servers=broker:9092", "ignored"),
    ],
)
def test_expired_records_are_backed_up_unless_the_brokers_properties_file_confirms_the_retention(
    properties, outcome, caplog
):
    Path("foreign").mkdir()
    write_meta_properties(Path("foreign"), MetaProperties("A" * 22, 2))
    replica(1, WHOLE, hours=FIRST_SEGMENT_EXPIRED)
    replica(2, TRIMMED, hours=FIRST_SEGMENT_EXPIRED)
    warn_once.cache_clear()
    found, electable = recover(*surveyed_with(properties))
    staying = {"expired": ({1, 2}, []), "assumed": ({1, 2}, [(1, "copied", [])])}
    assert (electable, saved(found)) == staying.get(outcome, ({1}, [(2, "moved", [])]))
    assert ("is ignored" in caplog.text) == (outcome == "ignored")
    assert any("--config" in loss for loss in found["losses"]) == (outcome != "expired")


def test_a_survey_ignores_a_properties_file_that_lists_fewer_log_dirs_than_the_node_has(caplog):
    Path("server.properties").write_text(OWN)
    output_of("survey", "b2", shutil.copytree("b2", "second"), "--config=server.properties", "--to=two")
    assert "is ignored" in caplog.text


def test_retention_settings_in_a_survey_that_does_not_say_where_they_came_from_are_not_trusted():
    replica(1, WHOLE, hours=FIRST_SEGMENT_EXPIRED)
    replica(2, TRIMMED, hours=FIRST_SEGMENT_EXPIRED)
    surveyed_with(OWN + WEEK)
    found, electable = recover(DISKS[1], without_config_file("two"), "c")
    assert (electable, saved(found)) == ({1, 2}, [(1, "copied", [])])


@pytest.mark.parametrize(
    ("name", "level", "is_affected"),
    [
        ("__transaction_state", 27, False),
        ("__transaction_state", 30, True),
        ("__transaction_state", 999, True),
        ("b", 30, False),
    ],
)
def test_recovery_steps_include_the_kafka_20734_workaround_only_for_affected_clusters(name, level, is_affected, log):
    log.add(*topic(name, [1]), register(3, features=[BrokerFeature("metadata.version", 7, level)]))
    text = steps(recover()[0])
    assert ["KAFKA-20734" in text, "find-hanging" in text, "in any order" not in text] == [is_affected] * 3


@pytest.mark.skipif(not shutil.which("busybox"), reason="needs busybox")
@pytest.mark.parametrize("base_offset", [20, 89, 2**40])
def test_recovery_commands_work_with_only_busybox_on_the_path(base_offset, monkeypatch):
    replica(1, TAIL)
    replica(1, {base_offset: [1] * 30}, STRAY, epochs=[(1, 20)])
    checkpoint(1, "replication", base_offset + 30)
    replica(2, WHOLE)
    found, _ = recover()
    (programs := Path("bin").resolve()).mkdir()
    for name in in_shell("busybox --list").stdout.split():
        (programs / name).symlink_to(shutil.which("busybox"))
    monkeypatch.setenv("PATH", str(programs))
    paste(steps(found))
    assert all(saved_segments(DISKS[node], "a-0") for node in (1, 2))


@pytest.mark.parametrize(
    ("cleaned", "is_file_lost", "expected"),
    [([None] * 9 + [0], False, []), ([], False, [(2, "copied", [])]), ([], True, [(1, "moved", [])])],
)
def test_an_offset_gap_from_compaction_is_accepted_but_a_lost_segment_file_counts_as_damage(
    cleaned, is_file_lost, expected
):
    directory = replica(1, WHOLE | {10: cleaned})
    replica(2, WHOLE)
    checkpoint(1, "cleaner", 20)
    if is_file_lost:
        (directory / f"{10:020}.log").unlink()
    found, electable = recover()
    assert (electable, saved(found)) == ({2} if is_file_lost else {1, 2}, expected)


def test_an_elr_member_is_elected_over_a_longer_diverged_replica(log):
    log.add(change("a", 0, leader=2), change("a", 0, leader=-1, isr=[], eligible_leader_replicas=[1]))
    replica(1, {0: [0, 0, 0]})
    replica(2, {0: [0, 1, 1, 1]}, epochs=[(0, 0), (1, 1)])
    assert recover()[1] == {1}


def test_recovery_does_not_infer_deleted_records_from_the_log_start_offset_of_a_diverged_replica():
    replica(1, {0: [1] * 9}, epochs=[(1, 0)])
    replica(2, {0: [0] * 7})
    checkpoint(2, "log-start", 5)
    found, _ = recover()
    assert (found["deletions"], saved(found)) == ([], [(2, "moved", [[5, 6]])])


@pytest.mark.parametrize(("has_index", "electable"), [(True, {1, 2}), (False, {2})])
def test_a_segment_without_an_index_is_validated_after_a_clean_shutdown(has_index, electable):
    segment = replica(1, WHOLE) / f"{20:020}.log"
    replica(2, WHOLE)
    segment.write_bytes(segment.read_bytes()[:-2] + b"??")
    (DISKS[1] / ".kafka_cleanshutdown").touch()
    if not has_index:
        segment.with_suffix(".index").unlink()
    assert recover()[1] == electable


@pytest.mark.parametrize(("segments", "damaged"), [(TAIL, 0), (WHOLE | {10: []}, 1)])
def test_a_partition_is_reported_as_damaged_if_no_replica_fills_its_offset_gap(segments, damaged):
    replica(1, segments)
    assert len(recover()[0]["damaged_partitions"]) == damaged


def test_recovery_removes_the_index_of_a_truncated_segment_after_a_clean_shutdown():
    segment = replica(1, WHOLE) / f"{20:020}.log"
    segment.write_bytes(segment.read_bytes()[:-2])
    (DISKS[1] / ".kafka_cleanshutdown").touch()
    paste(steps(recover()[0]))
    assert (segment.with_suffix(".index").exists(), len(saved_segments(DISKS[1], "a-0"))) == (False, 1)


@pytest.mark.parametrize(("second", "leader"), [(WHOLE, 2), ({0: [0]}, 1)])
def test_recovery_prefers_an_isr_member_if_replicas_have_the_same_messages(second, leader, log):
    log.add(register(3), change("a", 0, replicas=[1, 2, 3], isr=[1, 2, 3], directories=[bytes(16)] * 3))
    log.add(change("a", 0, isr=[2, 3], leader=3))
    replica(1, WHOLE, epochs=[(0, 0), (1, 25)])
    replica(2, second)
    assert recover(*DISKS.values(), "--lost-broker=3")[1] == {leader}
    assert "unclean-election" not in [finding.kind for finding in pykraft.open_log("new").diagnose()]


@pytest.mark.parametrize(("starts", "is_loss"), [(1, False), (2, True)])
def test_a_last_known_elr_election_is_diagnosed_as_unclean_except_at_the_first_start_after_recovery(
    starts, is_loss, log
):
    replica(1, WHOLE)
    recover()
    image = pykraft.open_log("new").image()
    log.path, log.offset, log.epoch = Path("new", METADATA_DIRECTORY), image.offset, image.epoch
    for _ in range(starts):
        log.add(change("a", 0, leader=-1, isr=[], last_known_elr=[1]))
        log.add(register(1, epoch=log.offset + 1, log_dirs=[b"%16d" % 1]))
        log.add(change("a", 0, leader=1, isr=[1], last_known_elr=[], leader_recovery_state=1))
    assert ("unclean-election" in [finding.kind for finding in pykraft.open_log("new").diagnose()]) == is_loss


def test_after_all_replicas_are_lost_the_leader_can_use_a_new_log_directory(log):
    log.add(change("a", 0, directories=[b"%16d" % 1, b"%16d" % 2]))
    recover("c", "--lost-broker=1", "--lost-broker=2")
    log.add(register(1, log_dirs=[b"n" * 16]))
    state = pykraft.open_log("new").image().partition(topic_id("a"), 0)
    assert pykraft.open_log("c").image().brokers[state.leader].has_online_directory(state.directory(state.leader))


@pytest.mark.parametrize("name", ["-rf", "long" * 62])
def test_recovery_commands_handle_unusual_topic_names_and_are_idempotent(name, log):
    log.add(*topic(name, [1]))
    replica(1, TAIL, name=name)
    replica(1, WHOLE, STRAY, name=name)
    before = files()
    printed = output_of("recover", *DISKS.values(), "--to=new", "--node-id=9")
    paste(printed)
    after = files()
    assert ({*before.values()} <= {*after.values()}, len([*DISKS[1].glob(f"{name}-0/*.log")])) == (True, 3)
    paste(printed)
    assert files() == after


@pytest.mark.parametrize("mistake", ["another host", "another recovery", "an unseen replica", "a file is in the way"])
def test_recovery_commands_stop_without_changing_files_after_an_operator_mistake(mistake):
    replica(1, TAIL)
    replica(2, WHOLE)
    found, _ = recover()
    if mistake == "another host":
        shutil.copy("b2/meta.properties", DISKS[1])
    elif mistake == "another recovery":
        shutil.rmtree("new")
        recover("c", "--unchecked-broker=1", "--unchecked-broker=2", "--unchecked-broker=3")
    elif mistake == "an unseen replica":
        replica(1, WHOLE, name="unseen")
    else:
        (DISKS[1] / f"{20:020}.a-0{found['saved_mark']}.index").write_text("precious")
    before = files()
    done = in_shell(host_commands(steps(found))[0])
    assert (done.returncode, done.stderr[:8], files()) == (1, "Stopped:", before)


@pytest.mark.parametrize(
    ("base_offset", "messages", "is_void"),
    [(20, 6, True), (20, 4, True), (25, 5, True), (25, 0, False)],
    ids=["appended", "truncated", "a new segment", "an empty segment"],
)
def test_recovery_commands_stop_if_a_replicas_end_offset_has_changed(base_offset, messages, is_void, monkeypatch):
    monkeypatch.setenv("BLOCK_SIZE", "human-readable")
    directory = replica(1, WHOLE)
    replica(1, {2**40: [0] * 20}, STRAY, name="other")
    replica(2, WHOLE)
    found, _ = recover()
    offsets = range(base_offset, base_offset + messages)
    batches = [encode_batch([b"x"], base_offset=offset, leader_epoch=0, timestamp_ms=1) for offset in offsets]
    write_segment(directory, base_offset, batches)
    before = files()
    done = in_shell(host_commands(steps(found))[0])
    assert [bool(done.returncode), "other messages" in done.stderr, files() == before] == [is_void] * 3


@pytest.mark.parametrize("host", [0, 1, 2])
@pytest.mark.parametrize("is_cut", [True, False], ids=["cut", "missing"])
def test_recovery_commands_stop_if_the_recovered_log_was_copied_incompletely_to_a_host(host, is_cut):
    """A truncated log lacks the new ISRs, so a broker whose replica was moved away would lead with no data."""
    replica(1, TAIL)
    replica(2, WHOLE)
    found, _ = recover()
    segment = Path("new", METADATA_DIRECTORY, f"{0:020}.log")
    if is_cut:
        segment.write_bytes(segment.read_bytes()[:-1])
    else:
        segment.unlink()
    before = files()
    done = in_shell(host_commands(steps(found))[host])
    assert (done.returncode, "copy it again" in done.stderr, files()) == (1, True, before)


def test_recovery_refuses_identical_replicas_in_two_log_directories_of_one_broker(log):
    """If recovery treated both copies as one, it would move only one away, and the broker would load the other.

    That copy would then rejoin the partition with records missing.
    """
    log.add(register(2, epoch=20, log_dirs=[b"%16d" % 2, b"s" * 16]))
    replica(1, WHOLE)
    replica(2, TAIL)
    second = shutil.copytree(DISKS[2], Path("second"))
    write_meta_properties(second, MetaProperties("MkU3OEVBNTcwNTJENDM2Qg", 2, b"s" * 16))
    code, _, error = log_command("recover", *DISKS.values(), second, "--to=new", "--node-id=9")
    assert (code, "second/a-0" in error, "move one" in error) == (2, True, True)


@pytest.mark.parametrize("place", ["new", "tmp/new"])
def test_recovery_commands_stop_if_the_recovery_output_is_inside_a_brokers_log_directory(place):
    replica(1, TAIL)
    replica(2, WHOLE)
    found, _ = recover()
    inside = shutil.copytree("new", DISKS[2] / place).resolve()
    before = files()
    done = in_shell(host_commands(steps(found))[1].replace(str(Path("new").resolve()), str(inside)))
    assert (done.returncode, done.stderr[:8], files()) == (1, "Stopped:", before)


@pytest.mark.parametrize("obstacle", ["a link", "a subdirectory"])
def test_recovery_commands_succeed_on_retry_once_an_unremovable_directory_is_moved_away(obstacle):
    directory = replica(1, TAIL)
    replica(2, WHOLE)
    if obstacle == "a link":
        directory.symlink_to(directory.rename("elsewhere").resolve())
    else:
        (directory / "backup").mkdir()
    commands = host_commands(steps(recover()[0]))[0]
    assert in_shell(commands).returncode == 1
    directory.rename("out of the way")
    paste(commands)
    assert len(saved_segments(DISKS[1], "a-0")) == 1


def test_a_repeated_recovery_backs_up_a_segment_again_if_the_segment_has_grown():
    replica(1, {0: [0, 1]}, epochs=[(0, 0), (1, 1)])
    for epochs in ([0, 0], [0, 0, 0]):
        shutil.rmtree(DISKS[2] / "a-0", ignore_errors=True)
        shutil.rmtree("new", ignore_errors=True)
        segment = replica(2, {0: epochs}) / f"{0:020}.log"
        commands = host_commands(steps(recover()[0]))[1]
        in_shell(commands.replace("\nonce save_log\n", "\nexit 1\n"))
        assert segment.read_bytes() in [file.read_bytes() for file in saved_segments(DISKS[2], "a-0")]


@pytest.mark.parametrize("order", ["earlier later", "later earlier", "earlier b2"])
def test_two_surveys_that_disagree_about_whether_a_replica_exists_are_refused(order):
    replica(1, {0: [0] * 5})
    gone = replica(2, WHOLE)
    output_of("survey", DISKS[2], "--to=earlier")
    shutil.rmtree(gone)
    output_of("survey", DISKS[2], "--to=later")
    code, _, error = log_command("recover", DISKS[1], "c", *order.split(), "--to=new", "--node-id=9")
    assert (code, "different states" in error) == (2, True)


def test_a_recovery_can_be_repeated_after_its_shell_commands_have_run_on_only_one_host():
    replica(1, TAIL)
    replica(1, WHOLE, STRAY)
    replica(2, {0: [0] * 5})
    first, second, _ = host_commands(steps(recover()[0]))
    paste(first)
    shutil.rmtree(DISKS[2] / "a-0")
    replica(2, {0: [0] * 30})
    assert in_shell(second).returncode == 1
    shutil.rmtree("new")
    found, electable = recover()
    paste(steps(found))
    assert (electable, len(saved_segments(DISKS[1], "a-0"))) == ({2}, 1)


def test_a_replica_is_recovered_once_its_directory_suffix_is_changed_from_delete_to_stray(caplog):
    doomed = replica(1, WHOLE, STRAY.replace("-stray", "-delete"))
    output_of("survey", DISKS[1], "--to=one")
    assert doomed.name in caplog.text
    doomed.rename(DISKS[1] / f"a-0{STRAY}")
    assert recover()[0]["renamed_replicas"][0]["offsets"] == [[0, 24]]


@pytest.mark.parametrize("name", ["a\nEND\ntouch escaped", "tab\t"])
def test_control_characters_in_a_path_are_not_printed_and_make_the_recovery_commands_fail(name):
    replica(1, TAIL)
    replica(2, WHOLE)
    output_of("survey", DISKS[2].rename(name), "--to=two")
    found = json.loads(output_of("recover", DISKS[1], "two", "c", "--to", f"new{name}", "--node-id=9", "--json"))
    for host in found["hosts"]:
        assert all(line.isprintable() for line in host["commands"])
        assert in_shell("\n".join(host["commands"])).returncode == 1


def test_recovery_backs_up_a_zookeeper_mode_brokers_replica_and_installs_no_metadata_log_there(log):
    log.add(ZkMigrationStateRecord(ZkMigrationState.MIGRATION), register(2, epoch=20, is_migrating_zk_broker=True))
    (DISKS[2] / "meta.properties").write_text("version=0\nbroker.id=2\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n")
    replica(1, WHOLE)
    replica(2, TAIL)
    output_of("survey", DISKS[2], "--to=two")
    found, electable = recover(DISKS[1], "two", "c")
    paste(steps(found))
    assert (found["is_migrating"], electable, len(saved_segments(DISKS[2], "a-0"))) == (True, {1}, 1)
    assert not (DISKS[2] / METADATA_DIRECTORY).exists()


@pytest.mark.parametrize("forgotten", ["records", "leaders", "moved", "copied", "reindexed", "renamed"])
def test_recovery_writes_nothing_if_its_plan_fails_the_safety_check(forgotten, monkeypatch):
    def decide(*arguments):
        plan, report = repairs.decide(*arguments)
        getattr(plan, forgotten).clear()
        return plan, report

    monkeypatch.setattr(decision, "decide", decide)
    replica(1, TAIL)
    replica(1, WHOLE, FUTURE)
    segment = replica(2, WHOLE) / f"{20:020}.log"
    segment.write_bytes(segment.read_bytes()[:-2])
    (DISKS[2] / ".kafka_cleanshutdown").touch()
    code, _, error = log_command("recover", *DISKS.values(), "--to=new", "--node-id=9")
    assert (code, "could lose messages" in error, Path("new").exists()) == (2, True, False)
