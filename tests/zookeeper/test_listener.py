"""The in-memory ZooKeeper's sessions, limits and refusals, as its network clients see them."""

import errno
import socket
import threading
from concurrent.futures import Future
from contextlib import closing
from queue import SimpleQueue

import pytest
import trio
from kazoo.client import KazooClient
from kazoo.protocol import serialization as kazoo
from kazoo.security import OPEN_ACL_UNSAFE

from pykraft.common.address import HostPort
from pykraft.common.ports import open_listeners
from pykraft.zookeeper import jute
from pykraft.zookeeper.errors import NotConnectedError, ZkCode
from pykraft.zookeeper.fake import listener, requests, sessions, watches
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import GetData
from tests.support.waiting import until

from .raw_client import PING, WAIT_S, Plain, RawClient, encoded

pytestmark = pytest.mark.integration
EPHEMERAL = kazoo.Create("/mine", b"", OPEN_ACL_UNSAFE, 1)


@pytest.fixture
def connect(listening):
    clients = []

    def new(*arguments, **options):
        clients.append(RawClient(listening.address, *arguments, **options))
        return clients[-1]

    yield new
    for each in clients:
        each.close()


def is_alive(client):
    return client.ask(Plain(PING))[0] == ZkCode.OK


def test_a_write_in_this_process_fires_a_clients_watch_and_the_reverse_is_visible(listening):
    client, seen = KazooClient(listening.address, timeout=WAIT_S), SimpleQueue()
    client.start(WAIT_S)
    with closing(client):
        client.DataWatch("/controller", lambda data, _: seen.put(data))
        assert seen.get(timeout=WAIT_S) is None
        listening.create("/controller", "1")
        assert seen.get(timeout=WAIT_S) == b"1"
        client.set("/controller", b"2")
        assert (listening.get("/controller"), client.command(b"ruok")) == (b"2", "imok")
        client.stop()


def test_a_session_outlives_its_connection_and_a_restart_until_its_timeout(listening, connect):
    first = connect()
    first.ask(EPHEMERAL)
    listening.stop()
    assert first.receive() is None
    listening.start()
    second = connect(first, timeout_ms=1)
    assert (second.session_id, second.timeout_ms) == (first.session_id, sessions.TIMEOUT_MS_MIN)
    until(lambda: "mine" not in listening.get_children("/"), "the session expires", deadline_s=WAIT_S)
    assert second.receive() is None
    assert connect(second).session_id == 0


def test_a_session_is_resumed_only_with_its_password_and_then_leaves_its_old_connection(connect):
    first = connect()
    password, first.password = first.password, b"x" * 16
    assert connect(first).session_id == 0
    assert is_alive(first)
    first.password = password
    assert is_alive(connect(first))
    assert first.receive() is None


def test_a_restart_can_expire_the_sessions_and_the_end_closes_the_port(listening, connect):
    connect().ask(EPHEMERAL)
    listening.start(expire_sessions=True)
    assert "mine" not in listening.get_children("/")
    port = HostPort.parse(listening.address).port
    listening.stop_listening()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port), WAIT_S)
    with pytest.raises(NotConnectedError):
        connect()


@pytest.mark.parametrize(
    "data",
    [encoded(-5), encoded(1 << 20), encoded(3) + b"abc", encoded(8) + encoded(1) + encoded(99)]
    + [
        encoded(8 + len(body)) + encoded(1) + encoded(code) + body
        for code, body in [(4, encoded(1000)), (1, encoded(1) + b"\xff"), (101, bytes(8) + encoded(2**31 - 1))]
    ],
    ids=["negative length", "too long", "short header", "unknown request", "long string", "not UTF-8", "long list"],
)
def test_a_bad_frame_closes_only_its_connection(connect, caplog, data):
    good, bad = connect(), connect()
    bad.socket.sendall(data)
    assert bad.receive() is None
    assert is_alive(good)
    assert "closes a connection" in caplog.text


@pytest.mark.parametrize("unsupported", [kazoo.Create("/c", b"", OPEN_ACL_UNSAFE, 5), Plain(102, "token")], ids=repr)
def test_what_is_not_simulated_is_refused_with_advice(connect, caplog, unsupported):
    client = connect()
    assert client.ask(unsupported)[0] == ZkCode.UNIMPLEMENTED
    assert "leave out simulated=True" in caplog.text
    assert is_alive(client)


