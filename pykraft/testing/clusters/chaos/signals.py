"""Signals an instance of a chaos run's application at a chosen point in its work, such as during a commit."""

import signal
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from pykraft.chaos.faults import On
from pykraft.chaos.recorder import Recorder
from pykraft.chaos.signal_trap import AIM_S, Behaviour, Moment, Trap
from pykraft.common.polling import poll
from pykraft.faults.kinds import ON
from pykraft.faults.rule import Rule
from pykraft.faults.topics import concerns
from pykraft.journal.request import Request
from pykraft.testing.clusters.chaos.injector import FaultInjector
from pykraft.testing.clusters.chaos.options import ChaosOptions
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers

IN_FAULT_S: Final = 0.3
"""How long to wait for application activity before sending SIGTERM while a fault is active.

The wait is short because the fault may keep the application from doing any work.
"""
POLL_INTERVAL_S: Final = 0.05


class Signaller:
    """Watches the requests of the application under test to choose when to send it a signal such as SIGKILL.

    The methods run in the brokers' thread, except for `wait_fired` and the conditions that it polls.
    """

    def __init__(
        self, injector: FaultInjector, brokers: ClusterBrokers, recorder: Recorder, options: ChaosOptions, turn: int
    ) -> None:
        self._injector = injector
        self._brokers = brokers
        self._recorder = recorder
        self._options = options
        self._behaviour = Behaviour(is_alone=options.instances == 1, is_exactly_once=options.exactly_once, turn=turn)
        self._result_topics: set[str] = set()
        self._committed_s: float | None = None
        self._trap: Trap | None = None
        self._is_idle = False
        recorder.on_work = self._on_work

    def wait_fired(
        self, number: signal.Signals, fire: Callable[[], None], interrupted: threading.Event
    ) -> Moment | None:
        """Wait for a good moment to signal the application, such as during a commit, and then call `fire`.

        `fire` runs in the brokers' thread. Returns the `Moment`, or None if the application stays idle or the wait is
        interrupted.
        """
        if self._is_idle:
            return None
        is_kill = number is signal.SIGKILL
        if is_kill and self._options.has_output and self._behaviour.aim(is_kill=True).needs_coordinator:
            poll(lambda: interrupted.is_set() or not self._may_commits_fail(), AIM_S, interval_s=POLL_INTERVAL_S)
        is_in_fault = number is signal.SIGTERM and any(fault.ended_ms is None for fault in self._injector.faults)
        in_fault_s = self._recorder.now_s() + IN_FAULT_S if is_in_fault else None
        trap = Trap(self._behaviour, fire, is_kill=is_kill, in_fault_s=in_fault_s)
        rules = self._brokers.call(self._set_trap, trap)

        def is_over() -> bool:
            self._brokers.call(trap.on_time, self._recorder.now_s())
            return interrupted.is_set() or trap.fired_at is not None

        poll(is_over, self._options.catch_up_s + 3 * AIM_S, interval_s=POLL_INTERVAL_S)
        self._brokers.call(setattr, self, "_trap", None)
        for rule in rules:
            rule.remove()
        self._is_idle = trap.fired_at is None
        if is_kill:
            self._behaviour.kills += 1
        return trap.fired_at

    def _may_commits_fail(self) -> bool:
        """Return whether a timed fault (one with `for_s`) is active, which could make the application's commits fail.

        Request rules from the schedule (the fault named `on`) are ignored, because this class's own rules override
        them.
        """
        lasting = (fault for fault in self._injector.faults if fault.ended_ms is None)
        return any(fault.name != On.name and fault.options.get("for_s") for fault in lasting)

    def _set_trap(self, trap: Trap) -> list[Rule[Any]]:
        """Add and return fault rules that pass Produce and OffsetCommit requests to `trap`, which times the signal.

        The rules override those of the chaos schedule, which could otherwise deliver a write that must be held back, or
        fail the commit that triggers the signal.
        """
        self._trap = trap
        cluster_rules = self._injector.effects.rules
        add = partial(ON.add, cluster_rules, times=None, optional=True)
        rules = [
            add("Produce", drop=True, when=self._on_writing),
            add("OffsetCommit", drop=True, when=self._on_committing),
            add("OffsetCommit", change_request=_unchanged, when=lambda _: trap.needs_commit),
        ]
        for rule in rules:
            cluster_rules.put_first(rule)
        return rules

    def _on_work(self, moment: Moment, topic: str) -> None:
        behaviour = self._behaviour
        ledger = self._recorder.ledger
        if moment is Moment.WRITTEN:
            if not self._holds_results(topic):
                return
            self._result_topics.add(topic)
            behaviour.writes_output = self._options.has_output
            behaviour.writes_first |= self._committed_s is None and ledger.consumers.records_sent > 0
        elif moment is Moment.COMMITTED:
            now_s = self._recorder.now_s()
            if self._committed_s is not None and now_s - self._committed_s > POLL_INTERVAL_S:  # Else it is one commit.
                behaviour.commit_interval_s = now_s - self._committed_s
            self._committed_s = now_s
        behaviour.consumes = bool(ledger.consumers.partitions)
        behaviour.has_transactions = ledger.transactions.were_used
        self._is_idle = False
        self._on_moment(moment)

    def _holds_results(self, topic: str) -> bool:
        """Return whether a topic holds the application's output, or intermediate results that the application consumes.

        True for every topic if the chaos run has no output topic, command or function.
        """
        if not self._options.has_output or topic in self._options.output_topics:
            return True
        return any(name == topic for name, _ in self._recorder.ledger.consumers.partitions)

    def _on_writing(self, request: Request) -> bool:
        """Return whether to hold back a Produce request. One with acks=0 passes, since its producer would not wait."""
        can_be_held = request.message.acks != 0
        is_result = can_be_held and any(concerns(request, topic, None) for topic in self._result_topics)
        return is_result and self._on_moment(Moment.WRITING)

    def _on_committing(self, request: Request) -> bool:
        return self._recorder.ledger.consumers.records_sent > 0 and self._on_moment(Moment.COMMITTING)

    def _on_moment(self, moment: Moment) -> bool:
        return self._trap is not None and self._trap.on_moment(moment, self._recorder.now_s())


def _unchanged(_: Request) -> None:
    """Leave a request as it is. A rule with this action only keeps later rules from firing."""
