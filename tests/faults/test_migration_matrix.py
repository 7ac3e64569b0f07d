"""Injects faults throughout a migration. No acknowledged change may be lost, and ZooKeeper must match the log.

The tests use a fake ZooKeeper, or a real one with a chroot per migration. Normally each ZooKeeper request gets one of
five faults, in rotation. The nightly build injects all five at each request.
"""

from typing import Any, Final

import pytest

from pykraft.core.migration.states import MigrationDriverState
from pykraft.faults.crash import CrashPoint
from pykraft.faults.rule import Rule
from pykraft.lab.cluster import Node
from pykraft.testing import Controller
from tests.support.profile import NIGHTLY
from tests.zookeeper.conftest import zookeeper_node as zookeeper_node

from .migrating_cluster import disturbed_migrations, migrating_cluster

pytestmark = pytest.mark.integration

REQUESTS_MIN: Final = 45
"""A lower bound on the number of requests that a migration sends to ZooKeeper."""

FAULTS: Final[list[dict[str, Any]]] = [
    {"error": "ConnectionLoss"},
    {"error": "ConnectionLoss", "applied": True},
    {"error": "SessionExpired"},
    {"error": "SessionExpired", "applied": True},
    {"error": "NoAuth"},
]
REFUSALS: Final[list[dict[str, Any]]] = [
    {"op": "multi", "error": "BadVersion"},
    {"op": "multi", "error": "NodeExists"},
    {"op": "multi", "error": "NoNode"},
    {"op": "get", "stale": True},
]


@pytest.fixture(params=["fake", pytest.param("real", marks=[pytest.mark.kafka, pytest.mark.nightly])])
def address(request: pytest.FixtureRequest) -> str | None:
    """The address of a real ZooKeeper, or None for an in-memory one."""
    if request.param == "fake":
        return None
    node: Node = request.getfixturevalue("zookeeper_node")
    return node.address


@pytest.mark.sample("*-ZK_MIGRATION", "*-SYNC_KRAFT_TO_ZK", "*-DUAL_WRITE")
@pytest.mark.parametrize("state", [state.name for state in MigrationDriverState])
def test_the_migration_survives_each_crash_point_in_each_state(state: str, address: str | None) -> None:
    with migrating_cluster(state, address) as cluster:
        cluster.crash_everywhere(state)
        cluster.finish()


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("number", range(len(FAULTS)))
def test_the_migration_survives_a_fault_at_each_zookeeper_request(number: int, address: str | None) -> None:
    """A normal build injects one kind of fault at each request, and the nightly build injects every kind."""
    first, step = (1, 1) if NIGHTLY else (number + 1, len(FAULTS))

    def disturb(c: Controller, nth: int) -> Rule[Any]:
        return c.on_zookeeper(**FAULTS[number], nth=nth, optional=True)

    assert disturbed_migrations(disturb, first=first, step=step, address=address) > REQUESTS_MIN


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("options", REFUSALS, ids=str)
def test_the_migration_survives_rejected_zookeeper_transactions_and_stale_reads(options: dict[str, Any]) -> None:
    assert disturbed_migrations(lambda c, nth: c.on_zookeeper(**options, nth=nth, optional=True)) > 4


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("before", [True, False], ids=["before", "after"])
@pytest.mark.parametrize("at", [point.value for point in CrashPoint])
def test_the_migration_survives_a_crash_at_each_step(at: Any, before: bool) -> None:
    step = 5 if at == CrashPoint.REPLY.value else 1  # Replies are numerous and mostly alike.
    assert disturbed_migrations(lambda c, nth: c.crash(at=at, before=before, nth=nth, optional=True), step=step) > 5


@pytest.mark.parametrize(("op", "error"), [("append", "ENOSPC"), ("fsync", "EIO")])
def test_the_migration_survives_a_disk_error_at_each_write(op: Any, error: str) -> None:
    assert disturbed_migrations(lambda c, nth: c.on_disk(op, error=error, nth=nth, optional=True)) > 5
