"""The broker mode option accepts both `zk` and `zookeeper` for ZooKeeper mode, and rejects unknown values."""

import pytest

from pykraft.testing import SimulatedBroker, controller, kafka_cluster, simulated_brokers, small_zookeeper


@pytest.mark.parametrize(("mode", "is_migrating"), [("zk", True), ("zookeeper", True), ("kraft", False)])
def test_a_simulated_broker_sets_is_migrating_zk_broker_only_in_zookeeper_mode(mode, is_migrating):
    with controller() as c, simulated_brokers(c, wait=False, mode=mode):
        assert c.wait_request("BrokerRegistration").message.is_migrating_zk_broker is is_migrating


@pytest.mark.parametrize("mode", ["zk", "zookeeper"])
def test_broker_properties_accepts_both_spellings_of_zookeeper_mode(mode):
    with controller(zookeeper=small_zookeeper()) as c:
        properties = c.broker_properties(0, mode=mode)
    assert "zookeeper.connect" in properties
    assert "process.roles" not in properties


@pytest.mark.parametrize("mode", ["ZK", "", "raft"])
def test_an_unknown_broker_mode_is_rejected(mode, tmp_path):
    with controller() as c:
        for attempt in (
            lambda: SimulatedBroker(2, c.cluster_id, ("127.0.0.1", 9), kind=mode),
            lambda: c.broker_properties(2, mode=mode),
            simulated_brokers(c, mode=mode).__enter__,
            kafka_cluster(tmp_path, mode=mode).__enter__,
        ):
            with pytest.raises(ValueError, match="is not a broker mode"):
                attempt()


def test_misspelled_mode_options_are_rejected(tmp_path):
    with controller() as c, pytest.raises(ValueError, match="kind"):
        simulated_brokers(c, kind="zk").__enter__()
    with pytest.raises(ValueError, match="use mode='zk'"):
        kafka_cluster(tmp_path, kind="zk").__enter__()
    with pytest.raises(ValueError, match="controller='kafak'"):
        kafka_cluster(tmp_path, controller="kafak").__enter__()
