"""Runs the Raft node: passes it requests and time, and carries out its effects in order."""

import itertools
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from typing import Final, cast

import trio

from pykraft.core.controller.result import ControlRecord
from pykraft.core.log.batch import check_crc, encode_control_batch, iter_headers, read_header, whole_batches
from pykraft.core.log.disk import DiskOperation, DiskStep
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import CorruptBatchError, CorruptLogError, LogError, OffsetOutOfRangeError
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.log.quorum_state import FILE_NAME, write_quorum_state
from pykraft.core.raft import events, requests
from pykraft.core.raft.events import Effect, Event, LeaderChanged, LogFlushed, RaftRequest, RaftResponse, ReplyFetch
from pykraft.core.raft.node import RaftNode
from pykraft.core.raft.roles import Role
from pykraft.core.raft.voter_set import Endpoint, VoterNode, VoterSet
from pykraft.errors import PykraftError
from pykraft.gate import Gate
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.update_raft_voter_request import UpdateRaftVoterRequestData
from pykraft.server.clock import without_pauses
from pykraft.server.quorum.commits import require_leader, wait_committed
from pykraft.server.quorum.failures import Failure
from pykraft.server.quorum.recorded_quorum import voters_in, voters_in_snapshot
from pykraft.server.quorum.statistics import QuorumStatistics
from pykraft.server.quorum.voter_changes import VoterChanges, VoterClient, VoterRequest
from pykraft.server.quorum.voter_connections import UnknownRequestError, VoterUnreachableError
from pykraft.server.services import MetadataWriter
from pykraft.server.unsent import UnsentResponses

log = logging.getLogger(__name__)

REMOVAL_CHECK_TIMEOUT_S: Final = 0.5
_ACKNOWLEDGED: Final = (ErrorCode.NONE, ErrorCode.UNSUPPORTED_VERSION)
"""The error codes after which a follower stops resending UpdateRaftVoter to the current leader.

A Kafka 3.9 leader responds with UNSUPPORTED_VERSION at kraft.version 0.
"""
FAILURES_KEPT_MAX: Final = 1_000
IGNORED_REPORT_INTERVAL_MS: Final = 60_000
"""The minimum interval between warnings about inconsistent responses, which can arrive every 20 ms."""
TAIL_RECORDS_MAX: Final = 3_000
"""A Fetch within this many records of the log's end is read on the event loop instead of in a worker thread.

During a migration, the busy event loop would pick up a thread's result late. The limit is large enough for one commit
with 1 000 new topics, or with one batch of partition changes after a broker failure.
"""
FETCHES_AT_ONCE: Final = 16
"""The number of Fetch requests to handle or complete before other requests are read.

Each takes about 0.2 ms, and they come in bursts: an append completes the fetches of all replicas, which then all fetch
again.
"""


class _Waiting:
    """A request that has no response yet."""

    __slots__ = ("may_proceed", "response")

    def __init__(self) -> None:
        self.may_proceed = trio.Event()
        self.response: RaftResponse | ReplyFetch | None = None


