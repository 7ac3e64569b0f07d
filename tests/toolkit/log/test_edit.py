"""`log edit` writes a valid copy of a log that differs only by the requested edits."""

import filecmp
import json
import re
import shutil
from pathlib import Path

import pytest

from pykraft.core.log.batch import ControlRecordType, encode_control_batch, read_header
from pykraft.core.log.checkpoint import BOOTSTRAP_NAME, CheckpointWriter, checkpoint_name
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import CorruptLogError
from pykraft.core.log.segment import iter_file, segment_name
from pykraft.protocol.messages import voters_record
from pykraft.protocol.messages.voters_record import VotersRecord
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.toolkit.log.checks.verify import Verifier
from pykraft.toolkit.log.editing.edit import Edits, edit
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.difference import differences
from pykraft.toolkit.log.records.image_json import image_to_json
from tests.toolkit.log.logs import Log, change, objects, topic
from tests.toolkit.log.samples import CONTROLLER_DATA, CONTROLLER_LOG, RELEASES, SEGMENT, batches, recorded


def edited(target: Path, edits: Edits) -> StoredLog:
    edit(StoredLog.at(CONTROLLER_DATA), target, edits)
    log = StoredLog.at(target)
    assert list(Verifier(log).findings()) == []
    return log


def test_a_copy_without_edits_equals_the_original(tmp_path: Path) -> None:
    edited(tmp_path / "copy", Edits())
    names = [path.relative_to(CONTROLLER_DATA) for path in CONTROLLER_DATA.rglob("*") if path.is_file()]
    same, different, missing = filecmp.cmpfiles(CONTROLLER_DATA, tmp_path / "copy", map(str, names), shallow=False)
    # The file of the quorum's state is written anew: the same content in our order of keys.
    assert (sorted(set(different) - {"__cluster_metadata-0/quorum-state"}), missing) == ([], [])
    assert "__cluster_metadata-0/00000000000000000000.log" in same


@pytest.mark.parametrize("release", RELEASES)
def test_log_edit_without_edits_copies_the_files_of_each_kafka_release_byte_for_byte(
    tmp_path: Path, release: str
) -> None:
    for source in recorded(release):
        edit(StoredLog.at(source), tmp_path / source.name, Edits())
        assert (tmp_path / source.name).read_bytes() == source.read_bytes()


def test_the_first_leader_epoch_of_a_copy_begins_at_the_log_start_offset(tmp_path: Path) -> None:
    directory = tmp_path / "recorded/__cluster_metadata-0"
    directory.mkdir(parents=True)
    no_ops = [(NoOpRecord(), 0)] * 2
    (directory / segment_name(40)).write_bytes(batches(no_ops, 40, epoch=3) + batches(no_ops, 42, epoch=5))
    edit(StoredLog.at(directory.parent), tmp_path / "copy", Edits())
    assert (tmp_path / "copy/__cluster_metadata-0/leader-epoch-checkpoint").read_text() == "0\n2\n3 40\n5 42\n"


def test_dropped_records_are_replaced_by_no_op_records(tmp_path: Path) -> None:
    log = edited(tmp_path / "copy", Edits(drop=("CONFIG_RECORD", "93-98", "129")))
    image = log.image()
    assert image.offset == 154
    assert not image.configs
    whole = StoredLog.at(CONTROLLER_DATA).image()
    assert len(image.scram) == 0
    assert len(whole.scram) == 3


def test_renumbering_closes_offset_gaps_and_adjusts_broker_epochs(tmp_path: Path) -> None:
    log = edited(tmp_path / "copy", Edits(drop=("NO_OP_RECORD",), renumber=True))
    before = image_to_json(StoredLog.at(CONTROLLER_DATA).image())
    after = image_to_json(log.image())
    assert after["offset"] == 154 - 81
    for number, broker in after["brokers"].items():
        assert log.image().brokers[int(number)].registration_offset == broker["epoch"]
        broker["epoch"] = before["brokers"][number]["epoch"]
    after["producerIds"]["brokerEpoch"] = before["producerIds"]["brokerEpoch"]
    assert {**after, "offset": 154} == before


