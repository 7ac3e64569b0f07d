"""Tests what `log recover` refuses, repairs and reports, using small logs and data directories."""

import shutil
import tracemalloc

import pytest

import pykraft
from pykraft.cli.main import main
from pykraft.core.log.batch import encode_batch
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.log.recovery.data_directories import read_disks
from tests.toolkit.log.disks import messages, write_offsets, write_replica, write_segment
from tests.toolkit.log.logs import UNCHECKED, Log, change, config, objects, topic, topic_id
from tests.toolkit.log.recovery_operator import paste

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
DIRECTORIES = [b"1" * 16, b"2" * 16]


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def node(path, node_id):
    path.mkdir(exist_ok=True)
    write_meta_properties(path, MetaProperties(CLUSTER_ID, node_id))
    return path


def new_log(path, node_id=9, brokers=(1, 2)):
    log = Log(node(path, node_id) / METADATA_DIRECTORY, brokers)
    log.add(FeatureLevelRecord("metadata.version", 25))
    return log


@pytest.fixture
def log(tmp_path):
    log = new_log(tmp_path / "c")
    log.add(*topic("a", [1, 2]), change("a", 0, directories=DIRECTORIES))
    return log


def replica(tmp_path, broker, epoch, end, name="a", start=0):
    data = node(tmp_path / f"b{broker}", broker)
    batches = messages(start, 0) + messages(end, epoch)[start:]
    return write_replica(data, f"{name}-0", topic_id(name), batches, [(epoch, start)])


def recovered(capsys, *inputs):
    [found] = objects(capsys, "recover", *inputs, "--to", "new", "--node-id", 9)
    image = pykraft.open_log("new").image()
    return found, image, image.partition(topic_id("a"), 0)


def test_recovery_increases_the_next_producer_id_and_leader_epochs_and_keeps_other_metadata(log, capsys):
    log.add(ProducerIdsRecord(1, 0, 3000))
    old = pykraft.open_log("c").image()
    found, image, state = recovered(capsys, "c", *UNCHECKED)
    assert image.producer_ids.next_producer_id == 1_000_003_000
    assert (state.leader_epoch, state.partition_epoch) == (100_000, 2)
    assert (state.replicas, state.isr, state.leader, state.directories) == ((1, 2), (1, 2), 1, (*DIRECTORIES,))
    assert image.brokers == old.brokers
    assert found["missing_brokers"] == [1, 2]
    assert "brokers 1 and 2" in found["losses"][0]


def test_recovery_aborts_an_open_metadata_transaction_before_appending_its_own_records(log, capsys):
    log.add(BeginTransactionRecord(), *topic("b", [1]), ProducerIdsRecord(1, 0, 7000))
    _, image, state = recovered(capsys, "c", *UNCHECKED)
    assert (image.in_transaction, [*image.topics_by_name], state.leader_epoch) == (False, ["a"], 100_000)
    assert image.producer_ids.next_producer_id == 1_000_000_000


@pytest.mark.parametrize(
    ("one", "two", "isr"),
    [((0, 5), (0, 5), (1, 2)), ((0, 5), (0, 6), (2,)), ((1, 2), (0, 9), (1,)), ((200_000, 0), (0, 4), (2,))],
)
def test_recovery_ranks_replicas_by_leader_epoch_and_then_by_end_offset(one, two, isr, log, tmp_path, capsys):
    replica(tmp_path, 1, *one), replica(tmp_path, 2, *two)
    found, _, state = recovered(capsys, "c", "b1", "b2")
    assert (state.isr, state.leader, len(found["repaired_partitions"])) == (isr, isr[0], 2 - len(isr))
    assert state.leader_epoch == one[0] + 100_000
    assert found["unchecked_partitions"] == []


def test_recovery_removes_a_lagging_replica_from_the_elr(log, tmp_path, capsys):
    log.add(change("a", 0, isr=[1], eligible_leader_replicas=[2], last_known_elr=[2]))
    replica(tmp_path, 1, 0, 5), replica(tmp_path, 2, 0, 4)
    _, _, state = recovered(capsys, "c", "b1", "b2")
    assert (state.isr, state.elr, state.last_known_elr) == ((1,), (), ())


