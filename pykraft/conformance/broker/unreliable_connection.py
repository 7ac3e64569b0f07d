"""B-FLT: an unreliable connection to the controller."""

from contextlib import suppress
from typing import Any, Final

import trio

from pykraft.common.address import HostPort
from pykraft.common.ports import open_listeners
from pykraft.conformance.broker.cluster import TIMEOUT_MS
from pykraft.conformance.broker.forwarding import leader_of_quorum
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, defect, expect, only, own_check
from pykraft.conformance.controller.quorum_requests import describe_request
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic

GROUP: Final = Group[Broker]("B-FLT", "unreliable connection")

TRUNCATED_BYTES: Final = (0, 2, 4, 10, 15)
"""How many bytes of a response, including its size prefix, are sent before the connection is closed."""
UNKNOWN_ERROR: Final = 9999
LONG_DELAY_QUIET_PERIODS: Final = 3.5
PIECES: Final = 20
PIECE_INTERVAL_S: Final = 0.001
PIECES_S_MAX: Final = 0.2
"""When the rest of a response is sent. On a busy machine, all pauses could outlast a broker's timeout."""


@GROUP.case(
    "B-FLT-01",
    Level.MUST,
    "the broker retries when the connection closes before or inside a response",
    rule="When the controller's connection closes before or inside a response, a broker must reconnect and send its "
    "Fetch, heartbeat or Envelope again.",
    apis="DescribeQuorum",
    source="NodeToControllerRequestThread.handleResponse",
    mutant=gives_up("BrokerHeartbeat", ""),
    symptom="expected BrokerHeartbeat",
)
async def cut(broker: Broker) -> None:
    async def check_retry(api: str) -> None:
        rules = [broker.on(api, close=True), *(broker.on(api, truncate=size) for size in TRUNCATED_BYTES)]
        if api == "Envelope":
            await leader_of_quorum(broker)
            return
        for rule in rules:
            await broker.next(api, await broker.fired(rule))

    await broker.serving()
    for api in ("Fetch", "BrokerHeartbeat", "Envelope"):
        await check_retry(api)
    topic = await Topic.create(broker)
    await broker.has_read()
    broker.on("Envelope", close=True)  # A request that changes the metadata is sent again, too.
    grown = CreatePartitionsRequestData([CreatePartitionsTopic(topic.name, 2, None)], TIMEOUT_MS)
    if response := await broker.client.send_if_listed(grown):
        expect(only(response.results), error_code=ErrorCode.NONE)


@GROUP.case(
    "B-FLT-03",
    Level.MUST,
    "the broker tolerates delayed Fetch and BrokerHeartbeat responses",
    rule="A broker must keep running and sending heartbeats when the responses to Fetch and BrokerHeartbeat arrive "
    "late.",
    source="BrokerLifecycleManager.BrokerHeartbeatResponseEvent",
    mutant=defect("exits_when_late"),
    symptom="an exit after late responses",
)
async def late(broker: Broker) -> None:
    await broker.serving()
    quiet_s = broker.settings.quiet_s
    broker.on("Fetch", delay_s=quiet_s)
    held = broker.on("Fetch", hold=True, times=None)
    await broker.retried("BrokerHeartbeat", 2, delay_s=quiet_s)
    await broker.retried("BrokerHeartbeat", delay_s=LONG_DELAY_QUIET_PERIODS * quiet_s)
    await broker.heartbeats(2)
    held.remove()
    await broker.has_read()
    await broker.heartbeats(2)


@GROUP.case(
    "B-FLT-06",
    Level.SHOULD,
    "the broker sends another heartbeat after an unknown error code",
    rule="A broker should treat an error code that it does not know in a heartbeat response as transient, and send "
    "another heartbeat.",
    source="Errors.forCode",
    mutant=gives_up("BrokerHeartbeat", str(UNKNOWN_ERROR)),
    symptom="expected BrokerHeartbeat",
)
async def unknown_error(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        response.error_code = UNKNOWN_ERROR

    await broker.serving()
    await broker.next("BrokerHeartbeat", await broker.fired(broker.on("BrokerHeartbeat", change=change)))


@GROUP.case(
    "B-FLT-07",
    Level.KAFKA,
    "the broker continues after a response with ThrottleTimeMs",
    rule="Kafka's broker continues to send Fetch and BrokerHeartbeat after responses that have a ThrottleTimeMs.",
    source="NetworkClient.maybeThrottle",
    mutant=defect("exits_when_throttled"),
    symptom="an exit after a ThrottleTimeMs",
)
async def throttled(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        response.throttle_time_ms = int(broker.settings.quiet_s * 1000)

    await broker.serving()
    for api in ("Fetch", "BrokerHeartbeat"):
        await broker.next(api, await broker.fired(broker.on(api, change=change, times=2), 2))


async def _send_in_pieces(stream: trio.SocketStream, data: bytes | bytearray) -> None:
    deadline_s, sent = trio.current_time() + PIECES_S_MAX, 0
    while sent < len(data):
        is_single = sent < PIECES and trio.current_time() < deadline_s
        end = sent + 1 if is_single else max(sent + 1, len(data) - 1)
        await stream.send_all(data[sent:end])
        await trio.sleep(PIECE_INTERVAL_S)
        sent = end


async def in_pieces(address: str, *, task_status: trio.TaskStatus[str]) -> None:
    """Run a relay to the controller that sends the first PIECES bytes and the last byte of a response singly.

    Reports the relay's address through `task_status`.
    """
    host, port = HostPort.parse(address)

    async def forward(stream: trio.SocketStream, onward: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            async for data in stream:
                await onward.send_all(data)

    async def relay(stream: trio.SocketStream) -> None:
        async with await trio.open_tcp_stream(host, port) as onward, trio.open_nursery() as nursery:
            nursery.start_soon(forward, stream, onward)
            with suppress(trio.BrokenResourceError):
                async for data in onward:
                    await _send_in_pieces(stream, data)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(trio.serve_listeners, relay, await open_listeners(host, 0))
        task_status.started(f"{host}:{listeners[0].socket.getsockname()[1]}")


@GROUP.case(
    "B-FLT-02",
    Level.MUST,
    "the broker reads responses that arrive one byte at a time",
    rule="A broker must assemble the controller's responses from any number of TCP segments, even single bytes.",
    apis="Metadata v10+",
    source="NetworkReceive.readFrom",
    mutant=defect("reads_once"),
    symptom="an exit after a partial read",
)
async def single_bytes(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        response.node_endpoints = []  # The broker would connect to that endpoint and bypass the relay.

    broker.on("Fetch", change=change, times=None)
    address = await broker.cluster.nursery.start(in_pieces, broker.controller.address)
    with own_check():
        await broker.restart(
            controller_quorum_voters=f"{broker.controller.node_id}@{address}", log_dirs=broker.new_directory()
        )
        await broker.serving()
    await (await Topic.create(broker)).shown(leader_id=broker.id)
    if response := await broker.client.send_if_listed(describe_request()):
        expect(response, error_code=ErrorCode.NONE)
    await broker.kill()  # The broker would keep using the relay.
