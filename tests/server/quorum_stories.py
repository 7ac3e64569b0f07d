"""Injects seeded random faults into a quorum, and checks that it recovers and that its metadata images match the log.

The nodes are real servers started by `run_node`, with listeners, handlers and files. They share one event loop and its
virtual clock. Work that normally runs in threads runs in that loop, between random delays, so each seed is
reproducible.

A simulation can begin with a migration from an in-memory ZooKeeper, in which failovers interrupt the metadata copy.
"""

import os
import shutil
from contextlib import suppress
from functools import partial
from random import Random
from types import SimpleNamespace

import trio
import trio.testing
from msgspec.structs import replace

from pykraft.client import zk_reader
from pykraft.common.address import HostPort
from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.result import ControllerResult
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.log import metadata_log
from pykraft.core.migration.events import LeaderChanged
from pykraft.core.migration.states import MigrationDriverState
from pykraft.core.raft.roles import Role
from pykraft.errors import root_causes
from pykraft.gate import Gate, NoResponseError
from pykraft.lab.ports import free_port
from pykraft.protocol.api import ApiKey
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.server import image_loader, node, snapshots, unsent
from pykraft.server.clock import monotonic_ms
from pykraft.server.migration import jobs
from pykraft.server.scheduler import not_controller
from pykraft.server.settings import Formation, InitialController
from pykraft.testing import small_zookeeper
from pykraft.testing.controllers.start import node_of
from pykraft.transport import KafkaRequest
from pykraft.zookeeper.gated_port import ZooKeeperReads
from tests.core.image.contents import contents
from tests.support.situations import reached

HOST = "127.0.0.1"
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
START_MS = 1_700_000_000_000
STEPS = 6
ELECTIONS_MAX = 12
"""The most epochs that a connected majority may need before it commits a change."""
WAIT_S_MAX = 60
POLL_S = 0.1
TOPIC = 2
ACL_TOPICS = [f"granted-{number}" for number in range(4)]
ZK_BROKER_ID = 10
ZK_TOPICS = {f"copied-{number}": 1 for number in range(6)}
SETTINGS = {
    "metadata_log_segment_ms": 1_000,
    "metadata_log_max_record_bytes_between_snapshots": 1_500,
    "metadata_max_retention_bytes": 1,
    "controller_quorum_retry_backoff_ms": 200,  # Kafka's 20 ms would spend most of the time on refused connections.
    "broker_session_timeout_ms": 9_000,
    "authorizer_class_name": STANDARD_AUTHORIZER,
    "super_users": "User:ANONYMOUS",
}


class NoCommitError(AssertionError):
    """A majority of the voters was connected but committed nothing."""


class WrongImageError(AssertionError):
    """A node's metadata image differs from the committed log."""


def play(seed, directory, patch, *, migrates=False):
    """Run the fault sequence of `seed` on a quorum and return its event log.

    `patch` is pytest's monkeypatch. Raises NoCommitError, WrongImageError, or the error of a node.
    """
    with patch.context() as during:
        story = Story(seed, directory, during, migrates)
        try:
            trio.run(story.run, clock=trio.testing.MockClock(autojump_threshold=0))
        except BaseExceptionGroup as errors:
            error = root_causes(errors)[0]
            error.add_note("\n".join([f"seed {seed}:", *story.notes]))
            raise error from None
    return story.notes


class Wire(Gate):
    """The network of one voter process. It delays outgoing requests and drops those across a network partition."""

    wants_disk = False
    is_killed = False

    def __init__(self, story, voter):
        super().__init__(self._carry)
        self._story, self._voter = story, voter

    async def _carry(self, message, deliver):
        if isinstance(message, LeaderChanged | ZooKeeperReads) and self._voter.is_copying:
            await self._story.delay_copy(message)
        if not isinstance(message, KafkaRequest) or message.is_incoming:
            return await deliver(message)
        peer = self._story.by_address[message.peer]
        peers_wire = peer.wire
        await self._pass(peer, peers_wire)
        if int.from_bytes(message.frame[:2]) == ApiKey.FETCH_SNAPSHOT:
            reached("a download before the leader's first commit", peer.role is Role.LEADER and not peer.quorum.leads)
            await trio.sleep(self._story.chunk_s)
        response = await deliver(message)
        await self._pass(peer, peers_wire)
        return response

    async def _pass(self, peer, peers_wire):
        await trio.sleep(self._story.delay_s())
        if self.is_killed or peers_wire.is_killed:
            raise NoResponseError(closes=True)
        if self._voter.is_cut_off or peer.is_cut_off:
            await trio.sleep_forever()


