"""The log commands on a migrated cluster whose latest snapshot, like each of Kafka 4, has no migration state."""

import pytest

from pykraft.cli.main import main
from pykraft.core.image.difference import difference
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.core.log.batch import encode_batches
from pykraft.core.log.checkpoint import CheckpointWriter
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_broker_record import BrokerFeature, RegisterBrokerRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord

TIME_MS = 1_700_000_000_000


def broker(node, *, in_zookeeper_mode, level):
    features = [BrokerFeature(FEATURE_NAME, 7, level)]
    return RegisterBrokerRecord(node, in_zookeeper_mode, broker_epoch=node, features=features, rack=None), 3


CONTENT = [
    (FeatureLevelRecord(FEATURE_NAME, 21), 0),
    broker(5, in_zookeeper_mode=True, level=21),
    broker(4, in_zookeeper_mode=False, level=33),
    (TopicRecord("orders", b"\x07" * 16), 0),
]
LOG = [CONTENT[0], (ZkMigrationStateRecord(1), 0), *CONTENT[1:], (ZkMigrationStateRecord(3), 0)]


def written(path, *, has_log, has_snapshot):
    folder = path / "__cluster_metadata-0"
    folder.mkdir(parents=True)
    if has_log:
        batches = encode_batches([encode_record(*r) for r in LOG], base_offset=0, leader_epoch=1, timestamp_ms=TIME_MS)
        (folder / f"{0:020d}.log").write_bytes(b"".join(batches))
    if has_snapshot:
        end = OffsetAndEpoch(len(LOG), 1)
        writer = CheckpointWriter(folder, end, last_contained_timestamp_ms=TIME_MS, timestamp_ms=TIME_MS)
        writer.append([encode_record(*each) for each in CONTENT])
        writer.finish()
    return str(path)


def test_the_missing_state_is_no_difference(tmp_path):
    with_snapshot = written(tmp_path / "a", has_log=True, has_snapshot=True)
    without = written(tmp_path / "b", has_log=True, has_snapshot=False)
    assert main(["log", "diff", with_snapshot, without]) == main(["log", "diff", without, with_snapshot]) == 0


def test_the_missing_state_is_no_step_of_a_migration():
    images = MetadataImage(), MetadataImage()
    for image, records in zip(images, (LOG, CONTENT), strict=True):
        for offset, (record, _) in enumerate(records):
            image.apply(record, offset, 1)
    assert difference(*images).zk_migration_state is None


@pytest.mark.parametrize("has_log", [True, False])
def test_the_diagnosis_names_the_leftover_broker_and_advises_no_upgrade_that_it_blocks(has_log, tmp_path, capsys):
    main(["log", "diagnose", written(tmp_path, has_log=has_log, has_snapshot=True)])
    output = capsys.readouterr().out
    assert "Broker 5 is fenced, and still registered in ZooKeeper mode" in output
    assert "still has metadata.version 3.9-IV0" in output
    assert "kafka-features upgrade" not in output


@pytest.mark.parametrize(("release", "start"), [("4.2", " payload: "), ("4.3", "| payload: ")])
def test_a_dump_without_record_metadata_begins_each_payload_as_its_release_does(release, start, tmp_path, capsys):
    main(
        [
            "log",
            "dump",
            "--release",
            release,
            "--skip-record-metadata",
            written(tmp_path, has_log=True, has_snapshot=False),
        ]
    )
    payloads = [line for line in capsys.readouterr().out.splitlines() if "payload: " in line]
    assert [line[: len(start)] for line in payloads] == [start] * len(LOG)
