"""Generates metadata logs with one topic and randomly batched changes of its partitions."""

from pykraft.core.log.batch import encode_batch
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from tests.toolkit.log.samples import TIMESTAMP_MS, leader_change

TOPIC_ID = bytes([7] * 16)
CREATED = [
    encode_record(TopicRecord("t\n", TOPIC_ID), 0),
    *(encode_record(PartitionRecord(at, TOPIC_ID, [1, 2, 3], [1, 2], leader=1), 0) for at in range(3)),
]


def with_topic(batches):
    """Return the bytes of a metadata segment that creates a topic and then contains `batches`.

    Each batch is given as (record values, leader epoch, ms since the start of the log).
    """
    content, offset = leader_change(), 1
    for values, epoch, time_ms in [(CREATED, 1, 0), *batches]:
        content += encode_batch(values, base_offset=offset, leader_epoch=epoch, timestamp_ms=TIMESTAMP_MS + time_ms)
        offset += len(values)
    return content


def random_batches(rng, is_damaged):
    def record():
        if rng.random() < 0.2:
            return NO_OP_VALUE
        isr = rng.choice([None, *(rng.sample([1, 2, 3], size) for size in (1, 2, 2, 3))])
        number = 3 if is_damaged and rng.random() < 0.01 else rng.randrange(3)
        change = PartitionChangeRecord(number, TOPIC_ID, isr, rng.choice([-2, -2, -1, 1, 2]))
        if rng.random() < 0.1:
            change.eligible_leader_replicas = rng.sample([1, 2, 3], 1)
            return encode_record(change, 2)
        return encode_record(change, rng.randrange(3))

    begin = encode_record(BeginTransactionRecord(), 0)
    ends = [encode_record(each(), 0) for each in (AbortTransactionRecord, EndTransactionRecord)]
    epoch, time_ms = 1, 0
    for _ in range(25):
        epoch += rng.choice([0] * 8 + [1, -1 if is_damaged and epoch > 1 else 0])
        for values in rng.choice(
            [
                *[[[record()] for _ in range(rng.randint(1, 9))]] * 4,
                [[record() for _ in range(rng.randint(2, 12))]],
                [[NO_OP_VALUE]] * rng.randint(1, 30),
                [[record(), encode_record(RemoveTopicRecord(TOPIC_ID), 0), *CREATED, record()]],
                [[begin], [record()], [record()], [record()], [rng.choice(ends), record()]],
            ]
        ):
            time_ms += rng.choice([0, 1, 20, 500, 500, 70_000, -3])
            yield values, epoch, time_ms
