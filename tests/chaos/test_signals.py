"""Tests when a chaos run kills the application relative to its writes and commits, also under other fault rules."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from types import SimpleNamespace

import pytest

from pykraft.chaos.recorder import Recorder
from pykraft.chaos.signal_trap import Behaviour, Moment, Trap
from pykraft.testing import cluster
from pykraft.testing.clusters.chaos.signals import Signaller
from pykraft.testing.clusters.client_calls import faults_of
from tests.chaos.wire import PATIENT, TIMEOUT_S, commit, coordinator, fetch, produce
from tests.support.waiting import eventually, until


def test_a_timed_kill_waits_for_a_successful_commit_and_not_just_a_commit_attempt():
    behaviour = Behaviour(is_alone=True, is_exactly_once=False, turn=0, consumes=True, writes_output=True)
    behaviour.commit_interval_s = 1
    trap = Trap(behaviour, lambda: None, is_kill=True, in_fault_s=None)
    assert trap.on_moment(Moment.WRITING, 0)
    assert not trap.on_moment(Moment.COMMITTING, 1)
    trap.on_time(2)
    assert trap.fired_at is None
    trap.on_moment(Moment.COMMITTED, 2)
    assert trap.fired_at is Moment.COMMITTED


@pytest.mark.integration
@pytest.mark.parametrize("times", [1, None])
def test_other_request_faults_do_not_prevent_a_sigkill_timed_between_a_commit_and_a_delayed_write(times, monkeypatch):
    def write():
        with suppress(Exception):  # The connection closes with the cluster.
            produce(c.broker(1), b"held")

    monkeypatch.setattr("pykraft.chaos.signal_trap.HOLD_S_MAX", TIMEOUT_S)
    options = SimpleNamespace(instances=1, exactly_once=False, has_output=True, output_topics=("t",), catch_up_s=60)
    with ThreadPoolExecutor() as threads, cluster(brokers=1, **PATIENT) as c:
        c.create_topic("t")
        brokers = faults_of(c)._brokers
        recorder = Recorder(brokers.leader_of)
        brokers.call(brokers.observe, recorder)
        signaller = Signaller(faults_of(c).injector(), brokers, recorder, options, turn=0)
        assert produce(c.broker(1), b"stored") == "NONE"
        assert fetch(c.broker(1)) == [b"stored"]
        until(lambda: commit(c.broker(coordinator(c.broker(1))), 0) == "NONE")
        c.on("Produce", lose_response=True, times=times, optional=True)
        c.on("OffsetCommit", error="NOT_COORDINATOR", times=times, optional=True)

        kill = threads.submit(signaller.wait_fired, signal.SIGKILL, lambda: None, threading.Event())
        until(lambda: len(c.rules) > 2)
        threads.submit(write)

        @eventually
        def _():
            assert any(rule.finished for rule in c.rules)
            assert fetch(c.broker(1)) == [b"stored"]

        assert commit(c.broker(1), 1) == "NONE"
        assert kill.result() is Moment.COMMITTED
