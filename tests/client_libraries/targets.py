"""The two clusters that the cases run on, pykraft's and Apache Kafka's, behind one interface."""

from contextlib import ExitStack, contextmanager
from itertools import count

from pykraft.common.address import HostPort
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.errors import PykraftError
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.configs import KRAFT_AUTHORIZER
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.readiness import STARTED
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.testing import cluster
from pykraft.transport import BlockingConnection
from tests.support.relays import relay
from tests.support.waiting import eventually, until

KAFKA_VERSION = "3.9.1"
CONTROLLER_ID = 3000
RACKS = {1: "a", 2: "b", 3: "c"}
DEADLINE_S = 60
POLL_S = 0.01

SETTINGS = {
    "authorizer.class.name": KRAFT_AUTHORIZER,
    "super.users": "User:ANONYMOUS",
    "offsets.topic.num.partitions": 4,
    "offsets.topic.replication.factor": 3,
    "group.initial.rebalance.delay.ms": 0,
    "group.min.session.timeout.ms": 500,
    "broker.session.timeout.ms": 9000,
    "replica.lag.time.max.ms": 30_000,
}
"""Settings for both pykraft's and Kafka's cluster. Kafka's default timeouts keep leaders and ISRs stable on a slow
machine.
"""
AT_KAFKAS_DEFAULTS = (
    "allow.everyone.if.no.acl.found",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
)
"""Settings that must keep Kafka's defaults, which `Lab` would otherwise override."""

_topic_numbers = count(1)


def fault_settings(is_kafka):
    """Return short timeouts for fault tests. Kafka gets longer ones than pykraft, because JVMs pause for longer."""
    return {
        "broker.session.timeout.ms": 3000,
        "broker.heartbeat.interval.ms": 250 if is_kafka else 100,
        "replica.lag.time.max.ms": 3000 if is_kafka else 1000,
        "replica.fetch.wait.max.ms": 200,
        "auto.leader.rebalance.enable": False,
    }


class Broker:
    """A broker of the cluster under test. It counts as healthy while it runs and reaches the controller."""

    def __init__(self, broker):
        self._broker = broker
        self.address = broker.address
        self.is_running, self.is_cut_off = True, False

    def kill(self):
        self.is_running = False
        self._broker.kill()

    def shut_down(self):
        self.is_running = False
        self._broker.shut_down(DEADLINE_S)

    def start(self):
        self._broker.start()
        self._broker.wait_unfenced(DEADLINE_S)
        self.is_running = True

    def pause_replication(self):
        self._broker.pause_replication()

    def resume_replication(self):
        self._broker.resume_replication()

    def cut_off(self):
        self.is_cut_off = True
        self._broker.cut_off()

    def reconnect(self):
        self._broker.reconnect()
        self.is_cut_off = False


class KafkaBroker:
    """Wraps a real Kafka broker in the fault injection interface of a pykraft broker.

    `paused` and `cut` are sets of broker ids. TCP proxies block replication for those in `paused`, and the controller
    connection for those in `cut`.
    """

    def __init__(self, broker_id, node, paused, cut):
        self._id, self._node, self._paused, self._cut = broker_id, node, paused, cut
        self.address = node.address
        self.kill, self.shut_down, self.start = node.kill, node.stop, node.process.start

    def wait_unfenced(self, timeout_s):
        self._node.process.wait_log(STARTED, timeout_s)

    def pause_replication(self):
        self._paused.add(self._id)

    def resume_replication(self):
        self._paused.discard(self._id)

    def cut_off(self):
        self._cut.add(self._id)

    def reconnect(self):
        self._cut.discard(self._id)


