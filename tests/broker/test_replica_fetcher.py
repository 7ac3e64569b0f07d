"""When a follower connects to its leader, gives up and tries again; with a scripted leader and a virtual clock."""

from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from pykraft.broker.replication import replica_fetcher
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import list_offsets_response as offsets
from pykraft.protocol.messages.fetch_response import FetchableTopicResponse, FetchResponseData, PartitionData
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from tests.broker.replicas import TOPIC_ID, Broker, batch

THIRD = PartitionRecord(partition_id=2, topic_id=TOPIC_ID, replicas=[1, 0], isr=[1, 0], leader=1, leader_epoch=0)


def registration(port):
    ends = [BrokerEndpoint(name="PLAINTEXT", host="leader", port=port)]
    return RegisterBrokerRecord(broker_id=1, broker_epoch=port, fenced=False, end_points=ends)


class Link:
    """A follower (broker 0) with fake connections to its leader (broker 1). Tests supply responses with `respond`."""

    versions = "known"

    def __init__(self):
        self.follower, self.connected_s, self.offered, self.requests = Broker(0), [], [], []
        self.follower.replicas.now_s, self.follower.state.epoch = trio.current_time, 7
        self.follower.apply(registration(1))
        self.fetcher = replica_fetcher.ReplicaFetcher(self.follower.state, self.follower.replicas)
        self.open = self.half_closed = 0
        self.is_down = False
        self._responses, self._received = trio.open_memory_channel(0)

    @asynccontextmanager
    async def connect(self, broker, leader, purpose, versions):
        self.connected_s.append(trio.current_time())
        self.offered.append(versions)
        if self.is_down:
            raise ConnectionRefusedError
        self.open += 1
        try:
            yield self
        finally:
            self.open -= 1

    def version(self, key):
        return 15

    def half_close(self):
        self.half_closed += 1

    async def send(self, request, *_):
        self.requests.append(request)
        return await self._received.receive()

    ask = send

    async def respond(self, response=None, **fields):
        topics = [FetchableTopicResponse("t", partitions=[PartitionData(0, **fields)])]
        self._responses.send_nowait(response or FetchResponseData(session_id=4, responses=topics))
        await wait_all_tasks_blocked()

    def last(self):
        """Return the session epoch of the last Fetch, and the offset of each partition in it."""
        request = self.requests[-1]
        return request.session_epoch, {p.partition: p.fetch_offset for each in request.topics for p in each.partitions}


@pytest.fixture
async def link(nursery, monkeypatch):
    made = Link()
    monkeypatch.setattr(replica_fetcher, "connect_to_broker", made.connect)
    nursery.start_soon(made.fetcher.run)
    await wait_all_tasks_blocked()
    return made


async def test_a_follower_sends_its_broker_epoch_and_reuses_its_connection(autojump_clock, link):
    await link.respond(records=batch())
    sender = link.requests[-1].replica_state
    assert (sender.replica_id, sender.replica_epoch, link.last(), link.offered) == (0, 7, (1, {0: 1}), [None])


async def test_a_follower_reconnects_if_a_fetch_gets_no_response_within_max_wait_plus_30_seconds(autojump_clock, link):
    await link.respond()
    await trio.sleep(45)
    assert link.connected_s == pytest.approx([0, link.requests[1].max_wait_ms / 1000 + 30.01])
    assert (link.last(), link.offered, link.open) == ((0, {0: 0, 1: 0}), [None, None], 1)