def test_a_torn_last_batch_does_not_count_towards_a_replicas_end_offset(log, tmp_path, capsys):
    torn = replica(tmp_path, 1, 3, 6, start=6)
    replica(tmp_path, 2, 0, 6)
    segment, size = torn / f"{0:020}.log", len(messages(1, 0)[0])
    segment.write_bytes(segment.read_bytes()[:-2] + b"??" + bytes(100))
    entries = b"".join(offset.to_bytes(4) + (offset * size).to_bytes(4) for offset in (2, 5, 9))
    segment.with_suffix(".index").write_bytes(entries + bytes(80))
    assert recovered(capsys, "c", "b1", "b2")[2].isr == (2,)


def refusal(capsys, *inputs):
    assert main(["log", "recover", *inputs, "--to", "new", "--node-id", "9"]) == 2
    return capsys.readouterr().err


@pytest.mark.parametrize(("recovery_point", "is_clean", "leader"), [(9, False, 2), (10, False, 1), (0, True, 1)])
def test_recovery_cuts_a_replica_at_a_corrupt_batch_only_if_kafka_would_check_it_at_startup(
    recovery_point, is_clean, leader, log, tmp_path, capsys
):
    torn, batches = replica(tmp_path, 1, 0, 0), messages(21, 0)
    replica(tmp_path, 2, 0, 20)
    batches[5] = bytes(len(batches[5]))
    write_segment(torn, 0, batches[:10]), write_segment(torn, 10, batches[10:])
    write_offsets(torn.parent / "recovery-point-offset-checkpoint", {("a", 0): recovery_point})
    if is_clean:
        (torn.parent / ".kafka_cleanshutdown").touch()
    assert recovered(capsys, "c", "b1", "b2")[2].isr == (leader,)


def lacked(found):
    """Return the offsets that exist only in backups after the recovery, by replica directory."""
    return {copy["directory"]: copy["offsets"] for copy in found["saved_replicas"] if copy["offsets"]}


@pytest.mark.parametrize("whole_end", [8, 9])
def test_a_replica_with_an_offset_gap_is_reported_as_damaged_and_leaves_the_isr(whole_end, log, tmp_path, capsys):
    gapped, _ = replica(tmp_path, 1, 0, 4), replica(tmp_path, 2, 0, whole_end)
    write_segment(gapped, 6, messages(9, 0)[6:])
    found, _, state = recovered(capsys, "c", "b1", "b2")
    assert (state.isr, found["damaged_replicas"]) == ((2,), [str(gapped)])
    assert lacked(found) == ({str(gapped): [[8, 8]]} if whole_end == 8 else {})


def future_replica(tmp_path, end):
    """Write a future replica of a-0 with `end` messages into broker 1's second log directory."""
    data = node(tmp_path / "b1-second", 1)
    return write_replica(data, f"a-0.{'0f' * 16}-future", topic_id("a"), messages(end, 0), [(0, 0)])


@pytest.mark.parametrize(("future_end", "isr"), [(3, (1, 2)), (5, (1, 2)), (6, (1,))])
def test_recovery_keeps_only_the_longer_of_a_current_and_a_future_replica(future_end, isr, log, tmp_path, capsys):
    current, future = str(replica(tmp_path, 1, 0, 5)), str(future_replica(tmp_path, future_end))
    replica(tmp_path, 2, 0, 5)
    found, _, state = recovered(capsys, "c", "b1", "b1-second", "b2")
    surplus, renamed = ([current], [future]) if future_end > 5 else ([future], [])
    assert (state.isr, found["surplus_replicas"], found["future_replicas"]) == (isr, surplus, renamed)
    paste("\n".join(found["steps"]))
    assert [path.parent.name for path in tmp_path.glob("b1*/a-0*")] == ["b1-second" if renamed else "b1"]


