"""B-BAT: metadata transactions, which a broker applies atomically."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final

import trio

from pykraft.conformance.broker.feed import NO_LIMIT, Feed
from pykraft.conformance.broker.mutants import misreads
from pykraft.conformance.broker.records import batch_like
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import FailedError, Group, Level
from pykraft.core.log.batch import iter_batches
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import PartitionData as FetchedPartition
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord

GROUP: Final = Group[Broker]("B-BAT", "metadata transactions")


def _as_one_batch(_: FetchPartition, response: FetchedPartition) -> None:
    """Merge a Fetch response's batches into one, so that transaction markers fall in the middle of a batch."""
    if batches := list(iter_batches(response.records or b"")):
        response.records = batch_like(batches[0].header, [value for batch in batches for value in batch.values])


@asynccontextmanager
async def _in_one_batch(broker: Broker, feed: Feed) -> AsyncIterator[None]:
    """Send the records that are written in the block as a single batch."""
    await broker.has_read()
    feed.is_frozen = True
    yield
    feed.change = _as_one_batch
    feed.is_frozen = False
    await broker.has_read()
    feed.change = None


async def _begin(broker: Broker, feed: Feed) -> tuple[Topic, list[Topic]]:
    """Open a metadata transaction that spans several Fetch responses, and check that it has no effect yet.

    Returns the topic that the transaction deletes and the topics that it creates.
    """
    async with _in_one_batch(broker, feed):
        removed = await Topic.create(broker)
        await feed.inject(BeginTransactionRecord(name="conformance"))
        created = [await Topic.create(broker)]
    await removed.delete()
    await broker.has_read()
    created.append(await Topic.create(broker))
    await broker.has_read()
    await broker.retried("Fetch", close=True)
    await trio.sleep(broker.settings.quiet_s)
    await _expect_no_effect(removed, created)
    return removed, created


async def _expect_no_effect(removed: Topic, created: Sequence[Topic]) -> None:
    for topic in created:
        await topic.expect_unknown()
    await removed.shown(leader_id=removed.broker.id)
    await created[0].expect_in_each_produce_version(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


async def _short_transaction(broker: Broker, feed: Feed, end: Message) -> Topic:
    """Create a topic in a metadata transaction whose begin and end records are in separate batches.

    Raises FailedError if the broker shows the topic before the transaction ends.
    """
    await feed.inject(BeginTransactionRecord(name=None))
    topic = await Topic.create(broker)
    await broker.has_read()
    await trio.sleep(broker.settings.quiet_s / 4)
    await topic.expect_unknown()
    await (await _finish(broker, feed, end)).shown(leader_id=broker.id)
    return topic


async def _finish(broker: Broker, feed: Feed, end: Message) -> Topic:
    """End the open metadata transaction with the record `end`, then create a topic and return it.

    The topic is committed separately, because Kafka's broker applies an aborted transaction if later records are
    committed together with its end (MetadataBatchLoader.replay).
    """
    feed.commit_limit = 0
    offset = await feed.inject(end)
    following = await Topic.create(broker)
    feed.commit_limit = offset + 1
    with suppress(FailedError):  # B-HB-06 checks the reported offset.
        await broker.next("BrokerHeartbeat", current_metadata_offset=offset)
    feed.commit_limit = NO_LIMIT
    return following


@GROUP.case(
    "B-BAT-07",
    Level.MUST,
    "the broker applies a transaction at its EndTransactionRecord, not before",
    rule="A broker must not show the records after a BeginTransactionRecord to clients until it has read the "
    "EndTransactionRecord.",
    apis="Metadata v10+",
    source="MetadataBatchLoader.replay; KIP-868",
    since="3.6",
    mutant=misreads("BeginTransactionRecord"),
    symptom="expected 3 UNKNOWN_TOPIC",
)
async def ended(broker: Broker) -> None:
    feed = await Feed.of_serving(broker)
    removed, created = await _begin(broker, feed)
    async with _in_one_batch(broker, feed):
        created.append(await Topic.create(broker))
        await feed.inject(EndTransactionRecord())
    for topic in created:
        await topic.shown(leader_id=broker.id)
    await removed.expect_unknown()
    await (await _short_transaction(broker, feed, EndTransactionRecord())).shown(leader_id=broker.id)


@GROUP.case(
    "B-BAT-08",
    Level.MUST,
    "the broker discards a transaction at its AbortTransactionRecord",
    rule="At an AbortTransactionRecord, a broker must discard all records since the BeginTransactionRecord, and apply "
    "the records that follow.",
    apis="Metadata v10+",
    source="MetadataBatchLoader.replay; KIP-868",
    since="3.6",
    mutant=misreads("BeginTransactionRecord"),
    symptom="expected 3 UNKNOWN_TOPIC",
)
async def aborted(broker: Broker) -> None:
    # The broker's metadata diverges from the controller's here, so the broker gets a log of its own.
    await broker.restart(log_dirs=broker.new_directory())
    feed = await Feed.of_serving(broker)
    removed, created = await _begin(broker, feed)
    feed.commit_limit = 0
    created.append(await Topic.create(broker))
    following = await _finish(broker, feed, AbortTransactionRecord(reason="conformance"))
    await following.shown(leader_id=broker.id)
    created.append(await _short_transaction(broker, feed, AbortTransactionRecord(reason=None)))
    await (await _short_transaction(broker, feed, EndTransactionRecord())).shown(leader_id=broker.id)
    await _expect_no_effect(removed, created)
    await broker.kill()
