"""Kafka's own nodes in dual write, with messages and SCRAM users that every repair and restart has to keep.

Unlike the nodes of `kafka_migration`, these brokers restart without any workaround, so they keep their metadata logs
unless Kafka deletes them.
"""

import io
import json
import sys
import time
from collections import Counter
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from functools import partial

from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from pykraft.cli.main import main
from pykraft.lab import tools
from pykraft.lab.admin import AdminShell
from pykraft.lab.cluster import Lab
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.readiness import STARTED
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_configs_response import DescribeConfigsResponseData
from pykraft.transport import BlockingConnection
from tests.support import operating, waiting

CONTROLLER = 3000
MECHANISM, PASSWORD = "SCRAM-SHA-256", "password"
USERS = "audit", "billing", "orders"
FIRST_USER = "search"
"""This user precedes USERS in Java's hash order, so that its deletion makes Kafka lose them."""
MESSAGES = 100
DEADLINE_S = 180
SHORT_RETENTION = {"retention.ms": "10000"}
DEFAULT_RETENTION = {"retention.ms": "604800000"}
SNAPSHOTS = {"metadata.log.max.snapshot.interval.ms": 3000}
_TOPIC, _DYNAMIC_TOPIC_CONFIG = 2, 1
_SESSIONS = {"zookeeper.session.timeout.ms": 18_000, "password.encoder.secret": "secret"}
_BROKERS = _SESSIONS | {
    "initial.broker.registration.timeout.ms": 600_000,
    "broker.heartbeat.interval.ms": 500,
    "log.initial.task.delay.ms": 1000,
    "log.retention.check.interval.ms": 1000,
    "auto.create.topics.enable": "false",
    "super.users": f"User:{USERS[0]}",
}
until = partial(waiting.until, deadline_s=DEADLINE_S, poll_s=1)


def pykraft(*words):
    """Run a command, and return its exit code, its stdout and its stderr."""
    with redirect_stdout(io.TextIOWrapper(io.BytesIO())) as out, redirect_stderr(io.StringIO()) as err:
        code = main([*map(str, words)])
    out.seek(0)
    return code, out.read(), err.getvalue()


