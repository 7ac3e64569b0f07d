"""Tests real KRaft brokers with pykraft as their controller, from registration to killed brokers and controllers.

All tests share one cluster of two 3.9.1 brokers, with a producer and a consumer running throughout.
"""

import operator
import shutil
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pykraft.lab import tools
from pykraft.lab.admin import AdminError, AdminShell
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab, Node, PykraftNode
from pykraft.lab.errors import LabError
from tests.lab.helpers import WORKLOAD_RATE, ensure_metadata_shell, require_whole
from tests.support.waiting import until

DEADLINE_S = 60.0
CONTROLLER_ID = 3000
TOPIC = "orders"
PARTITIONS = 4
SESSION_MS = 3_000
SHELL_ATTEMPTS = 5
SHELL_S_MAX = 60.0


@dataclass
class Cluster:
    lab: Lab
    controller: PykraftNode
    brokers: dict[int, Node]
    shell: AdminShell
    workload: Workload

    def topic(self, name: str = TOPIC) -> list[dict[str, Any]]:
        partitions: list[dict[str, Any]] = self.shell.call("describe_topics", names=[name])[name]["partitions"]
        return partitions

    def leaders(self) -> set[int]:
        return {partition["leader"] for partition in self.topic()}

    def has_full_isr(self) -> bool:
        return all(sorted(partition["isr"]) == sorted(partition["replicas"]) for partition in self.topic())


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, kafka_class_path: str) -> Iterator[Cluster]:
    directory: Path = tmp_path_factory.mktemp("brokers")
    with Lab(directory) as lab:
        controller = lab.pykraft(CONTROLLER_ID, extra={"broker.session.timeout.ms": SESSION_MS})
        voters = f"{CONTROLLER_ID}@{controller.address}"
        brokers = {
            broker_id: lab.kraft_broker(
                broker_id,
                controller.cluster_id,
                voters,
                rack=f"rack-{broker_id}",
                wait=False,
                extra={"broker.session.timeout.ms": SESSION_MS, "broker.heartbeat.interval.ms": 500},
            )
            for broker_id in (1, 2)
        }
        for broker_id in brokers:
            controller.process.wait_event(
                partial(operator.eq, {"event": "broker_unfenced", "broker_id": broker_id}),
                f"unfenced broker {broker_id}",
                DEADLINE_S,
            )
        bootstrap = ",".join(node.address for node in brokers.values())
        # Otherwise an admin client that knows only the broker that is killed next would ask no other one.
        with AdminShell(directory, bootstrap, config={"metadata.recovery.strategy": "rebootstrap"}) as shell:
            shell.call(
                "create_topics",
                topics=[
                    {
                        "name": TOPIC,
                        "partitions": PARTITIONS,
                        "replication_factor": 2,
                        "configs": {"min.insync.replicas": "1"},
                    },
                ],
            )
            workload = Workload(directory, bootstrap, TOPIC, PARTITIONS, rate=WORKLOAD_RATE)
            lab.own(workload.process)
            workload.start()
            yield Cluster(lab, controller, brokers, shell, workload)


def test_the_admin_client_describes_the_brokers_and_the_quorum(cluster: Cluster) -> None:
    seen = cluster.shell.call("describe_cluster")
    assert seen["cluster_id"] == cluster.controller.cluster_id
    assert {node["id"]: node["rack"] for node in seen["nodes"]} == {1: "rack-1", 2: "rack-2"}
    quorum = cluster.shell.call("describe_quorum")
    assert quorum["leader"] == CONTROLLER_ID
    assert (quorum["voters"].keys(), quorum["observers"].keys()) == ({str(CONTROLLER_ID)}, {"1", "2"})
    assert cluster.shell.call("describe_features")["finalized"] == {"metadata.version": 21}