def test_recovery_uses_a_future_replica_without_a_current_replica_only_with_the_lost_broker_flag(log, tmp_path, capsys):
    future = future_replica(tmp_path, 6)
    replica(tmp_path, 2, 0, 5)
    assert "broker 1" in refusal(capsys, "c", "b1-second", "b2")
    found, _, state = recovered(capsys, "c", "b1-second", "b2", "--lost-broker=1")
    assert (state.isr, found["future_replicas"]) == ((1,), [str(future)])


@pytest.mark.parametrize(("gapped", "whole_end"), [("future", 8), ("current", 8), ("current", 9)])
def test_recovery_keeps_whichever_of_a_current_and_a_future_replica_has_no_gap(
    gapped, whole_end, log, tmp_path, capsys
):
    copies = {"current": replica(tmp_path, 1, 0, whole_end), "future": future_replica(tmp_path, whole_end)}
    write_segment(copies[gapped], 0, messages(4, 0)), write_segment(copies[gapped], 6, messages(9, 0)[6:])
    replica(tmp_path, 2, 0, 2)
    found, _, state = recovered(capsys, "c", "b1", "b1-second", "b2")
    assert (state.isr, found["surplus_replicas"]) == ((1,), [str(copies[gapped])])
    assert lacked(found) == ({str(copies[gapped]): [[8, 8]]} if whole_end == 8 else {})


def test_if_both_replicas_have_gaps_one_becomes_leader_and_the_other_is_backed_up(log, tmp_path, capsys):
    one, two = replica(tmp_path, 1, 0, 2), replica(tmp_path, 2, 0, 6)
    write_segment(one, 4, messages(9, 0)[4:]), write_segment(two, 8, messages(9, 0)[8:])
    found, _, state = recovered(capsys, "c", "b1", "b2")
    assert (state.isr, found["damaged_replicas"], lacked(found)) == ((1,), [str(two)], {str(two): [[2, 3]]})


def test_recovery_requires_all_of_a_brokers_log_dirs_if_its_future_replica_has_messages(log, tmp_path, capsys):
    future_replica(tmp_path, 6)
    assert "all log.dirs of broker 1" in refusal(capsys, "c", "b1-second", "--lost-broker=2")


@pytest.mark.parametrize("current", ["of a deleted topic", "without a topic id", "without a segment"])
def test_a_future_replica_replaces_a_stale_or_incomplete_partition_directory(current, tmp_path, capsys):
    log = new_log(tmp_path / "c")
    log.add(TopicRecord("a", topic_id("old")), RemoveTopicRecord(topic_id("old")), *topic("a", [1]))
    data, future = node(tmp_path / "b1", 1), future_replica(tmp_path, 6)
    old = write_replica(data, "a-0", topic_id("old" if "deleted" in current else "a"), messages(2, 0), [(0, 0)])
    if "without" in current:
        (old / ("partition.metadata" if "id" in current else f"{0:020}.log")).unlink()
    found, _, _ = recovered(capsys, "c", "b1", "b1-second", "--lost-broker=1")
    assert (found["surplus_replicas"], found["future_replicas"]) == ([str(old)], [str(future)])


def test_recovery_refuses_a_future_replica_with_the_old_id_of_a_recreated_topic(log, tmp_path, capsys):
    write_replica(node(tmp_path / "b1", 1), "a-0", topic_id("again"), messages(3, 0), [(0, 0)])
    future_replica(tmp_path, 6)
    assert "Move the directories of the deleted topic" in refusal(capsys, "c", "b1", "b1-second", "--lost-broker=2")


def test_recovering_from_a_future_replica_does_not_undo_a_record_deletion(log, tmp_path, capsys):
    write_offsets(replica(tmp_path, 1, 0, 5).parent / "log-start-offset-checkpoint", {("a", 0): 3})
    future_replica(tmp_path, 6)
    found, _, _ = recovered(capsys, "c", "b1", "b1-second", "--lost-broker=2")
    assert found["deletions"] == [{"topic": "a", "partition": 0, "offset": 3}]


