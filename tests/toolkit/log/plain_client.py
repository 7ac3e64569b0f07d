"""A minimal client for pykraft and Kafka brokers, with no metadata cache and no implicit retries."""

from functools import partial

from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_reassignments_request as reassignments
from pykraft.protocol.messages import create_topics_request as topics
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.transport import BlockingConnection
from tests.client_libraries.raw_records import batch, fetch_request, produce_request, values
from tests.support import waiting

DEADLINE_S = 120
STEADY_QUORUM = {"controller_quorum_election_timeout_ms": 1000, "controller_quorum_fetch_timeout_ms": 3000}
"""Longer quorum timeouts, because the test defaults cause unwanted elections on a loaded machine."""
until = partial(waiting.until, deadline_s=DEADLINE_S, retried=(OSError,))
"""A wait during which a node may be unreachable."""


class PlainClient:
    """A minimal Kafka client that uses only partition 0 of each topic. `ports` maps broker ids to local ports."""

    def __init__(self, ports, timeout_s=30):
        self.ports, self.timeout_s = ports, timeout_s

    def send(self, via, request, version):
        with BlockingConnection("127.0.0.1", self.ports[via], "test", self.timeout_s) as connection:
            return connection.ask(request, version, response_class(request.API_KEY))

    def metadata(self, via, topic):
        request = MetadataRequestData([MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
        return self.send(via, request, 9)

    def state(self, via, topic):
        return next(iter(self.metadata(via, topic).topics[0].partitions), None)

    def wait_state(self, via, topic, holds, what):
        return until(lambda: (state := self.state(via, topic)) and holds(state) and state, f"{topic}: {what}")

    def wait_brokers(self, via, count):
        until(lambda: len(self.metadata(via, "any").brokers) == count, f"{count} brokers")

    def create(self, via, topic, replicas, min_isr=1, configs=None):
        new = topics.CreatableTopic(topic, -1, -1, [topics.CreatableReplicaAssignment(0, replicas)])
        configs = {"min.insync.replicas": min_isr, **(configs or {})}
        new.configs = [topics.CreatableTopicConfig(key, str(value)) for key, value in configs.items()]
        request = topics.CreateTopicsRequestData(topics=[new], timeout_ms=30_000)
        done = ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS
        until(lambda: self.send(via, request, 5).topics[0].error_code in done, f"{topic} is created")

    def reassign(self, via, topic, replicas):
        wanted = reassignments.ReassignableTopic(topic, [reassignments.ReassignablePartition(0, replicas)])
        request = reassignments.AlterPartitionReassignmentsRequestData(topics=[wanted])
        until(lambda: not self.send(via, request, 0).error_code, f"{topic} is reassigned")

    def elect(self, via, topic, *, is_unclean=False):
        self.send(via, ElectLeadersRequestData(int(is_unclean), [TopicPartitions(topic, [0])]), 2)

    def try_write(self, via, topic, value, timeout_ms=5000):
        """Write the first batch of a new idempotent producer with acks=all. Return whether it was acknowledged."""
        state = self.state(via, topic)
        if state is None or state.leader_id < 0:
            return False
        producer = self.send(state.leader_id, InitProducerIdRequestData(None, 60_000), 1)
        if producer.error_code:
            return False
        request = produce_request(topic, batch(value, producer=(producer.producer_id, 0, 0)), timeout_ms=timeout_ms)
        return not self.send(state.leader_id, request, 9).responses[0].partition_responses[0].error_code

    def write(self, via, topic, value):
        until(lambda: self.try_write(via, topic, value), f"{topic} acknowledges {value}")

    def read(self, via, topic):
        """Fetch `topic` from its leader, looked up through the broker `via`, and return the set of committed values."""

        def fetched():
            state = self.state(via, topic)
            if state is None or state.leader_id < 0:
                return None
            found = self.send(state.leader_id, fetch_request(topic), 12).responses[0].partitions[0]
            return not found.error_code and found

        return set(values(until(fetched, f"{topic} is read")))