def test_brokers_forward_every_kind_of_metadata_change_to_the_controller(cluster: Cluster) -> None:
    call = cluster.shell.call
    call("create_topics", topics=[{"name": "all-kinds", "partitions": 2, "replication_factor": 2}])
    call("create_partitions", name="all-kinds", count=3)
    topic = {"type": "topic", "name": "all-kinds"}
    call("alter_configs", resources=[topic | {"set": {"retention.ms": "123456"}}])
    call("alter_quotas", entries=[{"entity": {"user": "alice"}, "set": {"producer_byte_rate": 1000.0}}])
    call("alter_scram", entries=[{"user": "alice", "mechanism": "SCRAM-SHA-256", "password": "secret"}])
    acl = ["TOPIC", "all-kinds", "LITERAL", "User:alice", "*", "READ", "ALLOW"]
    call("create_acls", acls=[acl])
    until(lambda: len(call("describe_topics", names=["all-kinds"])["all-kinds"]["partitions"]) == 3, "three partitions")
    until(lambda: call("describe_configs", resources=[topic])[0]["configs"] == {"retention.ms": "123456"}, "its config")
    until(lambda: len(call("describe_quotas")) == 1, "the quota")
    until(lambda: call("describe_scram") == {"alice": {"SCRAM-SHA-256": 4096}}, "the SCRAM credential")
    until(lambda: len(call("describe_acls")) == 1, "the ACL")
    assert call("delete_acls", acls=[acl]) == 1
    call("reassign", partitions=[{"topic": "all-kinds", "partition": 0, "replicas": [2]}])
    until(lambda: not call("list_reassignments"), "the end of the reassignment")
    until(lambda: cluster.topic("all-kinds")[0]["replicas"] == [2], "the replica that is left")
    call("delete_topics", names=["all-kinds"])
    until(lambda: "all-kinds" not in call("list_topics"), "the deletion")
    with pytest.raises(AdminError) as refused:
        call("create_topics", topics=[{"name": "a b", "partitions": 1, "replication_factor": 1}])
    assert "INVALID_TOPIC" in refused.value.error


def test_kafkas_tools_work_with_the_bootstrap_controller_option(cluster: Cluster) -> None:
    direct = ("--bootstrap-controller", cluster.controller.address)
    status = cluster.shell.tool(tools.METADATA_QUORUM, *direct, "describe", "--status")
    assert f"LeaderId:               {CONTROLLER_ID}" in status
    defaults = ("--entity-type", "brokers", "--entity-default")
    cluster.shell.tool(tools.CONFIGS, *direct, "--alter", *defaults, "--add-config", "log.retention.ms=1000000")
    assert "log.retention.ms=1000000" in cluster.shell.tool(tools.CONFIGS, *direct, "--describe", *defaults)


def test_controlled_shutdown_hands_leaders_over_and_a_restart_brings_the_isr_back(cluster: Cluster) -> None:
    broker = cluster.brokers[1]
    since = len(cluster.controller.process.events)
    broker.stop()
    fenced = [e for e in cluster.controller.process.events[since:] if e["event"] == "broker_fenced"]
    assert fenced == [{"event": "broker_fenced", "broker_id": 1}]
    until(lambda: cluster.leaders() == {2}, "broker 2 to lead everything")
    broker.start()
    until(cluster.has_full_isr, "the ISR to be whole")
    cluster.workload.wait_flowing()


def test_a_killed_broker_loses_its_leaders_within_the_session_timeout(cluster: Cluster) -> None:
    cluster.shell.call("elect_leaders", type="preferred")
    until(lambda: cluster.leaders() == {1, 2}, "both to lead")
    since = len(cluster.controller.process.events)
    killed_s = time.monotonic()
    cluster.brokers[2].kill()
    cluster.controller.process.wait_event(
        lambda event: event == {"event": "broker_fenced", "broker_id": 2}, "fenced broker 2", DEADLINE_S, since=since
    )
    assert time.monotonic() - killed_s < SESSION_MS / 1000 + 2
    until(lambda: cluster.leaders() == {1}, "broker 1 to lead everything")
    cluster.brokers[2].start()
    until(cluster.has_full_isr, "the ISR to be whole")
    cluster.workload.wait_flowing()


def test_brokers_and_topics_survive_a_kill_and_restart_of_the_controller(cluster: Cluster) -> None:
    call = cluster.shell.call
    names = [f"before-{number}" for number in range(5)]
    for name in names:
        call("create_topics", topics=[{"name": name, "partitions": 1, "replication_factor": 2}])
    cluster.controller.kill()
    cluster.workload.wait_flowing()
    cluster.controller.start()
    call("create_topics", topics=[{"name": "after", "partitions": 1, "replication_factor": 2}])
    until(lambda: {*names, "after"} <= set(call("list_topics")), "all topics")
    assert all(node.process.running for node in cluster.brokers.values())
    until(lambda: call("describe_quorum")["leader_epoch"] == 2, "the new epoch")
    cluster.workload.wait_flowing()


