"""Starts the Kafka and pykraft clusters to compare. Each has a controller and two brokers; broker 1 gets requests."""

import select
from contextlib import contextmanager
from itertools import count

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.common.address import HostPort
from pykraft.conformance.endpoint.messages import message
from pykraft.conformance.endpoint.outcomes import WAITS
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.lab.cluster import Lab
from pykraft.lab.configs import KRAFT_AUTHORIZER
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.readiness import STARTED
from pykraft.protocol.api import ApiKey
from pykraft.protocol.frame import decode_response
from pykraft.testing import cluster
from pykraft.transport import BlockingConnection
from tests.support.waiting import until

CLUSTER_ID = "d2lyZS1jbHVzdGVyLWlkcw"
CONTROLLER_ID = 3000
DEADLINE_S = 120
MARKER = "marker"
"""A client id whose quota is changed and read back to detect that a broker has applied the latest metadata."""
UNUSED_GROUPS = "d", "e", "f"
"""One group id for each partition of `__consumer_offsets` that broker 1 leads."""
SETTINGS = {
    "authorizer.class.name": KRAFT_AUTHORIZER,
    "allow.everyone.if.no.acl.found": "true",
    "auto.create.topics.enable": "false",
    "auto.leader.rebalance.enable": "false",
    "broker.heartbeat.interval.ms": "2000",
    "broker.session.timeout.ms": "600000",
    "group.initial.rebalance.delay.ms": "0",
    "group.max.size": "2",
    "log.retention.ms": "-1",
    "log.roll.ms": str(2**62),
    "metadata.max.idle.interval.ms": "0",
    "offsets.topic.num.partitions": "4",
    "offsets.topic.replication.factor": "1",
    "replica.lag.time.max.ms": "30000",
}
CLOSED, SILENT = "the connection is closed", "there is no response"


class Connection:
    """A connection that is opened again after the broker has closed it."""

    def __init__(self, address):
        self._address, self._open = address, None

    def close(self):
        if self._open is not None:
            self._open.close()
        self._open = None

    def send(self, request, version):
        if self._open is None:
            self._open = BlockingConnection(*HostPort.parse(self._address), "wire", DEADLINE_S)
        self._request, self._sent = request, (request.API_KEY, version)
        self._open.send(request, version)

    @property
    def is_readable(self):
        return bool(select.select([self._open._socket], [], [], 0)[0])

    def receive(self):
        try:
            return decode_response(self._open.receive(), *self._sent).body
        except ConnectionError:
            self.close()
            return CLOSED
        except TimeoutError as error:
            self.close()
            error.add_note(f"There is no response to {self._request}.")
            raise

    def exchange(self, request, version):
        """Send a request and return its response, or CLOSED if the broker disconnects.

        For a Produce with acks=0, return SILENT once the broker has handled it.
        """
        self.send(request, version)
        if getattr(request, "acks", None) != 0:
            return self.receive()
        try:
            return CLOSED if self.exchange(message(ApiKey.API_VERSIONS), 0) is CLOSED else SILENT
        except ConnectionError:
            self.close()
            return CLOSED


