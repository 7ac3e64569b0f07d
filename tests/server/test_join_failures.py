"""Tests that a broker that cannot join the cluster is reported, with the cause and a remedy, at a limited rate."""

from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

import pykraft.testing
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.gate import NoResponseError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.fetch_request import FetchRequestData, ReplicaState
from pykraft.server import join_failures as module
from pykraft.server.join_failures import REGISTRATION_MS_MAX, REPEAT_MS, JoinFailureReporter
from pykraft.server.node import _unregistered
from pykraft.testing import ControllerError, serve_controller
from pykraft.transport import KafkaRequest
from tests.server.client import DEADLINE_S, connected, fetch, header, registration
from tests.support.waiting import until

NODE_ID = 1


class Events(list[dict[str, Any]]):
    def __call__(self, event: str, **fields: Any) -> None:
        self.append({"event": event, **fields})


def read(refusals: JoinFailureReporter, node: int) -> None:
    refusals.note_fetch(FetchRequestData(replica_state=ReplicaState(replica_id=node)), ErrorCode.NONE, "h")


async def test_a_broker_that_fetches_but_never_registers_is_reported(
    autojump_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    """A broker with a wrong node id in controller.quorum.voters behaves this way, and may exit after one Fetch."""

    async def unregistered(nodes: frozenset[int]) -> frozenset[int]:
        return nodes - {6}

    events = Events()
    refusals = JoinFailureReporter(NODE_ID, "c", "k:9093", events)
    nursery.start_soon(refusals.run, unregistered)
    for node in (5, 6, -1):
        read(refusals, node)
    await trio.sleep(REGISTRATION_MS_MAX / 1000 - 1)
    assert events == []
    await trio.sleep(2)
    assert [event["broker_id"] for event in events] == [5]
    assert events[0]["reason"].endswith("there, set controller.quorum.voters=1@k:9093")
    for reported, seconds in ((1, 0), (2, REPEAT_MS / 1000)):
        await trio.sleep(seconds)
        read(refusals, 5)
        await trio.sleep(10)
        assert len(events) == reported


async def test_a_broker_that_registers_during_the_scan_for_unregistered_brokers_is_not_reported(
    autojump_clock, nursery
):
    """The check for unregistered brokers can be slow, because it waits for the log writer and thus for the disk."""

    async def unregistered(nodes):
        refusals.note_registration(
            encode_request(header(ApiKey.BROKER_REGISTRATION, 0), BrokerRegistrationRequestData(broker_id=5))
        )
        await trio.sleep(1)
        return nodes

    events = Events()
    refusals = JoinFailureReporter(NODE_ID, "c", "k:9093", events)
    nursery.start_soon(refusals.run, unregistered)
    for node in (5, 6):
        read(refusals, node)
    await trio.sleep(REGISTRATION_MS_MAX / 1000 + 5)
    assert [event["broker_id"] for event in events] == [6]


@pytest.mark.integration
async def test_a_broker_is_not_reported_as_failing_to_join_if_an_interceptor_drops_its_registration(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Even a dropped registration shows that the broker's controller.quorum.voters points to this controller."""
    monkeypatch.setattr(module, "REGISTRATION_MS_MAX", 0)

    async def drop(message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        if isinstance(message, KafkaRequest) and message.frame.startswith(ApiKey.BROKER_REGISTRATION.to_bytes(2)):
            raise NoResponseError(closes=True)
        return await deliver(message)

    events = Events()
    node = await serve_controller(nursery, emit=events)
    node.services.gate.interceptors = (drop,)
    async with connected(node) as client:
        await client.send(encode_request(header(ApiKey.BROKER_REGISTRATION, 0), registration(node, 8)))
        assert await client.is_closed()
    async with connected(node) as client:
        for broker_id in (8, 7):
            await client.ask(fetch(node, 0, replica_state=ReplicaState(replica_id=broker_id)))
    with trio.fail_after(DEADLINE_S):
        while not (refused := [each["broker_id"] for each in events if each["event"] == "broker_refused"]):  # noqa: ASYNC110
            await trio.sleep(0.01)
    assert refused == [7]


@pytest.mark.integration
def test_a_voter_is_not_reported_as_an_unregistered_broker_in_release_3_6(monkeypatch, caplog):
    monkeypatch.setattr(module, "REGISTRATION_MS_MAX", 0)
    monkeypatch.setattr(module, "CHECK_INTERVAL_MS", 10)

    async def fetch_as_broker(address):
        async with connected(address) as client:
            await client.ask(FetchRequestData(replica_id=7), 12)

    def reported():
        return {each.split()[1] for each in caplog.messages if "does not register" in each}

    with pykraft.testing.quorum(3, release="3.6") as q:
        until(
            lambda: trio.run(fetch_as_broker, q.leader.address) or "7" in reported(),
            "the report of broker 7",
            deadline_s=DEADLINE_S,
        )
    assert reported() == {"7"}


async def test_a_broker_that_fetches_while_there_is_no_leader_is_not_reported(autojump_clock, nursery):
    """That broker cannot register yet, and the election may end just before the check."""

    async def unregistered(nodes):
        return nodes

    events = Events()
    refusals = JoinFailureReporter(NODE_ID, "c", "k:9093", events)
    nursery.start_soon(refusals.run, unregistered)
    refusals.note_fetch(FetchRequestData(replica_id=5), ErrorCode.NONE, "h", has_leader=False)
    read(refusals, 6)
    await trio.sleep(REGISTRATION_MS_MAX / 1000 + 1)
    assert [event["broker_id"] for event in events] == [6]


@pytest.mark.parametrize(("leader_id", "image_epoch", "found"), [(2, 4, {7}), (2, 0, set()), (None, 4, set())])
async def test_only_a_controller_that_follows_the_present_leader_takes_a_broker_for_unregistered(
    leader_id, image_epoch, found
):
    """A controller that has just restarted, as in a migration's last stage, has no broker in its image yet."""
    image = MetadataImage()
    image.epoch = image_epoch

    async def read_image(function):
        return function(image)

    quorum = SimpleNamespace(leader_id=leader_id, epoch=4, voter_ids=[1, 2, 3])
    assert await _unregistered(SimpleNamespace(read=read_image), quorum, frozenset({3, 7})) == found


async def test_the_join_failure_reporter_decodes_only_the_broker_id_of_a_registration_request(
    autojump_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    """The request can be 100 MB, and its sender may not be authenticated."""

    async def unregistered(nodes: frozenset[int]) -> frozenset[int]:
        return nodes

    events = Events()
    refusals = JoinFailureReporter(NODE_ID, "c", "k:9093", events)
    nursery.start_soon(refusals.run, unregistered)
    frame = encode_request(header(ApiKey.BROKER_REGISTRATION, 4), BrokerRegistrationRequestData(broker_id=5))
    refusals.note_registration(frame.removesuffix(frame[-8:]))
    for node in (5, 6):
        read(refusals, node)
    await trio.sleep(REGISTRATION_MS_MAX / 1000 + 1)
    assert [event["broker_id"] for event in events] == [6]


async def test_a_broker_with_the_controllers_node_id_is_reported() -> None:
    events = Events()
    read(JoinFailureReporter(NODE_ID, "c", "k:9093", events), NODE_ID)
    assert events[0]["reason"] == "1 is the node.id of this controller; give the broker another one"


async def test_a_broker_with_another_cluster_id_is_reported_once(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    events = Events()
    node = await serve_controller(nursery, emit=events)
    async with connected(node) as client:
        for _ in range(3):
            await client.ask(fetch(node, 0, cluster_id="another"))
        await client.ask(registration(node, 8, cluster_id="another"))
    assert [event["broker_id"] for event in events if event["event"] == "broker_refused"] == [7, 8]
    assert (
        caplog.text.count("Broker 7 at 127.0.0.1 cannot join: it belongs to cluster another, this controller to") == 1
    )
    assert f"format its directory with --cluster-id={node.cluster_id}," in caplog.text


def test_a_wait_event_timeout_says_why_the_broker_was_rejected() -> None:
    with pykraft.testing.controller() as c:

        async def register() -> None:
            async with connected(c.address) as client:
                await client.ask(BrokerRegistrationRequestData(broker_id=5, cluster_id="another"))

        trio.run(register)
        with pytest.raises(ControllerError, match=r"broker 5 was refused: .* but got cluster ID another"):
            c.wait_event("broker_unfenced", timeout_s=0)


@pytest.mark.parametrize("has_leader", [True, False])
async def test_only_a_controller_with_a_leader_advises_formatting_a_voter_with_its_own_cluster_id(caplog, has_leader):
    reporter = JoinFailureReporter(NODE_ID, "own", "k:9093", Events(), voter_ids=lambda: [NODE_ID, 2])
    request = FetchRequestData(cluster_id="other", replica_id=2)
    reporter.note_fetch(request, ErrorCode.INCONSISTENT_CLUSTER_ID, "h", has_leader=has_leader)
    assert ("Node 2" in caplog.text, "--cluster-id=own" in caplog.text) == (True, has_leader)
