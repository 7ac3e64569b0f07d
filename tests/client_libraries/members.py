"""Consumer group members for tests: a real client that polls in a thread, and a helper that sends raw requests."""

import queue
import threading
from concurrent.futures import Future, ThreadPoolExecutor

from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_groups_request import DescribeGroupsRequestData
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.heartbeat_request import HeartbeatRequestData
from pykraft.protocol.messages.join_group_request import JoinGroupRequestData, JoinGroupRequestProtocol
from pykraft.protocol.messages.leave_group_request import LeaveGroupRequestData
from pykraft.protocol.messages.offset_commit_request import (
    OffsetCommitRequestData,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from pykraft.protocol.messages.offset_fetch_request import OffsetFetchRequestData
from pykraft.protocol.messages.sync_group_request import SyncGroupRequestAssignment, SyncGroupRequestData
from tests.client_libraries.targets import DEADLINE_S, POLL_S
from tests.support.waiting import eventually, until

SESSION_MS = 60_000
HEARTBEAT_MS = 100
POLL_MS = 20


class Consumer:
    """A consumer of any of the three clients. `values` and `partitions` are what it has received and been assigned."""

    def __init__(self, clients, kind, group, topic, *, instance_id=None, **confluent):
        self.values, self.partitions = [], set()
        self._kind, self._topic, self._calls, self._is_closed = kind, topic, queue.SimpleQueue(), False
        if kind == "confluent":
            conf = {"group.id": group, "enable.auto.commit": False}
            if confluent.get("group_protocol") != "consumer":
                conf |= {"heartbeat.interval.ms": HEARTBEAT_MS, "session.timeout.ms": SESSION_MS}
            conf |= {key.replace("_", "."): confluent[key] for key in confluent}
            self._client = clients.confluent_consumer(
                conf | ({"group.instance.id": instance_id} if instance_id else {})
            )
            self._client.subscribe([topic])
        else:
            self._client = getattr(clients, f"{kind}_consumer")(
                topic,
                group_id=group,
                group_instance_id=instance_id,
                enable_auto_commit=False,
                heartbeat_interval_ms=HEARTBEAT_MS,
                session_timeout_ms=SESSION_MS,
            )
        self._pool = ThreadPoolExecutor(1)
        self._polling = self._pool.submit(self._poll_until_closed)

    def commit(self):
        done = Future()
        self._calls.put(done)
        done.result(DEADLINE_S)

    def close(self):
        """Close the client, and raise the error that ended its polling."""
        if not self._is_closed:
            self._is_closed = True
            self._pool.shutdown()
            self._client.stop() if self._kind == "aiokafka" else self._client.close()
            self._polling.result()

    def _poll_until_closed(self):
        if self._kind == "kafka_python":
            # It assigns nothing if the topic's metadata arrives during its join, and discards a join that ends between
            # two polls.
            self._client.partitions_for_topic(self._topic)
            self._client._coordinator.ensure_active_group(DEADLINE_S * 1000)
        while not self._is_closed:
            self.values += self._poll()
            self.partitions = {each.partition for each in self._client.assignment()}
            if not self._calls.empty():
                self._client.commit(**({"asynchronous": False} if self._kind == "confluent" else {}))
                self._calls.get().set_result(None)

    def _poll(self):
        if self._kind == "confluent":
            return [each.value() for each in self._client.consume(100, POLL_MS / 1000) if not each.error()]
        poll = self._client.getmany if self._kind == "aiokafka" else self._client.poll
        return [each.value for records in poll(timeout_ms=POLL_MS).values() for each in records]


class RawGroup:
    """Sends single requests to the coordinator of a group."""

    def __init__(self, target, group_id):
        self.id, self._target = group_id, target
        self.find_coordinator()

    def find_coordinator(self):
        """Wait until a healthy broker serves the group."""

        def is_served():
            request = FindCoordinatorRequestData(key=self.id)
            self.coordinator = self._target.send(self._target.healthy_ids[0], request, 3).node_id
            return self.coordinator in self._target.healthy_ids and not self.describe().error_code

        until(is_served, f"a coordinator of {self.id}", deadline_s=DEADLINE_S, poll_s=POLL_S)

    def send(self, request, version):
        return self._target.send(self.coordinator, request, version)

    def describe(self):
        return self.send(DescribeGroupsRequestData([self.id]), 5).groups[0]

    def wait_state(self, state, members):
        """Wait until the group has a state and a number of members, and return its description."""

        def described():
            group = self.describe()
            assert (group.group_state, len(group.members)) == (state, members), group
            return group

        return eventually(described, poll_s=POLL_S)

    def join(self, member_id="", version=3, protocols=("range",), **fields):
        fields = {"session_timeout_ms": SESSION_MS, "rebalance_timeout_ms": SESSION_MS, "protocol_type": "raw"} | fields
        offered = [JoinGroupRequestProtocol(each, each.encode()) for each in protocols]
        fields.setdefault("group_id", self.id)
        return self.send(JoinGroupRequestData(member_id=member_id, protocols=offered, **fields), version)

    def sync(self, joined, assignments=None, version=3, **fields):
        given = [SyncGroupRequestAssignment(*each) for each in (assignments or {}).items()]
        request = SyncGroupRequestData(self.id, joined.generation_id, joined.member_id, assignments=given, **fields)
        return self.send(request, version)

    def join_alone(self, **fields):
        """Make a stable group of one member, and return its JoinGroup response."""
        joined = self.join(**fields)
        assert self.sync(joined, {joined.member_id: b"all"}).assignment == b"all"
        return joined

    def heartbeat(self, member_id, generation, instance_id=None):
        return ErrorCode(self.send(HeartbeatRequestData(self.id, generation, member_id, instance_id), 4).error_code)

    def leave(self, member_id):
        return ErrorCode(self.send(LeaveGroupRequestData(self.id, member_id), 2).error_code)

    def commit(self, topic, offset, *, member_id="", generation=-1, partition=0, metadata="", version=8):
        entry = OffsetCommitRequestPartition(partition, offset, committed_metadata=metadata)
        topics = [OffsetCommitRequestTopic(name=topic, partitions=[entry])]
        response = self.send(OffsetCommitRequestData(self.id, generation, member_id, topics=topics), version)
        return ErrorCode(response.topics[0].partitions[0].error_code)

    def offsets(self):
        """Return the committed offsets by (topic, partition)."""
        response = self.send(OffsetFetchRequestData(self.id, topics=None), 7)
        assert not response.error_code, response
        return {
            (topic.name, each.partition_index): each.committed_offset
            for topic in response.topics
            for each in topic.partitions
        }


def in_background(call):
    """Run `call` in a thread and return its future, for requests that block until other members join."""
    future = Future()

    def run():
        try:
            future.set_result(call())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future
