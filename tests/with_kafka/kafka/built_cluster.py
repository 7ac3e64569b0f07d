"""Runs a generated cluster description (a blueprint) on real Kafka, administers it, and probes it under faults."""

import json
import re
import shutil
import time
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

import trio
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec
from kazoo.client import KazooClient

from pykraft.client.quorum import NodeRequestError, connected
from pykraft.config.properties import Properties, properties_text
from pykraft.core.image.model import ResourceType
from pykraft.lab import tools
from pykraft.lab.cluster import Node
from pykraft.lab.jvm import jvm_command
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.process import Process
from pykraft.lab.security import Security
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages.alter_client_quotas_response import AlterClientQuotasResponseData
from pykraft.protocol.messages.incremental_alter_configs_response import IncrementalAlterConfigsResponseData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.metadata_response import MetadataResponseData
from pykraft.toolkit.migration.orchestrator.plans.plan import read_plan
from tests.support import waiting
from tests.support.admin_calls import call_controller
from tests.toolkit.migration.blueprints import BROKERS, CONTROLLER, NAMED_BROKER, TOPIC, Places

DEADLINE_S = 150.0
ELECTION_S = 4.0
"""How long to wait for an unclean election after a partition has lost its last in-sync replica."""
PROBED = "probed"
"""The topic on which failover is probed. An unclean election may truncate it."""
MESSAGES = 20
QUICK_START = ("-Xms256m", "-XX:-UsePerfData")
until = partial(waiting.until, deadline_s=DEADLINE_S, poll_s=0.25)


class UnderFaults(NamedTuple):
    failover_s: float
    elects_unclean: bool