class QuorumDriver:
    """Runs a `RaftNode`: feeds it events and performs its effects. Nothing else calls `RaftNode.step`.

    `on_leader_change` is called with each new leader, in order. `now_ms` is a wall clock in ms that never goes back.
    `own` is this node as a voter, and `connect` creates the client for other controllers on first use. `VoterChanges`
    describes `joins` and `upgrades_live`.
    """

    def __init__(
        self,
        quorum: RaftNode,
        opened: MetadataLog,
        *,
        now_ms: Callable[[], int],
        on_leader_change: Callable[[LeaderChanged], None],
        unsent: UnsentResponses,
        own: VoterNode,
        connect: Callable[[], VoterClient],
        cluster_id: str = "",
        joins: bool = False,
        upgrades_live: bool = False,
        gate: Gate | None = None,
        statistics: QuorumStatistics | None = None,
    ) -> None:
        self.statistics = statistics or QuorumStatistics()
        self.node_id = own.key.id
        self._connect = connect
        self.has_grown = trio.Event()
        """Set when this node appends a voter set with other voters, as when a single-node quorum grows."""
        self._quorum_ms = without_pauses(now_ms)
        self._changes = VoterChanges(
            quorum,
            own,
            lambda: self._others,
            self._quorum_ms,
            spawn=self._spawn,
            wait_progress=self.wait_progress,
            cluster_id=cluster_id,
            joins=joins,
            upgrades_live=upgrades_live,
        )
        self._nursery: trio.Nursery | None = None
        self._progress = trio.Event()
        self._quorum = quorum
        self._log = opened
        self._now_ms = now_ms
        self._on_leader_change = on_leader_change
        self._unsent = unsent
        self._gate = gate or Gate()
        self._tokens = itertools.count()
        self._waiting: dict[int, _Waiting] = {}
        self._ready: deque[_Waiting] = deque()
        self._wakeup = trio.Event()
        self._free = 0
        """How many more Raft requests may proceed in this event loop iteration, out of FETCHES_AT_ONCE."""
        self._stepping = trio.Lock()
        self._appending = trio.Lock()
        self._rescheduled = trio.Event()
        self._next_ignored_report_ms = 0
        self.failures: dict[Endpoint, Failure | None] = {}
        """Why the latest request to each address failed; None if it got a response without a top-level error."""

    @property
    def leader_id(self) -> int | None:
        """The node id of the current epoch's leader, or None if no leader is known."""
        return self._quorum.leader_id

    @property
    def epoch(self) -> int:
        """The latest leader epoch."""
        return self._quorum.epoch

    @property
    def voted_id(self) -> int | None:
        """The candidate that this node has voted for in the current epoch, if any."""
        return self._quorum.voted_id

    @property
    def high_watermark(self) -> int | None:
        """The offset before which everything is committed, None while this node does not know."""
        return self._quorum.high_watermark

    @property
    def leads(self) -> bool:
        """Whether this node leads, and the first record of its epoch is committed."""
        return self._quorum.has_committed_as_leader

    @property
    def has_live_leader(self) -> bool:
        """Whether this node leads and has committed in its epoch, or follows a leader that has responded to a Fetch."""
        return self._quorum.has_live_leader

    @property
    def follows(self) -> bool:
        """Whether this node knows the leader, and the leader is another node."""
        return self._quorum.follows

    @property
    def kraft_version(self) -> int:
        """1 when the voters are kept in the log, 0 when they are configured."""
        return self._quorum.kraft_version

    @property
    def role(self) -> Role:
        """The role of this node in its epoch."""
        return self._quorum.role

    @property
    def end_offset(self) -> int:
        """Where the log on disk ends."""
        return self._log.end_offset

    def leader_endpoint(self, listener: str) -> Endpoint | None:
        """Where clients of this listener reach the leader, None when that is unknown."""
        return self._quorum.leader_endpoint(listener)

    @property
    def voters(self) -> VoterSet:
        """The voter set in force."""
        return self._quorum.voters

    @property
    def voter_ids(self) -> tuple[int, ...]:
        """The node ids of the voters."""
        return self._quorum.voters.ids

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter instead of an observer."""
        return self._quorum.is_voter

    @property
    def has_others(self) -> bool:
        """Whether the quorum has other nodes that could become leader."""
        return self._quorum.has_others

    def control_records(self, offset: int) -> Sequence[ControlRecord]:
        """Return the control records that begin a snapshot ending at `offset`: the voter set, if the log has one."""
        voters = self._quorum.voters_before(offset)
        return () if voters is None else voters.control_records()

    @cached_property
    def _others(self) -> VoterClient:
        return self._connect()

    def _spawn(self, task: Callable[..., Awaitable[None]], *arguments: object) -> None:
        if self._nursery is not None:
            self._nursery.start_soon(task, *arguments)

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Start the Raft node and run its timers until `stop`.

        Cancellation is ignored, because a node that shuts down still has to send EndQuorumEpoch to the other voters.
        """
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                await self._step(events.Started())
                # A cancelled `Nursery.start` waits for the end of this task, so nobody could call `stop`.
                await trio.lowlevel.checkpoint_if_cancelled()
                nursery.cancel_scope.shield = True
                task_status.started()
                nursery.start_soon(self._tick)
                nursery.start_soon(self._admit_waiting)
                await trio.sleep_forever()
            finally:
                self._nursery = None
                self._notify_progress()

    @property
    def _is_resigning(self) -> bool:
        return self._nursery is not None and self._quorum.is_resigning

    async def _admit_waiting(self) -> None:
        """Let waiting requests proceed, FETCHES_AT_ONCE per turn of the event loop."""
        while True:
            self._free = FETCHES_AT_ONCE
            while self._ready and self._free:
                self._free -= 1
                self._ready.popleft().may_proceed.set()
            if self._free < FETCHES_AT_ONCE:
                await trio.lowlevel.checkpoint()
            else:
                self._wakeup = trio.Event()
                await self._wakeup.wait()

    async def _tick(self) -> None:
        while True:
            deadline_ms = self._quorum.deadline_ms
            self._rescheduled = trio.Event()
            wait_s = float("inf") if deadline_ms is None else max(0, deadline_ms - self._quorum_ms()) / 1000
            with trio.move_on_after(wait_s) as waited:
                await self._rescheduled.wait()
            if waited.cancelled_caught:
                await self._step(events.Tick())

    async def ask(self, request: RaftRequest, api_version: int, listener: str) -> RaftResponse:
        """Handle a Raft request; a Fetch may wait. For FetchSnapshot, the caller adds the snapshot's bytes."""
        if isinstance(request, FetchRequestData):
            arrived = _Waiting()
            self._admit(arrived)
            await arrived.may_proceed.wait()
        token = next(self._tokens)
        waiting = self._waiting[token] = _Waiting()
        try:
            await self._step(events.RequestReceived(token, request, api_version, listener))
            await waiting.may_proceed.wait()
        except trio.Cancelled:
            del self._waiting[token]
            with trio.CancelScope(shield=True):
                await self._step(events.RequestDropped(token))
            raise
        except (LogError, OSError) as error:
            # The node's state, such as a vote, is now ahead of the disk: after a restart it could vote twice.
            self._spawn(_end_node, error)
            raise
        del self._waiting[token]
        if isinstance(waiting.response, ReplyFetch):
            # Not while the node steps: commits would wait for the disk.
            return await self._with_records(waiting.response)
        if isinstance(waiting.response, DescribeQuorumResponseData):
            _shift_timestamps(waiting.response, self._now_ms() - self._quorum_ms())
        return cast("RaftResponse", waiting.response)

    async def append(self, batches: Sequence[bytes]) -> None:
        """Append batches to the log and wait for their commit. Raises LeadershipLostError, LogError, OSError."""
        first, begun_ms = read_header(batches[0]), self._now_ms()
        epoch = first.leader_epoch
        async with self._appending:
            require_leader(self._quorum, epoch)
            end_offset = await trio.to_thread.run_sync(self._log.append, batches)
        self.statistics.appended_records.record(end_offset - first.base_offset, begun_ms)
        voters = voters_in(batches)
        await self._gate.pass_on(LogFlushed(end_offset, voters), partial(self._step, appended_in=epoch))
        if voters:
            self._notify_progress()
            if self.has_others:
                self.has_grown.set()
        await wait_committed(self._quorum, epoch, end_offset, self.wait_progress)
        now_ms = self._now_ms()
        self.statistics.commit_latency_ms.record(now_ms - begun_ms, now_ms)

    async def wait_progress(self) -> None:
        """Wait for the next commit, change of leader or voters, or end of a Raft request to another controller."""
        await self._progress.wait()

    async def resign(self, epoch: int) -> None:
        """Give up leadership: the controller cannot continue."""
        await self._step(events.ResignRequested(epoch))

    async def change_voters(self, request: VoterRequest, writer: MetadataWriter) -> None:
        """Add, remove or update a voter. Raises ApiError."""
        await self._changes.change(request, writer)

    def announcement(self) -> VoterRequest | None:
        """Return the request that brings this node's entry in the voter set up to date, if it needs one."""
        return self._changes.announcement()

    async def announce(self, request: Message) -> int:
        """Send this node's ControllerRegistration or voter change request to the leader, and return the error code.

        Raises VoterUnreachableError.
        """
        epoch = self.epoch
        response = await self._others.ask(self._quorum.leader_address, request)
        if isinstance(request, UpdateRaftVoterRequestData) and response.error_code in _ACKNOWLEDGED:
            self._changes.on_acknowledged(epoch)
        return int(response.error_code)

    async def is_removed(self) -> bool:
        """Return whether this running node is outside the voter set.

        A follower that considers itself a voter checks with DescribeQuorum at the leader, since its removal can be
        committed before it has fetched that record.
        """
        if self.is_voter and self.follows:
            with trio.move_on_after(REMOVAL_CHECK_TIMEOUT_S), suppress(PykraftError):
                response = await self._others.ask(self._quorum.leader_address, requests.describe_quorum())
                voters = [each for topic in response.topics for each in topic.partitions[0].current_voters]
                return bool(voters) and all(voter.replica_id != self.node_id for voter in voters)
        return self._nursery is not None and not self.is_voter

    async def upgrade_kraft_version(self, writer: MetadataWriter, *, validate_only: bool = False) -> None:
        """Upgrade to kraft.version 1, which stores the voter set in the log. Raises ApiError."""
        await self._changes.upgrade(writer, validate_only=validate_only)

    async def shut_down(self) -> None:
        """Reject the waiting requests before the node stops. A leader resigns, so that an election starts."""
        if self._nursery is None:
            return  # A killed node sends nothing.
        if self.has_others:
            await self._step(events.ResignRequested(self.epoch))
        await self._step(events.ShutdownBegun())
        while self._is_resigning:
            await self._progress.wait()

    def stop(self) -> None:
        """Close the connections to the other controllers, and cancel the tasks of `run`."""
        if "_others" in vars(self):
            self._others.close()
        if self._nursery is not None:
            self._nursery.cancel_scope.cancel()

    async def _step(self, event: Event, *, appended_in: int | None = None) -> None:
        # The lock is nearly always free. Awaiting it anyway would let other tasks run while it is held, and then an
        # append, and all heartbeats with it, would wait for hundreds of replicas.
        try:
            self._stepping.acquire_nowait()
        except trio.WouldBlock:
            await self._stepping.acquire()
        try:
            if isinstance(event, LogFlushed) and appended_in is not None and appended_in != self.epoch:
                event = self._after_leader_change(event, appended_in)
            pending = [event]
            while pending:
                role, epoch = self.role, self.epoch
                effects = self._quorum.step(pending.pop(0), self._quorum_ms())
                if (role, epoch) != (self.role, self.epoch):
                    self._log_transition(role)
                # Effects also complete other requests: cancelling this one must not interrupt them.
                with trio.CancelScope(shield=True):
                    for effect in effects:
                        follow_up = await self._perform(effect)
                        if follow_up is not None:
                            pending.append(follow_up)
        finally:
            self._stepping.release()
        self._rescheduled.set()

    def _log_transition(self, before: Role) -> None:
        other = {Role.FOLLOWER: f" of {self.leader_id}", Role.VOTED: f" for {self.voted_id}"}.get(self.role, "")
        log.info(
            "Node %d moves from %s to %s%s in epoch %d.", self.node_id, before.value, self.role.value, other, self.epoch
        )

    def _after_leader_change(self, flushed: LogFlushed, epoch: int) -> LogFlushed:
        """Correct a LogFlushed event from an earlier epoch, since the log may have been truncated or extended."""
        end_offset, found_epoch = self._log.end_offset_for_epoch(epoch)
        kept = tuple(each for each in flushed.voters if found_epoch == epoch and each.offset < end_offset)
        return LogFlushed(self._log.end_offset, kept)

    async def _perform(self, effect: Effect) -> Event | None:
        match effect:
            case events.Reply(token, response):
                self._respond(token, response)
            case ReplyFetch(token):
                self._respond(token, effect)
            case events.PersistQuorumState(state):
                directory = self._log.directory
                write = partial(write_quorum_state, directory, state, self._quorum.kraft_version)
                operation = DiskOperation(DiskStep.REPLACE, directory / FILE_NAME)
                await trio.to_thread.run_sync(self._log.disk, operation, write)
            case events.AppendControlRecords(epoch, records):
                return await self._append_control(epoch, records)
            case LeaderChanged():
                self._on_leader_change(effect)
                self._notify_progress()
            case events.HighWatermarkAdvanced():
                self._notify_progress()
            case events.SendRequest():
                self._spawn(self._send_request, effect)
            case events.AppendFetched():
                return await self._append_fetched(effect)
            case events.TruncateLog(end_offset):
                log.info("Truncating the log to offset %d: it diverges from the leader's log.", end_offset)
                async with self._appending:
                    return LogFlushed(await trio.to_thread.run_sync(self._log.truncate, end_offset))
            case events.StoreSnapshot(end_offset, epoch, position, data, is_last):
                store = partial(self._log.receive_snapshot, OffsetAndEpoch(end_offset, epoch), position, data)
                async with self._appending:
                    stored_to = await trio.to_thread.run_sync(partial(store, is_last=is_last))
                    return LogFlushed(stored_to, voters_in_snapshot(self._log) if is_last else ())
            case events.Ignored(reason):
                self._report_ignored(reason)
        return None

    def _report_ignored(self, reason: str) -> None:
        is_due = self._now_ms() >= self._next_ignored_report_ms
        if is_due:
            self._next_ignored_report_ms = self._now_ms() + IGNORED_REPORT_INTERVAL_MS
        log.log(logging.WARNING if is_due else logging.DEBUG, "Ignoring an inconsistent response: %s", reason)

    def _note_outcome(self, endpoint: Endpoint | None, failure: Failure | None) -> None:
        if len(self.failures) >= FAILURES_KEPT_MAX:
            self.failures.clear()
        if endpoint is not None:
            self.failures[endpoint] = failure

    def _notify_progress(self) -> None:
        self._progress.set()
        self._progress = trio.Event()

    async def _send_request(self, effect: events.SendRequest) -> None:
        try:
            response = await self._others.ask(effect.endpoint, effect.request)
        except VoterUnreachableError as error:
            log.debug("%s", error)
            self._note_outcome(effect.endpoint, Failure.of_exception(error))
            await self._step(events.RequestFailed(effect.request_id))
        except UnknownRequestError:
            await self._step(events.RequestFailed(effect.request_id, is_unsupported=True))
        else:
            self._note_outcome(effect.endpoint, Failure.of_code(response.error_code) if response.error_code else None)
            if self.role is not Role.LEADER and self._appending.locked():
                # An append that this node started as the leader must end before it follows or leads on that log.
                async with self._appending:
                    pass
            await self._step(events.ResponseReceived(effect.request_id, response))
        self._notify_progress()

    async def _append_fetched(self, effect: events.AppendFetched) -> LogFlushed:
        """Append the fetched batches if they continue the log and none is corrupt."""
        async with self._appending:
            try:
                batches = _accepted_batches(effect, self._log.end_offset)
            except CorruptBatchError as damage:
                log.warning("The leader sent corrupt records (%s); fetching them again.", damage)
                batches = []
            if batches:
                count = read_header(batches[-1]).next_offset - self._log.end_offset
                self.statistics.fetched_records.record(count, self._now_ms())
                return LogFlushed(await trio.to_thread.run_sync(self._log.append, batches), voters_in(batches))
            return LogFlushed(self._log.end_offset)

    async def _append_control(self, epoch: int, records: list[tuple[int, bytes]]) -> LogFlushed:
        async with self._appending:
            batch = encode_control_batch(
                records, base_offset=self._log.end_offset, leader_epoch=epoch, timestamp_ms=self._now_ms()
            )
            return LogFlushed(await trio.to_thread.run_sync(self._log.append, [batch]), voters_in([batch]))

    def _respond(self, token: int, response: RaftResponse | ReplyFetch) -> None:
        waiting = self._waiting.get(token)
        if waiting is not None:
            waiting.response = response
            self._admit(waiting)

    def _admit(self, waiting: _Waiting) -> None:
        if self._free:
            self._free -= 1
            waiting.may_proceed.set()
        else:
            self._ready.append(waiting)
        self._wakeup.set()

    async def _with_records(self, effect: ReplyFetch) -> FetchResponseData:
        """Read the records for a Fetch response from the log, and return the completed response.

        Recent records are in the page cache and are read directly. Older ones are read in a worker thread.
        """
        records = b""
        is_tail = self._log.end_offset - effect.offset <= TAIL_RECORDS_MAX
        try:
            if is_tail:
                bytes_max = min(effect.max_bytes, self._unsent.records_bytes_max)
                records = self._log.read(effect.offset, bytes_max)
            else:
                async with self._unsent.reading:
                    bytes_max = min(effect.max_bytes, self._unsent.records_bytes_max)
                    records = await trio.to_thread.run_sync(self._log.read, effect.offset, bytes_max)
        except OffsetOutOfRangeError:
            log.debug("offset %d was removed meanwhile: the replica gets a snapshot with its next Fetch", effect.offset)
        except CorruptLogError as damage:
            log.error("%s", damage)
            effect.response.responses[0].partitions[0].error_code = ErrorCode.KAFKA_STORAGE_ERROR
        return effect.with_records(records, self.epoch)


