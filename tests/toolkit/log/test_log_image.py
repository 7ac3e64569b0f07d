"""Metadata images at an offset or a time, their differences, and bisecting a log."""

import shutil
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

import pytest

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.batch import iter_headers
from pykraft.core.log.checkpoint import last_contained_timestamp_ms
from pykraft.core.log.errors import CorruptLogError
from pykraft.protocol.message import Message
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.toolkit.log.errors import NotALogError, PointError, RecordError
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.difference import ABSENT, differences
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.log.timeline.bisection import Images, bisect, candidates, good_point
from tests.toolkit.log.samples import (
    CONTROLLER_DATA,
    CONTROLLER_LOG,
    RELEASES,
    SEGMENT,
    batches,
    leader_change,
    recorded,
)


def has_topic(name: str) -> Callable[[MetadataImage], bool]:
    return lambda image: name in image.topics_by_name


def log() -> StoredLog:
    return StoredLog.at(CONTROLLER_DATA)


def test_an_image_is_built_at_the_end_or_at_an_earlier_offset() -> None:
    image = image_to_json(log().image())
    assert image["offset"] == 154
    assert sorted(image["topics"]) == ["during-dual-write", "orders", "payments.v1", "under_score"]
    assert image["metadataVersion"] == "3.9-IV0"
    assert image["zkMigrationState"] == "MIGRATION"
    earlier = image_to_json(log().image(67))
    assert (earlier["offset"], earlier["topics"], sorted(earlier["brokers"])) == (67, {}, ["0", "1", "2"])
    assert image_to_json(log().image(70))["openTransaction"] == 68
    with pytest.raises(NotALogError, match="has no offset 9999: it ends with 154"):
        log().image(9_999)


def test_an_image_is_selected_by_a_time_with_or_without_a_zone() -> None:
    record = next(record for record in log() if record.offset == 39)
    moment = datetime.fromtimestamp(record.timestamp_ms / 1000, UTC)
    in_paris = moment.astimezone(timezone(timedelta(hours=1)))
    without_zone = moment.replace(tzinfo=None)
    points = [moment, in_paris, without_zone]
    for point in points + [each.isoformat() for each in points]:
        assert sorted(log().image(point).brokers) == [0, 1]
    assert log().image(moment - timedelta(milliseconds=1)).offset < 39


def test_an_invalid_offset_or_time_is_refused() -> None:
    for point in ("soon", "-1", -1):
        with pytest.raises(PointError, match=r"neither an offset nor a time|negative"):
            log().image(point)


@pytest.mark.parametrize("release", RELEASES)
def test_a_checkpoint_gives_the_same_image_as_the_log_at_its_offset(release: str) -> None:
    segment, checkpoint = recorded(release)
    end = StoredLog.at(checkpoint).checkpoints[0].end
    by_log = image_to_json(StoredLog.at(segment).image(end.offset - 1))
    by_checkpoint = image_to_json(StoredLog.at(checkpoint).image())
    # Kafka's checkpoints do not say who got the last producer ids.
    not_in_snapshot = {("producerIds", "brokerEpoch"), ("producerIds", "brokerId")}
    assert {found.path for found in differences(by_log, by_checkpoint)} <= not_in_snapshot


def test_a_clear_elr_record_clears_the_eligible_leader_replicas_of_only_its_topic() -> None:
    """The Kafka 4.1.2 log gives two topics eligible leader replicas, and then has a ClearElrRecord for one."""
    segment, checkpoint = recorded("4.1.2")
    for image in (StoredLog.at(segment).image(), StoredLog.at(checkpoint).image()):
        found = {
            name: {partition.elr for partition in topic.partitions.values()}
            for name, topic in image.topics_by_name.items()
        }
        assert found == {"topic-2": {()}, "topic-3": {(2,)}}


