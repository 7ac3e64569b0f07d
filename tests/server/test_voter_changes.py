"""Tests adding voters to a running quorum and removing them (KIP-853)."""

from pathlib import Path
from typing import Any

import pytest
import trio

from pykraft.core.controller.releases import EVERY_FEATURE
from pykraft.core.raft import voter_changes
from pykraft.lab.ports import free_port
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.add_raft_voter_request import AddRaftVoterRequestData, Listener
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData, PartitionData, TopicData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.remove_raft_voter_request import RemoveRaftVoterRequestData
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.server.node import Node
from pykraft.server.quorum import standby
from pykraft.server.quorum.driver import QuorumDriver
from pykraft.server.quorum.voter_connections import VoterConnections, VoterUnreachableError
from tests.server.client import connected, create, register, registration
from tests.server.voters import CLUSTER, DEADLINE_S, DIRECTORIES, is_voter, join, start, until
from tests.support.timeouts import LONG_MS, STEADY


async def describe_quorum(node):
    topic = TopicData(topic_name="__cluster_metadata", partitions=[PartitionData()])
    async with connected(node) as client:
        quorum = await client.ask(DescribeQuorumRequestData(topics=[topic]), 2)
    return quorum.topics[0].partitions[0]


async def voters(node: Node) -> dict[int, bytes]:
    """Return the directory id of each voter that the leader reports in DescribeQuorum."""
    return {each.replica_id: each.replica_directory_id for each in (await describe_quorum(node)).current_voters}


async def has_caught_up_observer(leader):
    return any(each.log_end_offset == leader.log.end_offset for each in (await describe_quorum(leader)).observers)


async def features(node: Node, node_id: int):
    registration = await node.writer.read(lambda image: image.controllers.get(node_id))
    return registration and registration.features


async def remove(node: Node, node_id: int) -> int:
    async with connected(node) as client:
        response = await client.ask(RemoveRaftVoterRequestData(CLUSTER, node_id, DIRECTORIES[node_id]))
    return int(response.error_code)


