"""Behavior of `KazooPort` beyond the contract tests: connecting, old servers and rejected requests."""

import signal
import socket
from collections import deque
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio
from kazoo import exceptions as kazoo_errors
from kazoo.protocol.serialization import CloseInstance
from trio.testing import wait_all_tasks_blocked

from pykraft.lab.cluster import Node
from pykraft.lab.ports import free_port
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperKerberos
from pykraft.zookeeper import kazoo_port
from pykraft.zookeeper.errors import (
    AuthError,
    ConnectionLossError,
    ConnectTimeoutError,
    NotConnectedError,
    RequestFailedError,
    RequestTooLargeError,
    ZkCode,
)
from pykraft.zookeeper.kazoo_port import KazooPort, ZooKeeperConfig, open_zookeeper
from pykraft.zookeeper.ops import get_children, get_data
from pykraft.zookeeper.port import (
    Check,
    Create,
    DataResult,
    GetChildren,
    GetData,
    ReadError,
    ReadRequest,
    SessionState,
    SetData,
)

from .harness import RealHarness
from .stub_server import CLOSE, GET_DATA, MULTI, MULTI_READ, StubServer

DEADLINE_S = 60


@pytest.mark.integration
async def test_connecting_to_an_unreachable_server_raises_connect_timeout_error(nursery: trio.Nursery) -> None:
    config = ZooKeeperConfig(connect=f"127.0.0.1:{free_port()}", connection_timeout_ms=300)
    with trio.fail_after(DEADLINE_S), pytest.raises(ConnectTimeoutError, match=r"within 300 ms .*zookeeper\.connect"):
        async with open_zookeeper(config):
            pass


@pytest.mark.integration
async def test_the_connect_timeout_is_divided_among_the_hosts_of_the_connect_string(
    stub: StubServer, monkeypatch
) -> None:
    connect, timeouts_s = socket.create_connection, []

    def first_is_off(address, timeout):
        timeouts_s.append(timeout)
        if len(timeouts_s) == 1:
            raise TimeoutError("timed out")
        return connect(address, timeout)

    monkeypatch.setattr(socket, "create_connection", first_is_off)
    async with open_zookeeper(ZooKeeperConfig(connect=",".join([stub.address] * 5), session_timeout_ms=50_000)):
        assert timeouts_s[0] == pytest.approx(10, abs=4)


@pytest.mark.parametrize("connect", ["", "/chroot", "host:2181/a//b"])
async def test_a_connect_string_of_the_wrong_form_is_refused(connect: str) -> None:
    with pytest.raises(ValueError, match=r"zookeeper\.connect is"):
        async with open_zookeeper(ZooKeeperConfig(connect=connect)):
            pass


async def test_an_exception_inside_the_open_zookeeper_block_propagates_unchanged(nursery: trio.Nursery) -> None:
    server = StubServer({"/": b""})
    await nursery.start(server.serve)
    with pytest.raises(KeyError):
        async with open_zookeeper(ZooKeeperConfig(connect=server.address)):
            raise KeyError
    nursery.cancel_scope.cancel()


@pytest.mark.integration
async def test_read_many_falls_back_to_single_reads_on_zookeeper_before_3_6(nursery: trio.Nursery) -> None:
    server = StubServer({f"/{i}": str(i).encode() for i in range(0, 450, 2)})
    await nursery.start(server.serve)
    with trio.fail_after(DEADLINE_S):
        async with open_zookeeper(ZooKeeperConfig(connect=server.address)) as port:
            assert port.session.status.connections == 2
            results = await port.read_many([GetData(f"/{i}") for i in range(450)])
    for i, result in enumerate(results):
        if i % 2:
            assert result == ReadError(ZkCode.NO_NODE)
        else:
            assert isinstance(result, DataResult)
            assert result.data == str(i).encode()
    assert (server.asked[MULTI_READ], server.asked[GET_DATA]) == (1, 450)
    nursery.cancel_scope.cancel()


async def test_transactions_after_a_lost_one_are_not_sent_on_the_next_connection(
    nursery: trio.Nursery,
) -> None:
    server = StubServer({"/": b""}, multis_answered=5)
    await nursery.start(server.serve)
    with trio.fail_after(DEADLINE_S):
        async with open_zookeeper(ZooKeeperConfig(connect=server.address, max_in_flight_requests=8)) as port:
            connection = port.session.status.connections
            outcomes = await port.multi_pipelined([[Check("/", 0)]] * 50)
            await port.session.wait_connected(after_connection=connection)
            assert await get_data(port, "/") is not None
    kinds = [type(outcome) for outcome in outcomes]
    assert kinds == sorted(kinds, key=[list, ConnectionLossError, NotConnectedError].index)
    assert kinds.count(list) <= 5  # a reset may drop answers in flight
    assert kinds.count(ConnectionLossError) >= 1
    assert kinds.count(NotConnectedError) >= 50 - 5 - 8
    assert server.multis_seen[-2:] == [6, 0]
    nursery.cancel_scope.cancel()


