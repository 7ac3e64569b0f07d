"""Warns before advice that would start or restart a broker that can have lost an offline partition's messages.

Kafka elects the last in-sync replica of an offline partition when its broker is unfenced, even if its disk is empty.
The findings about partitions put this warning into the advice for each replica themselves.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from pykraft.image.model import ZkMigrationState
from pykraft.log_tools.diagnosis.health import Moment
from pykraft.log_tools.diagnosis.partitions import (
    CHECK_DISKS_BEFORE_A_RESTART,
    CHECK_DISKS_FIRST,
    brokers_that_may_be_empty,
)
from pykraft.log_tools.diagnosis.problems import Problem
from pykraft.log_tools.formatting import brokers_text

_WARNINGS: Final = {
    "no-quorum-leader": CHECK_DISKS_FIRST,
    "lost-voter": CHECK_DISKS_FIRST,
    "unregistered-voter": CHECK_DISKS_FIRST,
    "voter-without-migration": CHECK_DISKS_FIRST,
    "unfinalized-upgrade": CHECK_DISKS_FIRST,
    "fenced-broker": CHECK_DISKS_FIRST,
    "leftover-broker": CHECK_DISKS_FIRST,
    "failed-directory": CHECK_DISKS_BEFORE_A_RESTART,
    "shared-address": CHECK_DISKS_BEFORE_A_RESTART,
    "shared-voter-address": CHECK_DISKS_BEFORE_A_RESTART,
    "zookeeper-mode-broker": CHECK_DISKS_BEFORE_A_RESTART,
    "unfinished-migration": CHECK_DISKS_BEFORE_A_RESTART,
    "mixed-releases": CHECK_DISKS_BEFORE_A_RESTART,
    "listener-mismatch": CHECK_DISKS_BEFORE_A_RESTART,
    "loopback-address": CHECK_DISKS_BEFORE_A_RESTART,
    "missing-rack": CHECK_DISKS_BEFORE_A_RESTART,
}
"""Maps each kind of finding whose repair starts or restarts nodes to its warning."""


def with_disk_warnings(problems: Iterable[Problem], moment: Moment, voters: set[int]) -> list[Problem]:
    """Return the problems, with a warning before each repair that starts or restarts a broker that may be empty."""
    may_be_empty = brokers_that_may_be_empty(moment)
    return [_with_warning(each, may_be_empty & _started_nodes(each, moment, voters)) for each in problems]


def _started_nodes(problem: Problem, moment: Moment, voters: set[int]) -> set[int]:
    """Return the nodes that a problem's repair can start or restart. A controller with a broker's id is that broker."""
    brokers = moment.image.brokers
    match problem.explanation.kind:
        case "no-quorum-leader":
            return voters
        case "unfinalized-upgrade":
            return voters - moment.image.controllers.keys()
        case "unfinished-migration" if moment.image.zk_migration_state is ZkMigrationState.MIGRATION:
            return {key for key, broker in brokers.items() if broker.is_migrating_zk_broker}
        case "listener-mismatch":  # The user can choose to change the other brokers.
            return {*brokers}
        case kind if kind in _WARNINGS:
            return {key for each in problem.subjects for key in (each.broker, each.controller) if key is not None}
    return set()


def _with_warning(problem: Problem, brokers: frozenset[int]) -> Problem:
    if not brokers:
        return problem
    explanation = problem.explanation
    warning = _WARNINGS[explanation.kind].format(who=brokers_text(sorted(brokers)))
    return problem._replace(explanation=explanation._replace(repair=f"{warning} {explanation.repair}"))