def test_watches_sessions_and_connections_have_limits(listening, connect, monkeypatch):
    client = connect()
    for module, limit in (sessions, "SESSIONS_MAX"), (listener, "CONNECTIONS_MAX"):
        with monkeypatch.context() as patch:
            patch.setattr(module, limit, 1)
            with pytest.raises(ConnectionResetError):
                connect()
    monkeypatch.setattr(watches, "WATCHES_MAX", 1)
    assert client.ask(kazoo.Exists("/a", True))[0] == ZkCode.NO_NODE
    client.send(encoded(1) + encoded(kazoo.Exists.type) + kazoo.Exists("/b", True).serialize())
    assert client.receive() is None


def test_the_response_to_a_multi_read_has_a_limit(listening, connect, monkeypatch):
    monkeypatch.setattr(requests, "MULTI_READ_BYTES_MAX", 1_500)
    listening.create("/big", bytes(1_000))
    once, twice = (jute.encode_multi_read([GetData("/big")] * times, jute.Chroot("")) for times in (1, 2))
    client = connect()
    assert client.ask(Plain(jute.MULTI_READ, once))[0] == ZkCode.OK
    client.send(encoded(1) + encoded(jute.MULTI_READ) + twice)
    assert client.receive() is None


def test_the_port_refuses_connections_and_stays_reserved_while_zookeeper_is_down(listening, connect):
    address = "127.0.0.1", HostPort.parse(listening.address).port
    for _ in range(2):
        listening.stop()
        listening.stop()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address, WAIT_S)
        listening.start()
        listening.start()
        assert is_alive(connect())


def test_children_come_in_no_useful_order(listening, connect):
    names = [f"lock-{number:010}" for number in range(12)]
    for name in names:
        listening.create(f"/locks/{name}")
    found = connect().ask(kazoo.GetChildren("/locks", None))[1]
    assert sorted(found) == names
    assert (found[0] != names[0], found[-1] != names[-1]) == (True, True)


def test_srvr_reports_the_tree_and_another_command_is_refused_by_name(listening, caplog):
    def command(word):
        with (
            socket.create_connection(("127.0.0.1", HostPort.parse(listening.address).port), WAIT_S) as client,
            client.makefile() as response,
        ):
            client.sendall(word)
            return response.read()

    found = dict(line.split(": ", 1) for line in command(b"srvr").splitlines())
    tree = listening.tree
    assert (found["Mode"], int(found["Node count"]), int(found["Zxid"], 16)) == (
        "standalone",
        len(tree.nodes),
        tree.zxid,
    )
    assert command(b"mntr").startswith("mntr is not executed")
    assert "the command mntr" in caplog.text


def in_a_thread(call):
    """Return the future of a call. The thread is a daemon, so a deadlock fails the test instead of hanging it."""

    def run():
        try:
            future.set_result(call())
        except Exception as error:
            future.set_exception(error)

    future = Future()
    threading.Thread(target=run, daemon=True).start()
    return future


@pytest.fixture
def slow_to_listen(monkeypatch):
    """Opening the port takes several ticks, as on a busy machine. The event says that it has begun."""

    async def slowly(*arguments):
        has_begun.set()
        await trio.sleep(3 * listener.TICK_S)
        return await open_listeners(*arguments)

    has_begun = threading.Event()
    monkeypatch.setattr(listener, "open_listeners", slowly)
    return has_begun


def test_threads_get_one_open_address_although_the_port_is_slow_to_open(slow_to_listen):
    def connect():
        RawClient(address := zookeeper.address).close()
        return address

    zookeeper = FakeZooKeeper()
    first = in_a_thread(connect)
    assert slow_to_listen.wait(WAIT_S)
    assert in_a_thread(connect).result(WAIT_S) == first.result(WAIT_S)
    zookeeper.stop_listening()


def test_the_holder_of_the_lock_can_restart_zookeeper(slow_to_listen):
    def restart():
        with zookeeper.lock:
            address = zookeeper.address
            zookeeper.stop()
            zookeeper.start()
        RawClient(address).close()

    zookeeper = FakeZooKeeper()
    in_a_thread(restart).result(WAIT_S)
    zookeeper.stop_listening()


def test_a_start_returns_if_the_port_is_closed_meanwhile(slow_to_listen):
    (zookeeper := FakeZooKeeper()).stop()
    assert zookeeper.address
    start = in_a_thread(zookeeper.start)
    assert slow_to_listen.wait(WAIT_S)
    zookeeper.stop_listening()
    start.result(WAIT_S)


def test_a_start_that_finds_the_port_taken_can_be_repeated(listening, connect):
    port = HostPort.parse(listening.address).port
    listening.stop()
    with socket.create_server(("127.0.0.1", port)), pytest.raises(OSError, check=lambda e: e.errno == errno.EADDRINUSE):
        listening.start()
    listening.start()
    assert is_alive(connect())
