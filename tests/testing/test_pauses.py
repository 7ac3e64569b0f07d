"""A cluster shares the interpreter with the test: pauses of the test do not disturb it, and it leaves no trace."""

import ctypes
import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack

import pytest

from pykraft.broker.switch_interval import SWITCH_INTERVAL_S, short_switch_interval
from pykraft.testing import cluster

NIGHTLY = os.environ.get("PYKRAFT_PROFILE") == "nightly"
WAIT_S = 60


def hold_the_gil(c):
    ctypes.PyDLL(None).sleep(10 if NIGHTLY else 4)


def stop_the_process(c):
    pid = os.getpid()
    subprocess.run(["sh", "-c", f"kill -{signal.SIGSTOP} {pid}; sleep 30; kill -{signal.SIGCONT} {pid}"], check=True)


def block_the_brokers(c):
    """As a breakpoint in a rule's function does."""
    c.broker(1)._in_thread().call(time.sleep, 4)


PAUSES = [hold_the_gil, stop_the_process] * 10 if NIGHTLY else [hold_the_gil]


@pytest.mark.integration
@pytest.mark.expiry
@pytest.mark.parametrize(("pause", "controllers"), [*((each, 3) for each in PAUSES), (block_the_brokers, 1)])
def test_a_pause_moves_no_leader(pause, controllers):
    with cluster(3, controllers=controllers, broker_session_timeout_ms=3000) as c:
        c.create_topic("orders", partitions=3, replication_factor=3)
        pause(c)
        c.wait_request("BrokerHeartbeat", count=6, since=c.mark(), timeout_s=WAIT_S)
        partitions = c.read(lambda image: list(image.topics_by_name["orders"].partitions.values()))
        assert [(each.leader_epoch, len(each.isr)) for each in partitions] == [(0, 3)] * 3


@pytest.fixture
def interval():
    before = sys.getswitchinterval()
    sys.setswitchinterval(0.0042)
    yield sys.getswitchinterval()
    sys.setswitchinterval(before)


def test_the_switch_interval_is_restored_when_clusters_end_out_of_order(interval):
    first, second = ExitStack(), ExitStack()
    first.enter_context(cluster(1))
    with second:
        second.enter_context(short_switch_interval())
        first.close()
        assert sys.getswitchinterval() == pytest.approx(SWITCH_INTERVAL_S)
    assert sys.getswitchinterval() == interval


def test_a_switch_interval_that_the_test_sets_stays(interval):
    with short_switch_interval():
        sys.setswitchinterval(0.002)
    assert sys.getswitchinterval() == pytest.approx(0.002)
