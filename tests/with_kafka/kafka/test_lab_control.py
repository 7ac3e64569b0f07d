"""`pykraft lab up --mode zookeeper --control` serves a migration's routes under Apache Kafka's controllers.

tests/docs/test_migration_recipes.py goes through all stages under pykraft's.
"""

from pathlib import Path

import pytest

from tests.cli.test_cluster_zookeeper_mode import zookeeper_of
from tests.support.command import started
from tests.testing.http.process import Remote


@pytest.mark.nightly
def test_the_routes_drive_real_brokers_and_kafkas_controllers():
    options = "--brokers 1 --controllers kafka,kafka,kafka --topic orders:2 --override num.partitions=3 --json"
    with started("lab", "up", "--mode", "zookeeper", "--control", "127.0.0.1:0", *options.split()) as command:
        m = Remote(command)
        assert m.ready["bootstrap.servers"] == m.ready["bootstrap_servers"]
        assert m.send("GET", "/leader")[0] == 503
        m.post("/migration/advance", stage="quorum")
        assert m.post("/migration/advance", stage="dual-write")["brokers"][0]["mode"] == "migration"
        assert m.wait("/brokers?id=1&fenced=false")[0]["isMigratingZkBroker"]

        old = m.post("/kill_leader")
        new = m.wait(f"/leader?other_than={old['node_id']}")
        assert (old["running"], new["active"], new["epoch"] > old["epoch"]) == (False, True, True)
        assert [each["node_id"] for each in m.get("/controllers?running=false")] == [old["node_id"]]
        m.post(f"/controllers/{old['node_id']}/start", wait_s=100)
        m.wait("/migration?state=DUAL_WRITE")
        assert m.get("/")["node_id"] == new["node_id"]

        m.post("/zookeeper/stop")
        m.post("/zookeeper/start")
        m.post("/topics", name="new")
        assert {each["name"]: len(each["partitions"]) for each in m.get("/topics")} == {"orders": 2, "new": 3}
        assert "new" in m.get("/image")["topics"]
        assert m.wait("/migration/zk_diff") == {"missing": []}
        with zookeeper_of(m.ready) as zookeeper:
            assert "new" in zookeeper.get_children("/brokers/topics")

        assert "needs pykraft's controller" in m.send("POST", "/on", {"api": "Fetch", "drop": True})[1]["error"]
        assert "real brokers" in m.send("POST", "/brokers/1/cut_off")[1]["error"]
        m.get("/check")
    assert not Path(m.ready["folder"]).exists()
