"""Fault rules: how often a rule fires, the messages that it fired on, and the messages that it holds.

Rules for requests, for ZooKeeper operations and for disk operations share these classes.
"""

import logging
import math
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Any, Final, Generic, Protocol, TypeVar
from weakref import WeakSet

import trio

from pykraft.faults.changes import Changes
from pykraft.faults.errors import FaultError, UnmetRuleError, check_count
from pykraft.faults.scope import Scope

log = logging.getLogger(__name__)

RULES_MAX: Final = 1_000
HELD_MAX: Final = 1_000
"""The number of messages that all rules of a controller may hold at once. Further messages are not held."""
MET_KEPT_MAX: Final = 10_000
"""The maximum number of messages that a rule remembers having fired on. The oldest are dropped first."""
SEEN_SHOWN_MAX: Final = 20

T = TypeVar("T")
RuleT = TypeVar("RuleT", bound="Rule[Any]")


@dataclass(frozen=True, slots=True)
class Frequency:
    """Decides on which of its matching messages a fault rule fires. Raises FaultError for invalid values.

    `nth=3` starts at the third match, and `every=3` fires on every third match. `probability` is the chance of firing
    on an eligible match. `times` limits the number of firings; None means no limit.
    """

    times: int | None = 1
    nth: int | None = None
    every: int | None = None
    probability: float | None = None

    def __post_init__(self) -> None:
        if self.times == math.inf:  # Only Python gets here: files, HTTP and the command line turn inf into None.
            raise FaultError("times=inf: in Python, give times=None for a rule without a limit")
        for name in ("times", "nth", "every"):
            if (value := getattr(self, name)) is not None:
                check_count(value, name)
        if self.probability is not None and not 0 < self.probability <= 1:
            raise FaultError(f"probability={self.probability!r}: give a number above 0, at most 1")
        if self.nth is not None and self.every is not None:
            raise FaultError("nth and every: give one of them")

    def applies(self, matched: int, applied: int, rng: Random) -> bool:
        """Return whether a rule fires on match number `matched`, after it has fired `applied` times."""
        if self.times is not None and applied >= self.times:
            return False
        if self.nth is not None and matched < self.nth:
            return False
        if self.every is not None and matched % self.every:
            return False
        return self.probability is None or rng.random() < self.probability


class Rule(Generic[T]):
    """A fault rule of a controller. Its methods may be called from any thread but the controller's own.

    `description` is the rule as its author wrote it. `met` lists the messages that the rule fired on, oldest first, and
    `finished` counts those that are completed. `number` counts the rules of a controller from 1.
    """

    def __init__(self, rules: Rules, description: str, frequency: Frequency, *, optional: bool = False) -> None:
        self.description = description
        self.frequency = frequency
        self.optional = optional
        self.number = 0
        self.met: list[T] = []
        self.matched = 0
        self.applied = 0
        self.finished = 0
        self.failure: Exception | None = None
        """The first exception that a callback of the rule raised."""
        self._rules = rules
        self._counting = threading.Lock()  # The controllers of a quorum share a rule.
        self._released = False
        self._held: dict[trio.Event, trio.lowlevel.TrioToken] = {}

    def __repr__(self) -> str:
        return f"<{self.description}: applied to {self.applied} of {self.matched}>"

    def meets(self, thing: T) -> bool:
        """Count a matching message, and return whether the rule fires on it."""
        with self._counting:
            self.matched += 1
            if not self.frequency.applies(self.matched, self.applied, self._rules.rng):
                return False
            self.applied += 1
            self.met.append(thing)
            del self.met[:-MET_KEPT_MAX]
        self._rules.notify()
        return True

    def take_back(self, thing: T) -> None:
        """Undo the counting of a message into which the fault could not be injected, so a later match can fire."""
        with self._counting:
            self.matched -= 1
            self.applied -= 1
            self.finished -= 1  # `finish` still counts it.
            self.met.remove(thing)

    def finish(self) -> None:
        """Record that a message on which this rule fired has been fully handled, and wake waiting threads."""
        with self._counting:
            self.finished += 1
        self._rules.notify()

    def fail(self, error: Exception) -> None:
        """Keep the exception of a callback, which `wait` and `Rules.check` raise in the test."""
        self.failure = self.failure or error
        self._rules.notify()

    @property
    def is_done(self) -> bool:
        """Whether the rule has fired as often as its `times` option specifies, or once if that is None.

        A message counts only when it has been fully handled, or while the rule holds it.
        """
        return self.finished + self.held >= (self.frequency.times or 1)

    def wait(self, timeout_s: float = 10.0) -> None:
        """Wait until the rule `is_done`: each request that it fired on has its response or is still held.

        Raises UnmetRuleError after `timeout_s`, with the requests that arrived instead, or the exception of a callback.
        """
        self._rules.wait_for(lambda: self.failure is not None or self.is_done, timeout_s)
        if self.failure is not None:
            raise self.failure
        if not self.is_done:
            unanswered = self.applied - self.finished - self.held
            more = f" ({unanswered} without a response yet)" if unanswered else ""
            raise UnmetRuleError(f"{self!r}{more} within {timeout_s} s, {self._rules.seen()}")

    def release(self) -> None:
        """Release the held messages, and hold no further messages."""
        self._released = True
        for event, token in list(self._held.items()):
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(event.set)

    def remove(self) -> None:
        """Remove the rule and release the held messages."""
        self._rules.discard(self)
        self.release()

    async def hold(self) -> None:
        """Wait for `release` or `remove`. Returns at once if HELD_MAX messages are held already."""
        if not self._rules.may_hold():
            log.warning("%s: %d messages are held already, so this message is not held", self.description, HELD_MAX)
            return
        event = trio.Event()
        self._held[event] = trio.lowlevel.current_trio_token()
        try:
            if self._released:  # Checked only now: `release`, in another thread, wakes only what is in `_held`.
                return
            self._rules.notify()
            await event.wait()
        finally:
            del self._held[event]

    @property
    def held(self) -> int:
        """The number of messages that the rule holds now."""
        return len(self._held)


