"""Tests the Raft quorum driver when disk I/O fails, or overlaps with a leader change or a truncation."""

import threading
import time
from collections.abc import Callable
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Any, Final

import pytest
import trio
import trio.testing

from pykraft.core.log.batch import encode_control_batch
from pykraft.core.log.disk import DiskOperation, DiskStep
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.raft import requests, responses
from pykraft.core.raft.config import QuorumConfig
from pykraft.core.raft.node import RaftNode
from pykraft.core.raft.voter_set import RecordedVoters, ReplicaKey, VoterNode, VoterSet
from pykraft.errors import root_causes
from pykraft.gate import Gate
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import ZERO_UUID
from pykraft.server.quorum.driver import QuorumDriver
from pykraft.server.quorum.voter_connections import VoterUnreachableError
from pykraft.server.unsent import UnsentResponses
from pykraft.server.writer import LeadershipLostError
from tests.core.raft.quorum_samples import FactLog

LISTENER: Final = "CONTROLLER"


class Nobody:
    """Fake voter connections on which every other controller is unreachable."""

    async def ask(self, endpoint: Any, request: Any) -> Any:
        raise VoterUnreachableError

    def close(self) -> None: ...


async def test_a_vote_that_cannot_be_stored_ends_the_node(tmp_path: Path) -> None:
    """If the node kept running, it could grant the unstored vote on a retry and vote differently after a restart."""

    def refuse(operation: DiskOperation, perform: Callable[[], None]) -> None:
        if operation.step is DiskStep.REPLACE:
            raise OSError("no space left")
        perform()

    with MetadataLog.open(tmp_path) as log:
        driver = QuorumDriver(
            RaftNode(QuorumConfig(1, "c", (1, 2, 3), election_timeout_ms=60_000), log, None, Random(1)),
            log,
            now_ms=lambda: int(time.time() * 1000),
            on_leader_change=lambda _: None,
            unsent=UnsentResponses(),
            own=VoterNode(ReplicaKey(1), {LISTENER: ("localhost", 1)}),
            connect=Nobody,
        )
        vote = requests.vote("c", ReplicaKey(1, ZERO_UUID), ReplicaKey(2, ZERO_UUID), 5, log, pre_vote=False)

        async def live() -> None:
            async with trio.open_nursery() as nursery:
                await nursery.start(driver.run)
                log.disk = refuse
                with pytest.raises(OSError, match="no space left"):
                    await driver.ask(vote, 1, LISTENER)
                await trio.sleep(10)
                driver.stop()

        with pytest.raises(ExceptionGroup) as ended:
            await live()
        assert [str(each) for each in root_causes(ended.value)] == ["no space left"]


class HeldFlush(Gate):
    """A `Gate` that delays the notification that an append has been flushed until `release` is set."""

    def __init__(self) -> None:
        super().__init__()
        self.is_held, self.release = trio.Event(), trio.Event()

    async def pass_on(self, event, step):
        self.is_held.set()
        await self.release.wait()
        return await step(event)


@asynccontextmanager
async def former_majority(tmp_path: Path, gate: Gate | None = None, connect=Nobody):
    """Yield the quorum driver and log of node 1, the sole voter.

    Node 2 is a former voter, so node 1 accepts it as the leader of a later epoch.
    """
    own = VoterNode(ReplicaKey(1), {LISTENER: ("localhost", 1)})
    recorded = (RecordedVoters(-1, VoterSet([own, VoterNode(ReplicaKey(2))])), RecordedVoters(0, VoterSet([own])))
    with MetadataLog.open(tmp_path) as log:
        config = QuorumConfig(1, "c", (), dict(own.endpoints), fetch_timeout_ms=60_000, recorded=recorded)
        driver = QuorumDriver(
            RaftNode(config, log, None, Random(1)),
            log,
            now_ms=lambda: int(time.time() * 1000),
            on_leader_change=lambda _: None,
            unsent=UnsentResponses(),
            own=own,
            connect=connect,
            gate=gate,
        )
        async with trio.open_nursery() as nursery:
            await nursery.start(driver.run)
            try:
                yield driver, log
            finally:
                driver.stop()


async def follow_node_2(driver: QuorumDriver) -> None:
    await driver.ask(requests.begin_quorum_epoch("c", ReplicaKey(1), 2, 5, {}), 1, LISTENER)
    assert driver.leader_id == 2


async def test_a_voters_record_truncated_before_its_flush_completes_does_not_change_the_voters(tmp_path: Path) -> None:
    gate = HeldFlush()
    async with former_majority(tmp_path, gate) as (driver, log), trio.open_nursery() as nursery:
        records = VoterSet(VoterNode(ReplicaKey(each)) for each in (1, 3)).control_records()[1:]

        async def append() -> None:
            with pytest.raises(LeadershipLostError):
                await driver.append([encode_control_batch(records, base_offset=1, leader_epoch=1, timestamp_ms=0)])

        nursery.start_soon(append)
        await gate.is_held.wait()
        await follow_node_2(driver)
        log.truncate(1)
        gate.release.set()
    assert driver.voter_ids == (1,)


async def test_a_fetch_returns_no_records_if_leadership_is_lost_while_the_log_is_being_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with former_majority(tmp_path) as (driver, log):
        fetch = requests.fetch("c", ReplicaKey(9), 1, FactLog(), None)
        assert (await driver.ask(fetch, 17, LISTENER)).responses[0].partitions[0].records
        read = log.read

        def read_slowly(*arguments):
            trio.from_thread.run(follow_node_2, driver)
            return read(*arguments)

        monkeypatch.setattr("pykraft.server.quorum.driver.TAIL_RECORDS_MAX", -1)
        monkeypatch.setattr(log, "read", read_slowly)
        assert not (await driver.ask(fetch, 17, LISTENER)).responses[0].partitions[0].records


async def test_an_append_that_finishes_after_a_leader_change_is_not_treated_as_committed(tmp_path: Path) -> None:
    """While the append is still being written, the new leader commits a different record at the same offset.

    The node then receives the response to a Fetch that it sent before the append finished.
    """
    is_writing, may_write, fetch_offsets = threading.Event(), threading.Event(), []

    def batch(epoch: int) -> bytes:
        return encode_control_batch([(2, bytes(9))], base_offset=1, leader_epoch=epoch, timestamp_ms=0)

    def slow_disk(operation: DiskOperation, perform: Callable[[], None]) -> None:
        if operation.step is not DiskStep.REPLACE:
            is_writing.set()
            may_write.wait(10)
        perform()

    class NewLeader(Nobody):
        async def ask(self, endpoint, request):
            fetch_offsets.append(request.topics[0].partitions[0].fetch_offset)
            if len(fetch_offsets) > 1:
                await trio.sleep_forever()
            response = responses.fetch(responses.Leader(2, 5), ErrorCode.NONE, log_start_offset=0, high_watermark=2)
            response.responses[0].partitions[0].records = batch(5)
            return response

    async with former_majority(tmp_path, connect=NewLeader) as (driver, log), trio.open_nursery() as nursery:

        async def append() -> None:
            with pytest.raises(LeadershipLostError):
                await driver.append([batch(1)])

        log.disk = slow_disk
        nursery.start_soon(append)
        await trio.to_thread.run_sync(is_writing.wait, 10)
        await follow_node_2(driver)
        await trio.testing.wait_all_tasks_blocked()
        may_write.set()
        with trio.fail_after(10):
            while len(fetch_offsets) < 2:  # noqa: ASYNC110
                await trio.sleep(0.01)
        assert (fetch_offsets, driver.high_watermark) == ([1, 2], 1)
