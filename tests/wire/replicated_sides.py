"""Replicated Kafka and pykraft clusters whose partitions can be prevented from committing writes.

Each partition has replicas on brokers 1, 2 and 3. Broker 3 has shut down, so the ISR is 1 and 2. In the state FROZEN,
broker 2 is paused but stays in the ISR. In the state TOO_FEW, min.insync.replicas is 3.
"""

import time
from contextlib import closing, contextmanager
from functools import partial

from pykraft.broker.broker import running
from pykraft.broker.storage.record_batch import encode_batch
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey
from tests.support.waiting import until
from tests.wire.sides import DEADLINE_S, UNUSED_GROUPS, Side, kafka_cluster, message, pykraft_cluster

K = ApiKey
FROZEN, TOO_FEW = "a frozen follower", "too few replicas"
PROBE = "probe"
WATCHED = message(K.METADATA, topics=[{"name": each} for each in (PROBE, "__consumer_offsets", "__transaction_state")])
SETTINGS = {"replica.lag.time.max.ms": "600000", "replica.fetch.wait.max.ms": "100"}


class ReplicatedSide(Side):
    """A test client that can stop a replicated cluster's partitions from committing writes.

    While `state` is set, the client asserts after each request that the cluster is still in that state. `freeze`,
    `raise_minimum` and `heal` each end by sending a request, so that they can be recorded and replayed as steps.
    """

    def __init__(self, address, pause, resume, *, is_kafka):
        super().__init__(address, is_kafka=is_kafka)
        self._pause, self._resume = pause, resume

    def replicas(self, leader):
        return [leader, 3 - leader, 3]

    def prepare(self):
        super().prepare()
        self.create_topic(PROBE, [1])

    def exchange(self, request, version):
        response = super().exchange(request, version)
        if self.state is not None:
            self._assert_state()
        return response

    def _assert_state(self):
        for topic in super().exchange(WATCHED, 9).topics:
            assert all({*each.isr_nodes} == {1, 2} and not each.leader_epoch for each in topic.partitions), topic
        if self.state == TOO_FEW:
            assert self._probe(acks=-1).error_code == 19  # NOT_ENOUGH_REPLICAS
        else:
            latest = message(K.LIST_OFFSETS, replica_id=-1, topics=[{"name": PROBE, "partitions": [{"timestamp": -1}]}])
            assert super().exchange(latest, 5).topics[0].partitions[0].offset == self._uncommitted

    def _probe(self, acks):
        batch = encode_batch([(None, b"")], int(time.time() * 1000))
        data = [{"name": PROBE, "partition_data": [{"records": batch}]}]
        request = message(K.PRODUCE, acks=acks, timeout_ms=60_000, topic_data=data)
        return super().exchange(request, 9).responses[0].partition_responses[0]

    def wait_replicated(self):
        """Wait until the follower has all that the group coordinators have written."""
        for group_id in UNUSED_GROUPS:
            commit = message(K.OFFSET_COMMIT, group_id=group_id, topics=[{"name": PROBE, "partitions": [{}]}])
            until(lambda sent=commit: not error_names(self.exchange(sent, 8)), "a commit", deadline_s=DEADLINE_S)

    def wait_stored(self):
        if self.state is None:  # These groups never exist, so nothing is written.
            self.exchange(message(K.DELETE_GROUPS, groups_names=["h", "i", "j"]), 2)

    def freeze(self, request, version):
        self.wait_replicated()
        assert not self._probe(acks=-1).error_code
        self._pause()
        self.state, self._uncommitted = FROZEN, self._probe(acks=1).base_offset
        return self.exchange(request, version)

    def raise_minimum(self, request, version):
        self.wait_replicated()
        self._set_minimum(3)
        self.state = TOO_FEW
        return self.exchange(request, version)

    def heal(self, request, version):
        state, self.state = self.state, None
        if state == FROZEN:
            self._resume()
        elif state == TOO_FEW:
            self._set_minimum(1)
        self.wait_replicated()
        return self.exchange(request, version)

    def abandon_episode(self):
        super().abandon_episode()
        self.heal(WATCHED, 9)

    def _set_minimum(self, count):
        configs = [{"name": "min.insync.replicas", "value": str(count)}]
        topics = self.exchange(message(K.METADATA, topics=None), 9).topics
        resources = [{"resource_type": 2, "resource_name": each.name, "configs": configs} for each in topics]
        assert not error_names(self.exchange(message(K.INCREMENTAL_ALTER_CONFIGS, resources=resources), 1))
        self.settle()


@contextmanager
def pykraft_side(release, settings):
    with pykraft_cluster(3, release, SETTINGS | settings) as c:
        c.broker(3).shut_down()
        pause = partial(c.inject, "freeze", broker=2)
        with closing(ReplicatedSide(c.broker(1).address, pause, c.end_faults, is_kafka=False)) as side:
            side.prepare()
            yield side


@contextmanager
def kafka_side(directory, release, settings):
    with kafka_cluster(directory, 2, release, SETTINGS | settings) as ((first, second), third):
        with running([third]):
            third.wait_unfenced(DEADLINE_S)
            third.shut_down()
        with closing(ReplicatedSide(first.address, second.process.pause, second.process.resume, is_kafka=True)) as side:
            side.prepare()
            yield side
