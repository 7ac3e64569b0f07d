"""Regression tests for replication bugs that the simulator finds with only a few seeds."""

from pykraft.broker.replication.partition_read import Fetcher
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.simulator.replication.clients import Producers
from pykraft.simulator.replication.cluster import FaultyCluster, brokers_config
from pykraft.simulator.replication.controller import TOPIC
from pykraft.simulator.replication.world import World


def test_a_follower_gets_the_high_watermark_again_after_it_has_diverged():
    cluster = FaultyCluster(World(1), "3.9.1", brokers_config("3.9.1", 10_000), 1, lambda index: None)
    cluster.start({})
    Producers(cluster, 0).write()
    cluster.recover("the batch is not committed", cluster.have_committed_all)
    for each in cluster.brokers.values():
        each.is_paused = True
        each.wake()
    leader, replica = cluster.leader(0)
    leader._sessions._slots, end_offset, responses = 100, replica.log.end_offset, []

    def fetch(offset, session_id, session_epoch):
        topic = FetchTopic("", leader.replicas.topic_ids[TOPIC], [FetchPartition(0, 0, offset, 0, 0, 1000)])
        request = FetchRequestData(session_id=session_id, session_epoch=session_epoch, topics=[topic])
        leader.serve(request, Fetcher(leader.fetch_version, next(iter(replica.followers))), responses.append)
        return [each for topic in responses[-1].responses for each in topic.partitions]

    assert fetch(end_offset + 1, 0, 0)[0].diverging_epoch.end_offset == end_offset
    assert responses[0].session_id
    assert [each.high_watermark for each in fetch(end_offset, responses[0].session_id, 1)] == [end_offset]