def test_kafka_dump_log_reads_pykrafts_metadata_log(cluster: Cluster) -> None:
    (segment,) = cluster.controller.folder.glob("data/__cluster_metadata-0/*.log")
    text = tools.run(tools.DUMP_LOG, "--cluster-metadata-decoder", "--files", str(segment))
    for record in (
        "FEATURE_LEVEL_RECORD",
        "REGISTER_BROKER_RECORD",
        "TOPIC_RECORD",
        "PARTITION_RECORD",
        "USER_SCRAM_CREDENTIAL_RECORD",
        "NO_OP_RECORD",
        "REGISTER_CONTROLLER_RECORD",
    ):
        assert record in text
    assert "isvalid: false" not in text


def test_kafkas_storage_tool_and_metadata_shell_read_the_data_directory(cluster: Cluster, tmp_path: Path) -> None:
    cluster.shell.call("create_topics", topics=[{"name": "shell", "assignment": [[2]]}])
    data = cluster.controller.folder / "data"
    properties = cluster.controller.folder / "controller.properties"
    properties.write_text(
        f"process.roles=controller\nnode.id={CONTROLLER_ID}\ncontroller.listener.names=CONTROLLER\nlog.dirs={data}\n"
        f"listeners=CONTROLLER://127.0.0.1:9\ncontroller.quorum.voters={CONTROLLER_ID}@127.0.0.1:9\n"
    )
    seen = tools.run(tools.STORAGE, "info", "--config", str(properties))
    assert f"cluster.id={cluster.controller.cluster_id}" in seen
    assert f"node.id={CONTROLLER_ID}" in seen
    assert "problem" not in seen
    own = ("format", "--config", str(properties), "--cluster-id")
    assert "already formatted" in tools.run(tools.STORAGE, *own, cluster.controller.cluster_id, "--ignore-formatted")
    with pytest.raises(LabError, match="already formatted"):
        tools.run(tools.STORAGE, *own, cluster.controller.cluster_id)
    # The shell locks the directory, which the running controller has already locked.
    with pytest.raises(LabError, match="Unable to lock"):
        look_with_shell(data, "/image")
    shutil.copytree(data, tmp_path / "copy")
    shown = look_with_shell(tmp_path / "copy", "/image/topics/byName/shell/0", "/image/cluster/brokers/2")
    assert "replicas=[2]" in shown.replace(" ", "")
    assert "rack-2" in shown


def look_with_shell(data: Path, *paths: str) -> str:
    """Return the output of `cat PATHS` in kafka-metadata-shell, and retry until the shell finds all `paths`.

    The shell may respond before it has loaded the whole log. It also hangs if it finishes loading before it learns the
    log's end (MetadataShell.waitUntilCaughtUp, SnapshotFileReader.ShutdownEvent).
    """
    (segment,) = data.glob("__cluster_metadata-0/*.log")
    arguments = ("--snapshot", str(segment), "cat", *paths)
    class_path = ensure_metadata_shell()
    shown = "it has not ended"
    for _ in range(SHELL_ATTEMPTS):
        try:
            shown = tools.run(tools.METADATA_SHELL, *arguments, class_path=class_path, timeout_s=SHELL_S_MAX)
        except LabError as error:
            if "has not ended within" not in error.reason:
                raise
        else:
            if "No such file or directory" not in shown:
                return shown
    raise AssertionError(f"Kafka's shell has not found {paths} in any of {SHELL_ATTEMPTS} attempts: {shown}")


def test_kafkas_command_line_tools_work_as_separate_processes(cluster: Cluster) -> None:
    """Each tool runs in its own JVM, as Kafka's scripts start it."""
    bootstrap = ("--bootstrap-server", cluster.brokers[1].address)
    new = ("--create", "--topic", "typed", "--partitions", "2", "--replication-factor", "2")
    assert tools.run(tools.TOPICS, *bootstrap, *new) == "Created topic typed.\n"
    with pytest.raises(LabError, match="Error while executing topic command"):
        tools.run(tools.TOPICS, *bootstrap, *new)
    typed = "".join(f"line {number}\n" for number in range(100))
    tools.run(tools.CONSOLE_PRODUCER, *bootstrap, "--topic", "typed", stdin=typed)
    seen = tools.run(
        tools.CONSOLE_CONSUMER,
        *bootstrap,
        "--topic",
        "typed",
        "--from-beginning",
        "--max-messages",
        "100",
        "--group",
        "typists",
    )
    assert sorted(seen.splitlines()) == sorted(typed.splitlines())
    status = tools.run(
        tools.METADATA_QUORUM, "--bootstrap-controller", cluster.controller.address, "describe", "--status"
    )
    assert f"LeaderId:               {CONTROLLER_ID}" in status


def test_no_message_was_lost_or_duplicated_during_the_preceding_tests(cluster: Cluster) -> None:
    require_whole(cluster.workload.finish())
