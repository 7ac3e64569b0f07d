"""Ctrl-C or a timeout ends each blocking call of the fixtures within seconds, although a rule keeps it from ending."""

import signal
import sys
import threading
import time
from contextlib import contextmanager

import pytest

from pykraft.common.polling import poll
from pykraft.testing import cluster, controller, kafka_migration, quorum, replay, simulated_brokers
from pykraft.testing.migration.handle import stages_of
from tests.toolkit.log.samples import DATA

pytestmark = pytest.mark.integration
LONG_S = 100
REACTION_S_MAX = 8
"""This is less than the default timeout of every call, so a call cannot pass by running into its own timeout."""
WAITING_FUNCTIONS = {"wait", "join", "_wait_for_tstate_lock", "poll", "get_events", "_send_message_to_trio"}
"""The functions of threading, pykraft and trio in which a blocked call sleeps."""
HOLD = {"hold": True, "times": None, "optional": True}


def interrupt(call, is_blocked=None, error=KeyboardInterrupt):
    """Raise `error` from a signal handler once the call waits and `is_blocked()`, and check that it ends."""
    sent_s, has_ended, caller = [], threading.Event(), threading.get_ident()

    def handle(*_):
        raise error

    def send():
        has_ended.wait(0.1)
        if is_blocked is not None:
            poll(lambda: has_ended.is_set() or is_blocked(), LONG_S)
        # A busy machine may not have brought the call as far as its wait yet.
        poll(lambda: sys._current_frames()[caller].f_code.co_name in WAITING_FUNCTIONS, 3)
        if not has_ended.is_set():
            sent_s.append(time.monotonic())
            signal.pthread_kill(caller, signal.SIGUSR1)

    def call_beside_sender():
        sender.start()
        call()

    sender, former = threading.Thread(target=send), signal.signal(signal.SIGUSR1, handle)
    try:
        with pytest.raises(error):
            call_beside_sender()
    finally:
        has_ended.set()
        sender.join()
        signal.signal(signal.SIGUSR1, former)
    assert time.monotonic() - sent_s[0] < REACTION_S_MAX


@contextmanager
def blocking(rule):
    """Yield a function that tells whether the rule has fired, and remove the rule afterwards."""
    try:
        yield lambda: rule.applied
    finally:
        rule.remove()


def held_shutdown(c):
    return blocking(c.on("BrokerHeartbeat", want_shut_down=True, **HOLD))


def held_registration(c):
    return blocking(c.on("BrokerRegistration", **HOLD))


def held_disk(c):
    return blocking(c.on_disk("append", **HOLD))


def test_an_interrupt_ends_each_restart_of_a_migrating_broker_whose_shutdown_is_blocked():
    with kafka_migration(simulated=True, brokers=1) as m:
        m.advance("kraft-brokers")
        broker, nodes = m.brokers[0], stages_of(m).nodes
        restarts = nodes.restarts.copy()
        with held_shutdown(m.controller) as is_blocked:
            interrupt(broker.restart, is_blocked)
            interrupt(broker.restart, error=pytest.fail.Exception)
            for call in broker.stop, broker.shut_down, broker.replace, lambda: broker.restart(num_io_threads=2):
                interrupt(call)
        assert poll(lambda: not broker.is_running, LONG_S)
        assert nodes.restarts == restarts
        broker.start()
        m.advance("finalized")


MIGRATION_CALLS = {
    "advance": ("dual-write", held_shutdown, lambda m: m.advance("kraft-brokers")),
    "rollback": ("kraft-brokers", held_shutdown, lambda m: m.rollback()),
    "add_broker": ("dual-write", held_registration, lambda m: m.add_broker()),
    "start": ("dual-write", held_registration, lambda m: (m.brokers[0].kill(), m.brokers[0].start())),
    "start after a kill": ("dual-write", held_disk, lambda m: (m.brokers[0].kill(), m.brokers[0].start())),
    "controllers.restart": ("dual-write", held_disk, lambda m: m.controllers.restart()),
    "controllers.replace": ("quorum", held_disk, lambda m: m.controllers.replace()),
    "finalize": ("kraft-brokers", held_disk, lambda m: m.advance("finalized")),
    "zk_diff": (
        "dual-write",
        lambda c: blocking(c.on_zookeeper(**HOLD)),
        lambda m: (m.controller.create_topic("late", 1, 1), m.zk_diff(timeout_s=LONG_S)),
    ),
}