async def test_a_request_pinned_to_a_lost_connection_is_not_sent_on_the_new_connection(nursery: trio.Nursery) -> None:
    server = StubServer({"/": b""}, multis_answered=1)
    await nursery.start(server.serve)
    with trio.fail_after(DEADLINE_S):
        async with open_zookeeper(ZooKeeperConfig(connect=server.address)) as port:
            sent = await port._send(port._multi_request([Check("/", 0)], tuple))
            await sent.answer()
            with pytest.raises(ConnectionLossError):
                await port.multi([Check("/", 0)])
            await port.session.wait_connected()
            with pytest.raises(NotConnectedError, match="was lost, so this transaction was not sent"):
                await port._send(port._multi_request([Check("/", 0)], tuple), sent.connection)
            assert server.asked[MULTI] == 2
    nursery.cancel_scope.cancel()


async def test_requests_queued_while_the_connection_is_lost_are_removed() -> None:
    port = KazooPort(ZooKeeperConfig(connect="127.0.0.1:1"))
    client = SimpleNamespace(_queue=deque(), client_state="CONNECTING")
    client._call = lambda request, result: client._queue.append((request, result))
    port._client = client
    port._on_kazoo_state(client, "CONNECTED")
    await port.session.wait_connected()
    request = await port._send(port._multi_request([Check("/", 0)], tuple))
    port._on_kazoo_state(client, "SUSPENDED")
    assert not client._queue
    with pytest.raises(NotConnectedError, match="before sending"):
        await request.answer()
    assert port.session.status.state is SessionState.SUSPENDED