class Side:
    """A test client for broker 1 of one of the two compared clusters, Kafka or pykraft.

    A JoinGroup that waits for another member gets its own connection.
    """

    state = None
    """The injected failure that keeps partitions from committing writes, or None while the cluster is healthy."""

    def __init__(self, address, *, is_kafka):
        self.address, self.is_kafka = address, is_kafka
        self._connection, self._waiting, self._markers = Connection(address), {}, count(1)
        self.versions = {
            ApiKey(each.api_key): range(each.min_version, each.max_version + 1)
            for each in self.exchange(message(ApiKey.API_VERSIONS), 0).api_keys
        }

    def close(self):
        for each in (self._connection, *self._waiting.values()):
            each.close()

    def exchange(self, request, version):
        return self._connection.exchange(request, version)

    def replicas(self, leader):
        """Return the replica assignment for a new partition whose leader is to be the broker `leader`."""
        return [leader]

    def assignments(self, leaders):
        return [{"partition_index": index, "broker_ids": self.replicas(each)} for index, each in enumerate(leaders)]

    def create_topic(self, name, leaders, configs=()):
        topic = {"name": name, "num_partitions": -1, "replication_factor": -1, "assignments": self.assignments(leaders)}
        topic["configs"] = [{"name": key, "value": value} for key, value in dict(configs).items()]
        [result] = self.exchange(message(ApiKey.CREATE_TOPICS, topics=[topic], timeout_ms=60_000), 7).topics
        assert not result.error_code, result
        self.settle()

    def describe(self, group_id):
        return self.exchange(message(ApiKey.DESCRIBE_GROUPS, groups=[group_id]), 5).groups[0]

    def begin_join(self, request, version):
        """Send a JoinGroup, and return its response, or WAITS once the group shows that it waits for other members."""

        def state():
            group = self.describe(request.group_id)
            return group.group_state, {each.member_id for each in group.members}

        def is_waiting():
            now = state()
            return now != before and now[0] == "PreparingRebalance"

        before, connection = state(), Connection(self.address)
        connection.send(request, version)
        until(lambda: connection.is_readable or is_waiting(), "the join", deadline_s=DEADLINE_S, poll_s=0.002)
        if not connection.is_readable:
            self._waiting[request.group_id] = connection
            return WAITS
        try:
            return connection.receive()
        finally:
            connection.close()

    def end_join(self, group_id):
        """Wait for the response to the group's pending JoinGroup, and return it."""
        connection = self._waiting.pop(group_id)
        try:
            return connection.receive()
        finally:
            connection.close()

    def abandon_episode(self):
        while self._waiting:
            self._waiting.popitem()[1].close()

    def settle(self):
        """On Kafka, wait until the broker has applied all metadata changes, as it can expose a partly applied one."""
        if not self.is_kafka:
            return
        entity, wanted = {"entity_type": "client-id", "entity_name": MARKER}, None
        query = message(ApiKey.DESCRIBE_CLIENT_QUOTAS, components=[{"entity_type": "client-id", "match": MARKER}])

        def has_seen_two_markers():
            nonlocal wanted
            change = {"entity": [entity], "ops": [{"key": "producer_byte_rate", "value": next(self._markers)}]}
            self.exchange(message(ApiKey.ALTER_CLIENT_QUOTAS, entries=[change]), 1)
            seen = [value.value for each in self.exchange(query, 1).entries for value in each.values]
            if seen and seen[0] >= (wanted or first):
                if wanted is not None:
                    return True
                wanted = seen[0] + 1
            return False

        first = next(self._markers)
        until(has_seen_two_markers, "the broker's metadata", deadline_s=DEADLINE_S, poll_s=0.001)

    def wait_stored(self):
        """Wait for the coordinator's writes: Kafka 4 may respond to a JoinGroup before it has stored the new group."""
        self.exchange(message(ApiKey.DELETE_GROUPS, groups_names=list(UNUSED_GROUPS)), 2)

    def prepare(self):
        """Create `__consumer_offsets`, and wait until broker 1 can assign producer ids and coordinate groups.

        Broker 1 leads three of the topic's partitions, and broker 2 the fourth.
        """
        self.create_topic("__consumer_offsets", [1, 1, 1, 2], {"cleanup.policy": "compact"})
        first_id = message(ApiKey.INIT_PRODUCER_ID, transactional_id=None)
        until(lambda: not self.exchange(first_id, 0).error_code, "a block of producer ids", deadline_s=DEADLINE_S)
        for group_id in UNUSED_GROUPS:
            until(lambda name=group_id: not self.describe(name).error_code, "a coordinator", deadline_s=DEADLINE_S)


@contextmanager
def _side(address, *, is_kafka):
    side = Side(address, is_kafka=is_kafka)
    try:
        side.prepare()
        yield side
    finally:
        side.close()


def pykraft_cluster(brokers, release, settings):
    overrides = {key.replace(".", "_"): value for key, value in (SETTINGS | dict(settings)).items()}
    return cluster(brokers, release=release, cluster_id=CLUSTER_ID, **overrides)


@contextmanager
def pykraft_side(release, settings=()):
    with pykraft_cluster(2, release, settings) as c, _side(c.broker(1).address, is_kafka=False) as side:
        yield side


@contextmanager
def kafka_cluster(directory, brokers, release, settings):
    """Start a Kafka cluster. Yield its broker nodes, and an unstarted simulated broker with the next broker id."""
    port, nodes = free_port(), []
    extra = SETTINGS | dict(settings) | {"super.users": None, "controller.quorum.append.linger.ms": 0}
    with Lab(directory, release) as lab:
        voters = f"{CONTROLLER_ID}@{HOST}:{port}"
        lab.kraft_controller(CONTROLLER_ID, CLUSTER_ID, voters=voters, port=port, extra=extra, wait=False)
        for broker_id in range(1, brokers + 1):
            (data := directory / f"broker-{broker_id}/data").mkdir(parents=True)
            write_meta_properties(data, MetaProperties(CLUSTER_ID, broker_id))
            nodes.append(lab.kraft_broker(broker_id, CLUSTER_ID, voters, extra=extra, wait=False))
        for node in nodes:
            node.process.wait_log(STARTED, 2 * DEADLINE_S)
        yield nodes, SimulatedBroker(brokers + 1, CLUSTER_ID, (HOST, port), release=release, heartbeat_interval_s=2)


@contextmanager
def kafka_side(directory, release, settings=()):
    """Start the Kafka cluster and yield its `Side`. Broker 2 gets no requests, so it is simulated to save a JVM."""
    with kafka_cluster(directory, 1, release, settings) as ([node], second), running([second]):
        second.wait_unfenced(DEADLINE_S)
        with _side(node.address, is_kafka=True) as side:
            yield side
