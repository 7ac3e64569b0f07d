"""Combines the faults that overlap on running brokers, so that the end of one leaves the others in force."""

from __future__ import annotations

import math
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TypeAlias

from pykraft.broker.broker import SimulatedBroker, clients_of
from pykraft.broker.network.conditions import Conditions
from pykraft.chaos import faults as f
from pykraft.testing.cluster_brokers import ClusterBrokers


@dataclass(frozen=True, slots=True, eq=False)
class Impairment:
    """What one fault does to one broker. The first fields are those of `Conditions`."""

    is_frozen: bool = False
    delay_s: float = 0.0
    idle_s: float = math.inf
    session_s: float = math.inf
    holds_fetches: bool = False
    has_empty_metadata: bool = False
    unreachable: frozenset[int] = frozenset()
    loading: frozenset[int] = frozenset()
    is_cut_off: bool = False
    is_replication_paused: bool = False
    is_metadata_stale: bool = False


Impaired: TypeAlias = Sequence[tuple[int, Impairment]]
"""Broker ids, each with an impairment."""


def impairments(fault: f.Condition, ids: Sequence[int], all_ids: Sequence[int]) -> Impaired:
    """Return what a fault does to the brokers `ids` that it is aimed at, and to the others."""
    match fault:
        case f.SeparateBrokers() | f.Isolate():
            other = fault.other if isinstance(fault, f.SeparateBrokers) else None
            pairs = [(a, b) for a in ids for b in all_ids if a != b and other in (None, b)]
            cuts = [(one, Impairment(unreachable=frozenset({far}))) for a, b in pairs for one, far in ((a, b), (b, a))]
            return [*cuts, *((each, Impairment(is_cut_off=True)) for each in ids if isinstance(fault, f.Isolate))]
        case f.Freeze(heartbeats=beats):
            own = Impairment(is_frozen=True, is_cut_off=not beats, is_replication_paused=not beats)
        case f.Slow(delay_s=delay_s):
            own = Impairment(delay_s=delay_s)
        case f.CloseIdleConnections(idle_s=idle_s):
            own = Impairment(idle_s=idle_s)
        case f.ExpireSessions(session_s=session_s):
            own = Impairment(session_s=session_s)
        case _:
            own = Impairment(
                holds_fetches=isinstance(fault, f.HoldFetches),
                has_empty_metadata=isinstance(fault, f.EmptyMetadata),
                is_cut_off=isinstance(fault, f.CutOff),
                is_replication_paused=isinstance(fault, f.PauseReplication),
                is_metadata_stale=isinstance(fault, f.StaleMetadata),
            )
    return [(each, own) for each in ids]


class BrokerConditions:
    """The impairments in force. Its methods may be called from any thread but the brokers'."""

    def __init__(self, brokers: ClusterBrokers) -> None:
        self._brokers = brokers
        self._active: list[tuple[int, Impairment]] = []
        self._timers: list[threading.Timer] = []
        self._lock = threading.Lock()

    def add(self, impaired: Impaired) -> None:
        """Impair brokers, all at the same moment."""
        with self._lock:
            self._change([*self._active, *impaired])

    def remove(self, impaired: Impaired) -> None:
        """Undo `add`."""
        with self._lock:
            self._change([each for each in self._active if each not in impaired])

    def remove_after(self, delay_s: float, impaired: Impaired) -> None:
        """Undo `add` after a time, or at `end_timers`."""
        timer = threading.Timer(delay_s, self.remove, [impaired])
        timer.daemon = True
        with self._lock:
            timer.start()
            self._timers = [*(each for each in self._timers if each.is_alive()), timer]

    def end_timers(self) -> None:
        """Do now what `remove_after` has put off."""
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
    """Change a broker in its thread. A test's own `cut_off()` or `pause_replication()` outlasts unrelated faults."""
    clients = clients_of(broker)
    conditions = Conditions(
        is_frozen=any(each.is_frozen for each in new),
        delay_s=sum(each.delay_s for each in new),
        idle_s=min((each.idle_s for each in new), default=math.inf),
        session_s=min((each.session_s for each in new), default=math.inf),
        holds_fetches=any(each.holds_fetches for each in new),
        has_empty_metadata=any(each.has_empty_metadata for each in new),
        unreachable=frozenset(peer for each in new for peer in each.unreachable),
        loading=frozenset(index for each in new for index in each.loading),
    )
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
