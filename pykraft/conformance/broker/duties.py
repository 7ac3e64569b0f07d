"""What a broker has to do once it has lost a leadership or a replica. `lost_roles` says after which loss.

A duty is checked in two steps. Its `prepare` function brings the partitions into the state in which the duty arises,
and returns the check for the time after the loss. The peer broker replicates nothing meanwhile, and no ISR changes.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

import trio

from pykraft.conformance.broker.cluster import PEER_ID, SECOND_PEER_ID
from pykraft.conformance.broker.needed_settings import LAG_LIMIT
from pykraft.conformance.broker.target import NODE_ID, Broker
from pykraft.conformance.broker.topic import ALL, FETCH_BYTES, FETCH_VERSIONS, PRODUCE_VERSIONS, Layout, Topic, produced
from pykraft.conformance.case import FailedError, expect, one_of, require
from pykraft.conformance.wire import WireConnection, framed
from pykraft.core.image.model import TopicPartition
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message

LED: Final = (NODE_ID, PEER_ID)
"""The replicas of a partition that the broker under test leads."""
FOLLOWED: Final = (PEER_ID, NODE_ID, SECOND_PEER_ID)
"""The replicas of a partition for which the broker under test follows the peer."""
NOT_SERVED: Final = one_of(ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
WAIT_MS: Final = 600_000
"""The timeout of the waiting requests. No case lasts that long."""
SILENCE_POLLS: Final = 20
"""The polls without a new request after which repeated requests count as stopped.

They span several of the broker's fetch waits and backoffs. Unlike seconds, they do not pass while the machine stalls.
"""

type Check = Callable[[Topic], Awaitable[None]]
"""Raises FailedError unless the broker fulfils a duty for a partition."""


class LateResponseError(FailedError):
    """The broker keeps a request waiting for longer than it should, but only as long as the client has allowed."""


class Duty(NamedTuple):
    """A duty, whose `name` completes "the broker has to", and the partitions that its check needs."""

    name: str
    layout: Layout
    prepare: Callable[[Broker, Sequence[Topic]], Awaitable[Check]]


async def _leader_epochs(partitions: Sequence[Topic]) -> dict[Topic, int]:
    return {partition: (await partition.state()).leader_epoch for partition in partitions}


async def _new_produce(broker: Broker, _partitions: Sequence[Topic]) -> Check:
    return lambda partition: broker.eventually(partial(partition.expect_produce, NOT_SERVED))


async def _new_fetch(broker: Broker, partitions: Sequence[Topic]) -> Check:
    epochs = await _leader_epochs(partitions)
    refusal = one_of(*NOT_SERVED, ErrorCode.FENCED_LEADER_EPOCH)

    async def check(partition: Topic) -> None:
        expect(await partition.fetch(leader_epoch=epochs[partition]), error_code=refusal)
        expect(await partition.fetch(replica_id=PEER_ID), error_code=refusal)
        topic = await broker.controller.read(lambda image: image.topics_by_id.get(partition.id))
        may_serve_consumers = topic is not None and broker.id in topic.partitions[partition.index].replicas
        if not may_serve_consumers:
            expect(await partition.fetch(), error_code=refusal)

    return lambda partition: broker.eventually(partial(check, partition))


async def _send_only(broker: Broker, request: Message, versions: tuple[int, int]) -> tuple[WireConnection, int]:
    """Send a request on a connection of its own, and return that connection and the request's version."""
    connection, version = await broker.client.connect(), broker.client.version(request, *versions)
    await connection.send_bytes(framed(connection.encode(request, version)))
    return connection, version


async def _waiting_fetch(broker: Broker, partitions: Sequence[Topic]) -> Check:
    waiting = {}
    for partition, epoch in (await _leader_epochs(partitions)).items():
        request = partition.fetch_request(0, epoch, -1)
        request.min_bytes, request.max_wait_ms = FETCH_BYTES, WAIT_MS
        waiting[partition] = await _send_only(broker, request, FETCH_VERSIONS)

    async def check(partition: Topic) -> None:
        connection, version = waiting[partition]
        try:
            await connection.response(ApiKey.FETCH, version)
        except FailedError as failure:
            if connection.has_timed_out:  # A real client's MaxWaitMs is short, by default 500 ms.
                raise LateResponseError(failure.expected, failure.got, failure.field) from None
            raise

    return check