@pytest.mark.parametrize("name", MIGRATION_CALLS)
def test_an_interrupt_ends_a_blocked_call_of_a_migration(name):
    stage, block, call = MIGRATION_CALLS[name]
    with kafka_migration(simulated=True, brokers=1) as m:
        m.advance(stage)
        with block(m.controller) as is_blocked:
            interrupt(lambda: call(m), is_blocked)


@pytest.mark.parametrize("step", ["stop", "wait_session_end"])
def test_an_interrupted_restart_starts_no_node_when_its_blocked_step_ends(monkeypatch, step):
    """The steps of a real broker wait for its process and for ZooKeeper, and do not notice a cancellation."""
    has_begun, may_end = threading.Event(), threading.Event()
    with kafka_migration(simulated=True, brokers=1) as m:
        broker = m.brokers[0]
        broker.stop()
        group = stages_of(m).nodes.group(broker.broker_id)
        monkeypatch.setattr(group, step, lambda _: (has_begun.set(), may_end.wait(2 * REACTION_S_MAX)))
        interrupt(broker.start, has_begun.is_set)
        may_end.set()
        assert not poll(lambda: broker.is_running, 0.3)


def test_an_interrupt_ends_each_wait_of_a_controller_and_of_its_brokers():
    with controller() as c, simulated_brokers(c, 1) as [broker]:
        interrupt(lambda: c.wait(lambda image: image.topics_by_name))
        interrupt(lambda: c.wait_request("DeleteTopics"))
        interrupt(lambda: c.wait_event("broker_fenced"))
        interrupt(c.wait_end)
        interrupt(c.on("DeleteTopics", **HOLD).wait)
        with held_shutdown(c) as is_blocked:
            for call in broker.shut_down, broker.stop, broker.restart:
                interrupt(call, is_blocked)
        with held_registration(c) as is_blocked:
            interrupt(broker.restart, is_blocked)
            interrupt(broker.wait_unfenced)
            interrupt(simulated_brokers(c, [7]).__enter__)


@pytest.mark.parametrize("start", [controller, quorum])
def test_an_interrupt_ends_a_change_and_a_restart_of_controllers_whose_disks_are_blocked(start):
    with start() as c, simulated_brokers(c, [7]), held_disk(c) as is_blocked:
        interrupt(lambda: c.create_topic("orders", 1, 1), is_blocked)
        interrupt(lambda: c.fence(7))
        with blocking(c.on("Vote", **HOLD)):  # A quorum's restart ends with an election, which needs no held append.
            interrupt(c.restart)


def test_an_interrupt_ends_the_wait_for_a_blocked_election():
    with quorum() as q, blocking(q.on("Vote", **HOLD)):
        former = q.kill_leader()
        interrupt(lambda: q.wait_leader(other_than=former))


def test_an_interrupt_ends_each_wait_of_a_cluster():
    with cluster() as c:
        c.create_topic("orders", 1, 3)
        interrupt(lambda: c.wait_records("orders"))
        interrupt(lambda: c.wait_assigned("billing"))
        interrupt(lambda: c.wait_consumed("billing"))
        with blocking(c.on("Fetch", **HOLD)) as is_blocked:
            interrupt(lambda: [c.produce("orders", b"order") for _ in range(3)], is_blocked)
        with held_disk(c) as is_blocked:
            interrupt(lambda: c.inject("move_leader", topic="orders"), is_blocked)
            interrupt(lambda: c.delete_topic("orders"))
        interrupt(lambda: c.run_schedule("leader-changes"))
        with held_registration(c) as is_blocked:
            interrupt(c.broker(1).restart, is_blocked)


def test_an_interrupt_ends_each_wait_of_a_replay_for_its_reader():
    with replay(DATA / "incident/follower") as r:
        interrupt(lambda: r.step(wait_for=11))
        interrupt(lambda: r.advance(topic="orders", wait_for=11))
        interrupt(lambda: r.play(wait_for=11))