class BuiltCluster:
    """Starts ZooKeeper and the brokers of a generated cluster. `operate` executes the migration plan's commands."""

    def __init__(self, lab, blueprint):
        self.lab, self.blueprint, self.written = lab, blueprint, 0
        self.versions = dict.fromkeys(BROKERS, blueprint.brokers_version) | {CONTROLLER: blueprint.controllers_version}
        self.zookeeper = lab.zookeeper(heap_mb=128, extra={"tickTime": blueprint.tick_ms, "maxSessionTimeout": -1})
        self.places = Places(lab.folder, self.zookeeper.address, cache(lambda _id, _listener: free_port()))
        if "SSL" in blueprint.protocol:
            assert Security(lab.folder, "ssl").node_settings["ssl.keystore.location"] == lab.folder / "nodes.p12"
        self.nodes = {}
        for node_id in self.versions:
            self.install(node_id)
        for id_ in BROKERS:
            self.file(id_).write_text(properties_text(blueprint.file(id_, self.places)))
            self.nodes[id_].process.start()
        until(lambda: all(self._view(id_)[0] == set(BROKERS) for id_ in BROKERS), "the brokers have started")
        self._client = {"bootstrap.servers": ",".join(self.nodes[id_].address for id_ in BROKERS), "log_level": 0}
        self.create(TOPIC)
        self.create(PROBED, blueprint.topic_config)
        self.set_quota(1_000_000)
        self._make_changes()

    # -- the hosts -------------------------------------------------------------------------------------------------

    def install(self, node_id):
        """Set up a stopped node to run the Kafka release `self.versions[node_id]` at its next start."""
        name = f"{'controller' if node_id == CONTROLLER else 'broker'}-{node_id}"
        directory = self.lab.folder / name
        arguments = [str(directory / "server.properties")]
        command = jvm_command(
            self.versions[node_id], directory, "kafka.Kafka", arguments, log_level="WARN", jvm_options=QUICK_START
        )
        node = Node(Process(name, command, directory), self.places.port(node_id, "CLIENTS"), directory)
        self.nodes[node_id] = self.lab.nodes[name] = node

    def file(self, node_id):
        return self.nodes[node_id].folder / "server.properties"

    @property
    def plan_options(self):
        controller = self.nodes[CONTROLLER]
        return [
            "--zookeeper",
            self.places.zookeeper,
            "--voters",
            f"{CONTROLLER}@{controller.address}",
            "--quorum",
            "dynamic" if self.blueprint.is_dynamic_quorum else "static",
            "--log-dir",
            str(controller.folder / "data"),
            "--properties",
            *(str(self.file(id_)) for id_ in BROKERS),
        ]

    def adopt(self, path: Path, operator):
        """Edit a new migration plan so that its commands call the URL `operator` and its waiting periods are zero."""
        self._path, self._plan = path, read_plan(path)
        text = re.sub(
            r"(?m)^(format|restart|stop|check) = ('''[\s\S]*?'''|\"\"\"[\s\S]*?\"\"\"|.*)$",
            lambda line: f"{line[1]} = " + json.dumps(f"curl -sf {operator}/{line[1]}/{{id}}"),
            path.read_text(),
        )
        text = re.sub(r"(?m)^\w+ = .*\b(ssh|scp|sudo)\b.*$", "", text)
        path.write_text(re.sub(r"(?m)^(settle_s|reversible_days) = .*$", r"\1 = 0", text))

    def copy_of(self, node_id):
        nodes = self._plan.controllers if node_id == CONTROLLER else self._plan.brokers
        return self._path.parent / nodes.path(node_id)

    def operate(self, action, node_id):
        node = self.nodes[node_id]
        if action == "check":
            node.restart_if_lost()
            return node.is_running
        if node.is_running:
            node.stop()
        if action != "stop":
            shutil.copy(self.copy_of(node_id), self.file(node_id))
        if action == "format":
            shutil.rmtree(node.folder / "data", ignore_errors=True)
            self._format(node_id, *["--standalone"] * ("--standalone" in self._plan.controllers.format))
        elif action == "restart":
            node.process.start()
        return True

    def _format(self, node_id, *options):
        command = self._plan.controllers.format
        cluster_id, release = (
            re.search(rf"--{key}[ =]([\w.-]+)", command)[1] for key in ("cluster-id", "release-version")
        )
        arguments = [f"--cluster-id={cluster_id}", "--release-version", release, "--config", str(self.file(node_id))]
        tools.run(tools.STORAGE, "format", *arguments, *options, version=self.versions[node_id])

    def replace_broker(self, id_):
        """Restart a broker with empty log directories and its current server.properties."""
        self.nodes[id_].stop()
        for directory in self.blueprint.log_directories(id_, self.places):
            shutil.rmtree(directory)
        if "process.roles" in Properties.read(self.file(id_)):
            self._format(id_)
        self.nodes[id_].process.start()
        self.wait_in_sync()

    # -- the administrator -----------------------------------------------------------------------------------------

    def _make_changes(self):
        if is_rotated := "rotated-key-store" in self.blueprint.changes:
            shutil.copy(self.lab.folder / "nodes.p12", self.lab.folder / "new.p12")
        self._set_dynamic_configs()
        if is_rotated:
            (self.lab.folder / "nodes.p12").unlink()
        self.wait_in_sync()

    def add_stray_znodes(self):
        """Create a stray broker config znode if the generated cluster calls for one. No broker can start while it
        exists.
        """
        if "named-broker" in self.blueprint.changes:
            self._in_zookeeper(lambda client: client.create(NAMED_BROKER, b'{"version":1,"config":{}}'))

    def repair(self):
        """Change the brokers' files, dynamic configs and znodes as the migration's dry run advises."""
        self.blueprint = self.blueprint.repaired()
        for id_ in BROKERS:
            for path in (self.file(id_), self.copy_of(id_)):
                path.write_text(properties_text(self.blueprint.file(id_, self.places)))
        self._set_dynamic_configs()
        if "named-broker" in self.blueprint.changes:
            self._in_zookeeper(lambda client: client.delete(NAMED_BROKER))

    def _set_dynamic_configs(self):
        for id_ in (None, *BROKERS):
            changes = [configs.AlterableConfig(k, 0, v) for k, v in self.blueprint.dynamic(id_, self.places).items()]
            if changes:
                resource = configs.AlterConfigsResource(ResourceType.BROKER, str(id_ or ""), changes)
                request = configs.IncrementalAlterConfigsRequestData([resource])
                (result,) = self._send(id_ or BROKERS[0], request, IncrementalAlterConfigsResponseData).responses
                assert not result.error_code, result

    def _in_zookeeper(self, use):
        client = KazooClient(self.places.zookeeper)
        client.start(DEADLINE_S)
        try:
            use(client)
        finally:
            client.stop()
            client.close()

    def set_quota(self, rate):
        """Set producer_byte_rate, the only quota of one test client id. A `rate` of None removes it."""
        change = quotas.OpData("producer_byte_rate", float(rate or 0), rate is None)
        request = quotas.AlterClientQuotasRequestData(
            [quotas.EntryData([quotas.EntityData("client-id", "a b")], [change])]
        )
        (result,) = self._send(BROKERS[0], request, AlterClientQuotasResponseData).entries
        assert not result.error_code, result

    def create(self, topic, config=None):
        admin = AdminClient(self._client)
        new = NewTopic(topic, 1, replica_assignment=[list(BROKERS)], config=config or {})
        call_controller(admin.create_topics, [new])

    def _send(self, id_, request, response):
        async def send():
            async with connected(f"{HOST}:{self.nodes[id_].port}", 30) as node:
                return await node.ask(request, response)

        return trio.run(send)

    def _view(self, id_):
        """Return the live brokers, and the first partition of each topic, as one broker sees them."""
        self.nodes[id_].process.require_running()
        with suppress(NodeRequestError):
            found = self._send(id_, MetadataRequestData(topics=None), MetadataResponseData)
            return {each.node_id for each in found.brokers}, {
                t.name: t.partitions[0] for t in found.topics if t.partitions
            }
        return set(), {}

    def wait_in_sync(self):
        def is_in_sync(id_):
            brokers, partitions = self._view(id_)
            isrs = [set(each.isr_nodes) for each in partitions.values()]
            return PROBED in partitions and all(each == set(BROKERS) for each in (brokers, *isrs))

        until(lambda: all(map(is_in_sync, BROKERS)), "all replicas are in sync")

    # -- behaviour -------------------------------------------------------------------------------------------------

    def write_and_count(self):
        """Write more messages, and fail unless the topic has all that were ever acknowledged."""
        errors, producer = [], Producer(self._client | {"enable.idempotence": True})
        for _ in range(MESSAGES):
            producer.produce(TOPIC, b"x", on_delivery=lambda error, _: errors.append(error))
        producer.flush(DEADLINE_S)
        assert errors == [None] * MESSAGES
        self.written += MESSAGES
        admin = AdminClient(self._client)
        (end,) = admin.list_offsets({TopicPartition(TOPIC, 0): OffsetSpec.latest()}).values()
        assert end.result(DEADLINE_S).offset == self.written

    def under_faults(self, *, kills):
        """Measure the failover time of the topic PROBED, and find out whether an unclean election takes place.

        This takes down the leader, then its successor (the last in-sync replica), and brings the first back. With
        `kills` the brokers are killed, and one stays down. Otherwise they are paused, which saves two starts.
        """
        self.wait_in_sync()
        first = self._view(BROKERS[0])[1][PROBED].leader_id
        (second,) = set(BROKERS) - {first}
        silence, revive = (Process.kill, Process.start) if kills else (Process.pause, Process.resume)

        def leads(id_, after_epoch):
            partition = self._view(id_)[1].get(PROBED)
            return partition is not None and partition.leader_id == id_ and partition.leader_epoch > after_epoch

        silence(self.nodes[first].process)
        silenced_s = time.monotonic()
        until(lambda: leads(second, -1), "the other broker leads")
        failover_s = time.monotonic() - silenced_s
        epoch = self._view(second)[1][PROBED].leader_epoch
        silence(self.nodes[second].process)
        revive(self.nodes[first].process)
        until(lambda: self._view(first)[0] == {first}, "only the broker that is out of sync is in the cluster")
        end_s = time.monotonic() + ELECTION_S
        until(lambda: leads(first, epoch) or time.monotonic() > end_s, "an election, or none")
        elects_unclean = leads(first, epoch)
        if not kills:
            revive(self.nodes[second].process)
            self.wait_in_sync()
        return UnderFaults(failover_s, elects_unclean)