def test_node_ids_and_hosts_are_mapped_in_records_and_state_files(tmp_path: Path) -> None:
    edits = Edits(node_ids={0: 10, 3000: 1}, hosts={"127.0.0.1:45303": "kafka-1:9092", "127.0.0.1": "elsewhere"})
    image = edited(tmp_path / "copy", edits).image()
    assert sorted(image.brokers) == [1, 2, 10]
    assert list(image.controllers) == [1]
    assert (image.brokers[1].listeners[0].host, image.brokers[1].listeners[0].port) == ("kafka-1", 9092)
    assert image.brokers[2].listeners[0].host == "elsewhere"
    replicas = {
        replica
        for topic in image.topics_by_name.values()
        for partition in topic.partitions.values()
        for replica in (*partition.replicas, *partition.isr, partition.leader)
    }
    assert replicas == {1, 2, 10}
    assert "node.id=1\n" in (tmp_path / "copy/meta.properties").read_text()
    assert '"leaderId":1,' in (tmp_path / "copy/__cluster_metadata-0/quorum-state").read_text()


@pytest.mark.parametrize("host", ["127.0.0.1", "host-1"], ids=["real name", "pseudonym"])
def test_anonymising_keeps_a_mapped_address_and_gives_other_hosts_a_pseudonym(tmp_path: Path, host: str) -> None:
    image = edited(tmp_path / "copy", Edits(hosts={f"{host}:45303": "kafka-1:9092"}, anonymise=True)).image()
    assert (image.brokers[1].listeners[0].host, image.brokers[1].listeners[0].port) == ("kafka-1", 9092)
    assert image.brokers[2].listeners[0].host == "host-1"


def test_anonymising_removes_names_and_secrets_and_keeps_partition_counts(tmp_path: Path) -> None:
    edited(tmp_path / "copy", Edits(anonymise=True))
    content = (tmp_path / "copy/__cluster_metadata-0/00000000000000000000.log").read_bytes()
    for word in (b"orders", b"payments", b"alice", b"bob", b"127.0.0.1", b"rack-0", b"EXAMPLE", b"under_score"):
        assert word not in content, word
    image = StoredLog.at(tmp_path / "copy").image()
    assert set(image.topics_by_name) <= {"prefix-1.topic-1", *(f"topic-{number}" for number in range(2, 9))}
    assert {credential.stored_key.strip(b"\0") for credential in image.scram.values()} == {b""}
    before = StoredLog.at(CONTROLLER_DATA).image()
    assert [len(topic.partitions) for topic in image.topics_by_id.values()] == [
        len(topic.partitions) for topic in before.topics_by_id.values()
    ]


def directory_of(release: str, folder: Path, tail: int = 0) -> Path:
    """Build a data directory from a release's sample, with `tail` extra records and a bootstrap.checkpoint."""
    directory = folder / "recorded/__cluster_metadata-0"
    directory.mkdir(parents=True)
    for path in recorded(release):
        shutil.copy(path, directory)
    if tail:
        with (directory / SEGMENT).open("ab") as file:
            file.write(batches([(NoOpRecord(), 0)] * tail, StoredLog.at(directory).checkpoints[0].end.offset))
    shutil.copy(CONTROLLER_DATA / "bootstrap.checkpoint", directory.parent)
    return directory.parent


def edited_checkpoint(source: StoredLog, target: Path, edits: Edits) -> tuple[StoredLog, StoredLog]:
    """Copy the log `source` to `target` with `edits` applied, and assert that the copy is valid.

    Return the copy, and its only checkpoint opened on its own.
    """
    edit(source, target, edits)
    log = StoredLog.at(target)
    assert list(Verifier(log).findings()) == []
    (checkpoint,) = log.checkpoints
    return log, StoredLog.at(checkpoint.path)


def same_cluster(log: StoredLog, checkpoint: StoredLog) -> bool:
    """Return whether the checkpoint's image equals the image from replaying `log` up to the checkpoint's offset."""
    end = checkpoint.checkpoints[0].end.offset
    cluster = image_to_json(log.image(end - 1))
    cluster["producerIds"] |= {"brokerId": -1, "brokerEpoch": -1}  # Not in snapshots.
    return not list(differences(cluster, image_to_json(checkpoint.image())))


ALL_EDITS = [
    Edits(),
    Edits(anonymise=True),
    Edits(node_ids={1: 7, 2: 8}, hosts={"127.0.0.1": "elsewhere"}),
    Edits(drop=("NO_OP_RECORD",), renumber=True),
    Edits(drop=("CONFIG_RECORD", "74-76"), renumber=True, anonymise=True),
    Edits(drop=("CONFIG_RECORD",)),
]