async def _waiting_produce(broker: Broker, partitions: Sequence[Topic]) -> Check:
    value = b"not replicated"

    async def is_appended(partition: Topic) -> None:
        # A broker may return one batch at a time. The fetch from offset 1 is only the second choice, because it
        # commits the earlier record, which can end the waiting Fetch of a broker that ignores MinBytes.
        offset = 0 if trio.current_time() < second_choice_s else 1
        response = await partition.fetch(offset, replica_id=PEER_ID)
        expect(response, error_code=ErrorCode.NONE, high_watermark=one_of(*range(offset + 1)))
        require(value in (response.records or b""), f"records of {partition}", "the produced record", "others")

    waiting = {
        partition: await _send_only(broker, partition.produce_request(value, ALL, WAIT_MS), PRODUCE_VERSIONS)
        for partition in partitions
    }
    second_choice_s = trio.current_time() + min(broker.settings.quiet_s, broker.settings.timeout_s / 2)
    for partition in partitions:
        await broker.eventually(partial(is_appended, partition))

    async def check(partition: Topic) -> None:
        connection, version = waiting[partition]
        response = produced(await connection.response(ApiKey.PRODUCE, version))
        require(response.error_code, "response for a record that no follower has", "an error", "an acknowledgement")

    return check


async def _repeated_requests(
    broker: Broker, partitions: Sequence[Topic], api: str, naming: Callable[[Topic], Iterable[Request]]
) -> Check:
    """Wait for a request about each partition, and return a check that such requests end.

    `naming` yields the requests that name a partition, newest first. All partitions share one period of silence. Each
    further request prolongs it up to two quiet periods, so that a single pause does not pass for the end.
    """
    last: dict[Topic, Request | None] = {}
    last_s: dict[Topic, float] = {}
    silent_polls, seen = Counter[Topic](), Counter[Topic]()

    def newest(partition: Topic) -> Request | None:
        return next(iter(naming(partition)), None)

    async def is_silent(partition: Topic) -> None:
        now_s, settings = trio.current_time(), broker.settings
        for each in partitions:
            silent_polls[each] += 1
            if (request := newest(each)) is not last.get(each) or each not in last:
                last[each], last_s[each], silent_polls[each] = request, now_s, 0
                seen[each] += 1
        needed_s = min(seen[partition] * settings.quiet_s / 8, 2 * settings.quiet_s, settings.timeout_s / 2)
        has_ended = silent_polls[partition] >= SILENCE_POLLS and now_s - last_s[partition] >= needed_s
        require(has_ended, f"{api} requests for {partition}", "no more", "further requests")

    for partition in partitions:
        await broker.until(partial(newest, partition), f"{api} for {partition}")
    return lambda partition: broker.eventually(partial(is_silent, partition))


async def _fetching(broker: Broker, partitions: Sequence[Topic]) -> Check:
    def fetches(partition: Topic) -> Iterable[Request]:
        return filter(partition.fetched_in, reversed(broker.requests_to_peer(PEER_ID)))

    def is_replicated(end: int) -> bool | None:
        entries = (entry for request in fetches(kept) for entry in kept.fetched_in(request))
        return any(entry.fetch_offset >= end for entry in entries) or None

    kept, peer = await Topic.create_on(broker, FOLLOWED), (await broker.cluster.peer()).replicas
    at_peer = await broker.until(lambda: peer.partitions.get(TopicPartition(kept.id, 0)), f"{kept} at the peer")
    has_stopped = await _repeated_requests(broker, [*partitions, kept], "Fetch", fetches)

    async def check(partition: Topic) -> None:
        await has_stopped(partition)
        if partition == partitions[-1]:  # A fetcher that has crashed on a lost replica is silent too.
            end = peer.append_records(at_peer, [(None, b"value")])
            await broker.until(
                partial(is_replicated, end), f"further Fetch requests for {kept}, which it still follows"
            )

    return check


async def _altering(broker: Broker, partitions: Sequence[Topic]) -> Check:
    def proposals(partition: Topic) -> Iterable[Request]:
        return filter(partition.altered_in, broker.requests.newest("AlterPartition"))

    with broker.depending_on(LAG_LIMIT.key):  # The first requests are those that shrink the ISRs.
        return await _repeated_requests(broker, partitions, "AlterPartition", proposals)


NEW_PRODUCE: Final = Duty("refuse a new Produce", (LED, LED), _new_produce)
NEW_FETCH: Final = Duty("refuse a new Fetch", (LED, LED), _new_fetch)
WAITING_FETCH: Final = Duty("end a waiting Fetch", (LED, LED), _waiting_fetch)
WAITING_PRODUCE: Final = Duty("fail a waiting Produce", (LED, LED), _waiting_produce)
FETCHING: Final = Duty("stop fetching just that partition", (FOLLOWED, FOLLOWED), _fetching)
ALTERING: Final = Duty("stop retrying AlterPartition", (LED,), _altering)
