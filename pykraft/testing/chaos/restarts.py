"""Ends the application of a chaos run at a moment when it has work in hand, and starts it again.

A service stores a result and commits an offset. Whichever it does first, an end between the two shows a missing or a
repeated record. So the signal is sent from the brokers' thread, before the client has the response to the first.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from functools import partial
from typing import Final

from pykraft.chaos import faults as f
from pykraft.chaos.ledger import Ledger
from pykraft.common.polling import poll
from pykraft.faults.errors import FaultError
from pykraft.faults.kinds import ON
from pykraft.testing.chaos.application import ApplicationProcess
from pykraft.testing.chaos.effects import Effect
from pykraft.testing.chaos.injector import FaultInjector, InjectedFault
from pykraft.testing.chaos.options import ChaosOptions
from pykraft.testing.cluster_brokers import ClusterBrokers

AIM_S: Final = 8.0
"""How long a working application has to reach the best moment; longer than the default interval of commits."""
_BEFORE_COMMIT: Final = "before OffsetCommit"
_MOMENTS: Final = {
    "Produce": "as it writes records",
    "Fetch": "as it gets records",
    "OffsetCommit": "right after a commit",
    _BEFORE_COMMIT: "right before a commit",
}


class _Trap:
    """Sends the signal at the last of some moments, once they have come in their order, or else at any work.

    `choose` returns the moments. It is called once the application has shown what it does with a record.
    """

    def __init__(
        self, application: ApplicationProcess, number: signal.Signals, choose: Callable[[], list[str]]
    ) -> None:
        self.fired_at: str | None = None
        self._application, self._number, self._choose = application, number, choose
        self._moments: list[str] = []
        self._first_s: float | None = None

    def on_moment(self, moment: str, now_s: float) -> bool:
        """Return whether the signal was sent at this moment."""
        if self.fired_at is not None or self._application.exit_code is not None:
            return False
        if not self._moments and moment != "Fetch":
            self._moments = self._choose()
        if moment == _BEFORE_COMMIT and self._moments != [moment]:
            return False
        self._first_s = self._first_s or now_s
        waited_s = now_s - self._first_s
        if [moment] == (self._moments[-1:] if waited_s > AIM_S else self._moments) or waited_s > 2 * AIM_S:
            self._application.send(self._number)
            self.fired_at = moment
        elif [moment] == self._moments[:1]:
            del self._moments[0]
        return self.fired_at is not None


class Restarter:
    """Carries out the steps `restart_application` of one run, one at a time. `turn` varies the moments."""

    def __init__(
        self,
        application: ApplicationProcess,
        injector: FaultInjector,
        brokers: ClusterBrokers,
        ledger: Ledger,
        options: ChaosOptions,
        turn: int,
    ) -> None:
        self._application, self._injector, self._brokers = application, injector, brokers
        self._ledger, self._options, self._turn = ledger, options, turn
        self._trap: _Trap | None = None
        self._first_reaction: str | None = None
        self._is_idle = False
        self._starting = threading.Lock()
        ledger.on_work = self._on_work

    def _on_work(self, api: str, topic: str) -> None:
        if api == "Produce" and not self._holds_results(topic):
            return
        if api != "Fetch" and self._ledger.consumers.records_sent:
            self._first_reaction = self._first_reaction or api
        self._is_idle = False
        self._on_moment(api)

    def _holds_results(self, topic: str) -> bool:
        """Return whether a topic is the output, or one on the way there, such as a repartition topic of Streams."""
        if not self._options.has_output or topic == self._options.output_topic:
            return True
        return any(name == topic for name, _ in self._ledger.consumers.partitions)

    def _on_moment(self, moment: str) -> bool:
        return self._trap is not None and self._trap.on_moment(moment, self._ledger.now_s())

    def _moments(self, fault: f.RestartApplication) -> list[str]:
        if not self._ledger.consumers.clients:
            return ["Produce"]
        if self._first_reaction == "Produce":  # Right after a commit, work that is only queued is at stake too.
            return ["OffsetCommit", "Produce"]
        if self._options.exactly_once and self._options.output_topic is None and fault.signal == "SIGKILL":
            self._turn += 1  # The wire does not show when a result is stored elsewhere, so try both sides.
            if self._turn % 2:
                return ["Fetch", _BEFORE_COMMIT]
        return ["OffsetCommit"]

    def restart(self, fault: f.RestartApplication, interrupted: threading.Event) -> InjectedFault:
        """Wait for the moment, and return when the application has started again or the step is skipped."""
        moment = self._signal(fault, interrupted)

        def start_again() -> None:
            with self._starting:
                self._application.end()
                self._brokers.call(self._ledger.on_restart)
                if not interrupted.is_set():
                    self._application.start()

        def plan(_: f.Fault) -> Effect:
            if moment is None:
                raise FaultError("the application had no work in hand")
            return Effect(_MOMENTS[moment], (), start_again)

        injected = self._injector.inject(fault, may_skip=True, plan=plan)
        if moment is not None and injected.skipped is not None:
            raise FaultError(f"the application did not start again: {injected.skipped}")
        return injected

    def _signal(self, fault: f.RestartApplication, interrupted: threading.Event) -> str | None:
        ledger, options = self._ledger, self._options
        if self._is_idle:
            return None
        poll(lambda: interrupted.is_set() or not ledger.is_restarting, restart_timeout_s(ledger, options))
        trap = self._trap = _Trap(self._application, signal.Signals[fault.signal], partial(self._moments, fault))
        unsent_commit = ON.add(
            self._injector.effects.rules, "OffsetCommit", close=True, optional=True,
            when=lambda _: self._on_moment(_BEFORE_COMMIT),
        )  # fmt: skip
        poll(lambda: interrupted.is_set() or trap.fired_at, options.catch_up_s + 3 * AIM_S)
        self._brokers.call(setattr, self, "_trap", None)
        unsent_commit.remove()
        self._is_idle = trap.fired_at is None
        return trap.fired_at

    def end_application(self) -> None:
        """End the application for good, once the run is interrupted."""
        with self._starting:
            self._application.end()


def restart_timeout_s(ledger: Ledger, options: ChaosOptions) -> float:
    """Return the time that a restarted application has to start, and to outwait its old session and transaction."""
    return options.start_timeout_s + ledger.session_s + ledger.transaction_s