@pytest.mark.integration
async def test_a_single_controller_can_add_voters_and_then_leave_the_quorum(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    first = await start(nursery, tmp_path, 1)
    async with connected(first) as client:
        await register(client, first)
        assert (await client.ask(create("before"))).topics[0].error_code == 0
    second = await join(nursery, tmp_path, 2, first)
    third = await join(nursery, tmp_path, 3, second)
    assert await voters(first) == {node_id: DIRECTORIES[node_id] for node_id in (1, 2, 3)}

    assert await remove(first, 1) == 0
    await until(lambda: second.writer.is_active or third.writer.is_active)
    leader = second if second.writer.is_active else third
    assert (await voters(leader)).keys() == {2, 3}
    async with connected(leader) as client:
        assert (await client.ask(create("after"))).topics[0].error_code == 0
    # The first one follows as brokers do, and is in nobody's way: it says that it supports whatever comes.
    with trio.fail_after(DEADLINE_S):
        while not await first.writer.read(lambda image: {"before", "after"} <= image.topics_by_name.keys()):  # noqa: ASYNC110
            await trio.sleep(0.01)
        while await leader.writer.read(lambda image: image.controllers[1].features) != EVERY_FEATURE:  # noqa: ASYNC110
            await trio.sleep(0.01)
    assert not is_voter(first)


@pytest.mark.integration
async def test_a_new_broker_without_kraft_version_support_is_rejected_once_a_voter_is_added(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(standby, "LAST_REGISTRATION_TIMEOUT_S", 0)

    async def error_code(node, broker_id):
        async with connected(node) as client:
            request = registration(node, broker_id, features=[Feature("metadata.version", 1, 21)])
            return (await client.ask(request)).error_code

    first = await start(nursery, tmp_path, 1, release="3.9-IV0")
    assert first.services.quorum.kraft_version == 1
    assert await error_code(first, 5) == ErrorCode.NONE

    second = await join(nursery, tmp_path, 2, first)
    await until(lambda: "Broker 5 does not support kraft.version 1" in caplog.text)
    assert await error_code(first, 6) == ErrorCode.UNSUPPORTED_VERSION
    assert await remove(first, 1) == 0
    await until(lambda: second.writer.is_active)
    assert await error_code(second, 5) == ErrorCode.NONE
    assert await error_code(second, 6) == ErrorCode.UNSUPPORTED_VERSION


@pytest.mark.integration
@pytest.mark.parametrize("removed_id", [1, 3], ids=["leader", "follower"])
async def test_a_removed_voter_registers_support_for_every_feature_before_it_stops(
    removed_id: int, nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(standby, "LAST_REGISTRATION_TIMEOUT_S", DEADLINE_S)
    async with trio.open_nursery() as leaving:
        first = await start(leaving if removed_id == 1 else nursery, tmp_path, 1)
        second = await join(nursery, tmp_path, 2, first)
        third = await join(leaving if removed_id == 3 else nursery, tmp_path, 3, first)
        with trio.fail_after(DEADLINE_S):
            while await features(third, removed_id) in (None, EVERY_FEATURE):  # noqa: ASYNC110
                await trio.sleep(0.01)
        assert await remove(first, removed_id) == 0
        leaving.cancel_scope.cancel()
    monkeypatch.setattr(standby, "LAST_REGISTRATION_TIMEOUT_S", 0)
    (leader,) = (node for node in (first, second, third) if node.services.quorum.leads)
    assert await features(leader, removed_id) == EVERY_FEATURE


@pytest.mark.integration
async def test_a_removed_voter_logs_a_message_if_its_registration_at_shutdown_times_out(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def unreachable(self, request):
        raise VoterUnreachableError

    monkeypatch.setattr(standby, "LAST_REGISTRATION_TIMEOUT_S", 0.2)
    async with trio.open_nursery() as leaving:
        first = await start(leaving, tmp_path, 1)
        await join(nursery, tmp_path, 2, first)
        await until(lambda: first.services.quorum.high_watermark == first.log.end_offset)
        monkeypatch.setattr(QuorumDriver, "announce", unreachable)
        assert await remove(first, 1) == 0
        leaving.cancel_scope.cancel()
    assert "no leader accepted its last registration within 0.2 s" in caplog.text


@pytest.mark.integration
async def test_a_voter_change_times_out_while_another_one_is_queued(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A second removal based on the old voter set would restore the voter that the first one removes."""
    first = await start(nursery, tmp_path, 1)
    for node_id in (2, 3):
        await join(nursery, tmp_path, node_id, first)
    await until(lambda: first.services.quorum.high_watermark == first.log.end_offset)
    monkeypatch.setattr(voter_changes, "announcement", lambda *_, **__: None)
    monkeypatch.setattr("pykraft.server.quorum.voter_changes.CHANGE_TIMEOUT_S", 0.05)
    write, is_free, queued = first.writer.write, trio.Event(), []

    async def write_later(operation, **options):
        if options.get("name") == "changeVoters":
            queued.append(operation)
            await is_free.wait()
        return await write(operation, **options)

    monkeypatch.setattr(first.writer, "write", write_later)
    assert [await remove(first, 2), await remove(first, 3)] == [ErrorCode.REQUEST_TIMED_OUT] * 2
    assert len(queued) == 1
    is_free.set()
    await until(lambda: first.services.quorum.voter_ids == (1, 3))


@pytest.mark.integration
async def test_a_removed_voter_with_auto_join_rejoins(nursery: trio.Nursery, tmp_path: Path) -> None:
    first = await start(nursery, tmp_path, 1)
    second = await join(nursery, tmp_path, 2, first)
    assert await remove(first, 2) == 0
    await until(lambda: not is_voter(second))
    await until(lambda: is_voter(second))


@pytest.mark.integration
async def test_a_voter_that_rejoins_with_a_new_directory_id_replaces_its_old_voter_entry(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        first = await start(nursery, tmp_path, 1)
        await join(nursery, tmp_path, 2, first)
        async with trio.open_nursery() as short:
            await join(short, tmp_path, 3, first)
            short.cancel_scope.cancel()
        other = tmp_path / "other"
        other.mkdir()
        old = DIRECTORIES[3]
        DIRECTORIES[3] = b"another disk id!"
        try:
            await join(nursery, other, 3, first)
            assert (await voters(first))[3] == b"another disk id!"
        finally:
            DIRECTORIES[3] = old
        nursery.cancel_scope.cancel()


@pytest.mark.integration
async def test_add_raft_voter_responds_before_the_commit_if_ack_when_committed_is_false(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kafka's auto-joining controllers need the early response, because they do not fetch while they wait for it."""
    monkeypatch.setattr(voter_changes, "announcement", lambda *_, **__: None)
    first = await start(nursery, tmp_path, 1, release="4.2", **STEADY)
    options = {"controller_quorum_bootstrap_servers": first.address, "controller_quorum_auto_join_enable": True}
    second = await start(nursery, tmp_path, 2, release="4.2", **options)
    # The controllers register, and the observer catches up, before the voter change.
    with trio.fail_after(DEADLINE_S):
        while not (await features(first, 1) and await features(first, 2) and await has_caught_up_observer(first)):  # noqa: ASYNC110
            await trio.sleep(0.01)
    usual, may_fetch = VoterConnections.ask, trio.Event()

    async def ask(self: Any, endpoint: Any, request: Any) -> Any:
        if isinstance(request, FetchRequestData) and request.topics[0].partitions[0].fetch_offset > end_offset:
            await may_fetch.wait()
        return await usual(self, endpoint, request)

    end_offset = first.log.end_offset
    monkeypatch.setattr(VoterConnections, "ask", ask)
    listener = Listener("CONTROLLER", "127.0.0.1", second.services.endpoint.port)
    request = AddRaftVoterRequestData(CLUSTER, LONG_MS, 2, DIRECTORIES[2], [listener], ack_when_committed=False)
    async with connected(first) as client:
        assert (await client.ask(request)).error_code == 0
        assert (await voters(first)).keys() == {1, 2}
        assert first.services.quorum.high_watermark == end_offset
    may_fetch.set()
    await until(lambda: first.services.quorum.high_watermark == first.log.end_offset > end_offset)


async def test_invalid_add_and_remove_voter_requests_leave_the_voters_unchanged(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    node = await start(nursery, tmp_path, 1)
    reachable = [Listener("CONTROLLER", "127.0.0.1", node.services.endpoint.port)]

    def add(node_id: int, listeners: list[Listener], **changes: Any) -> AddRaftVoterRequestData:
        fields: dict[str, Any] = {"voter_directory_id": DIRECTORIES[node_id], **changes}
        return AddRaftVoterRequestData(CLUSTER, 1000, node_id, listeners=listeners, **fields)

    cases = (
        (add(1, reachable), ErrorCode.DUPLICATE_VOTER),
        (add(2, [Listener("OTHER", "127.0.0.1", 1)]), ErrorCode.INVALID_REQUEST),
        (add(2, reachable, voter_directory_id=bytes(16)), ErrorCode.INVALID_REQUEST),
        (add(2, [Listener("CONTROLLER", "127.0.0.1", 1)]), ErrorCode.REQUEST_TIMED_OUT),
        (add(2, reachable), ErrorCode.REQUEST_TIMED_OUT),
        (RemoveRaftVoterRequestData(CLUSTER, 1, DIRECTORIES[1]), ErrorCode.VOTER_NOT_FOUND),
        (RemoveRaftVoterRequestData(CLUSTER, 1, DIRECTORIES[2]), ErrorCode.VOTER_NOT_FOUND),
    )
    async with connected(node) as client:
        for request, code in cases:
            assert (await client.ask(request)).error_code == code, request
    assert await voters(node) == {1: DIRECTORIES[1]}


@pytest.mark.integration
async def test_upgrading_kraft_version_writes_the_static_voters_to_the_log(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    """The upgrade succeeds once every voter has sent its directory id to the leader."""
    ports = [free_port() for _ in range(3)]
    configured = ",".join(f"{node_id}@127.0.0.1:{port}" for node_id, port in enumerate(ports, 1))
    nodes: list[Node] = []

    async def add(node_id: int, port: int) -> None:
        options = {"port": port, "controller_quorum_voters": configured, "release": "4.1"}
        nodes.append(await start(nursery, tmp_path, node_id, **options))

    async with trio.open_nursery() as starting:
        for node_id, port in enumerate(ports, 1):
            starting.start_soon(add, node_id, port)
    await until(lambda: any(node.writer.is_active for node in nodes))
    (leader,) = (node for node in nodes if node.writer.is_active)
    upgrade = UpdateFeaturesRequestData(feature_updates=[FeatureUpdateKey("kraft.version", 1, upgrade_type=1)])
    async with connected(leader) as client:
        with trio.fail_after(DEADLINE_S):
            while (await client.ask(upgrade)).error_code == ErrorCode.INVALID_UPDATE_VERSION:  # noqa: ASYNC110
                await trio.sleep(0.05)
    assert await voters(leader) == {node_id: DIRECTORIES[node_id] for node_id in (1, 2, 3)}
    await until(lambda: all(node.services.quorum.kraft_version == 1 for node in nodes))
