"""An in-process cluster survives pauses such as breakpoints, and restores Python's thread switch interval."""

import ctypes
import os
import subprocess
import sys
import time
from contextlib import ExitStack

import pytest

from pykraft.broker.broker import server_of
from pykraft.broker.switch_interval import SWITCH_INTERVAL_S, short_switch_interval
from pykraft.testing import cluster

WAIT_S = 60


def hold_the_gil():
    ctypes.PyDLL(None).sleep(10)


def stop_the_process():
    pid = os.getpid()
    subprocess.run(["sh", "-c", f"kill -STOP {pid}; sleep 30; kill -CONT {pid}"], check=True)


def epochs(c):
    """Return the quorum's epoch and the leader epochs of the partitions of `orders`.

    First wait for six broker heartbeats, so that any pending fencing has happened.
    """
    c.wait_request("BrokerHeartbeat", count=6, since=c.mark(), timeout_s=WAIT_S)
    partitions = c.read(lambda image: list(image.topics_by_name["orders"].partitions.values()))
    return c.leader_epoch, [each.leader_epoch for each in partitions]


@pytest.mark.integration
def test_a_breakpoint_in_the_brokers_thread_moves_no_leader():
    with cluster(3) as c:
        c.create_topic("orders", partitions=3, replication_factor=3)
        server_of(c.broker(1)).in_thread().call(time.sleep, 4)
        assert epochs(c)[1] == [0, 0, 0]


@pytest.mark.integration
@pytest.mark.nightly
@pytest.mark.expiry
@pytest.mark.parametrize("pause", [hold_the_gil, stop_the_process])
def test_pausing_the_process_ten_times_causes_no_leader_election(pause):
    with cluster(3) as single, cluster(3, controllers=3) as quorum:
        for c in (single, quorum):
            c.create_topic("orders", partitions=3, replication_factor=3)
        before = epochs(single), epochs(quorum)
        for _ in range(10):
            pause()
            assert (epochs(single), epochs(quorum)) == before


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


def test_a_thread_switch_interval_set_by_the_test_is_not_reverted(interval):
    with short_switch_interval():
        sys.setswitchinterval(0.002)
    assert sys.getswitchinterval() == pytest.approx(0.002)
