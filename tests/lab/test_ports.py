"""`free_port` gives parallel test processes different ports, even if the ports have not been bound yet."""

import socket
import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from types import SimpleNamespace

import pytest

from pykraft.lab import ports
from pykraft.lab.errors import LabError
from pykraft.lab.ports import HOST, PORTS, free_port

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


@pytest.fixture
def udp_ports(monkeypatch):
    """Reset the port allocator, fake sockets so that every TCP port is free, and return the set of bound UDP ports."""
    bound = set()

    class Socket(AbstractContextManager):
        def __init__(self, **options):
            self.type = options.get("type")

        def __exit__(self, *error): ...

        def setsockopt(self, *option): ...

        def bind(self, address):
            self.port = address[1]
            if self.type == socket.SOCK_DGRAM:
                if self.port in bound:
                    raise OSError("in use")
                bound.add(self.port)
                time.sleep(0.002)  # Other threads run during a system call.

        def detach(self):
            return self.port

    monkeypatch.setattr(ports, "socket", SimpleNamespace(**vars(socket) | {"socket": Socket, "close": bound.remove}))
    monkeypatch.setattr(ports, "_given_ports", set())
    monkeypatch.setattr(ports, "_reserved_by_pid", defaultdict(ports._ReservedPorts))
    return bound


@pytest.mark.parametrize("threads", [1, 12])
def test_recently_allocated_ports_stay_reserved(udp_ports, threads):
    for _ in range(300):
        free_port()
    with ThreadPoolExecutor(threads) as pool:
        latest = list(pool.map(lambda _: free_port(), range(120)))
    assert {port - port % 50 for port in latest} <= udp_ports


@pytest.mark.parametrize("reserved_by_others", [(), PORTS], ids=["alone", "all blocks reserved"])
def test_free_port_raises_only_after_every_port_has_been_used(udp_ports, monkeypatch, reserved_by_others):
    monkeypatch.setattr(ports, "PORTS", PORTS[:2000])
    udp_ports.update(reserved_by_others)
    usable = [port for port in ports.PORTS if port % 50]
    assert sorted(free_port() for _ in usable) == usable
    with pytest.raises(LabError, match="no free port"):
        free_port()
