"""If the active controller fails during a migration, another takes over and no acknowledged change is lost."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from pykraft.core.migration.states import MigrationDriverState
from pykraft.faults.crash import CrashPoint
from pykraft.testing import Controller, Quorum, quorum, simulated_brokers
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.core.migration.migrating_controller import content, text

from .migrating_cluster import MigratingCluster, fake_zookeeper

FIRST_ID = 3000


@dataclass
class MigratingQuorum(MigratingCluster):
    """A migrating cluster whose requests go to the current quorum leader."""

    q: Quorum | None = None

    def _unfinished(self, name: str) -> object:
        assert self.q is not None
        self.c = self.q.leader
        return super()._unfinished(name)


@contextmanager
def migrating_quorum(zookeeper: FakeZooKeeper, held_before: str) -> Iterator[Quorum]:
    """Yield three controllers with two simulated brokers. The migration pauses before the driver state
    `held_before`.
    """
    with quorum(3, node_id=FIRST_ID, zookeeper=zookeeper, seed=1) as q:
        for c in q.controllers.values():
            c.migration.hold(before=held_before)
            c.restart()  # The first states may be past already.
        with simulated_brokers(q, (0, 1), mode="zookeeper", wait=False):
            yield q


@pytest.mark.sample("ZK_MIGRATION", "DUAL_WRITE")
@pytest.mark.integration
@pytest.mark.parametrize("state", [state.name for state in MigrationDriverState])
@pytest.mark.expiry
def test_the_migration_survives_leader_failures_in_each_state(state: str) -> None:
    """The first leader is killed while paused before `state`. Its successor crashes after a ZooKeeper write."""
    zookeeper = fake_zookeeper()
    with migrating_quorum(zookeeper, state) as q:
        q.leader.migration.wait_held()
        first = q.kill_leader()
        second = q.wait_leader(other_than=first)
        first.start()
        second.migration.wait_held()
        cluster = MigratingQuorum(second, zookeeper, q=q)
        cluster.crash(CrashPoint.ZOOKEEPER_WRITE, before=False)
        for c in q.controllers.values():
            c.migration.go()
        cluster.finish()
        _check_claim(zookeeper, q.leader)


def _check_claim(zookeeper: FakeZooKeeper, leader: Controller) -> None:
    """Assert that /controller and /migration point to `leader`, and that /controller_epoch exceeds its epoch."""
    holder, migration = content(zookeeper, "/controller"), content(zookeeper, "/migration")
    assert (holder["brokerid"], holder["kraftControllerEpoch"]) == (leader.node_id, leader.leader_epoch)
    assert migration["kraft_controller_id"] == leader.node_id
    assert int(text(zookeeper, "/controller_epoch")) > leader.leader_epoch
