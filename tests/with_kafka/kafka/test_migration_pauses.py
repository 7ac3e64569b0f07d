"""`kafka_migration` waits for a real cluster to stabilize only after a node has stopped or started."""

from pykraft.testing import kafka_migration


def test_a_repeated_advance_call_waits_for_the_cluster_to_stabilize_only_after_a_node_restart(tmp_path, caplog):
    def pauses():
        caplog.clear()
        with caplog.at_level("INFO"):
            m.advance("quorum")
        return "has to stay so" in caplog.text

    with kafka_migration(tmp_path, brokers=1) as m:
        assert [pauses(), pauses()] == [True, False]
        for node in m.controller, m.broker(1):
            node.restart()
            assert [pauses(), pauses()] == [True, False]
