"""The large-cluster benchmark builds a cluster of the stated size, and reports missed goals."""

from collections import Counter
from random import Random

import pytest

from pykraft.client.zk_reader import read_contents
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.core.migration.zk_records import other_records, topic_records
from pykraft.protocol.api import ApiKey
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.core.migration.migrating_controller import make
from tools.benchmarks import large, large_tree
from tools.benchmarks.compare import Figure
from tools.benchmarks.large_cluster import ReceivedMetadata

SMALL = large_tree.Size("small", brokers=12, topics=4, acls=15, users=2, kafka_heap_mb=0)


async def test_the_generated_znode_tree_yields_the_expected_number_of_records():
    server = FakeZooKeeper()
    make(server, {path: data.decode() or None for path, data in large_tree.nodes(SMALL)})
    contents = await read_contents(server.connect(), PlainPasswords(), strict=True)
    entities = [topic_records(*each) for each in contents.topics.items()] + other_records(contents, Random(0))
    assert Counter(type(record.message).__name__ for records in entities for record in records) == {
        "TopicRecord": 4,
        "PartitionRecord": 12,
        "ConfigRecord": 12,
        "AccessControlEntryRecord": 15,
        "UserScramCredentialRecord": 2,
        "ClientQuotaRecord": 2,
        "ProducerIdsRecord": 1,
    }


@pytest.mark.parametrize("last", [ApiKey.UPDATE_METADATA, ApiKey.LEADER_AND_ISR])
def test_the_benchmark_counts_a_broker_as_up_to_date_only_once_it_has_received_every_topic(last):
    broker_id, hosted = large_tree.hosted_topics(SMALL).most_common(1)[0]
    received, name = ReceivedMetadata(SMALL), large_tree.topic_name(0).encode()
    for key, count in (ApiKey.UPDATE_METADATA, SMALL.topics), (ApiKey.LEADER_AND_ISR, hosted):
        received.tap(broker_id, 0, key, name * (count - (key is last)))
    assert not received.is_whole(broker_id)
    received.tap(broker_id, 0, last, name)
    assert received.is_whole(broker_id)


@pytest.mark.parametrize(
    ("row", "times", "is_good"),
    [
        ("the copy", 12, True),
        ("the copy", 13, False),
        ("failover until all brokers have metadata", 120, True),
        ("failover until all brokers have metadata", 130, False),
    ],
)
def test_the_scaling_check_limits_cpu_growth_per_broker_for_a_failover_and_in_total_for_the_copy(row, times, is_good):
    tenth, whole = map(large.Results, large_tree.SIZES.values())
    for results, cost in (tenth, 1), (whole, times):
        results.processor[row] = Figure(row, "ms", values={"pykraft": [cost]})
    assert large._growth(tenth, whole)[0].good == is_good
