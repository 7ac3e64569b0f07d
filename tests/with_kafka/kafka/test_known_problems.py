"""Known migration problems occur both with Kafka's controller and with pykraft's `like_kafka` option.

The tests use real brokers, and also check that the documented repairs work.
"""

import pytest

from pykraft.common.polling import poll
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.testing import FaultError, RejectedError, kafka_migration
from tests.support.profile import chosen
from tests.testing.migration import twins
from tests.testing.migration.twins import TIMEOUT_S, reaches

WAYS = {"kafka": {"controller": "kafka", "like_kafka": True}, "like-kafka": {"like_kafka": True}, "default": {}}
NEVER_S = 3
"""How long a test waits before it concludes that something does not happen."""


def migration(way, tmp_path):
    return kafka_migration(tmp_path, topics={"orders": 1, "witness": 1}, **WAYS[way], **twins.QUICK)


def metadata(m):
    return twins.ask(m.broker(1).address, MetadataRequestData(None, False), 12)


def knows(m, topic, timeout_s=TIMEOUT_S):
    return poll(lambda: topic in [each.name for each in metadata(m).topics], timeout_s)


@pytest.mark.nightly
@pytest.mark.parametrize("way", chosen("like-kafka", nightly=["kafka", "default"]))
def test_kafkas_three_dual_write_problems_are_reproduced_by_like_kafka_and_avoided_by_default(way, tmp_path):
    with migration(way, tmp_path) as m:
        m.advance("dual-write")
        c, has_problems = m.controller, way != "default"
        m.broker(2).stop()
        c.wait(lambda image: image.brokers[2].fenced, TIMEOUT_S)
        c.create_topic("later", assignments=[[1]])
        assert knows(m, "later")
        assert len(metadata(m).brokers) == (2 if has_problems else 1)

        twins.recreate_while_broker_2_is_down(m)
        twins.set_quota(c, 1000.0)
        assert m.zk_diff(timeout_s=TIMEOUT_S) == []
        twins.set_quota(c, None)
        if has_problems:
            m.broker(2).process.wait_log("does not match the topic ID")
            assert not reaches(m, "orders", [1, 2], NEVER_S)
            assert m.zk_diff(timeout_s=1) == ["UpdateClientQuota clients/loader"]
            twins.fail_over(c)
        else:
            assert twins.told(c).keys() == {"fenced-broker-listed", "recreated-topic", "last-quota"}
        assert reaches(m, "orders", [1, 2])
        assert m.zk_diff(timeout_s=TIMEOUT_S) == []


@pytest.mark.nightly
def test_kafkas_controller_fails_to_sync_changes_after_a_failover_during_a_zookeeper_outage(tmp_path):
    with migration("kafka", tmp_path) as m:
        m.advance("dual-write")
        c = m.controller
        with pytest.raises(FaultError, match="pykraft's controller"):
            c.on("LeaderAndIsr", delay_s=1)
        with pytest.raises(RejectedError, match="TOPIC_ALREADY_EXISTS"):
            c.create_topic("orders")

        def stalls():
            c.migration.wait("SYNC_KRAFT_TO_ZK", TIMEOUT_S)
            return not twins.happens(c.migration.wait, "DUAL_WRITE", NEVER_S)

        for change in (twins.set_subscription, twins.set_acl):
            change(c, True)
            c.restart()
            assert stalls()
            change(c, False)
            c.migration.wait("DUAL_WRITE", TIMEOUT_S)

        m.zookeeper.stop()
        c.create_topic("later")
        assert not knows(m, "later", NEVER_S)
        m.zookeeper.start()
        assert knows(m, "later")

        twins.fail_over_without_zookeeper(m, lambda: (c.delete_topic("orders"), c.create_topic("orders")))
        c.migration.wait("DUAL_WRITE", TIMEOUT_S)
        assert "CreateTopic orders" in m.zk_diff(timeout_s=NEVER_S)
        twins.fail_over(c)
        twins.fail_over_without_zookeeper(m, lambda: c.create_partitions("witness", 2))
        assert stalls()