async def _end_node(error: Exception) -> None:
    raise error


def _accepted_batches(effect: events.AppendFetched, log_end_offset: int) -> list[bytes]:
    """Return the fetched batches that are to be appended. Raises CorruptBatchError."""
    records = whole_batches(effect.records)
    headers = list(iter_headers(records))
    if not headers:
        return []
    for position, header in headers:
        check_crc(records, header, position)
    count = effect.accepted_count(
        headers[0][1].base_offset, (header.leader_epoch for _, header in headers), log_end_offset
    )
    return [records[position : position + header.size] for position, header in headers[:count]]


def _shift_timestamps(response: DescribeQuorumResponseData, ahead_ms: int) -> None:
    """Convert the replicas' timestamps from the quorum's clock to the wall clock, which is `ahead_ms` ahead.

    The shift is rounded down to whole seconds, so that rounding errors do not change a timestamp between responses.
    """
    by_ms = max(0, ahead_ms) // 1000 * 1000
    for partition in (each for topic in response.topics for each in topic.partitions):
        for replica in (*partition.current_voters, *partition.observers):
            if replica.last_fetch_timestamp >= 0:
                replica.last_fetch_timestamp += by_ms
            if replica.last_caught_up_timestamp >= 0:
                replica.last_caught_up_timestamp += by_ms
