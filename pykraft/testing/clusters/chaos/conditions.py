"""Tracks simultaneous faults on running brokers, so that ending one fault leaves the others active."""

import threading
from collections.abc import Sequence
from functools import reduce
from operator import or_

from pykraft.broker.broker import SimulatedBroker, clients_of
from pykraft.broker.network.conditions import HEALTHY
from pykraft.chaos.harms import Impaired, Impairment
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers


class BrokerConditions:
    """Tracks the active faults (impairments) of running brokers. Do not call it from the brokers' thread."""

    def __init__(self, brokers: ClusterBrokers) -> None:
        self._brokers = brokers
        self._active: list[tuple[int, Impairment]] = []
        self._timers: list[threading.Timer] = []
        self._lock = threading.Lock()

    def add(self, impaired: Impaired) -> None:
        """Apply the given impairments to their brokers, all at the same moment."""
        with self._lock:
            self._change([*self._active, *impaired])

    def remove(self, impaired: Impaired) -> None:
        """End the given impairments, and leave all others active."""
        with self._lock:
            self._change([each for each in self._active if each not in impaired])

    def remove_after(self, delay_s: float, impaired: Impaired) -> None:
        """Remove impairments after `delay_s`, or earlier if `end_timers` is called."""
        timer = threading.Timer(delay_s, self.remove, [impaired])
        timer.daemon = True
        with self._lock:
            timer.start()
            self._timers = [*(each for each in self._timers if each.is_alive()), timer]

    def end_timers(self) -> None:
        """Remove at once all impairments whose removal `remove_after` has scheduled."""
        for each in self._timers:
            each.cancel()
            self.remove(*each.args)

    def clear(self) -> None:
        """Undo all impairments."""
        with self._lock:
            self._change([])

    def _change(self, active: list[tuple[int, Impairment]]) -> None:
        def apply() -> None:
            for broker in self._brokers:
                old, new = ([one for key, one in each if key == broker.broker_id] for each in (self._active, active))
                if old != new:
                    _apply(broker, old, new)

        if active != self._active:
            self._brokers.call(apply)
            self._active = active


def _apply(broker: SimulatedBroker, old: Sequence[Impairment], new: Sequence[Impairment]) -> None:
    """Replace a broker's active faults, `old`, with `new`. Runs in the brokers' thread.

    If the test has itself called `cut_off()` or `pause_replication()`, ending a fault of another kind does not undo
    that.
    """
    clients = clients_of(broker)
    conditions = reduce(or_, (impairment.listener for impairment in new), HEALTHY)
    if conditions.session_s < clients.listener.faults.current.session_s:
        clients.listener.expire_sessions()
    clients.listener.faults.set(conditions)
    clients.metadata_fetcher.pause(is_paused=any(each.is_metadata_stale for each in new))
    if any(each.is_cut_off for each in new):
        clients.channel.cut_off()
    elif any(each.is_cut_off for each in old):
        clients.channel.reconnect()
    if any(each.is_replication_paused for each in (*old, *new)):
        clients.replica_fetcher.is_enabled = not any(each.is_replication_paused for each in new)
    broker.notify()
