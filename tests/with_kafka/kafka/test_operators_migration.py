"""A production-like cluster behaves the same after `pykraft migration run` moves it to Kafka's controller."""

import io
import json
from pathlib import Path

import pytest
import trio
from confluent_kafka.admin import ResourceType

from pykraft.cli.main import main
from pykraft.client.zk_connection import zookeeper
from pykraft.lab import jars
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab
from pykraft.lab.facts import read_tree
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.migration.behaviour.baseline import read_baseline
from pykraft.toolkit.migration.orchestrator.behaviour_check import advertised_listeners
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState
from pykraft.toolkit.migration.orchestrator.observation.failover import brokers_not_following
from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import get_data, set_data
from pykraft.zookeeper.port import ANY_VERSION, Delete
from pykraft.zookeeper.znodes import decode_controller
from tests.lab.helpers import require_whole
from tests.support import operating, waiting
from tests.support.profile import NIGHTLY

from .operators_cluster import OperatorsCluster, java_login
from .operators_questions import TIMEOUT_S, Questions


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Yield a running cluster, with a PLAN.toml from `pykraft migration plan` in the working directory.

    Only the plan's node commands and waiting periods are adapted for the test.
    """
    jars.ensure(jars.DEFAULT_VERSION)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("pykraft.toolkit.migration.orchestrator.behaviour_check.CONFIRM_S", 3.0)
    with Lab(tmp_path / "lab") as lab:
        cluster = OperatorsCluster(lab)
        with operating.operated(cluster.operate) as operator:
            assert main(["migration", "plan", "PLAN.toml", *cluster.plan_options]) == 0
            cluster.adopt(Path("PLAN.toml"), operator)
            yield cluster


def run(stage: str, *options: str) -> int:
    return main(["migration", "run", "PLAN.toml", "--until", stage, "--approve", "never", "--timeout", "300", *options])


def in_zookeeper(cluster: OperatorsCluster, use):
    async def connected():
        async with zookeeper(cluster.connect) as port:
            return await use(port)

    return trio.run(connected)


def behind(cluster: OperatorsCluster) -> list[int]:
    """Return the ids of the brokers that report the wrong controller id.

    The right id is that in the /controller znode, or the lowest broker id if a KRaft controller holds the znode.
    """

    async def query(port):
        listeners = await advertised_listeners(port, ClusterState(nodes=()), {})
        holder = decode_controller((await get_data(port, paths.CONTROLLER)).data)
        login = ClientSecurity.of_client(java_login("admin"))
        external = {broker_id: {"EXTERNAL": each["EXTERNAL"]} for broker_id, each in listeners.items()}
        return await brokers_not_following(external, min(listeners) if holder.is_kraft else holder.broker_id, login)

    return in_zookeeper(cluster, query)


@pytest.mark.nightly
@pytest.mark.timeout(1800)
def test_cluster_behaviour_is_unchanged_by_dual_write_rollback_and_finalization(cluster, monkeypatch, capfd):
    questions, files = Questions(cluster), [path.read_bytes() for path in cluster.files]
    workload = Workload(cluster.lab.folder, cluster.bootstrap, "orders", 4, rate=20, config=java_login("admin"))
    cluster.lab.own(workload.process)
    workload.start()
    assert questions.ask() == questions.expected()
    assert run("finalized", "--dry-run") == 0
    assert behind(cluster) == []

    assert run("dual-write") == 0
    assert questions.ask() == questions.expected()
    assert behind(cluster) == sorted(cluster.brokers)
    baseline = in_zookeeper(cluster, read_baseline)
    assert baseline.observation.end_offsets["audit"].offsets == [3]
    assert "secret-of" not in repr(baseline)

    questions.alter(questions.admin, ResourceType.TOPIC, "audit", "retention.ms", "3600000")
    assert run("dual-write") == 0, "a client's change is no difference"
    questions.alter(questions.admin, ResourceType.TOPIC, "audit", "retention.ms", "86400000")

    if NIGHTLY:
        assert run("kraft-brokers") == 0
        assert questions.ask() == questions.expected()
    assert main(["migration", "rollback", "PLAN.toml", "--approve", "never", "--timeout", "300"]) == 0
    assert questions.ask() == questions.expected()
    assert [path.read_bytes() for path in cluster.files] == files
    assert not [path for path in read_tree(cluster.zookeeper.address) if "migration" in path]

    monkeypatch.setattr("sys.stdin", io.StringIO("finalize\n"))
    assert run("finalized") == 0
    cluster.zookeeper.stop()
    assert run("finalized") == 0, "there is nothing left to do"
    assert questions.ask() == questions.expected()
    require_whole(workload.finish())

    output = "".join(capfd.readouterr())
    ids = [
        line.split()[-1] for line in output.splitlines() if line.startswith(("    id: changed", "    id: not-compared"))
    ]
    assert ids == [], output
    assert "secret-of" not in output


@pytest.mark.nightly
def test_a_changed_topic_id_in_zookeeper_stops_the_migration_before_any_restart(cluster, capfd):
    Questions(cluster)

    async def stored_id(port) -> str | None:
        return json.loads((await get_data(port, paths.topic("audit"))).data).get("topic_id")

    async def lose_id(port) -> None:
        partitions = json.loads((await get_data(port, paths.topic("audit"))).data)["partitions"]
        await set_data(
            port, paths.topic("audit"), json.dumps({"version": 1, "partitions": partitions}).encode(), ANY_VERSION
        )
        await port.multi([Delete(paths.CONTROLLER, ANY_VERSION)])

    in_zookeeper(cluster, lose_id)
    waiting.until(
        lambda: in_zookeeper(cluster, stored_id), "a new controller gives the topic an id", deadline_s=TIMEOUT_S
    )
    assert run("dual-write") == 1
    assert cluster.restarts == 0
    assert "id: wrong-topic-id:audit" in capfd.readouterr().err