def test_recovery_reports_deleted_records_from_the_log_start_offset_of_a_discarded_replica(log, tmp_path, capsys):
    gapped, _ = replica(tmp_path, 1, 0, 4), replica(tmp_path, 2, 0, 9)
    write_segment(gapped, 6, messages(9, 0)[6:])
    write_offsets(gapped.parent / "log-start-offset-checkpoint", {("a", 0): 3})
    assert recovered(capsys, "c", "b1", "b2")[0]["deletions"] == [{"topic": "a", "partition": 0, "offset": 3}]


def test_recovery_ranks_a_future_replica_by_the_leader_epoch_of_the_same_brokers_current_replica(log, tmp_path, capsys):
    """Broker 1 must win despite its shorter log: it led epoch 2, which supersedes broker 2's messages of epoch 1."""
    write_replica(node(tmp_path / "b1", 1), "a-0", topic_id("a"), messages(3, 0), [(0, 0), (2, 5)])
    future_replica(tmp_path, 5)
    stale = messages(2, 0) + messages(6, 1)[2:]
    write_replica(node(tmp_path / "b2", 2), "a-0", topic_id("a"), stale, [(0, 0), (1, 2)])
    assert recovered(capsys, "c", "b1", "b1-second", "b2")[2].isr == (1,)


def test_recovery_prefers_an_up_to_date_replica_to_a_future_replica_that_missed_a_truncation(log, tmp_path, capsys):
    epochs, batches = [(0, 0), (2, 4)], messages(4, 0) + messages(5, 2)[4:]
    write_replica(node(tmp_path / "b1", 1), "a-0", topic_id("a"), batches[:3], epochs)
    future_replica(tmp_path, 6)
    write_replica(node(tmp_path / "b2", 2), "a-0", topic_id("a"), batches, epochs)
    assert recovered(capsys, "c", "b1", "b1-second", "b2")[2].isr == (2,)


def test_an_empty_future_replica_is_discarded_if_the_current_replica_is_not_among_the_inputs(log, tmp_path, capsys):
    """If the future replica were kept, Kafka would load it, since the partition is assigned to its log directory."""
    future = future_replica(tmp_path, 0)
    write_meta_properties(future.parent, MetaProperties(CLUSTER_ID, 1, DIRECTORIES[0]))
    found, _, _ = recovered(capsys, "c", "b1-second", *UNCHECKED)
    assert (found["surplus_replicas"], len(found["unchecked_partitions"])) == ([str(future)], 1)


def test_recovery_lists_a_future_replica_of_a_deleted_topic_as_unneeded(log, tmp_path, capsys):
    log.add(RemoveTopicRecord(topic_id("a")))
    future = future_replica(tmp_path, 6)
    found, _, _ = recovered(capsys, "c", "b1-second", "--lost-broker=1")
    assert (found["surplus_replicas"], found["future_replicas"]) == ([str(future)], [])


def test_the_recovered_log_assigns_a_replica_to_the_directory_where_it_was_found(log, tmp_path, capsys):
    """If the old directory assignment were kept, Kafka could load an unchecked future replica from that directory."""
    write_meta_properties(replica(tmp_path, 1, 0, 5).parent, MetaProperties(CLUSTER_ID, 1, b"3" * 16))
    replica(tmp_path, 2, 0, 5)
    state = recovered(capsys, "c", "b1", "b2")[2]
    assert (state.isr, state.directories) == ((1, 2), (b"3" * 16, DIRECTORIES[1]))


def test_reading_replicas_reports_progress_and_uses_bounded_memory(tmp_path):
    directory, shown = replica(tmp_path, 1, 0, 0), []
    batches = [encode_batch([bytes(7 << 20)], base_offset=each, leader_epoch=0, timestamp_ms=0) for each in range(3)]
    write_segment(directory, 0, batches)
    tracemalloc.start()
    try:
        disks = read_disks(
            {directory.parent: MetaProperties(CLUSTER_ID, 1)}, lambda done, total: shown.append(done / total)
        )
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert (disks[0].replicas[0].end_offset, shown, peak < 5 << 20) == (3, [1 / 3, 2 / 3, 1, 1], True)


