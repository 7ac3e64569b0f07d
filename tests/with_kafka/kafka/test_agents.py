"""`pykraft migration agent` migrates real brokers under load, and `pykraft migration finalize` ends the migration."""

from pykraft.cli.main import main
from pykraft.lab.facts import read_tree
from pykraft.testing.migration.stages import Stages
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode
from tests.lab.helpers import require_whole

from .orchestrated_cluster import DEADLINE_S, FIRST_CONTROLLER, orchestrated, start_agents

NODES = (0, 1, FIRST_CONTROLLER)


def test_a_cluster_migrated_by_agents_works_without_zookeeper_after_finalizing(tmp_path):
    plan = tmp_path / "PLAN.toml"
    with orchestrated(tmp_path / "lab", plan, pykraft=True) as cluster:
        workload, zookeeper = cluster.start_clients(), cluster.zookeeper.address
        agents = start_agents(cluster.lab, plan, zookeeper, NODES)
        assert main(["migration", "run", str(plan), "--until", "kraft-brokers", "--approve", "never"]) == 0
        assert cluster.nodes.restarts == {0: 2, 1: 2, FIRST_CONTROLLER: 1}
        for agent in agents:
            agent.stop()

        controller = cluster.nodes.controllers[FIRST_CONTROLLER]
        controller.stop()
        data = str(controller.folder / "data")
        assert main(["migration", "finalize", "--data", data, "--zookeeper", zookeeper, "--delete-controller"]) == 0
        assert "/controller" not in read_tree(zookeeper)
        Stages(cluster.nodes).restart(FIRST_CONTROLLER, Mode.KRAFT)
        cluster.nodes.controllers.wait_started(FIRST_CONTROLLER, DEADLINE_S)
        cluster.zookeeper.stop()
        cluster.create("finalized")
        workload.wait_flowing()
        require_whole(workload.finish())