@pytest.mark.parametrize("edits", ALL_EDITS, ids=str)
@pytest.mark.parametrize("tail", [0, 3])
@pytest.mark.parametrize("release", [RELEASES[0], RELEASES[-1]])
def test_an_edited_checkpoint_agrees_with_the_edited_log(tmp_path: Path, release: str, tail: int, edits: Edits) -> None:
    source = StoredLog.at(directory_of(release, tmp_path, tail))
    log, checkpoint = edited_checkpoint(source, tmp_path / "copy", edits)
    assert checkpoint.image().brokers
    assert same_cluster(log, checkpoint)
    assert (checkpoint.checkpoints[0].end.offset < source.checkpoints[0].end.offset) == edits.renumber


def test_checkpoints_are_anonymised_too(tmp_path: Path) -> None:
    source = directory_of("3.9.1", tmp_path)
    secret = UserScramCredentialRecord(name="alice", mechanism=1, salt=b"salt-of-alice", iterations=4096)
    writer = CheckpointWriter(source, OffsetAndEpoch(0, 0), last_contained_timestamp_ms=0, timestamp_ms=1)
    writer.append([encode_record(secret, 0)])
    writer.finish()
    (source / checkpoint_name(OffsetAndEpoch(0, 0))).replace(source / BOOTSTRAP_NAME)
    edit(StoredLog.at(source), tmp_path / "copy", Edits(anonymise=True))
    assert b"alice" in (source / BOOTSTRAP_NAME).read_bytes()
    assert b"alice" not in (tmp_path / "copy" / BOOTSTRAP_NAME).read_bytes()
    (checkpoint,) = (tmp_path / "copy").rglob("0*.checkpoint")
    assert "rack-ü".encode() in (source / "__cluster_metadata-0" / checkpoint.name).read_bytes()
    assert "rack-ü".encode() not in checkpoint.read_bytes()


def test_a_checkpoint_that_is_inconsistent_with_the_edited_log_is_not_copied(tmp_path: Path) -> None:
    source = StoredLog.at(directory_of("3.9.1", tmp_path))
    report = edit(source, tmp_path / "copy", Edits(drop=("TOPIC_RECORD",)))
    assert [text.partition(":")[0] for text in report.left_out] == [source.checkpoints[0].path.name]
    assert "split brain" not in report.left_out[0], "the drop has caused the contradiction"
    assert not StoredLog.at(tmp_path / "copy").checkpoints


def log_without_first_batch(folder: Path) -> StoredLog:
    """Build a log whose first segment begins after offset 0 and before the end of its oldest snapshot."""
    source = StoredLog.at(directory_of("3.9.1", folder, tail=3))
    (segment,) = source.segments
    data = segment.read_bytes()
    first = read_header(data)
    segment.unlink()
    segment.with_name(segment_name(first.next_offset)).write_bytes(data[first.size :])
    return StoredLog.at(source.root)


def test_dropping_a_record_type_keeps_the_snapshot_that_covers_the_log_start(tmp_path: Path) -> None:
    source = log_without_first_batch(tmp_path)
    assert source.image().configs
    report = edit(source, tmp_path / "copy", Edits(drop=("CONFIG_RECORD", str(source.image().offset))))
    copy = StoredLog.at(tmp_path / "copy")
    assert (report.left_out, list(Verifier(copy).findings())) == ([], [])
    assert not copy.image().configs
    assert copy.image().topics_by_name.keys() == source.image().topics_by_name.keys()


def test_a_drop_without_effect_keeps_the_snapshot_that_covers_the_log_start(tmp_path: Path) -> None:
    source = log_without_first_batch(tmp_path)
    edit(source, tmp_path / "copy", Edits(drop=("NO_OP_RECORD",)))
    assert image_to_json(StoredLog.at(tmp_path / "copy").image()) == image_to_json(source.image())


@pytest.mark.parametrize("drop", ["95", "PARTITION_CHANGE_RECORD", "REMOVE_TOPIC_RECORD"])
def test_the_oldest_snapshot_is_not_copied_if_it_would_keep_the_effect_of_a_dropped_record(
    tmp_path: Path, drop: str
) -> None:
    source = log_without_first_batch(tmp_path)
    (reason,) = edit(source, tmp_path / "copy", Edits(drop=(drop,))).left_out
    assert reason.startswith(source.checkpoints[0].path.name)
    assert "No controller can start" in reason
    assert not StoredLog.at(tmp_path / "copy").checkpoints


