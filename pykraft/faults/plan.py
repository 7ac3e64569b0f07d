"""Fault plans: rules in a TOML file, with the same options as in Python."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from pykraft.common.documents import read_toml
from pykraft.common.formats import check_format_version
from pykraft.common.user_files import UserFileError
from pykraft.faults.errors import FaultError, UnmetRuleError
from pykraft.faults.kinds import kind_named
from pykraft.faults.rule import Rules
from pykraft.faults.scope import Scope
from pykraft.protocol.api import ApiKey

log = logging.getLogger(__name__)

FORMAT: Final = 1
"""The newest version of the plan format. A plan may state its version with the top-level key `format`."""


@contextmanager
def planned_rules(path: Path | None, rules: Rules | None = None) -> Iterator[Rules]:
    """Load the fault plan at `path`, if given, into `rules` (by default a new `Rules`), and yield that rule set.

    Rules that never fired are logged at the end of the block. Raises the errors of `load_plan`.
    """
    rules = Rules() if rules is None else rules
    if path is not None:
        load_plan(path, rules)
    try:
        yield rules
    finally:
        try:
            rules.check()
        except UnmetRuleError as error:
            log.warning("rules that never fired: %s", error)
        except Exception as error:
            log.warning("a rule failed: %s", error)


def check_plan(path: Path | None) -> None:
    """Validate a file of fault rules before a command starts anything. Raises the errors of `load_plan`."""
    if path is not None:
        load_plan(path, rules_for_validation())


def rules_for_validation() -> Rules:
    """Return an empty rule set for validation only, which accepts any rule that is valid in a cluster with brokers."""
    rules = Rules()
    rules.scope = Scope(frozenset(), set(ApiKey))
    return rules


def load_plan(path: Path, rules: Rules) -> None:
    """Add the rules of a file. Raises FaultError with the file and the number of the rule, and FormatVersionError."""
    try:
        plan = read_toml(path, "a fault plan")
    except UserFileError as error:
        raise FaultError(str(error)) from error
    check_format_version(plan.pop("format", None), FORMAT, str(path))
    for name, tables in plan.items():
        try:
            kind = kind_named(name)
        except FaultError as error:
            raise FaultError(f"{path}: {error}") from None
        if not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
            raise FaultError(f"{path}: begin each rule with [[{name}]], on a line of its own")
        for number, options in enumerate(tables, 1):
            try:
                kind.make(rules, options)
            except FaultError as error:
                raise FaultError(f"{path}: [[{name}]] number {number}: {error}") from None
    if not any(plan.values()):
        raise FaultError(f"{path}: the fault plan has no rule: add one that begins with [[on]], or leave out --faults")
