"""Migrates real brokers while the controller crashes at each `CrashPoint` in each state of the migration driver.

These tests need PYKRAFT_PROFILE=nightly, as each state takes its own cluster. Every build runs the same cases with
simulated brokers in tests/faults/test_migration_matrix.py.
"""

from pathlib import Path

import pytest

import pykraft.testing
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.states import MigrationDriverState
from pykraft.lab.admin import AdminShell
from pykraft.lab.cluster import Lab
from pykraft.lab.ports import HOST, free_port
from tests.faults.migrating_cluster import MigratingCluster
from tests.support.waiting import until
from tests.with_kafka.kafka.own_process import CONTROLLER_ID

BROKERS = (0, 1)
DEADLINE_S = 120.0


@pytest.mark.nightly  # a whole migration for each state
@pytest.mark.parametrize("state", [state.name for state in MigrationDriverState])
def test_a_migration_finishes_after_a_controller_crash_at_each_point_of_each_state(
    state: str, lab: Lab, tmp_path: Path
) -> None:
    port = free_port()
    zookeeper = lab.zookeeper().address
    nodes = [
        lab.zk_broker(each, zookeeper, controllers=f"{CONTROLLER_ID}@{HOST}:{port}", wait=False) for each in BROKERS
    ]
    for node in nodes:
        node.process.wait_port(node.port)
    with AdminShell(tmp_path, nodes[0].address) as shell:
        until(lambda: len(shell.call("describe_cluster")["nodes"]) == len(BROKERS), "both brokers are in the cluster")
        shell.call("create_topics", topics=[{"name": "copied", "partitions": 4, "replication_factor": 2}])
    with pykraft.testing.controller(node_id=CONTROLLER_ID, port=port, zookeeper=zookeeper, seed=1) as c:
        c.migration.hold(before=state)
        c.restart()  # The first states may be past already.
        cluster = MigratingCluster(c, zookeeper, {"copied"}, DEADLINE_S)
        cluster.crash_everywhere(state)
        cluster.finish()
        c.wait(all_in_sync, DEADLINE_S)
        assert all(node.process.running for node in nodes)


def all_in_sync(image: MetadataImage) -> bool:
    """Return whether every partition has a leader in BROKERS, and exactly its replicas in BROKERS are in sync.

    Any other broker is registered but has no process.
    """
    return all(
        state.leader in BROKERS and set(state.isr) == set(state.replicas).intersection(BROKERS)
        for topic in image.topics_by_name.values()
        for state in topic.partitions.values()
    )