class Voter:
    """One controller of the simulated quorum, with its port and data directory. `node` is None while it is stopped."""

    def __init__(self, story, node_id, directory):
        self.id, self.port, self.directory = node_id, free_port(), directory / str(node_id)
        self.is_cut_off = False
        self.node = self.log = self.wire = self._scope = self._ended = None
        self._story = story

    def __str__(self):
        if self.node is None:
            return f"{self.id}: down"
        return (
            f"{self.id}: {self.role.value}{', cut off' * self.is_cut_off}, log {self.log.start_offset} to"
            f" {self.log.end_offset}, high watermark {self.quorum.high_watermark}, applied {self.applied_offset}"
        )

    @property
    def applied_offset(self):
        return -1 if self.node is None else self.node.writer._published_offset

    @property
    def is_up(self):
        return self._scope is not None

    @property
    def can_talk(self):
        return self.is_up and not self.is_cut_off

    @property
    def quorum(self):
        return self.node.services.quorum

    @property
    def role(self):
        return None if self.node is None else self.quorum.role

    @property
    def is_active(self):
        return self.node is not None and self.node.writer.is_active

    @property
    def migration_state(self):
        return self.node and self.node.migration and self.node.migration.runner.driver.state

    @property
    def is_copying(self):
        return self.migration_state is MigrationDriverState.ZK_MIGRATION

    def start(self, nursery):
        self.wire, self._scope, self._ended = Wire(self._story, self), trio.CancelScope(), trio.Event()
        nursery.start_soon(self._live, self._scope)

    async def _live(self, scope):
        story = self._story
        options = SETTINGS | story.voter_settings | {"seed": story.rng.getrandbits(32)}
        settings, config = node_of(self.directory, story.release, self.id, story.cluster_id, HOST, self.port, **options)
        with scope:
            await node.run_node(config, replace(settings, formation=story.formation), self._on_event, self.wire)
        self._ended.set()

    def _on_event(self, event, **fields):
        if event == "leader":
            self._story.on_leader(self, fields["epoch"])

    async def stop(self, *, is_killed):
        self.wire.is_killed, self.node = is_killed, None
        self._scope.cancel()
        await self._ended.wait()
        self.wire.is_killed, self.node, self._scope = True, None, None