def test_log_edit_remaps_node_ids_and_remaps_or_anonymises_hosts_in_a_voters_record(tmp_path: Path) -> None:
    endpoint = voters_record.Endpoint(name="CONTROLLER", host="secret-host", port=9093)
    voters = VotersRecord(voters=[voters_record.Voter(voter_id=3000, endpoints=[endpoint])])
    source = tmp_path / SEGMENT
    source.write_bytes(
        encode_control_batch(
            [(ControlRecordType.KRAFT_VOTERS, voters.encode(0))], base_offset=0, leader_epoch=1, timestamp_ms=1
        )
    )
    for name, edits, host in (
        ("ids", Edits(node_ids={3000: 1}, hosts={"secret-host": "b:1"}), "b"),
        ("names", Edits(node_ids={3000: 1}, anonymise=True), "host-1"),
    ):
        edit(StoredLog.at(source), tmp_path / f"{name}.log", edits)
        ((_, batch),) = iter_file(tmp_path / f"{name}.log")
        (voter,) = VotersRecord.decode(batch.values[0], 0).voters
        assert (voter.voter_id, voter.endpoints[0].host) == (1, host)


def test_a_failed_edit_leaves_no_partial_copy(tmp_path: Path) -> None:
    source = directory_of("3.9.1", tmp_path)
    with (source / f"__cluster_metadata-0/{SEGMENT}").open("ab") as file:
        file.write(b"damage" * 20)
    with pytest.raises(CorruptLogError):
        edit(StoredLog.at(source), tmp_path / "copy", Edits())
    assert sorted(path.name for path in tmp_path.iterdir()) == ["recorded"]


def test_state_files_get_the_new_node_id_and_keep_their_encoding(tmp_path: Path) -> None:
    source = directory_of("3.9.1", tmp_path)
    state = '{"leaderId":7,"leaderEpoch":1,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}'
    (source / "meta.properties").write_bytes(b"node.id=7\n# \xe9\n")
    (source / "__cluster_metadata-0/quorum-state").write_text(state)
    edit(StoredLog.at(source), tmp_path / "copy", Edits(node_ids={7: 8}))
    assert (tmp_path / "copy/meta.properties").read_bytes() == b"node.id=8\n# \xe9\n"
    written = json.loads((tmp_path / "copy/__cluster_metadata-0/quorum-state").read_text())
    assert written == {**json.loads(state), "leaderId": 8}


def test_log_edit_rejects_an_existing_output_path_and_unknown_record_types_to_drop(tmp_path: Path) -> None:
    with pytest.raises(NotALogError, match="exists"):
        edit(StoredLog.at(CONTROLLER_LOG), tmp_path, Edits())
    for entry, meant in (
        ("NOOP", r"\(did you mean NO_OP_RECORD"),
        ("no_op", r"\(did you mean NO_OP_RECORD"),
        ("?", "such as"),
    ):
        with pytest.raises(ValueError, match=f"{re.escape(repr(entry))} is neither a record type {meant}"):
            Edits(drop=(entry,)).drops()


@pytest.mark.parametrize("options", [[], ["--renumber"], ["--anonymise"]], ids=str)
@pytest.mark.parametrize("is_file", [False, True])
def test_a_drop_names_the_first_contradiction_that_the_original_lacks(tmp_path, capsys, options, is_file):
    (tmp_path / "log").mkdir()
    log = Log(tmp_path / "log")
    log.add(NoOpRecord(), change("unknown", 0, leader=1))
    log.add(*topic("a", [1, 2]))
    source = StoredLog.at(log.path).segments[0] if is_file else log.path
    drop = "--drop", "NO_OP_RECORD", *options
    [harmless] = objects(capsys, "edit", source, tmp_path / "harmless", *drop)
    [harmful] = objects(capsys, "edit", source, tmp_path / "harmful", *drop, "--drop", "TOPIC_RECORD")
    _, caused = objects(capsys, "verify", tmp_path / "harmful", code=1)
    assert (harmless.get("contradiction"), harmful["contradiction"]) == (None, caused)