def test_requesting_an_image_from_before_a_logs_initial_checkpoint_raises_an_error(tmp_path: Path) -> None:
    segment, checkpoint = recorded("3.9.1")
    end = StoredLog.at(checkpoint).checkpoints[0].end
    shutil.copyfile(checkpoint, tmp_path / checkpoint.name)
    rest = [
        logged.batch.header
        for logged in StoredLog.at(segment).batches()
        if logged.batch.header.base_offset >= end.offset
    ]
    start = segment.stat().st_size - sum(header.size for header in rest)
    (tmp_path / f"{end.offset:020d}.log").write_bytes(segment.read_bytes()[start:])
    found, whole = (image_to_json(StoredLog.at(path).image()) for path in (tmp_path, segment))
    assert found.pop("producerIds")["nextProducerId"] == whole.pop("producerIds")["nextProducerId"]
    assert found == whole
    with pytest.raises(NotALogError, match=f"has no checkpoint to begin with for offset 3: .* {end.offset - 1}$"):
        StoredLog.at(tmp_path).image(3)
    last_ms = last_contained_timestamp_ms(checkpoint)
    by_time = StoredLog.at(tmp_path).image(datetime.fromtimestamp(last_ms / 1000, UTC))
    assert by_time.offset == end.offset - 1
    with pytest.raises(NotALogError, match=r"has no checkpoint to begin with for 20\d\d-"):
        StoredLog.at(tmp_path).image(datetime.fromtimestamp(last_ms / 1000 - 1, UTC))


@pytest.mark.parametrize("release", RELEASES)
def test_applying_the_iterated_records_gives_the_logs_image(release: str) -> None:
    """Applying each record of a segment or a checkpoint gives the same image as `image()`."""
    for path in recorded(release):
        log = StoredLog.at(path)
        image = MetadataImage()
        for record in log:
            image.apply(record.message, record.offset, record.epoch)
            assert record.message.MIN_VERSION <= record.version <= record.message.MAX_VERSION
        replayed = image_to_json(log.image())
        assert image_to_json(image) == {**replayed, "offset": image.offset, "epoch": image.epoch}


def test_errors_from_reading_a_bad_log_include_the_offset_and_byte_position(tmp_path: Path) -> None:
    path = tmp_path / SEGMENT
    path.write_bytes(leader_change() + batches([(FenceBrokerRecord(id=4, epoch=9), 0)], 1))
    with pytest.raises(RecordError, match="offset 1, batch at byte 86: broker 4 is not registered"):
        StoredLog.at(path).image()
    path.write_bytes(damaged(CONTROLLER_LOG.read_bytes(), 70))
    with pytest.raises(CorruptLogError, match=r"byte 5417, offset 70: .* up to offset 69 it can be read"):
        StoredLog.at(path).image()
    (tmp_path / "empty").mkdir()
    with pytest.raises(NotALogError, match="holds neither segments"):
        StoredLog.at(tmp_path / "empty")
    with pytest.raises(NotALogError, match="is not a metadata log: it begins with magic 58"):
        StoredLog.at(CONTROLLER_DATA / "meta.properties")


def damaged(content: bytes, offset: int) -> bytearray:
    """Return a copy of a segment's bytes with one bit flipped in the batch that contains `offset`."""
    changed = bytearray(content)
    position, header = next(each for each in iter_headers(content) if each[1].next_offset > offset)
    changed[position + header.size - 1] ^= 1
    return changed