class Cluster:
    """Brokers 1 and 2 in migration mode. `copy` starts the controller. `restarts` counts the plan's restarts."""

    def __init__(self, lab, brokers_release=None):
        self.lab, self.plan, self._port = lab, lab.folder / "plan.toml", free_port()
        self.restarts, self.ignores_restarts = Counter(), False
        self._kept = {}
        self._metadata_version = brokers_release and brokers_release.rpartition(".")[0]
        settings = _BROKERS | ({"inter.broker.protocol.version": self._metadata_version} if brokers_release else {})
        self.zookeeper = lab.zookeeper(extra={"maxSessionTimeout": 30_000})
        voters = f"{CONTROLLER}@{HOST}:{self._port}"
        self.brokers = {
            id_: lab.zk_broker(
                id_, self.zookeeper.address, controllers=voters, version=brokers_release, extra=settings, wait=False
            )
            for id_ in (1, 2)
        }
        self.bootstrap = ",".join(each.address for each in self.brokers.values())
        self.addresses = "--bootstrap-controller", f"{HOST}:{self._port}", "--zookeeper", self.zookeeper.address
        self.admin = AdminShell(lab.folder, self.bootstrap).start()
        lab.own(self.admin.process)
        for broker in self.brokers.values():
            broker.process.wait_log(STARTED, DEADLINE_S)
        self.create("plain")
        self.fill("plain")
        users = [{"user": user, "mechanism": MECHANISM, "password": PASSWORD} for user in (FIRST_USER, *USERS)]
        self.admin.call("alter_scram", entries=users)

    # -- nodes -----------------------------------------------------------------------------------------------------

    def copy(self, settings=()):
        cluster_id = json.loads(self.zookeeper.get("/cluster/id"))["id"]
        self.controller = self.lab.kraft_controller(
            CONTROLLER,
            cluster_id,
            zookeeper=self.zookeeper.address,
            port=self._port,
            release=self._metadata_version,
            extra=_SESSIONS | dict(settings),
        )
        self.wait_synced()

    def wait_synced(self):
        self.controller.process.wait_log("to DUAL_WRITE state", DEADLINE_S)

    def fail_over(self):
        self.controller.stop()
        self.controller.start()
        self.wait_synced()

    def next_snapshot(self):
        """Wait for a snapshot of the controller that has all earlier changes, and return its path."""
        offset, data = self.status()["log_offset"], self.controller.folder / "data"
        later = until(
            lambda: [each for each in data.glob("*/*.checkpoint") if int(each.name[:20]) > offset], "snapshot"
        )
        return min(later)

    def wait_in_sync(self, topic="plain", brokers=(1, 2)):
        def isr():
            return json.loads(self.zookeeper.get(f"/brokers/topics/{topic}/partitions/0/state"))["isr"]

        until(lambda: set(isr()) == set(brokers), f"the ISR of {topic} is {brokers}")

    def operate(self, action, node_id):
        node = self.brokers.get(node_id) or self.controller
        if action == "restart":
            self.restarts[node_id] += 1
            assert self.restarts[node_id] <= 2, "the run restarts a node in a loop"
            if not self.ignores_restarts:
                node.stop()
                node.process.start()
        return node.is_running

    # -- changes ---------------------------------------------------------------------------------------------------

    def create(self, topic, configs=()):
        self.admin.call("create_topics", topics=[{"name": topic, "assignment": [[1, 2]], "configs": dict(configs)}])
        self._wait_known(topic, is_known=True)

    def delete(self, topic):
        self.admin.call("delete_topics", names=[topic])
        self._wait_known(topic, is_known=False)

    def _wait_known(self, topic, *, is_known):
        until(lambda: all((each is not None) is is_known for each in self.overrides(topic)), f"news of {topic}")

    def kafka_configs(self, kind, name, *change):
        entity = "--entity-type", kind, "--entity-name", name
        self.admin.tool(tools.CONFIGS, "--bootstrap-server", self.bootstrap, "--alter", *entity, *change)

    def set_configs(self, topic, configs):
        self.kafka_configs("topics", topic, "--add-config", ",".join(map("=".join, configs.items())))
        until(lambda: all(configs.items() <= each.items() for each in self.overrides(topic)), "the configs apply")

    def delete_configs(self, topic, keys):
        self.kafka_configs("topics", topic, "--delete-config", ",".join(keys))
        until(lambda: all(each.keys().isdisjoint(keys) for each in self.overrides(topic)), "the configs are gone")

    def set_password(self, user, password):
        self.kafka_configs("users", user, "--add-config", f"{MECHANISM}=[password={password}]")

    def delete_first_user(self):
        self.admin.call("alter_scram", entries=[{"user": FIRST_USER, "mechanism": MECHANISM}])

    def fill(self, topic, configs=(), age_s=3600):
        """Write old messages to a topic. From now on, the topic has to keep them, and to override only `configs`."""
        producer = Producer({"bootstrap.servers": self.bootstrap, "log_level": 0})
        for number in range(MESSAGES):
            producer.produce(topic, b"value", str(number), timestamp=int(time.time() - age_s) * 1000)
        assert producer.flush(DEADLINE_S) == 0
        self._kept[topic] = dict(configs)

    # -- pykraft's commands ----------------------------------------------------------------------------------------

    def status(self, *options):
        _, out, err = pykraft("migration", "status", *self.addresses, "--json", *options)
        assert out, err
        return json.loads(out)

    def finding(self, id_):
        """Wait until the status has a finding with this id, and return it."""

        def found():
            return [each for each in self.status()["findings"] if each["id"] == id_]

        return until(found, f"the status reports {id_}")[0]

    def run(self, *options):
        """Return the exit code and the output of `migration run`."""
        code, out, err = pykraft("migration", "run", self.plan, "--approve", "never", "--timeout", DEADLINE_S, *options)
        sys.stdout.write(out + err)
        return code, out + err

    def add_to_plan(self, line):
        self.plan.write_text(f"{line}\n{self.plan.read_text()}")

    # -- what clients see ------------------------------------------------------------------------------------------

    def overrides(self, topic):
        """Yield the configs that a topic overrides at each running broker, or None if the broker lacks the topic."""
        request = DescribeConfigsRequestData([DescribeConfigsResource(_TOPIC, topic, None)])
        for broker in self.brokers.values():
            if broker.is_running:
                with BlockingConnection(HOST, broker.port, "test", DEADLINE_S) as connection:
                    (result,) = connection.ask(request, 4, DescribeConfigsResponseData).results
                own = {each.name: each.value for each in result.configs if each.config_source == _DYNAMIC_TOPIC_CONFIG}
                yield None if result.error_code else own

    def require_on_track(self, *options):
        """Require `on track`, all messages, configs that keep them, and all logins. Return the findings' ids."""
        status = {}

        def is_on_track():
            status.update(self.status(*options))
            return status["verdict"] == "on track"

        waiting.until(is_on_track, "on track", lambda: str(status["stages"]), deadline_s=DEADLINE_S / 2, poll_s=1)
        for topic, configs in self._kept.items():
            assert (self._message_count(topic), [*self.overrides(topic)]) == (MESSAGES, [configs] * 2), topic
        assert [(id_, user) for id_ in self.brokers for user in USERS if not self._logs_in(id_, user)] == []
        return [each["id"] for each in status["findings"]]

    def _message_count(self, topic):
        """Count without a consumer, whose group would create the topic __consumer_offsets."""
        client, partition = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0}), TopicPartition(topic, 0)

        def offset(spec):
            return client.list_offsets({partition: spec}, request_timeout=DEADLINE_S)[partition].result().offset

        return offset(OffsetSpec.latest()) - offset(OffsetSpec.earliest())

    def _logs_in(self, broker_id, user):
        login = {"sasl.mechanism": MECHANISM, "sasl.username": user, "sasl.password": PASSWORD}
        address = f"{HOST}:{self.brokers[broker_id].sasl_port}"
        client = Producer(
            {"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT", "log_level": 0, **login}
        )
        try:
            return bool(client.list_topics(timeout=20))
        except KafkaException:
            return False


@contextmanager
def before_the_copy(directory, brokers_release=None):
    """Yield a `Cluster` with a migration plan that accepts no finding."""
    with (
        Lab(directory, sasl=True) as lab,
        operating.operated((cluster := Cluster(lab, brokers_release)).operate) as operator,
    ):
        lines = [
            f'zookeeper = "{cluster.zookeeper.address}"',
            "settle_s = 1",
            "[brokers]",
            operating.nodes(operator, "broker-{id}/server.properties", operating.BROKER, *cluster.brokers),
            "[controllers]",
            operating.nodes(operator, "controller-{id}/server.properties", (*operating.BROKER, "stop"), CONTROLLER),
        ]
        cluster.plan.write_text("\n".join(lines))
        yield cluster
