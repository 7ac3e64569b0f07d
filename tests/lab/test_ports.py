"""Labs of parallel test processes get different ports, also before their nodes have bound them."""

import socket
import subprocess
import sys

import pytest

from pykraft.lab.ports import HOST, free_port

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
    ports = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert len(set(ports)) == 3000


def test_a_port_is_also_free_for_udp_as_a_kdc_needs():
    failures = 0
    for _ in range(500):
        with socket.socket(type=socket.SOCK_DGRAM) as server:
            try:
                server.bind((HOST, free_port()))
            except OSError:
                failures += 1
    assert failures < 5, "other programs of this machine may hold a few"