def test_the_log_of_a_killed_controller_is_read_to_its_last_whole_batch(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    path = tmp_path / SEGMENT
    content = CONTROLLER_LOG.read_bytes()
    (last_position, last) = list(iter_headers(content))[-1]
    for tail in (content[last_position:-1], content[last_position : last_position + 20], bytes(4_096)):
        caplog.clear()
        path.write_bytes(content[:last_position] + tail)
        log = StoredLog.at(path)
        assert log.image().offset == last.base_offset - 1
        assert [record.offset for record in log][-1] == last.base_offset - 1
        assert "ends at byte 11270 with an incomplete append" in caplog.text


def test_salvage_returns_the_image_before_the_damage(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    path = tmp_path / SEGMENT
    path.write_bytes(damaged(CONTROLLER_LOG.read_bytes(), 70))
    assert StoredLog.at(path).image(69).offset == 69
    with pytest.raises(CorruptLogError):
        StoredLog.at(path).image(70)
    assert StoredLog.at(path).image(salvage=True).offset == 69
    assert "this is the cluster before it, at offset 69" in caplog.text
    # A record that cannot follow is damage too.
    path.write_bytes(leader_change() + batches([(FenceBrokerRecord(id=4, epoch=9), 0)], 1))
    assert StoredLog.at(path).image(salvage=True).offset == 0


def test_damage_before_a_checkpoint_does_not_affect_the_latest_image(tmp_path: Path) -> None:
    """A checkpoint after the damage still has the cluster's state."""
    segment, checkpoint = recorded("3.9.1")
    (tmp_path / SEGMENT).write_bytes(damaged(segment.read_bytes(), 10))
    shutil.copy(checkpoint, tmp_path)
    with pytest.raises(CorruptLogError, match=f"{checkpoint.name} has a later state"):
        StoredLog.at(tmp_path).image(StoredLog.at(checkpoint).image().offset - 1)
    assert StoredLog.at(tmp_path).image().topics_by_name == StoredLog.at(segment).image().topics_by_name


def test_a_time_before_the_first_record_is_refused() -> None:
    with pytest.raises(NotALogError, match="has nothing that early: it begins at 2026-11-21T09:57:27"):
        log().image("2000-01-01")


def test_comparing_two_json_objects_lists_the_paths_of_changed_added_and_removed_values() -> None:
    left = {"a": {"10": 1, "9": 2, "gone": None}, "same": [1, {"x": 2}], "list": [1]}
    right = {"a": {"10": True, "9": 3}, "same": [1, {"x": 2}], "list": [1, 2], "new": {}}
    assert list(differences(left, right)) == [
        (("a", "gone"), None, ABSENT),
        (("a", "9"), 2, 3),
        (("a", "10"), 1, True),
        (("list",), [1], [1, 2]),
        (("new",), ABSENT, {}),
    ]


def test_bisect_finds_the_first_change_wherever_it_is_in_the_log(tmp_path: Path) -> None:
    path = tmp_path / SEGMENT
    content, offset = leader_change(), 1
    for number in range(12):
        records: list[tuple[Message, int]] = [(TopicRecord(name=f"t{number}", topic_id=bytes([number] * 16)), 0)]
        content += batches(records, offset)
        offset += 1
    path.write_bytes(content)
    recorded_log = StoredLog.at(path)
    known = candidates(recorded_log)
    assert list(known.points) == list(range(13))
    for number in range(12):
        assert good_point(Images(recorded_log), known, has_topic(f"t{number}")) == 0
        found = bisect(Images(recorded_log), known.points, 0, has_topic(f"t{number}"))
        assert (found.offset, found.topic) == (number + 1, f"t{number}")
        assert found.record.startswith(f'TOPIC_RECORD {{"name":"t{number}"')
    assert good_point(Images(recorded_log), known, lambda image: True) is None
    for only in range(12):  # The condition fails at first, holds at one offset, and fails again.
        assert good_point(Images(recorded_log), known, lambda image, only=only: image.offset != only) == only
        assert (
            bisect(Images(recorded_log), known.points, only, lambda image, only=only: image.offset != only).offset
            == only + 1
        )
    with pytest.raises(NotALogError, match="has no offset 13: it ends with 12"):
        candidates(recorded_log, last=13)


def test_bisect_skips_offsets_inside_a_transaction(tmp_path: Path) -> None:
    path = tmp_path / SEGMENT
    path.write_bytes(
        leader_change()
        + batches([(BeginTransactionRecord(), 0)], 1)
        + batches([(TopicRecord(name="t", topic_id=bytes([1] * 16)), 0)], 2)
        + batches([(EndTransactionRecord(), 0)], 3)
    )
    assert list(candidates(StoredLog.at(path)).points) == [0, 3]
    with pytest.raises(NotALogError, match="no batch that ends between offsets 1 and 2"):
        candidates(StoredLog.at(path), 1, 2)