def unmet_rules(rules: Iterable[Rule[Any]]) -> list[Rule[Any]]:
    """Return the rules that have never fired, and are not `optional`."""
    return [rule for rule in rules if not rule.applied and not rule.optional]


class RulesInForce(Protocol):
    """The rules that an interceptor applies, in the order of evaluation."""

    def __iter__(self) -> Iterator[Rule[Any]]: ...

    def __len__(self) -> int: ...

    def see(self, thing: str) -> None:
        """Count an intercepted message by its description, for the error about rules that never fired."""


class Rules:
    """The rules of a controller, in the order of evaluation: rules with a limited `times` first, then older before
    newer. Only the first rule that applies fires.

    `seed` makes `probability` repeatable. `on_change` is called from any thread when a rule fires. The rules of a
    whole cluster have a `scope`.
    """

    def __init__(self, seed: int | None = None) -> None:
        self.scope: Scope | None = None
        self.rng = Random(seed)
        self.on_change: Callable[[], None] = lambda: None
        self.cleared: WeakSet[Rule[Any]] = WeakSet()
        """The rules that a test has removed with `reset` or `stop`, so that the pytest plugin can still check them."""
        self._added = 0
        self._first: WeakSet[Rule[Any]] = WeakSet()
        self._rules: tuple[Rule[Any], ...] = ()
        self._lock = threading.Lock()
        self._changes = Changes()
        self._seen: dict[str, int] = {}

    def __iter__(self) -> Iterator[Rule[Any]]:
        return iter(self._rules)

    def __len__(self) -> int:
        return len(self._rules)

    def add(self, rule: RuleT) -> RuleT:
        """Add a rule. Raises FaultError if there are RULES_MAX rules already."""
        if len(self._rules) >= RULES_MAX:
            raise FaultError(f"there are {RULES_MAX} rules already: remove some first")
        with self._lock:
            self._added += 1
            rule.number = self._added
            self._rules = tuple(sorted((*self._rules, rule), key=self._precedence))
        return rule

    def put_first(self, rule: Rule[Any]) -> None:
        """Give an internal rule precedence at the brokers over all user rules, including those added later."""
        with self._lock:
            self._first.add(rule)
            self._rules = tuple(sorted(self._rules, key=self._precedence))

    def _precedence(self, rule: Rule[Any]) -> tuple[bool, bool]:
        return rule not in self._first, rule.frequency.times is None

    def discard(self, rule: Rule[Any]) -> None:
        with self._lock:
            self._rules = tuple(each for each in self._rules if each is not rule)

    def clear(self) -> None:
        """Remove all rules and release the held messages."""
        for rule in self._rules:
            rule.remove()

    def check(self, rules: Iterable[Rule[Any]] | None = None) -> None:
        """Raise the exception of a callback, or UnmetRuleError for rules that never fired and are not `optional`.

        Checks the given rules, or all rules.
        """
        rules = self._rules if rules is None else tuple(rules)
        for rule in rules:
            if rule.failure is not None:
                raise rule.failure
        if unmet := unmet_rules(rules):
            raise UnmetRuleError(
                f"{', '.join(map(repr, unmet))}; {self.seen()}. Use optional=True for a rule that may never fire"
            )

    def see(self, thing: str) -> None:
        """Count an intercepted message by its description, for the error about rules that never fired."""
        self._seen[thing] = self._seen.get(thing, 0) + 1

    def seen(self) -> str:
        """Summarize the messages that were intercepted since the first rule was added."""
        if not self._seen:
            return "no requests arrived"
        most = sorted(self._seen.copy().items(), key=lambda item: -item[1])
        more = f" and {len(most) - SEEN_SHOWN_MAX} other kinds" if len(most) > SEEN_SHOWN_MAX else ""
        return "received: " + ", ".join(f"{count} {what}" for what, count in most[:SEEN_SHOWN_MAX]) + more

    def may_hold(self) -> bool:
        return sum(rule.held for rule in self._rules) < HELD_MAX

    def notify(self) -> None:
        """Wake the threads that wait for a rule."""
        self.on_change()
        self._changes.notify()

    def wait_for(self, condition: Any, timeout_s: float) -> None:
        """Wait at most `timeout_s` for `condition()`, which is evaluated after each change."""
        self._changes.wait_for(condition, timeout_s)