@pytest.mark.parametrize("lost", ["", "partition.metadata", f"{0:020}.log"])
def test_recovery_refuses_a_missing_replica_unless_its_broker_is_declared_lost(lost, log, tmp_path, capsys):
    replica(tmp_path, 1, 0, 5)
    directory = replica(tmp_path, 2, 0, 4)
    (directory / lost).unlink() if lost else shutil.rmtree(directory)
    error = refusal(capsys, "c", "b1", "b2")
    assert all(each in error for each in ("a-0", "broker 2", "--lost-broker"))
    assert error.index("log survey") < error.index("--lost-broker")
    assert "brokers 1 and 2" in refusal(capsys, "c", "b1", "--lost-broker=7")
    found, _, state = recovered(capsys, "c", "b1", "b2", "--lost-broker=2")
    assert (state.isr, found["unchecked_partitions"]) == ((1,), [])


def test_an_unreadable_replica_is_not_taken_for_a_missing_one(log, tmp_path, capsys):
    (replica(tmp_path, 1, 0, 5) / "leader-epoch-checkpoint").write_text("?")
    assert "a-0/leader-epoch-checkpoint" in refusal(capsys, "c", "b1", "--lost-broker=1", "--lost-broker=2")


def test_recovery_disables_unclean_election_so_that_a_lagging_replica_cannot_become_leader(tmp_path, capsys):
    unclean = "unclean.leader.election.enable"
    log = new_log(tmp_path / "c", brokers=(1, 2, 3))
    log.add(*topic("a", [1, 2, 3]), change("a", 0, isr=[2, 3], leader=2), config(2, "a", unclean, "true"))
    replica(tmp_path, 1, 0, 1), replica(tmp_path, 2, 0, 21)
    found, image, state = recovered(capsys, "c", "b1", "b2", "--lost-broker=3")
    assert (state.isr, [each[unclean] for each in image.configs.values()]) == ((2,), ["false", "false"])
    assert "kafka-leader-election" not in " ".join(found["steps"])


def test_recovery_from_metadata_logs_alone_is_refused_until_each_broker_is_named(log, tmp_path, capsys):
    assert refusal(capsys, "c").endswith(" --unchecked-broker 1 --unchecked-broker 2\n")
    assert refusal(capsys, "c", "--unchecked-broker=1").endswith("with --unchecked-broker 2\n")
    assert not (tmp_path / "new").exists()
    assert main(["log", "recover", "c", "--to=new", "--node-id=9", "--lost-broker=1", "--unchecked-broker=2"]) == 0
    assert "No message was checked" in capsys.readouterr().out
    assert pykraft.open_log("new").image().partition(topic_id("a"), 0).isr == (2,)


def test_an_unchecked_broker_does_not_waive_the_comparison_with_a_surveyed_replica(log, tmp_path, capsys):
    replica(tmp_path, 1, 0, 5)
    assert "no leader is safe for a-0" in refusal(capsys, "c", "b1", *UNCHECKED)


def test_recovery_restores_topics_and_replicas_found_only_on_disk_but_not_deleted_topics(log, tmp_path, capsys):
    log.add(*topic("gone", [1]), RemoveTopicRecord(topic_id("gone")))
    replica(tmp_path, 1, 0, 5, "late"), replica(tmp_path, 1, 0, 5, "gone")
    replica(tmp_path, 1, 0, 2), replica(tmp_path, 3, 0, 5)
    replica(tmp_path, 1, 0, 5, "old").rename(tmp_path / "b1/old-0.0123456789abcdef-delete")
    found, image, state = recovered(capsys, "c", "b1", "b3", "--lost-broker=2")
    assert (sorted(image.topics_by_name), state.replicas, state.isr) == (["a", "late"], (1, 2, 3), (3,))
    assert image.topic_configs("late")["retention.ms"] == "-1"
    assert [each["topic"] for each in found["stray_replicas"]] == ["gone"]


def test_recovery_refuses_two_differing_copies_of_the_same_brokers_replica(log, tmp_path):
    replica(tmp_path, 1, 0, 5).parent.rename(tmp_path / "backup")
    replica(tmp_path, 1, 0, 6)
    assert main(["log", "recover", "c", "b1", "backup", "--to", "new", "--node-id", "9"]) == 2