class Target:
    """The three-broker cluster under test. `handle` is pykraft's `Cluster`, or None for Apache Kafka."""

    def __init__(self, cluster_id, brokers, handle=None):
        self.cluster_id, self.handle, self.is_kafka = cluster_id, handle, handle is None
        self._brokers = {broker_id: Broker(broker) for broker_id, broker in brokers.items()}
        self.broker_ids = list(brokers)
        self.bootstrap_servers = ",".join(each.address for each in self._brokers.values())

    def broker(self, broker_id):
        return self._brokers[broker_id]

    @property
    def healthy_ids(self):
        return [key for key, each in self._brokers.items() if each.is_running and not each.is_cut_off]

    def send(self, broker_id, request, version):
        """Send one request to a broker and return the response."""
        with BlockingConnection(*HostPort.parse(self.broker(broker_id).address), "case", DEADLINE_S) as connection:
            return connection.ask(request, version, response_class(request.API_KEY))

    def partition(self, topic, n=0, *, via=None):
        """Return a partition as the Metadata response of broker `via` has it, or None if that lacks the partition."""
        request = MetadataRequestData(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
        response = self.send(self.healthy_ids[0] if via is None else via, request, 12)
        return next((each for each in response.topics[0].partitions if each.partition_index == n), None)

    def wait_partition(self, topic, condition, n=0):
        """Wait until the partition meets the condition at all healthy brokers, and return it."""

        def agreed():
            seen = [self.partition(topic, n, via=each) for each in self.healthy_ids]
            assert all(each is not None and condition(each) for each in seen), f"{topic}-{n}: {seen}"
            return seen[0]

        return eventually(agreed, poll_s=POLL_S)

    def create_topic(self, partitions=1, replicas=3, *, assignment=None, configs=None, name=None):
        """Create a topic and return its name, once all healthy brokers know it and its leaders serve requests."""
        name = name or f"topic-{next(_topic_numbers)}"
        topic = CreatableTopic(
            name=name,
            num_partitions=-1 if assignment else partitions,
            replication_factor=-1 if assignment else replicas,
            assignments=[CreatableReplicaAssignment(n, list(ids)) for n, ids in enumerate(assignment or ())],
            configs=[CreatableTopicConfig(key, _text(value)) for key, value in (configs or {}).items()],
        )
        request = CreateTopicsRequestData(topics=[topic], timeout_ms=DEADLINE_S * 1000)
        result = self.send(self.healthy_ids[0], request, 7).topics[0]
        assert not result.error_code, result
        for n in range(result.num_partitions):
            self.wait_partition(name, lambda each, n=n: self._serves(each.leader_id, name, n), n)
        return name

    def _serves(self, leader_id, topic, n):
        wanted = FetchTopic(topic=topic, partitions=[FetchPartition(partition=n, partition_max_bytes=1)])
        request = FetchRequestData(topics=[wanted])
        return leader_id >= 0 and not self.send(leader_id, request, 12).responses[0].partitions[0].error_code

    def heal(self):
        """End all faults, and wait until every broker sees all brokers, and all replicas in sync."""
        for each in self._brokers.values():
            each.reconnect()
            each.resume_replication()
        for each in self._brokers.values():
            if not each.is_running:
                each.start()
        for broker_id in self.broker_ids:
            until(lambda each=broker_id: self._is_whole(each), "a healthy cluster", deadline_s=DEADLINE_S)

    def _is_whole(self, broker_id):
        try:
            response = self.send(broker_id, MetadataRequestData(topics=None), 12)
        except OSError, PykraftError, ProtocolError:
            return False
        partitions = [each for topic in response.topics for each in topic.partitions]
        in_sync = all(len(each.isr_nodes) == len(each.replica_nodes) and each.leader_id >= 0 for each in partitions)
        return len(response.brokers) == len(self._brokers) and in_sync


def _text(value):
    return str(value).lower() if isinstance(value, bool) else str(value)


@contextmanager
def pykraft_target(settings):
    """Run pykraft's cluster with these Kafka settings."""
    overrides = {key.replace(".", "_"): value for key, value in settings.items() if value is not None}
    with cluster(list(RACKS), racks=list(RACKS.values()), **overrides) as handle:
        yield Target(handle.cluster_id, handle.brokers, handle)


@contextmanager
def kafka_target(directory, settings, *, has_relays):
    """Run Apache Kafka's controller and brokers. With relays, replication and the controller can be cut off."""
    extra = dict.fromkeys(AT_KAFKAS_DEFAULTS) | {
        key: None if value is None else _text(value) for key, value in settings.items()
    }
    version = extra.pop("release", KAFKA_VERSION)
    cluster_id, paused, cut = new_cluster_id(), set(), set()
    with ExitStack() as stack:
        port = free_port()
        address = stack.enter_context(relay(port, cut)) if has_relays else f"{HOST}:{port}"
        voters = f"{CONTROLLER_ID}@{address}"
        listeners = {each: _replication_listener(stack, paused) if has_relays else {} for each in RACKS}
        lab = stack.enter_context(Lab(directory, version))
        advertised = {"advertised.listeners": f"CONTROLLER://{address}"} if has_relays else {}
        lab.kraft_controller(CONTROLLER_ID, cluster_id, voters=voters, port=port, extra=extra | advertised, wait=False)
        brokers = {}
        for broker_id, rack in RACKS.items():
            data = directory / f"broker-{broker_id}/data"
            data.mkdir(parents=True)
            write_meta_properties(data, MetaProperties(cluster_id, broker_id))
            own = listeners[broker_id]
            node = lab.kraft_broker(broker_id, cluster_id, voters, rack=rack, extra=extra | own, wait=False)
            if own:
                node.port = HostPort.parse(own["listeners"].split(",")[0].removeprefix("PLAINTEXT://")).port
            brokers[broker_id] = KafkaBroker(broker_id, node, paused, cut)
        for broker in brokers.values():
            broker.wait_unfenced(3 * DEADLINE_S)
        target = Target(cluster_id, brokers)
        target.heal()
        yield target


def _replication_listener(stack, paused):
    """Return broker settings that route replication through a new TCP proxy, which blocks the brokers in `paused`."""
    clients, port = f"PLAINTEXT://{HOST}:{free_port()}", free_port()
    return {
        "listeners": f"{clients},REPLICATION://{HOST}:{port}",
        "advertised.listeners": f"{clients},REPLICATION://{stack.enter_context(relay(port, paused))}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "REPLICATION",
        "replica.fetch.backoff.ms": 100,
    }
