"""Tests which leader `log recover` elects if the replica with the newest message has an offset gap.

That replica is elected if log cleanup or a crash explains the gap, but not if the gap is due to damage. In these tests
it is on broker 1 and ends at offset 31, while broker 2 has exactly the 30 acknowledged messages.
"""

import json
import shutil
import struct
import zipfile

import pytest

import pykraft
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from tests.toolkit.log.disks import write_epochs, write_offsets, write_replica, write_segment
from tests.toolkit.log.logs import Log, config, topic, topic_id
from tests.toolkit.log.model_disks import batch_of, messages_in
from tests.toolkit.log.recovery_operator import host_commands, in_shell, output_of

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
NEWEST, WHOLE = 1, 2


def file(directory, base, suffix=".log"):
    return directory / f"{base:020}{suffix}"


def batches(offsets, epoch=0):
    return [batch_of(offset, epoch, offset) for offset in offsets]


def write_nodes(path, policy, cleaner_offset):
    """Write the data directories of a controller and two brokers, and return the directory of broker 1's replica."""
    (path / "c").mkdir()
    log = Log(path / "c" / METADATA_DIRECTORY, (1, 2))
    log.add(FeatureLevelRecord("metadata.version", 14), *topic("a", [1, 2]))
    log.add(config(2, "a", "retention.ms", "-1"), config(2, "a", "cleanup.policy", policy))
    write_meta_properties(path / "c", MetaProperties(CLUSTER_ID, 9))
    for broker, end in (NEWEST, 31), (WHOLE, 30):
        directory = write_replica(data := path / f"b{broker}", "a-0", topic_id("a"), [], [(0, 0)])
        write_meta_properties(data, MetaProperties(CLUSTER_ID, broker))
        for base, after in (0, 10), (10, 20), (20, end):
            write_segment(directory, base, batches(range(base, after)))
        for kind, offset in ("recovery-point", 20), ("replication", 30), ("cleaner", cleaner_offset):
            write_offsets(data / f"{kind}-offset-checkpoint", {("a", 0): offset})
    return path / "b1/a-0"


def recover(path, newest="b1"):
    inputs = [path / name for name in ("c", newest, "b2")]
    found = json.loads(output_of("recover", *inputs, "--to", path / "new", "--node-id", 9, "--json"))
    return pykraft.open_log(path / "new").image().partition(topic_id("a"), 0).leader, found


def cut(directory):
    file(directory, 10).write_bytes(file(directory, 10).read_bytes()[:100])


def cut_without_a_recovery_point(directory):
    cut(directory)
    file(directory, 10, ".index").unlink()
    write_offsets(directory.parent / "recovery-point-offset-checkpoint", {})


def remove_segment(directory):
    file(directory, 10).unlink()


def remove_beginning_and_epochs(directory):
    for each in (file(directory, 0), file(directory, 0, ".index"), directory / "leader-epoch-checkpoint"):
        each.unlink()


def empty_epochs_and_remove_beginning(directory):
    remove_beginning_and_epochs(directory)
    (directory / "leader-epoch-checkpoint").touch()


def clean_and_remove_epochs(directory):
    write_segment(directory, 0, batches([3]))
    (directory / "leader-epoch-checkpoint").unlink()


def crash_in_a_swap(directory):
    file(directory, 0, ".log.swap").write_bytes(b"".join(batches([3])))
    file(directory, 0).rename(file(directory, 0, ".log.deleted"))


def crash_in_a_deletion(directory):
    file(directory, 0).rename(file(directory, 0, ".log.deleted"))


def clean_and_tear_the_end(directory):
    write_segment(directory, 0, batches([3]))
    file(directory, 20).write_bytes(file(directory, 20).read_bytes() + batches([31])[0][:40])


@pytest.mark.parametrize("policy", ["compact", "delete"])
@pytest.mark.parametrize(
    ("change", "leader"),
    [
        (cut, WHOLE),
        (cut_without_a_recovery_point, WHOLE),
        (remove_segment, WHOLE),
        (remove_beginning_and_epochs, WHOLE),
        (empty_epochs_and_remove_beginning, NEWEST),
        (clean_and_remove_epochs, NEWEST),
        (crash_in_a_swap, NEWEST),
        (crash_in_a_deletion, NEWEST),
        (clean_and_tear_the_end, NEWEST),
    ],
)
def test_the_newest_replica_is_elected_unless_its_offset_gap_was_caused_by_damage(change, leader, policy, tmp_path):
    change(write_nodes(tmp_path, policy, cleaner_offset=20))
    assert recover(tmp_path)[0] == leader


@pytest.mark.parametrize(
    ("batches_left", "indexed", "flushed_before", "leader"),
    [(0, 7, 20, WHOLE), (1, 7, 20, WHOLE), (7, 7, 20, WHOLE), (1, 0.5, 20, NEWEST), (1, 7, 0, NEWEST)],
)
def test_a_replica_is_not_elected_if_an_index_points_beyond_the_end_of_a_flushed_segment(
    batches_left, indexed, flushed_before, leader, tmp_path
):
    directory = write_nodes(tmp_path, "compact", cleaner_offset=flushed_before)
    write_offsets(directory.parent / "recovery-point-offset-checkpoint", {("a", 0): flushed_before})
    write_offsets(tmp_path / "b2/cleaner-offset-checkpoint", {("a", 0): 20})
    whole = batches(range(10, 20))
    file(directory, 10).write_bytes(b"".join(whole[:batches_left]))
    file(directory, 10, ".index").write_bytes(struct.pack(">II", 7, int(indexed * len(whole[0]))))
    assert recover(tmp_path)[0] == leader


def test_recovery_elects_the_newest_replica_even_if_a_crash_interrupted_its_first_compaction(tmp_path):
    crash_in_a_swap(write_nodes(tmp_path, "delete", cleaner_offset=0))
    assert recover(tmp_path)[0] == NEWEST


def test_recovery_elects_the_newest_replica_if_an_old_survey_file_has_no_damage_information(tmp_path):
    cut(write_nodes(tmp_path, "compact", cleaner_offset=20))
    output_of("survey", tmp_path / "b1", "--to", tmp_path / "new.survey")
    assert recover(tmp_path, "new.survey")[0] == WHOLE

    def without_new_keys(fields):
        new = "removed_segments", "lacks_epoch_file", "cleaning_before", "is_torn", "is_cut"
        return {key: value for key, value in fields.items() if key not in new}

    with zipfile.ZipFile(tmp_path / "new.survey") as new, zipfile.ZipFile(tmp_path / "old.survey", "w") as old:
        (name,) = new.namelist()
        old.writestr(name, json.dumps(json.loads(new.read(name), object_hook=without_new_keys)))
    shutil.rmtree(tmp_path / "new")
    assert recover(tmp_path, "old.survey")[0] == NEWEST


@pytest.mark.integration
def test_recovery_backs_up_a_divergent_message_even_if_the_leader_has_compacted_that_offset_away(tmp_path):
    directory = write_nodes(tmp_path, "compact", cleaner_offset=0)
    write_segment(directory, 20, batches(range(20, 29)) + batches([30, 31], epoch=1))
    write_epochs(directory, [(0, 0), (1, 29)])
    for step in recover(tmp_path)[1]["steps"]:
        assert not step.startswith("On node") or not in_shell(*host_commands(step)).returncode
    assert (0, 29) in messages_in((tmp_path / "b2").glob("*.log"))
