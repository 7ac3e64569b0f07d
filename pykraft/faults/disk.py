"""Fault rules that delay or fail the metadata log's disk operations."""

import errno
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, Final

from pykraft.core.log.disk import DiskOperation, DiskStep
from pykraft.faults.errors import FaultError, unknown
from pykraft.faults.options import Delay, description, frequency
from pykraft.faults.rule import Rule, Rules, RulesInForce

STEPS: Final = {step.value: step for step in DiskStep}
ERRORS: Final = {name: getattr(errno, name) for name in ("EIO", "ENOSPC", "EDQUOT", "EFBIG", "EROFS", "EACCES")}
"""The errors that a rule can inject into a write."""


@dataclass(frozen=True, slots=True)
class DiskFault:
    """Delays the disk operations that match `step` (None: any) and the glob `path`, and then fails them.

    `error` is the errno to fail with; with 0 they are only delayed.
    """

    step: DiskStep | None
    path: str
    error: int
    delay: Delay

    def matches(self, operation: DiskOperation) -> bool:
        return self.step in (None, operation.step) and fnmatchcase(str(operation.path), self.path)


class DiskRule(Rule[DiskOperation]):
    """A fault rule for disk operations. `met` lists the operations that the rule fired on, oldest first."""

    fault: DiskFault


def disk_rule(
    rules: Rules,
    /,
    op: str | None = None,
    path: str = "*",
    *,
    error: str | None = None,
    delay_s: float = 0.0,
    hold: bool = False,
    optional: bool = False,
    **options: Any,
) -> DiskRule:
    """Add a rule that delays or fails disk operations.

    `op` is a value of `DiskStep` (None: any). `path` is a glob in which `*` also matches slashes. `error` is one of
    `ERRORS`, such as `EIO` or `ENOSPC`. `options` are as in `Frequency`. Raises FaultError for unknown or contradictory
    options.
    """
    if op is not None and op not in STEPS:
        raise unknown("disk operation", op, STEPS)
    if error is not None and error not in ERRORS:
        raise unknown("disk error", error, ERRORS)
    delay = Delay(delay_s, hold)
    if error is None and not delay:
        raise FaultError("the rule does nothing: give error, delay_s or hold")
    rule = DiskRule(
        rules,
        description("on_disk", op, path, error=error, delay_s=delay_s, hold=hold, **options),
        frequency(options, "error", "delay_s", "hold"),
        optional=optional,
    )
    rule.fault = DiskFault(None if op is None else STEPS[op], path, ERRORS.get(error or "", 0), delay)
    return rules.add(rule)


class DiskFaults:
    """The interceptor that applies fault rules to disk operations."""

    def __init__(self, rules: RulesInForce) -> None:
        self._rules = rules

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        if isinstance(message, DiskOperation):
            await self._disturb(message)
        return await deliver(message)

    async def _disturb(self, operation: DiskOperation) -> None:
        rules = [rule for rule in self._rules if isinstance(rule, DiskRule)]
        if rules:
            self._rules.see(f"{operation.step.value} on the disk")
        for rule in rules:
            if rule.fault.matches(operation) and rule.meets(operation):
                try:
                    await rule.fault.delay.wait(rule)
                finally:
                    rule.finish()
                if rule.fault.error:
                    raise OSError(rule.fault.error, os.strerror(rule.fault.error), str(operation.path))
                return
