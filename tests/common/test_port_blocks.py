"""Parallel test processes get different ports, and keep them before a node's start and while it is stopped."""

import gc
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from operator import attrgetter, methodcaller
from unittest.mock import MagicMock

import pytest

from pykraft import testing
from pykraft.common import port_blocks
from pykraft.common.address import HostPort
from pykraft.common.port_blocks import BLOCK_SIZE, PORTS, RECENT_BLOCKS_MAX
from pykraft.lab.ports import HOST, free_port, is_open
from pykraft.testing.real_kafka import zookeeper
from tests.support.profile import MANY_EXAMPLES
from tests.toolkit.log.logs import INCIDENT

NEIGHBOUR = """
import socket, time

print(flush=True)
while True:
    taken = [socket.create_server(("127.0.0.1", 0)) for _ in range(200)]
    time.sleep(0.005)
"""
FORKED_WORKERS = """
import multiprocessing
from pykraft.lab.ports import free_port

def take():
    taken.put([free_port() for _ in range(100)])
    all_have_taken.wait(120)

context = multiprocessing.get_context("fork")
taken, all_have_taken = context.Queue(), context.Barrier(30)
free_port()
for _ in range(30):
    context.Process(target=take).start()
for _ in range(30):
    print(*taken.get(timeout=120))
"""
LONG_RUN = """
import resource
from pykraft.lab.ports import free_port

resource.setrlimit(resource.RLIMIT_NOFILE, (20, 20))
print(*(free_port() for _ in range(3000)))
"""


@pytest.mark.integration
@pytest.mark.parametrize("script", [FORKED_WORKERS, LONG_RUN], ids=["forked workers", "long run with few descriptors"])
def test_no_port_is_handed_out_twice(script):
    taken = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert len(set(taken)) == 3000


def test_a_port_is_also_free_for_udp_as_a_kdc_needs():
    failures = 0
    for _ in range(500):
        with socket.socket(type=socket.SOCK_DGRAM) as server:
            try:
                server.bind((HOST, free_port()))
            except OSError:
                failures += 1
    assert failures < 5, "other programs of this machine may hold a few"


def is_reserved(port):
    with socket.socket(type=socket.SOCK_DGRAM) as other:
        try:
            other.bind((HOST, port - port % BLOCK_SIZE))
        except OSError:
            return True
    return False


def use_up_the_recent_blocks():
    for _ in range(BLOCK_SIZE * (RECENT_BLOCKS_MAX + 1)):
        free_port()


@pytest.mark.parametrize("threads", [1, 12])
def test_recently_allocated_ports_stay_reserved(threads):
    use_up_the_recent_blocks()
    with ThreadPoolExecutor(threads) as pool:
        latest = list(pool.map(lambda _: free_port(), range(120)))
    assert len(set(latest)) == len(latest)
    assert all(map(is_reserved, latest))


def test_a_port_recurs_only_after_all_others_even_if_other_processes_have_all_blocks(monkeypatch):
    monkeypatch.setattr(port_blocks, "_by_process", {})
    monkeypatch.setattr(port_blocks, "Block", MagicMock(side_effect=OSError))
    usable = [port for port in PORTS if port % BLOCK_SIZE]
    for _ in range(2):
        assert sorted(port_blocks.next_port() for _ in usable) == usable


@pytest.mark.integration
def test_the_port_of_a_stopped_controller_stays_reserved_and_refuses_connections():
    with testing.controller() as c:
        c.stop()
        use_up_the_recent_blocks()
        gc.collect()
        port = HostPort.parse(c.address).port
        assert is_reserved(port)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((HOST, port))


@pytest.fixture(scope="module")
def neighbour():
    with subprocess.Popen([sys.executable, "-c", NEIGHBOUR], stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield
        process.kill()


def restart_cluster(c):
    c.restart()
    c.broker(1).kill()
    c.broker(1).start()


def restart_migration(m):
    m.broker(1).restart()
    m.controller.restart()


@contextmanager
def migration():
    with testing.kafka_migration(simulated=True, brokers=1) as m:
        m.advance("quorum")
        yield m


FIXTURES = {
    "controller": (testing.controller, methodcaller("restart"), attrgetter("address")),
    "quorum": (testing.quorum, methodcaller("restart"), attrgetter("address")),
    "cluster": (partial(testing.cluster, 1), restart_cluster, attrgetter("bootstrap_servers")),
    "replay": (
        partial(testing.replay, INCIDENT / "follower"),
        methodcaller("restart"),
        attrgetter("bootstrap_servers"),
    ),
    "migration": (migration, restart_migration, attrgetter("controller.address")),
}


@pytest.mark.integration
@pytest.mark.usefixtures("neighbour")
@pytest.mark.parametrize("times", [3, pytest.param(100, marks=pytest.mark.nightly)])
@pytest.mark.parametrize("name", FIXTURES)
def test_a_fixture_starts_and_restarts_beside_a_process_that_keeps_taking_free_ports(name, times):
    start, restart, addresses_of = FIXTURES[name]
    for _ in range(times):
        with start() as fixture:
            addresses = addresses_of(fixture)
            restart(fixture)
            assert addresses == addresses_of(fixture)
        assert all(HostPort.parse(each).port in PORTS for each in addresses.split(","))


@contextmanager
def real_node(name, folder):
    if name == "zookeeper":
        with zookeeper(folder) as server:
            yield server
    elif name == "kafka_cluster":
        with testing.kafka_cluster(folder) as kafka:
            yield kafka.brokers[0]
    else:
        with testing.kafka_migration(folder, brokers=1) as m:
            yield m.broker(1)


@pytest.mark.kafka
@pytest.mark.nightly
@pytest.mark.timeout(3000)
@pytest.mark.usefixtures("neighbour")
@pytest.mark.parametrize("name", ["zookeeper", "kafka_cluster", "kafka_migration"])
def test_a_node_of_kafka_restarts_beside_a_process_that_keeps_taking_free_ports(name, tmp_path):
    with real_node(name, tmp_path) as node:
        address = node.address
        for _ in range(100 if MANY_EXAMPLES else 2):
            node.stop()
            node.start()
            assert (node.address, is_open(HostPort.parse(address).port)) == (address, True)
    assert HostPort.parse(address).port in PORTS
