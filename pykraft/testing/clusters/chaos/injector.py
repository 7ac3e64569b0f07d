"""Begins and ends the faults of `pykraft.chaos.faults` on a cluster, and remembers them."""

import logging
import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Self

from pykraft.chaos.faults import Fault, is_lasting
from pykraft.common import real_time
from pykraft.errors import PykraftError
from pykraft.faults.errors import FaultError
from pykraft.testing.clusters.chaos.effects import Effect, FaultEffects

FAULTS_KEPT_MAX: Final = 10_000
ACTIVE_MAX: Final = 200
"""The maximum number of faults that are active at once. Each fault with `for_s` occupies a thread."""

log = logging.getLogger(__name__)


def _now_ms() -> int:
    return real_time.time_ms()


class InjectedFault:
    """A fault started by `Cluster.inject` or by a schedule. As a context manager, it ends the fault on exit.

    `number` counts a cluster's faults from 1. `name` and `options` are as given, `brokers` has the ids of the affected
    brokers, and `description` is a sentence such as "broker 2 is killed". `began_ms` and `ended_ms` are in ms since
    1970, and `ended_ms` is None while the fault lasts. If a schedule's step could not be carried out, `skipped` has the
    reason. `note` describes any difference between the requested and the actual effect.
    """

    def __init__(self, number: int, fault: Fault, on_end: Callable[[InjectedFault], None]) -> None:
        self.number = number
        self.name = fault.name
        self.options: dict[str, Any] = fault.options
        self.brokers: tuple[int, ...] = ()
        self.description = fault.name
        self.began_ms = _now_ms()
        self.ended_ms: int | None = None
        self.skipped: str | None = None
        self.note: str | None = None
        self._effect: Effect | None = None
        self._timer: threading.Timer | None = None
        self._changing = threading.Lock()
        self._on_end = on_end

    def __repr__(self) -> str:
        return f"<fault {self.number}: {self.description}{'' if self.ended_ms is None else ', ended'}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def end(self) -> None:
        """End the fault if it is still active, and wait until any brokers that it stopped are serving again."""
        with self._changing:
            effect = self._abandon()
            if effect is not None and effect.end is not None:
                try:
                    self.note = effect.end() or self.note
                finally:
                    self.ended_ms = _now_ms()
                    self._on_end(self)

    def _abandon(self) -> Effect | None:
        if self._timer is not None:
            self._timer.cancel()
        effect, self._effect = self._effect, None
        return effect

    def _end_on_time(self) -> None:
        try:
            self.end()
        except PykraftError as error:
            self.note = f"its end failed: {error}"
            log.warning("fault %d, %s: %s", self.number, self.description, self.note)


class FaultInjector:
    """Injects and tracks a cluster's faults. Calls `watchers`, from any thread, when a fault begins or ends."""

    def __init__(self, effects: FaultEffects) -> None:
        self.effects = effects
        self.watchers: list[Callable[[InjectedFault], None]] = []
        self._faults: deque[InjectedFault] = deque(maxlen=FAULTS_KEPT_MAX)
        self._active: dict[int, InjectedFault] = {}
        self._count = 0
        self._lock = threading.Lock()

    @property
    def faults(self) -> list[InjectedFault]:
        """The latest faults, oldest first."""
        with self._lock:
            return list(self._faults)

    def inject(
        self, fault: Fault, *, may_skip: bool = False, plan: Callable[[Fault], Effect] | None = None
    ) -> InjectedFault:
        """Start a fault. With `may_skip`, a PykraftError is stored in the result's `skipped` instead of being raised.

        `plan` replaces `FaultEffects.plan`, for a fault that acts on the application rather than on the cluster.
        """
        with self._lock:
            self._count += 1
            injected = InjectedFault(self._count, fault, self._on_end)
        begun_s = real_time.monotonic()
        with injected._changing:
            try:
                if len(self._active) >= ACTIVE_MAX:
                    raise FaultError(f"{ACTIVE_MAX} faults have not ended: end some first")
                effect = (plan or self.effects.plan)(fault)
                injected.brokers, injected.description = effect.brokers, fault.describe(effect.subject)
                self._add(injected)
                injected.note = effect.begin()
            except PykraftError as error:
                injected.skipped, injected.ended_ms = str(error), _now_ms()
                if not may_skip:
                    self._on_end(injected)
                    raise
                if injected.number not in self._active:
                    with self._lock:
                        self._faults.append(injected)
            if injected.skipped is not None or not is_lasting(fault):
                injected.ended_ms = _now_ms()
                self._on_end(injected)
                return injected
            injected._effect = effect
            if (for_s := getattr(fault, "for_s", None)) is not None:
                injected._timer = threading.Timer(begun_s + for_s - real_time.monotonic(), injected._end_on_time)
                injected._timer.daemon = True
                injected._timer.start()
        return injected

    def _add(self, injected: InjectedFault) -> None:
        with self._lock:
            self._faults.append(injected)
            self._active[injected.number] = injected
        self._report(injected)

    def _on_end(self, injected: InjectedFault) -> None:
        with self._lock:
            self._active.pop(injected.number, None)
        self._report(injected)

    def _report(self, injected: InjectedFault) -> None:
        for watcher in list(self.watchers):
            watcher(injected)

    def end_all(self) -> None:
        """End all faults. Those that have stopped a broker end last, so that the broker can register again."""
        with self._lock:
            active = [each for each in self._active.values() if each._effect is not None or each._timer is not None]
        for each in sorted(active, key=lambda each: each._effect is None or each._effect.waits_for_controller):
            each.end()
        self.effects.end_aftermath()

    def close(self) -> None:
        """Abandon the active faults because the cluster is stopping. Waits for any fault that is being ended."""
        self.effects.close()
        with self._lock:
            active, self._active = list(self._active.values()), {}
        for each in active:
            with each._changing:
                each._abandon()