@pytest.mark.integration
async def test_refused_credentials_are_reported_and_tried_again(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = StubServer({"/": b""}, refusals=1)
    await nursery.start(server.serve)
    config = ZooKeeperConfig(connect=server.address, credentials=(("digest", "u:p"),))
    with trio.fail_after(DEADLINE_S):
        with pytest.raises(AuthError, match="check the JAAS file"):
            async with open_zookeeper(config):
                pass
        monkeypatch.setattr(kazoo_port, "RESTART_INTERVAL_S", 0.05)
        async with open_zookeeper(config) as port:
            await get_data(port, "/")
            server.refusals, connections = 1, port.session.status.connections
            await port.break_connection(expires=True)
            await port.session.wait_connected(after_connection=connections + 1)  # The next one is refused.
            assert await get_data(port, "/") is not None
    assert server.refusals < 0
    nursery.cancel_scope.cancel()


@pytest.mark.kafka
async def test_a_chroot_that_does_not_exist_is_created(zookeeper_node: Node) -> None:
    address = zookeeper_node.address
    async with open_zookeeper(ZooKeeperConfig(connect=f"{address}/made/for/us")) as port:
        await port.first_connect()  # A controller waits for the connection more than once.
        (created,) = await port.multi([Create("/x", b"1")])
        assert created.path == "/x"
        assert await get_children(port, "/") == ["x"]
    async with open_zookeeper(ZooKeeperConfig(connect=address)) as port:
        assert await get_data(port, "/made/for/us/x") is not None


@pytest.mark.kafka
async def test_single_reads_give_the_same_results_as_a_multi_read(real_harness: RealHarness) -> None:
    async with real_harness.open() as port:
        assert isinstance(port, KazooPort)
        await port.multi([Create("/n"), *(Create(f"/n/{i}", b"x" * i) for i in range(300))])
        requests: list[ReadRequest] = [
            GetChildren("/n"),
            *(GetData(f"/n/{i}") for i in range(320)),
            GetChildren("/none"),
        ]
        at_once = await port.read_many(requests)
        port._multi_read = False
        assert await port.read_many(requests) == at_once


@pytest.mark.kafka
async def test_a_server_that_hangs_suspends_the_session_and_closing_does_not_hang(
    zookeeper_node: Node,
) -> None:
    config = ZooKeeperConfig(connect=zookeeper_node.address, session_timeout_ms=2_000)
    try:
        with trio.fail_after(DEADLINE_S):
            async with open_zookeeper(config) as port:
                zookeeper_node.process.send_signal(signal.SIGSTOP)
                outcomes = await port.multi_pipelined([[SetData("/none", b"", 0)]] * 50)
                assert all(isinstance(outcome, Exception) for outcome in outcomes)
                assert port.session.status.state is SessionState.SUSPENDED
    finally:
        zookeeper_node.process.send_signal(signal.SIGCONT)
    async with open_zookeeper(config) as port:
        assert await get_data(port, "/") is not None


@pytest.mark.kafka
@pytest.mark.parametrize("abandoned", [False, True])
async def test_abandoning_a_session_keeps_its_ephemeral_znodes_and_closing_it_removes_them(
    zookeeper_node: Node, abandoned: bool
) -> None:
    """An abandoned session behaves like that of a killed process."""
    config = ZooKeeperConfig(connect=zookeeper_node.address)
    path = f"/abandoned-{abandoned}"
    async with open_zookeeper(config) as port:
        await port.multi([Create(path, ephemeral=True)])
        if abandoned:
            port.abandon()
    async with open_zookeeper(config) as port:
        assert (await get_data(port, path) is not None) is abandoned


@pytest.fixture
async def stub(nursery: trio.Nursery) -> StubServer:
    server = StubServer({"/": b""})
    await nursery.start(server.serve)
    return server


@pytest.mark.integration
@pytest.mark.parametrize(("is_abandoned", "closes"), [(False, 1), (True, 0)])
async def test_an_abandoned_session_is_not_closed(stub: StubServer, is_abandoned: bool, closes: int) -> None:
    async with open_zookeeper(ZooKeeperConfig(connect=stub.address)) as port:
        if is_abandoned:
            port.abandon()
    assert stub.asked[CLOSE] == closes


@pytest.mark.integration
async def test_granted_session_ms_returns_the_timeout_negotiated_with_the_server(stub: StubServer) -> None:
    async with open_zookeeper(ZooKeeperConfig(connect=stub.address)) as port:
        assert await port.granted_session_ms(90_000) == 6_000


@pytest.mark.integration
async def test_a_request_above_the_limit_is_not_sent(stub: StubServer) -> None:
    async with open_zookeeper(ZooKeeperConfig(connect=stub.address, request_bytes_max=1000)) as port:
        with pytest.raises(RequestTooLargeError, match="/large"):
            await port.multi([Create("/small"), Create("/large", bytes(1000))])
    assert stub.asked[MULTI] == 0


@pytest.mark.integration
async def test_read_many_falls_back_to_single_reads_after_reconnecting_to_a_server_before_3_6(stub: StubServer) -> None:
    reads = [GetData("/a"), GetData("/b")]
    async with open_zookeeper(ZooKeeperConfig(connect=stub.address)) as port:
        port._multi_read = True  # As after a first connection to a newer server of the ensemble.
        connections = port.session.status.connections
        with pytest.raises(ConnectionLossError):
            await port.read_many(reads)
        with trio.fail_after(DEADLINE_S):
            await port.session.wait_connected(after_connection=connections)
        assert await port.read_many(reads) == [ReadError(ZkCode.NO_NODE)] * 2


@pytest.mark.integration
async def test_read_many_repeats_a_multi_read_that_exceeds_the_servers_limit_as_single_reads(stub: StubServer) -> None:
    async with open_zookeeper(ZooKeeperConfig(connect=stub.address)) as port:
        port._multi_read, stub.multi_read_code = True, ZkCode.BAD_ARGUMENTS
        assert await port.read_many([GetData("/a")] * 1500) == [ReadError(ZkCode.NO_NODE)] * 1500


@pytest.mark.integration
async def test_no_auth_on_the_multi_read_probe_raises_instead_of_falling_back_to_single_reads(stub: StubServer) -> None:
    stub.multi_read_code = ZkCode.NO_AUTH
    with pytest.raises(RequestFailedError) as failed:
        async with open_zookeeper(ZooKeeperConfig(connect=stub.address)):
            pass
    assert failed.value.code is ZkCode.NO_AUTH


async def test_a_slow_connection_calls_the_on_slow_callback_once(stub: StubServer, monkeypatch) -> None:
    monkeypatch.setattr(kazoo_port, "SLOW_CONNECTION_S", 0)
    on_slow = Mock()
    async with open_zookeeper(ZooKeeperConfig(connect=stub.address), on_slow):
        on_slow.assert_called_once_with()


async def test_a_server_before_3_6_refuses_kerberos_by_closing_the_connection(stub: StubServer) -> None:
    def messages(_host, _address):
        yield b"ticket"

    security = IN_PLAINTEXT._replace(login=Mock(ZooKeeperKerberos, messages=messages))
    with pytest.raises(AuthError, match=r"127\.0\.0\.1.*closed the connection during GSSAPI"):
        async with open_zookeeper(ZooKeeperConfig(connect=stub.address, security=security)):
            pass


class ScriptedKazoo:
    """A fake kazoo client inside a `KazooPort`. It lets a test complete requests and change the connection state."""

    client_state = "CONNECTING"

    def __init__(self, **config) -> None:
        self._queue = deque()
        self.stop, self.close = Mock(), Mock()
        self.port = KazooPort(ZooKeeperConfig(connect="127.0.0.1:1", **config))
        self.port._client = self

    def _call(self, request, result) -> None:
        self._queue.append((request, result))

    async def become(self, state: str) -> None:
        self.port._on_kazoo_state(self, state)
        await wait_all_tasks_blocked()

    async def next_request(self):
        await wait_all_tasks_blocked()
        return self._queue.popleft()[0]

    async def fail_next(self, error: Exception) -> None:
        (await self.next_request()).set_exception(error)


@pytest.fixture
async def kazoo() -> ScriptedKazoo:
    client = ScriptedKazoo(request_bytes_max=1000)
    await client.become("CONNECTED")
    return client


async def test_the_first_connect_is_retried_after_a_connection_loss_but_not_after_an_auth_error(kazoo, nursery) -> None:
    async def lose_and_refuse() -> None:
        await kazoo.fail_next(kazoo_errors.ConnectionLoss())
        await kazoo.become("SUSPENDED")
        await kazoo.become("CONNECTED")
        await kazoo.fail_next(kazoo_errors.SessionClosedRequireSaslError())

    nursery.start_soon(lose_and_refuse)
    with pytest.raises(AuthError, match="SASL"):
        await kazoo.port.first_connect()


async def test_a_timeout_names_the_failure_of_the_tls_handshake(autojump_clock) -> None:
    port = ScriptedKazoo().port
    port._outage.tls_failure = "the certificate has expired"
    with pytest.raises(ConnectTimeoutError, match=r"TLS.*the certificate has expired"):
        await port.first_connect()


async def test_a_denied_multi_read_raises_no_auth(kazoo, nursery) -> None:
    nursery.start_soon(kazoo.fail_next, kazoo_errors.NoAuthError())
    with pytest.raises(RequestFailedError) as failed:
        await kazoo.port.read_many([GetData("/a"), GetData("/b")])
    assert failed.value.code is ZkCode.NO_AUTH


async def test_a_single_oversized_read_raises_request_too_large_with_its_path(kazoo) -> None:
    with pytest.raises(RequestTooLargeError, match="/long"):
        await kazoo.port.read_many([GetData("/a"), GetData("/long" * 200), GetData("/b")])


async def test_closing_fails_a_request_in_flight_whatever_kazoo_reports_later(kazoo) -> None:
    request = await kazoo.port._send(kazoo.port._multi_request([Check("/", 0)], tuple))
    await kazoo.port._close()
    request.set_exception(kazoo_errors.SessionExpiredError())
    await wait_all_tasks_blocked()
    with pytest.raises(ConnectionLossError):
        await request.answer()


async def test_an_error_while_closing_is_only_logged(kazoo, caplog) -> None:
    kazoo.stop.side_effect = OSError("bad descriptor")
    await kazoo.port._close()
    assert kazoo.port.session.status.state is SessionState.CLOSED
    assert "bad descriptor" in caplog.text


async def test_cancelling_before_the_kazoo_client_exists_closes_the_session(stub: StubServer) -> None:
    port = KazooPort(ZooKeeperConfig(connect=stub.address))
    with trio.CancelScope() as scope:
        scope.cancel()
        await port.run()
    assert port.session.status.state is SessionState.CLOSED


async def test_an_outage_clears_kazoos_request_queue_and_a_later_expiry_is_logged(kazoo, caplog) -> None:
    kazoo._call(CloseInstance, None)
    await kazoo.become("SUSPENDED")
    assert (list(kazoo._queue), caplog.messages) == ([], [])
    await kazoo.become("LOST")
    assert kazoo.port.session.status.state is SessionState.EXPIRED
    assert "expired" in caplog.text


async def test_a_repeated_authentication_failure_is_logged_once(kazoo, caplog) -> None:
    for reason in ("no ticket", "no ticket", "clock skew"):
        kazoo.port._on_login_failure(reason)
    await wait_all_tasks_blocked()
    assert caplog.messages == ["no ticket", "clock skew"]


async def test_closing_the_port_ends_a_pending_break_connection(kazoo) -> None:
    kazoo.handler = Mock()
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: kazoo.port.break_connection(expires=True))
            await kazoo.next_request()
            await kazoo.become("SUSPENDED")
            assert nursery.child_tasks, "the session has not expired yet"
            await kazoo.port._close()
