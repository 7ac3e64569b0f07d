"""B-BAT: metadata transactions, which a broker applies atomically."""

from __future__ import annotations

from typing import Final

import trio

from pykraft.conformance.broker.mutants import misreads
from pykraft.conformance.broker.records import instead_of
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord

GROUP: Final = Group[Broker]("B-BAT", "metadata transactions")

IDLE_S: Final = 2.0
"""An idle controller writes a NoOpRecord within this time (metadata.max.idle.interval.ms)."""


class Records:
    """Injects records into the broker's Fetch responses, each in place of a NoOpRecord of the idle controller."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._next: Message | None = None
        broker.on("Fetch", change=instead_of("NoOpRecord", self._take), times=None)

    def _take(self, message: Message, version: int) -> bytes:
        record, self._next = self._next, None
        return encode_record(message, version) if record is None else encode_record(record, 0)

    async def put(self, record: Message) -> None:
        """Inject a record and wait until the broker has fetched it. Raises FailedError."""
        self._next = record
        within_s = self._broker.settings.timeout_s + IDLE_S
        await self._broker.until(lambda: True if self._next is None else None, "a Fetch of a NoOpRecord", within_s)


async def invisible(broker: Broker, records: Records) -> Topic:
    """Create a topic inside an open transaction. Raises FailedError when clients see the topic."""
    await records.put(BeginTransactionRecord(name="conformance"))
    topic = await Topic.create(broker)
    await broker.has_read(await broker.controller.read(lambda image: image.offset))
    await trio.sleep(broker.settings.quiet_s)
    expect(await topic.metadata(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    return topic


@GROUP.case(
    "B-BAT-07", Level.MUST, "the broker applies a transaction at its EndTransactionRecord, not before",
    rule="A broker must not show the records after a BeginTransactionRecord to clients until it has read the "
    "EndTransactionRecord.",
    apis="Metadata v10+",
    source="MetadataBatchLoader.replay; KIP-868", since="3.6",
    mutant=misreads("BeginTransactionRecord"), symptom="expected 3 UNKNOWN_TOPIC",
)  # fmt: skip
async def ended(broker: Broker) -> None:
    await broker.serving()
    records = Records(broker)
    topic = await invisible(broker, records)
    await records.put(EndTransactionRecord())
    await topic.shown(leader_id=broker.id)


@GROUP.case(
    "B-BAT-08", Level.MUST, "the broker discards a transaction at its AbortTransactionRecord",
    rule="At an AbortTransactionRecord, a broker must discard all records since the BeginTransactionRecord, and apply "
    "the records that follow.",
    apis="Metadata v10+",
    source="MetadataBatchLoader.replay; KIP-868", since="3.6",
    mutant=misreads("BeginTransactionRecord"), symptom="expected 3 UNKNOWN_TOPIC",
)  # fmt: skip
async def aborted(broker: Broker) -> None:
    # The broker's metadata diverges from the controller's here, so the broker gets a log of its own.
    await broker.restart(log_dirs=broker.new_directory())
    await broker.serving()
    records = Records(broker)
    topic = await invisible(broker, records)
    await records.put(AbortTransactionRecord(reason="conformance"))
    await (await Topic.create(broker)).shown(leader_id=broker.id)
    expect(await topic.metadata(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    await broker.kill()
