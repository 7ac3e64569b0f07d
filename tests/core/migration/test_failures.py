"""Tests a small migration under lost ZooKeeper requests, outages, controller crashes and leader changes."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import pytest
import trio

from pykraft.core.migration.states import EMPTY
from pykraft.core.migration.states import MigrationDriverState as S
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import uuid_to_text
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import ZkAcls
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.fake.server import FakeZooKeeper, FakeZooKeeperPort, Fault, FaultKind
from pykraft.zookeeper.port import (
    ANY_VERSION,
    Create,
    Delete,
    Op,
    OpResult,
    ReadError,
    ReadRequest,
    ReadResult,
    Session,
    SetData,
)
from tests.core.migration.small_tree import AGAIN, GROWN, NEW, OLD, partition, zookeeper

from .migrating_controller import NODE_ID, Log, MigratingController, make, migrating_controller

DUAL_WRITES: Final[list[list[Any]]] = [
    [
        TopicRecord(name="new", topic_id=NEW),
        ConfigRecord(resource_type=2, resource_name="new", name="k", value="v"),
        partition(NEW, 0),
        partition(NEW, 1),
    ],
    [partition(GROWN, 2), PartitionChangeRecord(topic_id=GROWN, partition_id=0, leader=1, isr=[1])],
    [RemoveTopicRecord(topic_id=OLD)],
    [TopicRecord(name="old", topic_id=AGAIN), partition(AGAIN, 0)],
    [ConfigRecord(resource_type=4, resource_name="0", name="log.cleaner.threads", value=None)],
    [
        ClientQuotaRecord(
            entity=[EntityData(entity_type="client-id", entity_name="c d")], key="producer_byte_rate", value=5.0
        )
    ],
    [ProducerIdsRecord(broker_id=1, broker_epoch=2, next_producer_id=5000)],
    [
        AccessControlEntryRecord(
            id=bytes(15) + b"\x31",
            resource_type=2,
            resource_name="new",
            pattern_type=3,
            principal="User:u",
            host="*",
            operation=3,
            permission_type=3,
        )
    ],
    [DelegationTokenRecord(owner="User:u", requester="User:u", token_id="tok")],
]


@dataclass
class Meddled:
    """A ZooKeeper port that calls `before` and `after` around request number `at`, counted from 0."""

    inner: FakeZooKeeperPort
    at: int = -1
    before: Callable[[], object] = lambda: None
    after: Callable[[], None] = lambda: None
    requests: int = field(default=0, init=False)

    @property
    def session(self) -> Session:
        return self.inner.session

    @property
    def request_bytes_max(self) -> int:
        return self.inner.request_bytes_max

    async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
        done = self._begin()
        result = await self.inner.read_many(requests)
        await done()
        return result

    async def read_acls(self, paths: Sequence[str]) -> list[ZkAcls | ReadError]:
        done = self._begin()
        result = await self.inner.read_acls(paths)
        await done()
        return result

    async def multi(self, ops: Sequence[Op]) -> list[OpResult]:
        done = self._begin()
        result = await self.inner.multi(ops)
        await done()
        return result

    async def multi_pipelined(self, multis: Sequence[Sequence[Op]]) -> list[list[OpResult] | ZooKeeperError]:
        done = self._begin()
        result = await self.inner.multi_pipelined(multis)
        await done()
        return result

    def _begin(self) -> Callable[[], Any]:
        mine = self.requests == self.at
        self.requests += 1
        if mine:
            self.before()

        async def end() -> None:
            if mine:
                self.after()
                await trio.lowlevel.checkpoint()

        return end


async def live(h: MigratingController, done: int = 0) -> None:
    """Migrate, then commit `DUAL_WRITES[done:]`, waiting for each to reach ZooKeeper."""
    await h.register_brokers(*({0, 1} - h.image.brokers.keys()))
    await h.until_written()
    for records in DUAL_WRITES[done:]:
        await h.write(*records)
        await h.until_written()


def tree(server: FakeZooKeeper) -> dict[str, Any]:
    """Return the data and version of each znode, except /migration, /controller and /controller_epoch."""
    return {
        path: (node.data, node.version)
        for path, node in server.tree.nodes.items()
        if path not in (paths.MIGRATION, paths.CONTROLLER, paths.CONTROLLER_EPOCH)
    }


async def undisturbed() -> tuple[FakeZooKeeper, int]:
    """Run the migration without failures. Return the resulting ZooKeeper and the number of requests."""
    server = zookeeper()
    port = Meddled(server.connect())
    async with migrating_controller(port) as h:
        await live(h)
        requests = port.requests
        assert await h.differences() == []
    return server, requests


async def test_a_migration_without_failures_writes_every_kind_of_change_to_zookeeper(
    autojump_clock: trio.testing.MockClock,
) -> None:
    server, _ = await undisturbed()
    nodes = server.tree.nodes
    assert json.loads(nodes[paths.topic("old")].data or b"")["topic_id"] == uuid_to_text(AGAIN)
    assert paths.topic("leaving") not in nodes
    assert paths.delete_topic("leaving") not in nodes
    assert "/config/brokers/0" not in nodes
    assert json.loads(nodes["/config/clients/c%20d"].data or b"")["config"] == {"producer_byte_rate": "5"}
    assert json.loads(nodes[paths.PRODUCER_ID_BLOCK].data or b"")["block_start"] == "5000"
    assert nodes["/kafka-acl/Topic/new"].data
    assert list(nodes[paths.DELEGATION_TOKEN_CHANGES].children) == ["token_change_0000000000"]
    assert sorted(
        json.loads(nodes[f"{paths.CONFIG_CHANGES}/{name}"].data or b"")["entity_path"]
        for name in nodes[paths.CONFIG_CHANGES].children
    ) == ["brokers/0", "clients/c%20d", "topics/new", "topics/old"]


@pytest.mark.sample("*LOSE_AFTER_APPLY")
@pytest.mark.integration
@pytest.mark.parametrize("kind", [FaultKind.LOSE_BEFORE_APPLY, FaultKind.LOSE_AFTER_APPLY, FaultKind.EXPIRE])
async def test_c11_losing_any_one_zookeeper_request_leaves_the_final_znodes_the_same(
    kind: FaultKind, autojump_clock: trio.testing.MockClock
) -> None:
    expected, requests = await undisturbed()
    for at in range(requests):
        server = zookeeper()
        server.inject(Fault(kind, skip=at))
        async with migrating_controller(server.connect()) as h:
            await live(h)
            assert await h.differences() == [], f"request {at}"
        assert server.unused_faults == []
        assert tree(server) == tree(expected), f"request {at}"


@pytest.mark.sample("after")
@pytest.mark.integration
@pytest.mark.parametrize("moment", ["before", "after"])
async def test_the_next_leader_completes_the_migration_after_a_crash_at_any_zookeeper_request(
    moment: str, autojump_clock: trio.testing.MockClock
) -> None:
    expected, requests = await undisturbed()
    for at in range(requests):
        server, log = zookeeper(), Log()
        port = Meddled(server.connect(), at)
        with trio.CancelScope() as life:
            setattr(port, moment, life.cancel)
            async with migrating_controller(port, log=log) as h:
                await live(h)
        assert life.cancelled_caught
        async with migrating_controller(server.connect(), log=log, epoch=2) as h:
            await live(h, done=steps_in(log))
            assert await h.differences() == [], f"request {at}"
        assert json_tree(server) == json_tree(expected), f"request {at}"


def steps_in(log: Log) -> int:
    """Return how many of the changes in DUAL_WRITES the log contains."""
    messages = [record.message for record in log.decoded()]
    return sum(records[-1] in messages for records in DUAL_WRITES)


def json_tree(server: FakeZooKeeper) -> dict[str, Any]:
    """Return the parsed znodes by path, without znode versions and controller epochs, which vary between leaders."""
    result = {}
    for path, (data, _) in tree(server).items():
        content = json.loads(data) if data and data.startswith(b"{") else data
        if isinstance(content, dict):
            content.pop("controller_epoch", None)
        result[path] = content
    return result


def another_takes_over(server: FakeZooKeeper, kraft_epoch: int) -> None:
    results = server.tree.multi(
        [
            SetData(paths.CONTROLLER_EPOCH, b"77", ANY_VERSION),
            Delete(paths.CONTROLLER, ANY_VERSION),
            Create(
                paths.CONTROLLER, b'{"version":2,"brokerid":1,"timestamp":"1","kraftControllerEpoch":%d}' % kraft_epoch
            ),
        ],
        0,
        (),
    )
    assert all(result.code == 0 for result in results)


@pytest.mark.integration
async def test_a_controller_fenced_by_a_zookeeper_broker_writes_nothing_more(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """Run one migration per ZooKeeper request, in which a broker takes over /controller just before that request.

    If the KRaft controller already held /controller, it is fenced. Otherwise it takes over from the broker.
    """
    _, requests = await undisturbed()
    fenced = 0
    for at in range(requests):
        server = zookeeper()
        after: list[dict[str, Any]] = []

        def take_over() -> None:
            another_takes_over(server, -1)  # noqa: B023  called in this round
            after.append(everything_but_migration(server))  # noqa: B023  called in this round

        port = Meddled(server.connect(), at, before=take_over)
        async with migrating_controller(port) as h:
            await h.register_brokers(0, 1)
            await h.until(lambda: settled(h))
            for records in DUAL_WRITES if h.state is S.DUAL_WRITE else ():
                await h.write(*records)
                await h.until(lambda: settled(h))
            if h.state is S.DUAL_WRITE:
                assert await h.differences() == []
                continue
            fenced += 1
            assert "broker 1 is in /controller now" in h.waiting() or "another controller" in h.waiting()
            assert everything_but_migration(server) == after[0], f"request {at}"
            assert h.channels.sent[-1:] in ([], ["stop"])
    assert fenced > len(DUAL_WRITES)


def settled(h: MigratingController) -> bool:
    return (h.state is S.DUAL_WRITE and not h.runner.is_writing) or "took over" in h.waiting()


def everything_but_migration(server: FakeZooKeeper) -> dict[str, Any]:
    return {path: node.data for path, node in server.tree.nodes.items() if path != paths.MIGRATION}


async def test_the_driver_waits_if_a_kraft_controller_with_a_later_epoch_has_taken_over_zookeeper(
    autojump_clock: trio.testing.MockClock,
) -> None:
    server = zookeeper()
    another_takes_over(server, 9)
    async with migrating_controller(server.connect()) as h:
        await h.register_brokers(0, 1)
        await h.until(lambda: "two quorums are migrating the same ZooKeeper" in h.waiting())
        assert h.state is S.BECOME_CONTROLLER
        assert "KRaft controller 1 of epoch 9" in h.waiting()
    assert server.tree.nodes[paths.CONTROLLER_EPOCH].data == b"77"


async def test_a_zookeeper_outage_blocks_no_commits_and_is_caught_up_afterwards(
    autojump_clock: trio.testing.MockClock,
) -> None:
    server = zookeeper()
    async with migrating_controller(server.connect()) as h:
        await h.register_brokers(0, 1)
        await h.until_written()
        server.stop()
        sent_before = len(h.channels.sent)
        for records in DUAL_WRITES:
            with trio.fail_after(0.1):
                await h.write(*records)
            await trio.sleep(4)
        assert len(h.channels.sent) - sent_before == 4, "each change of topics reached the brokers at once"
        assert h.runner.metrics.zk_write_behind_lag > 0
        assert "ZooKeeper at zk:2181 cannot be reached" in h.waiting()
        server.start()
        with trio.fail_after(1):
            await h.until_written()
        assert await h.differences() == []
        assert h.runner.metrics.zk_write_behind_lag == 0


async def test_c11_dual_write_resumes_after_a_session_expiry(autojump_clock: trio.testing.MockClock) -> None:
    server = zookeeper()
    async with migrating_controller(server.connect()) as h:
        await h.register_brokers(0, 1)
        await h.until_written()
        server.stop()
        await h.write(*DUAL_WRITES[0])
        await h.until(lambda: "cannot be reached" in h.waiting(), "the write fails")
        server.start(expire_sessions=True)
        await h.until_written()
        await h.write(*DUAL_WRITES[1])
        await h.until_written()
        assert await h.differences() == []
        assert h.states().count("DUAL_WRITE") == 1


async def test_the_next_leader_restores_manually_deleted_topic_znodes(autojump_clock: trio.testing.MockClock) -> None:
    server, log = zookeeper(), Log()
    async with migrating_controller(server.connect(), log=log) as h:
        await h.register_brokers(0, 1)
        await h.until_written()
    doomed = sorted((path for path in server.tree.nodes if path.startswith(paths.topic("old"))), reverse=True)
    results = server.tree.multi([Delete(path, ANY_VERSION) for path in doomed], 0, ())
    assert all(result.code == 0 for result in results)
    async with migrating_controller(server.connect(), log=log, epoch=2) as h:
        await h.until_written()
        assert await h.differences() == []
    assert server.tree.nodes.keys() >= set(doomed)


async def test_c26_the_driver_reacts_to_a_quorum_leader_change_even_if_no_new_records_arrive(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """A controller that is cut off from the quorum receives no more records, so it must be notified directly."""
    server = zookeeper()
    async with migrating_controller(server.connect()) as h:
        await h.register_brokers(0, 1)
        await h.until_written()
        records = len(h.log.records)
        h.runner.leader_changed(None, 2)
        await h.until_state(S.INACTIVE)
        assert h.channels.sent[-1] == "stop"
        h.runner.leader_changed(NODE_ID, 3)
        await h.until_written()
        assert len(h.log.records) == records
        assert json.loads(server.tree.nodes[paths.CONTROLLER].data or b"")["kraftControllerEpoch"] == 3


@pytest.mark.integration
async def test_c49_a_late_migration_znode_write_by_the_previous_leader_is_tolerated(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """KAFKA-16171: the version of /migration changes after the new leader reads it and before that leader takes
    over.
    """
    counted = Meddled(zookeeper().connect())
    async with migrating_controller(counted) as h:
        await h.register_brokers(0, 1)
        await h.until_written()
    for at in range(counted.requests):
        server = zookeeper()
        make(server, {paths.MIGRATION: EMPTY.encode()})
        late = SetData(paths.MIGRATION, EMPTY.with_leader(NODE_ID - 1, 0).encode(), ANY_VERSION)
        port = Meddled(server.connect(), at, before=lambda: server.tree.multi([late], 0, ()))  # noqa: B023  this round
        async with migrating_controller(port) as h:
            await h.register_brokers(0, 1)
            await h.until_written()
            assert await h.differences() == [], f"request {at}"
            await h.write(*DUAL_WRITES[0])  # Detects a late write that arrived after the sync.
            await h.until_written()
            assert await h.differences() == [], f"request {at}"
        stored = json.loads(server.tree.nodes[paths.MIGRATION].data or b"")
        assert (stored["kraft_controller_id"], stored["kraft_metadata_offset"] > 0) == (NODE_ID, True), f"request {at}"


async def test_c49_a_new_leader_fences_the_previous_one(autojump_clock: trio.testing.MockClock) -> None:
    server, log = zookeeper(), Log()
    async with migrating_controller(server.connect(), log=log) as first:
        await first.register_brokers(0, 1)
        await first.until_written()
        successor = Log(list(log.records))
        async with migrating_controller(server.connect(), log=successor, epoch=2, node_id=NODE_ID + 1) as second:
            await second.until_written()
            await first.write(*DUAL_WRITES[0])
            await first.until_state(S.INACTIVE)
            assert f"KRaft controller {NODE_ID + 1} is in /controller now" in first.waiting()
            await second.write(*DUAL_WRITES[1])
            await second.until_written()
            assert await second.differences() == []
