"""A transactional producer that sends each request itself, and repeats it as long as the protocol allows.

The libraries cannot judge a cluster whose coordinators move several times a second. In librdkafka 2.16,
`send_offsets_to_transaction` never returns once Metadata has left out the group's coordinator during its restart, and
kafka-python can fail to repeat an AddPartitionsToTxn that has got NOT_COORDINATOR.
"""

from collections import Counter
from contextlib import suppress
from itertools import cycle

from pykraft.common.address import HostPort
from pykraft.protocol.api import response_class
from pykraft.protocol.messages import txn_offset_commit_request as commits
from pykraft.protocol.messages.add_offsets_to_txn_request import AddOffsetsToTxnRequestData
from pykraft.protocol.messages.add_partitions_to_txn_request import (
    AddPartitionsToTxnRequestData,
    AddPartitionsToTxnTopic,
)
from pykraft.protocol.messages.end_txn_request import EndTxnRequestData
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.protocol.messages.produce_request import PartitionProduceData, ProduceRequestData, TopicProduceData
from pykraft.transport import BlockingConnection, FrameError
from tests.client_libraries.raw_records import keyed_batch
from tests.support.waiting import until
from tests.testing.migration.tool_stories import error_names
from tests.testing.migration.twins import TIMEOUT_S

ID = "payer"
REQUEST_S = 10
GROUP, TRANSACTION = 0, 1
RETRIABLE = {
    "CONCURRENT_TRANSACTIONS",
    "COORDINATOR_LOAD_IN_PROGRESS",
    "COORDINATOR_NOT_AVAILABLE",
    "NETWORK_EXCEPTION",
    "NOT_COORDINATOR",
    "NOT_ENOUGH_REPLICAS",
    "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
    "NOT_LEADER_OR_FOLLOWER",
    "REQUEST_TIMED_OUT",
    "UNKNOWN_TOPIC_OR_PARTITION",
}


class FatalError(Exception):
    """A broker has responded with an error that no retry can cure. The argument is its name."""


def ask(address, request, version):
    with BlockingConnection(*address, ID, REQUEST_S) as connection:
        return connection.ask(request, version, response_class(request.API_KEY))


class Payer:
    """A new one fences the earlier one, and ends its transaction. The methods raise FatalError."""

    def __init__(self, servers):
        self._servers, self._sequences = cycle(map(HostPort.parse, servers.split(","))), Counter()
        response = self._to_coordinator(InitProducerIdRequestData(ID, 900_000), 4)
        self._own = {"producer_id": response.producer_id, "producer_epoch": response.producer_epoch}

    def write(self, topic, index, value):
        """Add a record to the transaction."""
        own = {f"v3_and_below_{name}": each for name, each in {**self._own, "transactional_id": ID}.items()}
        topics = [AddPartitionsToTxnTopic(topic, [index])]
        self._to_coordinator(AddPartitionsToTxnRequestData(**own, v3_and_below_topics=topics), 3)
        producer = *self._own.values(), self._sequences[topic, index]
        batch = keyed_batch([(None, value, None, [])], producer=producer, is_transactional=True)
        data = TopicProduceData(topic, partition_data=[PartitionProduceData(index, batch)])
        self._send(lambda: self._leader(topic, index), ProduceRequestData(ID, -1, 500 * REQUEST_S, [data]), 9)
        self._sequences[topic, index] += 1

    def commit_offset(self, group, topic, index, offset):
        """Add a group's offset to the transaction."""
        own = {"transactional_id": ID, "group_id": group, **self._own}
        self._to_coordinator(AddOffsetsToTxnRequestData(**own), 3)
        partitions = [commits.TxnOffsetCommitRequestPartition(index, offset)]
        topics = [commits.TxnOffsetCommitRequestTopic(name=topic, partitions=partitions)]
        self._send(lambda: self._coordinator(group, GROUP), commits.TxnOffsetCommitRequestData(**own, topics=topics), 3)

    def end(self, *, commits):
        self._to_coordinator(EndTxnRequestData(transactional_id=ID, committed=commits, **self._own), 3)

    def _to_coordinator(self, request, version):
        return self._send(lambda: self._coordinator(ID, TRANSACTION), request, version)

    def _send(self, find, request, version):
        def attempt():
            with suppress(OSError, FrameError):
                if (address := find()) is not None:
                    errors = {*error_names(response := ask(address, request, version))}
                    if errors - RETRIABLE:
                        raise FatalError(min(errors - RETRIABLE))
                    return None if errors else response
            return None

        return until(attempt, f"{type(request).__name__} succeeds", deadline_s=TIMEOUT_S, poll_s=0.02)

    def _coordinator(self, key, key_type):
        found = ask(next(self._servers), FindCoordinatorRequestData(key=key, key_type=key_type), 3)
        return None if found.error_code else (found.host, found.port)

    def _leader(self, topic, index):
        request = MetadataRequestData([MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
        found = ask(next(self._servers), request, 12)
        leaders = [each.leader_id for each in found.topics[0].partitions if each.partition_index == index]
        return next(((each.host, each.port) for each in found.brokers if each.node_id in leaders), None)