def test_recovery_instructions_tell_the_operator_to_make_a_combined_node_a_plain_broker(tmp_path, capsys):
    new_log(tmp_path / "c", 1).elect(1, voters=(1, 2, 3))
    [found] = objects(capsys, "recover", "c", "--to", "new")
    steps = " ".join(found["steps"])
    assert (found["combined_nodes"], found["missing_brokers"]) == ([1, 2], [2])
    assert ["once add_log" in host["commands"] for host in found["hosts"]] == [False, True]
    assert steps.count("set process.roles=broker") == 1


@pytest.mark.parametrize(("state", "step", "next_id"), [(1, "kraft_metadata_offset", 10**9), (2, "Do not start", -1)])
def test_the_recovery_instructions_depend_on_the_zookeeper_migration_state(state, step, next_id, tmp_path, capsys):
    new_log(tmp_path / "c").add(ZkMigrationStateRecord(state))
    found, image, _ = recovered(capsys, "c")
    assert (step in found["steps"][2], image.producer_ids.next_producer_id) == (True, next_id)


@pytest.mark.parametrize("new_epoch", [1, 2])
@pytest.mark.parametrize(("idle", "has_snapshot"), [(0, False), (30, False), (30, True)])
def test_recovery_refuses_a_reformatted_metadata_directory(new_epoch, idle, has_snapshot, log, tmp_path, capsys):
    """The reformatted log ends before or after the old log's snapshot, or consists of just a later snapshot."""
    log.idle(5)
    log.compact()
    empty = new_log(tmp_path / "empty", brokers=())
    empty.epoch = new_epoch
    empty.idle(1 + idle)
    if has_snapshot:
        empty.compact()
    if (new_epoch, idle) == (1, 0):  # This log is indistinguishable from a lagging copy.
        assert recovered(capsys, "empty", "c", *UNCHECKED)[0]["source"] == "c"
        return
    copies = objects(capsys, "compare", "empty", "c", code=1)
    assert [(each["cluster_id"], each["topics"], each["partitions"], each["most_advanced"]) for each in copies] == [
        (CLUSTER_ID, 0, 0, False),
        (CLUSTER_ID, 1, 1, False),
    ]
    assert main(["log", "recover", "empty", "c", "--to", "new", "--node-id", "9"]) == 2
    assert (CLUSTER_ID in capsys.readouterr().out, (tmp_path / "new").exists()) == (True, False)


@pytest.mark.parametrize("is_compacted", [False, True])
def test_recovery_accepts_a_lagging_log_copy_and_uses_the_most_advanced_one(is_compacted, log, tmp_path, capsys):
    log.idle(5)
    log.compact()
    shutil.copytree(tmp_path / "c", tmp_path / "behind")
    log.epoch = 2
    log.add(*topic("b", [1]))
    log.idle(5)
    if is_compacted:
        log.compact()
    assert objects(capsys, "compare", "behind", "c", code=2 if is_compacted else 0)[1]["most_advanced"]
    assert recovered(capsys, "behind", "c", *UNCHECKED)[0]["source"] == "c"


def test_recovery_lists_the_topics_that_exist_only_in_a_diverged_log_copy(log, tmp_path, capsys):
    shutil.copytree(tmp_path / "c", tmp_path / "later")
    offset = log.offset
    log.add(*topic("uncommitted", [1]))
    log.path, log.offset, log.epoch = tmp_path / "later" / METADATA_DIRECTORY, offset, 2
    log.idle(1)
    assert recovered(capsys, "c", "later", *UNCHECKED)[0]["lacking_topics"] == ["uncommitted"]


def test_log_compare_reports_a_conflict_between_copies_with_different_cluster_ids(log, tmp_path, capsys):
    write_meta_properties(shutil.copytree(tmp_path / "c", tmp_path / "other"), MetaProperties("A" * 21 + "w", 9))
    assert [each["conflict"] for each in objects(capsys, "compare", "c", "other", code=1)] == [False, True]


