"""Tests of a simulated broker's copy of the metadata log."""

from pykraft.broker.metadata.followed_log import FollowedLog
from pykraft.core.log.batch import encode_batch
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.topic_record import TopicRecord


def batch(offset: int, record: Message, epoch: int = 1) -> bytes:
    return encode_batch([encode_record(record, 0)], base_offset=offset, leader_epoch=epoch, timestamp_ms=0)


def test_loading_a_snapshot_ends_an_open_metadata_transaction() -> None:
    log = FollowedLog()
    log.append(batch(0, BeginTransactionRecord("copy")))
    log.high_watermark = 1
    log.read(lambda image: None)
    log.load(10, 1, b"")
    log.append(batch(10, TopicRecord("orders", bytes(15) + b"\7")))
    log.high_watermark = 11
    assert log.read(lambda image: list(image.topics_by_name)) == ["orders"]


def test_a_diverging_epoch_also_removes_the_batches_of_later_epochs() -> None:
    log = FollowedLog()
    log.append(batch(0, TopicRecord("kept", b"k" * 16)) + batch(1, TopicRecord("lost", b"l" * 16), epoch=2))
    log.truncate(5, 1)
    log.high_watermark = 5
    assert (log.end_offset, log.read(lambda image: list(image.topics_by_name))) == (1, ["kept"])