async def test_the_reconnect_backoff_doubles_until_a_fetch_succeeds(autojump_clock, link):
    lost = FetchResponseData(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
    link.is_down = True
    await link.respond(lost)
    await trio.sleep(0.1)
    link.is_down = False
    await trio.sleep_until(1)
    await link.respond()
    await link.respond(lost)
    await trio.sleep(1)
    assert (link.connected_s, link.last()[0]) == (pytest.approx([0, 0.01, 0.03, 0.07, 0.15, 1.01]), 0)


async def test_adding_a_partition_interrupts_the_waiting_fetch_and_keeps_the_fetch_session(autojump_clock, link):
    link.follower.change(0, isr=[1])
    await wait_all_tasks_blocked()
    assert link.half_closed == 0
    link.follower.apply(THIRD)
    await wait_all_tasks_blocked()
    await link.respond(records=batch())
    link.follower.change(0, isr=[1, 0])
    await wait_all_tasks_blocked()
    assert (link.half_closed, link.last()) == (1, (1, {0: 1, 2: 0}))
    assert (link.connected_s, link.offered) == ([0, 0], [None, "known"])


async def test_a_follower_reconnects_if_an_interrupted_fetch_gets_no_response_within_a_second(autojump_clock, link):
    await trio.sleep(3)
    link.follower.apply(THIRD)
    await trio.sleep(5)
    assert (link.connected_s, link.last()) == (pytest.approx([0, 4.01]), (0, {0: 0, 1: 0, 2: 0}))


async def test_fetching_a_new_partition_is_delayed_half_a_second_while_more_metadata_is_pending(autojump_clock, link):
    log = link.follower.state.metadata_log
    log.high_watermark = log.end_offset + 1
    link.follower.apply(THIRD)
    await trio.sleep(0.49)
    assert link.half_closed == 0
    await trio.sleep(0.02)
    assert link.half_closed == 1


async def test_a_paused_broker_has_no_connection_and_resumes_with_a_new_session(autojump_clock, link):
    await link.respond()
    link.fetcher.is_enabled = False
    await trio.sleep(100)
    assert (link.fetcher.is_enabled, link.open) == (False, 0)
    link.fetcher.is_enabled = True
    await wait_all_tasks_blocked()
    assert (link.connected_s, link.last()) == ([0, 100], (0, {0: 0, 1: 0}))


async def test_a_fetch_response_that_arrives_just_as_replication_is_paused_is_discarded(autojump_clock, link):
    topics = [FetchableTopicResponse("t", partitions=[PartitionData(0, records=batch())])]
    link._responses.send_nowait(FetchResponseData(responses=topics))
    link.fetcher.is_enabled = False
    await wait_all_tasks_blocked()
    assert (link.follower[0].log.end_offset, link.open) == (0, 0)


async def test_a_fetcher_reconnects_to_a_new_leader_address_and_disconnects_when_no_partition_is_left(
    autojump_clock, link
):
    for port, connections in (1, 1), (3, 2), (2, 3):
        link.follower.apply(registration(port))
        await wait_all_tasks_blocked()
        assert (len(link.connected_s), link.open) == (connections, 1)
    for index, still_open in (0, 1), (1, 0):
        link.follower.change(index, leader=0)
        await wait_all_tasks_blocked()
        assert link.open == still_open


@pytest.mark.parametrize(
    ("index", "error", "offset", "start"), [(0, 0, 9, 9), (0, 6, 9, 0), (0, 0, -1, 0), (1, 0, 9, 0)]
)
async def test_a_replica_that_is_out_of_range_requests_the_leaders_earliest_offset(
    autojump_clock, link, index, error, offset, start
):
    await link.respond(error_code=ErrorCode.OFFSET_OUT_OF_RANGE)
    request = link.requests[-1]
    [wanted] = request.topics[0].partitions
    assert (request.replica_id, wanted.partition_index, wanted.current_leader_epoch, wanted.timestamp) == (0, 0, 5, -2)
    found = offsets.ListOffsetsPartitionResponse(partition_index=index, error_code=error, offset=offset)
    await link.respond(offsets.ListOffsetsResponseData(topics=[offsets.ListOffsetsTopicResponse("t", [found])]))
    assert [link.follower[each].log.start_offset for each in range(2)] == [start, 0]


async def test_no_fetch_is_sent_while_all_partitions_are_backing_off(autojump_clock, link):
    failed = [PartitionData(each, ErrorCode.NOT_LEADER_OR_FOLLOWER) for each in range(2)]
    await link.respond(FetchResponseData(session_id=4, responses=[FetchableTopicResponse("t", partitions=failed)]))
    assert len(link.requests) == 1
    await trio.sleep(0.011)
    assert (len(link.requests), link.last(), link.connected_s) == (2, (0, {0: 0, 1: 0}), [0])


async def test_an_empty_follower_resets_to_the_leaders_start_offset_0_after_offset_out_of_range(autojump_clock, link):
    link.follower[0].restart_at(5)
    await link.respond(error_code=ErrorCode.OFFSET_OUT_OF_RANGE)
    found = offsets.ListOffsetsPartitionResponse(partition_index=0, offset=0)
    await link.respond(offsets.ListOffsetsResponseData(topics=[offsets.ListOffsetsTopicResponse("t", [found])]))
    assert link.follower[0].log.start_offset == 0