def test_recovery_refuses_a_recreated_topic_until_the_old_directories_are_moved_away(log, tmp_path, capsys):
    old = replica(tmp_path, 1, 0, 5)
    write_replica(node(tmp_path / "b2", 2), "a-0", topic_id("again"), messages(3, 0), [(0, 0)])
    assert "Move the directories of the deleted topic" in refusal(capsys, "c", "b1", "b2")
    shutil.rmtree(old)
    found, image, _ = recovered(capsys, "c", "b1", "b2", "--lost-broker=1")
    assert (found["replaced_topics"], image.topics_by_name["a"].id) == (["a"], topic_id("again"))


def test_recovery_reports_deleted_records_from_the_log_start_offset_of_an_archived_lagging_replica(
    log, tmp_path, capsys
):
    data, _ = replica(tmp_path, 1, 0, 5).parent, replica(tmp_path, 2, 0, 6)
    shutil.copytree(log.path, data / METADATA_DIRECTORY)
    write_offsets(data / "log-start-offset-checkpoint", {("a", 0): 3})
    found, _, _ = recovered(capsys, shutil.make_archive("one", "gztar", data), "b2")
    assert found["deletions"] == [{"topic": "a", "partition": 0, "offset": 3}]


def test_an_empty_follower_with_an_empty_epoch_checkpoint_stays_in_the_isr(log, tmp_path, capsys):
    replica(tmp_path, 1, 0, 0)
    (replica(tmp_path, 2, 0, 0) / "leader-epoch-checkpoint").write_text("")
    assert recovered(capsys, "c", "b1", "b2")[2].isr == (1, 2)


@pytest.mark.parametrize("is_clean", [False, True])
def test_an_intact_replica_without_an_epoch_checkpoint_is_elected_over_a_truncated_replica(
    is_clean, log, tmp_path, capsys
):
    batches = messages(5, 0) + messages(10, 1)[5:]
    write_replica(node(tmp_path / "b1", 1), "a-0", topic_id("a"), batches[:3], [(0, 0), (1, 5), (2, 10)])
    whole = write_replica(node(tmp_path / "b2", 2), "a-0", topic_id("a"), batches, [])
    (whole / "leader-epoch-checkpoint").unlink()
    if is_clean:
        (whole.parent / ".kafka_cleanshutdown").touch()
    assert recovered(capsys, "c", "b1", "b2")[2].isr == (2,)


def test_recovery_refuses_an_emptied_log_directory_whose_checkpoint_still_lists_partitions(log, tmp_path, capsys):
    replica(tmp_path, 1, 0, 5)
    write_offsets(node(tmp_path / "b2", 2) / "recovery-point-offset-checkpoint", {("a", 0): 0})
    assert "b2/recovery-point-offset-checkpoint lists partitions" in refusal(capsys, "c", "b1", "b2")


@pytest.mark.parametrize(("epochs", "leader"), [([(0, 0)], 2), ([(0, 0), (2, 4)], 1)])
def test_recovery_prefers_an_uncleanly_elected_replica_only_if_it_has_acted_as_leader(
    epochs, leader, log, tmp_path, capsys
):
    log.add(change("a", 0, isr=[2], leader=2), change("a", 0, isr=[1], leader=1, leader_recovery_state=1))
    write_replica(node(tmp_path / "b1", 1), "a-0", topic_id("a"), messages(4, 0), epochs)
    replica(tmp_path, 2, 1, 4)
    assert recovered(capsys, "c", "b1", "b2")[2].isr == (leader,)


def test_recovery_reports_the_deleted_records_of_a_topic_found_only_on_broker_disks(log, tmp_path, capsys):
    replica(tmp_path, 1, 0, 5), replica(tmp_path, 2, 0, 5)
    replica(tmp_path, 1, 0, 6, "later"), replica(tmp_path, 2, 0, 7, "later")
    write_offsets(tmp_path / "b1/log-start-offset-checkpoint", {("later", 0): 3})
    assert recovered(capsys, "c", "b1", "b2")[0]["deletions"] == [{"topic": "later", "partition": 0, "offset": 3}]