class Story:
    """One seeded run: a quorum, a client that keeps changing metadata, and a random sequence of faults."""

    def __init__(self, seed, directory, patch, migrates):
        self.rng = rng = Random(seed)
        self.notes = []
        self.voters = [Voter(self, node_id, directory) for node_id in range(1, rng.choice((2, 3, 3, 3, 5)) + 1)]
        self.by_address = {f"{HOST}:{each.port}": each for each in self.voters}
        self.release = rng.choice(("3.9-IV0", "4.1-IV1"))  # The second has pre-votes.
        self._chunk_s = rng.choice((0, 0.8))  # With the second, a download outlasts check-quorum.
        self._slice_s = rng.choice((0, 0.05, 0.3))  # With the last, a load outlasts an election.
        self._is_static = rng.random() < 0.7
        self._migrates, self.cluster_id = migrates, CLUSTER_ID
        self._is_zookeeper_slow = False
        if migrates:  # Only Kafka 3 migrates, and only with static voters. ZooKeeper has the cluster id.
            self.release, self._is_static, self.cluster_id = "3.9-IV0", True, None
        if self._is_static:
            self.formation = Formation()
            voters = ",".join(f"{each.id}@{address}" for address, each in self.by_address.items())
            self.voter_settings = {"controller_quorum_voters": voters}
        else:
            initial = (InitialController(v.id, HostPort(HOST, v.port), bytes([v.id]) * 16) for v in self.voters)
            self.formation = Formation(initial_controllers=tuple(initial))
            self.voter_settings = {"controller_quorum_bootstrap_servers": ",".join(self.by_address)}
        if migrates:
            self.voter_settings["zookeeper"] = small_zookeeper([ZK_BROKER_ID], ZK_TOPICS)
            self.voter_settings["zookeeper_metadata_migration_min_batch_size"] = 1
        self._acknowledged = 0
        """The number of the last change that the client knows to be committed."""
        self._attempted = 0
        self._is_in_transaction = self._is_paused = False
        self._published = {}
        """Maps each offset to (node id, image contents) for the first image that was published at that offset."""
        self._epoch_offsets = {}
        """For each leader epoch, the offset of its first record, which is committed."""
        self._failure = self._nursery = None
        self._speed_up(seed, patch)

    def _speed_up(self, seed, patch):
        """Lower size limits so that a small log behaves like a large one, and make threads and scheduling
        deterministic.
        """
        story = self

        class WatchedNode(node.Node):
            def __init__(self, config, **options):
                super().__init__(config, **options)
                voter = story.voters[config.node_id - 1]
                voter.node, voter.log = self, self.log
                self.writer.subscribe(partial(story._compare_with_others, voter))
                story._damage_a_snapshot(voter)

        async def run_sync(function, *arguments, abandon_on_cancel=False, **_):
            await trio.lowlevel.checkpoint_if_cancelled()
            with trio.CancelScope(shield=not abandon_on_cancel):
                await trio.sleep(self.delay_s())
                result = function(*arguments)
                await trio.sleep(self.delay_s())
                return result

        slow = SimpleNamespace(lowlevel=SimpleNamespace(checkpoint=partial(trio.sleep, self._slice_s)))
        patch.setattr(node, "Node", WatchedNode)
        patch.setattr(node, "wall_clock", lambda: lambda: START_MS + monotonic_ms())
        patch.setattr(image_loader, "trio", slow)
        patch.setattr(image_loader, "SLICE_RECORDS", 3)
        patch.setattr(zk_reader, "TOPICS_PER_READ_MAX", 1)
        patch.setattr(jobs, "COPY_RECORDS_PER_WRITE_MIN", 1)
        patch.setattr(snapshots, "CHUNK_RECORDS", 10)
        patch.setattr(snapshots, "CLEAN_INTERVAL_MS", 1_000)
        patch.setattr(unsent, "RECORDS_BYTES_MAX", 400 if self._chunk_s else 2_000)
        patch.setattr(unsent, "RECORDS_BYTES_MIN", 1)
        patch.setattr(trio.to_thread, "run_sync", run_sync)
        patch.setattr(os, "fsync", lambda _: None)
        patch.setattr(metadata_log, "sync_data", lambda _: None)
        patch.setattr(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
        trio._core._run._r.seed(seed)

    def delay_s(self):
        """Return a random network or disk delay. It is usually 0, because each virtual sleep costs real time."""
        return self.rng.uniform(0, 0.15) if self.rng.random() < 0.05 else 0

    @property
    def chunk_s(self):
        """The delay before each FetchSnapshot request is delivered.

        It is 0 while the simulation waits for all voters to catch up. The log grows even without client writes, so
        retention would otherwise make the snapshot obsolete before a slow download ended.
        """
        return 0 if self._is_paused else self._chunk_s

    def _note(self, text):
        self.notes.append(f"{trio.current_time():7.2f} s  {text}")

    async def run(self):
        async with trio.open_nursery() as self._nursery:
            self._note(f"{len(self.voters)} {'static' if self._is_static else 'dynamic'} voters of {self.release}")
            if self._migrates:
                await self._migrate()
            self._nursery.start_soon(self._change_for_ever)
            await self._heal()
            await self._require_commit()
            faults = [self._kill, self._cut_off, self._cut_off, self._leave_behind, self._lose_disk]
            for _ in range(STEPS):
                await trio.sleep(self.rng.uniform(0, 1))
                has_returns = not self._has_majority or self.rng.random() < 0.3
                await (self._bring_back if has_returns else self.rng.choice(faults))()
                if self._has_majority and self.rng.random() < 0.7:
                    await self._require_commit()
                else:
                    await trio.sleep(self.rng.uniform(0, 5))
            await self._heal()
            await self._require_commit()
            await self._require_caught_up()
            for voter in self.voters:
                voter.wire.is_killed = True
            self._nursery.cancel_scope.cancel()

    # Faults

    @property
    def _has_majority(self):
        return sum(each.can_talk for each in self.voters) > len(self.voters) // 2

    @property
    def _leader(self):
        active = [each for each in self.voters if each.is_active and each.can_talk]
        return max(active, key=lambda each: each.quorum.epoch, default=None)

    def _victim(self):
        leader = self._leader
        is_leader = leader is not None and self.rng.random() < 0.6
        reached("a leader is lost during a transaction", is_leader and self._is_in_transaction)
        return leader if is_leader else self.rng.choice([each for each in self.voters if each.can_talk])

    async def _kill(self, voter=None):
        voter, is_killed = voter or self._victim(), self.rng.random() < 0.8
        self._note(f"{'kill' if is_killed else 'stop'} {voter.id}")
        await voter.stop(is_killed=is_killed)

    async def _cut_off(self, voter=None):
        voter = voter or self._victim()
        self._note(f"cut off {voter.id}")
        voter.is_cut_off = True

    async def _bring_back(self, voter=None):
        away = [each for each in self.voters if not each.can_talk]
        if away:
            voter = voter or self.rng.choice(away)
            self._note(f"bring back {voter.id}")
            voter.is_cut_off = False
            if not voter.is_up:
                voter.start(self._nursery)

    async def _heal(self):
        for voter in self.voters:
            if not voter.can_talk:
                await self._bring_back(voter)

    async def _leave_behind(self):
        """Kill or isolate a voter until the leader's log start offset is beyond that voter's log end.

        A quorum of two voters is only healed, since it needs both voters to commit.
        """
        await self._heal()
        await self._require_commit()
        behind = self._victim()
        if len(self.voters) == 2 or behind.log is None:
            return
        await self.rng.choice((self._kill, self._cut_off))(behind)
        await self._require_commit()
        await self._until(lambda: self._leader and self._leader.log.start_offset > behind.log.end_offset)
        reached("a voter is behind the leader's first segment")
        await self._make_needed(behind)

    async def _lose_disk(self):
        """Restart a follower with an empty disk, if the quorum is static.

        A wiped voter could vote twice, so the disk is wiped only if all other voters have its epoch and its records.
        """
        await self._heal()
        await self._require_commit()
        await self._require_caught_up()
        leader = self._leader
        if not self._is_static or leader is None:
            return
        voter = self.rng.choice([each for each in self.voters if each is not leader])
        quorum, others = voter.quorum, [each for each in self.voters if each is not voter]
        await self._kill(voter)
        await trio.sleep(1)
        end_offset, epoch = voter.log.end_offset, quorum.epoch
        is_stable = leader.quorum.leads and all(each.quorum.epoch == epoch for each in others)
        if is_stable and all(each.log.last_epoch == epoch and each.log.end_offset >= end_offset for each in others):
            self._note(f"{voter.id} loses its disk")
            reached("a voter loses its disk")
            shutil.rmtree(voter.directory)
        await self._make_needed(voter)

    async def _make_needed(self, voter):
        """Restart or reconnect `voter`. In 80% of calls, first kill or isolate other voters until no majority
        is left.
        """
        if self.rng.random() < 0.8:
            while self._has_majority:
                await self.rng.choice((self._kill, self._cut_off))()
            await trio.sleep(self.rng.uniform(0, 5))
        await self._bring_back(voter)

    def _damage_a_snapshot(self, voter):
        """Corrupt the last byte of the first snapshot that this voter process downloads."""
        opened, receive = voter.log, voter.log.receive_snapshot

        def receive_damaged(snapshot, position, data, *, is_last):
            if is_last:
                self._note(f"{voter.id} gets a damaged snapshot")
                reached(
                    "a voter with uncommitted records gets a damaged snapshot",
                    self._is_overwritten(opened.end_offset - 1, opened.last_epoch),
                )
                opened.receive_snapshot, data = receive, bytes([*data[:-1], data[-1] ^ 1])
            return receive(snapshot, position, data, is_last=is_last)

        opened.receive_snapshot = receive_damaged

    # The migration

    async def _migrate(self):
        """Run a migration, deposing up to two leaders in mid-copy, and check that the image has exactly
        ZooKeeper's topics.
        """
        await self._heal()
        await self._register_broker()
        for _ in range(2):
            await self._until(lambda: self._is_migrated() or (self._leader and self._leader.is_copying))
            if not self._is_migrated():
                await self._depose_during_copy(self._leader)
        await self._until(self._is_migrated)
        copied = await self._leader.node.writer.read(lambda image: sorted(image.topics_by_name))
        if copied != sorted(ZK_TOPICS):
            raise WrongImageError(f"the copy has the topics {copied}")

    def _is_migrated(self):
        return self._leader is not None and self._leader.migration_state is MigrationDriverState.DUAL_WRITE

    async def _register_broker(self):
        """Register the ZooKeeper-mode broker that hosts the migrated topics. It stays fenced and gets no requests."""
        listener = BrokerEndpoint("PLAINTEXT", HOST, free_port(), 0)
        record = RegisterBrokerRecord(broker_id=ZK_BROKER_ID, is_migrating_zk_broker=True, end_points=[listener])
        result = ControllerResult(None, [ApiMessageAndVersion(record, 3)])
        await self._until(lambda: self._leader)
        await self._leader.node.writer.write(lambda _: result, runs_in_premigration=True)

    async def _depose_during_copy(self, leader):
        await trio.sleep(self.rng.uniform(0, 2))
        self._is_zookeeper_slow = self.rng.random() < 0.8
        await trio.sleep(1)
        if self.rng.random() < 0.2:
            await self._kill(leader)
        for voter in self.voters:
            await self._cut_off(voter)
        await self._until(lambda: not leader.is_active)
        await self._bring_back(leader)
        while not self._has_majority:
            await self._bring_back()
        await self._until(lambda: self._leader)
        reached("a leader is elected again before its copy is cancelled", self._leader is leader and leader.is_copying)
        self._is_zookeeper_slow = False
        await self._heal()
        await trio.sleep(2)

    async def delay_copy(self, message):
        """Delay a ZooKeeper read or a LeaderChanged event while the migration copies metadata from ZooKeeper.

        LeaderChanged cancels the copy, so delaying it lets a deposed leader keep copying. On a real node, a long read
        of the metadata image can cause such a delay.
        """
        while self._is_zookeeper_slow:  # noqa: ASYNC110  The clock is virtual.
            await trio.sleep(POLL_S)
        await trio.sleep(self.rng.uniform(0, 2 if isinstance(message, LeaderChanged) else 0.4))

    # The client

    async def _change_for_ever(self):
        while True:
            await trio.sleep(self.rng.uniform(0, 0.6))
            # A leader that is cut off gets changes too, until it notices.
            active = [each.node.writer for each in self.voters if each.is_active]
            if active and not self._is_paused:
                with suppress(ApiError), trio.move_on_after(WAIT_S_MAX):
                    await self._change(self.rng.choice(active))
                self._is_in_transaction = False

    async def _change(self, writer):
        self._attempted = number = self._attempted + 1
        if self.rng.random() < 0.7:
            await writer.write(partial(self._records, number, False))
        else:
            await writer.write(lambda ctx: _result(BeginTransactionRecord()))
            self._is_in_transaction = True
            for _ in range(2):
                await writer.write(partial(self._records, number, True))
                await trio.sleep(self.rng.uniform(0, 0.6))
            await writer.write(lambda ctx: _in_transaction(ctx, _result(EndTransactionRecord())))
        self._acknowledged = number

    def _records(self, number, is_in_transaction, ctx):
        """Return a result whose records set the config `last` and a few random ones to `number`, and toggle an ACL."""
        names = ["last", *self.rng.sample([f"key-{each}" for each in range(30)], self.rng.randint(1, 5))]
        records = [ConfigRecord(TOPIC, "changes", name, str(number)) for name in names]
        topic = self.rng.choice(ACL_TOPICS)
        acl_id = topic.encode().ljust(16)
        if acl_id in ctx.image.acls:
            records.append(RemoveAccessControlEntryRecord(acl_id))
        else:
            grant = PatternType.LITERAL, "User:app", "*", AclOperation.READ, AclPermission.ALLOW
            records.append(AccessControlEntryRecord(acl_id, AclResourceType.TOPIC, topic, *grant))
        return _in_transaction(ctx, _result(*records)) if is_in_transaction else _result(*records)

    # Checks

    async def _until(self, condition):
        """Wait for `condition`. Raise NoCommitError if it takes too long or too many elections."""
        epochs, deadline_s = set(), trio.current_time() + WAIT_S_MAX
        while self._failure is None and not condition():
            epochs.update(each.quorum.epoch for each in self.voters if each.can_talk and each.node is not None)
            if len(epochs) > ELECTIONS_MAX or trio.current_time() > deadline_s:
                raise NoCommitError("\n".join([f"no progress in the epochs {sorted(epochs)}", *map(str, self.voters)]))
            await trio.sleep(POLL_S)
        if self._failure is not None:
            raise self._failure

    async def _require_commit(self):
        attempted = self._attempted
        await self._until(lambda: self._acknowledged > attempted)

    async def _require_caught_up(self):
        """Pause the client and wait until every node has applied all committed records."""
        offset, self._is_paused = max(self._published), True
        await self._until(lambda: all(each.applied_offset >= offset for each in self.voters))
        self._is_paused = False

    def _is_overwritten(self, offset, epoch):
        """Return whether the leader of an epoch after `epoch` has committed a different record at `offset`."""
        return any(later > epoch and start <= offset for later, start in self._epoch_offsets.items())

    def _compare_with_others(self, voter, image, _):
        """Compare a published image with other nodes' images at the same offset.

        A mismatch is stored instead of raised, because the writer only logs a publisher's errors.
        """
        if not image.in_transaction:
            own = _contents(image)
            if image.zk_migration_state is ZkMigrationState.PRE_MIGRATION and image.topics_by_name:
                self._failure = self._failure or WrongImageError(f"{voter.id} has a part of an aborted copy: {own}")
            if self._is_overwritten(image.offset, image.epoch):
                self._failure = self._failure or WrongImageError(f"{voter.id} has applied uncommitted records: {own}")
            first_id, first = self._published.setdefault(image.offset, (voter.id, own))
            if own != first and self._failure is None:
                self._failure = WrongImageError(f"at offset {image.offset}, {voter.id} has {own}, {first_id} {first}")

    def on_leader(self, voter, epoch):
        self._note(f"{voter.id} is active in epoch {epoch}")
        if voter.node is not None:
            self._epoch_offsets[epoch], _ = voter.log.end_offset_for_epoch(epoch - 1)
            self._nursery.start_soon(self._check_leader, voter.node, epoch, self._acknowledged)

    async def _check_leader(self, leader, epoch, acknowledged):
        def check(image):
            if not leader.writer.is_active or image.epoch != epoch or image.in_transaction:
                return
            reached("a new leader's image is compared with its log")
            own, loaded = _contents(image), _contents(image_loader.replay(leader.log, end_offset=image.offset + 1))
            if own != loaded:
                raise WrongImageError(f"the leader of epoch {epoch} has {own}, and its log {loaded}")
            is_newest = all(each.node is None or each.quorum.epoch <= epoch for each in self.voters)
            if is_newest and int(image.topic_configs("changes").get("last", 0)) < acknowledged:
                raise WrongImageError(f"the leader of epoch {epoch} lacks change {acknowledged}")
            authorize = partial(leader.services.authorizer.authorize, "User:app", HOST, AclOperation.READ)
            allowed = {topic for topic in ACL_TOPICS if authorize(AclResourceType.TOPIC, topic)}
            if allowed != {acl.resource_name for acl in image.acls.values()}:
                raise WrongImageError(f"the authorizer of epoch {epoch} allows {allowed}, and the image has {own}")

        def check_in_writer(image):
            try:
                check(image)
            except WrongImageError as error:
                self._failure = self._failure or error

        with suppress(ApiError):
            await leader.writer.read(check_in_writer)


def _contents(image):
    """Return an image's contents without registration offsets and directories, which loading a snapshot can change."""
    brokers = {broker.id: replace(broker, registration_offset=0) for broker in image.brokers.values()}
    topics = {
        topic.id: (topic.name, {number: replace(state, directories=()) for number, state in topic.partitions.items()})
        for topic in image.topics_by_id.values()
    }
    return contents(image) | {"brokers": brokers, "topics": topics}


def _result(*records):
    return ControllerResult(None, [ApiMessageAndVersion(each, 0) for each in records])


def _in_transaction(ctx, result):
    """Return `result`, or raise NOT_CONTROLLER if a later epoch has aborted the transaction."""
    if not ctx.image.in_transaction:
        raise not_controller()
    return result
