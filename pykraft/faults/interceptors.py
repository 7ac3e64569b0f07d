"""Assembles the interceptors that apply fault rules to one controller."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext
from typing import Any

from pykraft.core.log.errors import LogError
from pykraft.errors import root_causes
from pykraft.faults.crash import Crashes, CrashRule
from pykraft.faults.disk import ERRORS, DiskFaults, DiskRule
from pykraft.faults.migration import MigrationHold
from pykraft.faults.requests import Holding, RequestFaults, RequestRule
from pykraft.faults.rule import Rule, Rules, RulesInForce
from pykraft.faults.zookeeper import ZooKeeperFaults
from pykraft.gate import Gate, Interceptor, KilledError


class NodeRules:
    """Combines one controller's own fault rules with the rules that the whole quorum shares.

    Shared disk, ZooKeeper and crash rules apply only at the active controller. Shared request rules are evaluated at
    every controller, and their `Scope` filters the requests.
    """

    def __init__(self, own: Rules, shared: Rules, is_standby: Callable[[], bool]) -> None:
        self._own = own
        self._shared = shared
        self._is_standby = is_standby

    def __iter__(self) -> Iterator[Rule[Any]]:
        shared = [each for each in self._shared if isinstance(each, RequestRule) or not self._is_standby()]
        return iter(sorted((*self._own, *shared), key=lambda each: each.frequency.times is None))

    def __len__(self) -> int:
        return len(self._own) + len(self._shared)

    def see(self, thing: str) -> None:
        self._own.see(thing)
        self._shared.see(thing)


class FaultGate(Gate):
    """The chain of interceptors that applies `rules` during one run of a controller, with an optional journal."""

    def __init__(
        self,
        rules: RulesInForce,
        journal: Interceptor | None,
        hold: MigrationHold | None = None,
        node_id: int | None = None,
        is_standby: Callable[[], bool] = lambda: False,
        holding: Holding = nullcontext,
    ) -> None:
        self._rules = rules
        self._crashes = Crashes(rules)
        if hold is not None:
            hold.begin_run()
        holds = () if hold is None else (hold,)
        journals = () if journal is None else (journal,)
        others = (RequestFaults(rules, node_id, is_standby, holding), ZooKeeperFaults(rules), DiskFaults(rules))
        super().__init__(self._crashes, *journals, *others, *holds)

    def kill(self) -> None:
        """Block all further network and disk operations, as if the process were killed."""
        self._crashes.is_dead = True

    @property
    def is_killed(self) -> bool:
        """Whether `kill` or a crash rule has ended the node."""
        return self._crashes.is_dead

    @property
    def wants_disk(self) -> bool:
        """Whether disk operations must pass the gate, for a rule or after a kill. The journal does not record them."""
        return self._crashes.is_dead or any(isinstance(rule, DiskRule | CrashRule) for rule in self._rules)


def ends_by_rule(error: BaseException, rules: Iterable[Rule[Any]]) -> bool:
    """Return whether a controller has ended on purpose.

    That is so if `error` is a simulated kill, or if it is a storage failure and a rule has injected a disk error.
    """
    errors = root_causes(error)
    is_killed = any(isinstance(each, KilledError) for each in errors)
    has_injected_error = any(isinstance(rule, DiskRule) and rule.fault.error and rule.applied for rule in rules)
    return is_killed or (has_injected_error and any(map(_is_storage_failure, errors)))


def _is_storage_failure(error: BaseException) -> bool:
    """Return whether `error` is an error of the metadata log or of a disk, or was raised from one."""
    if isinstance(error, LogError) or (isinstance(error, OSError) and error.errno in ERRORS.values()):
        return True
    return error.__cause__ is not None and _is_storage_failure(error.__cause__)
