"""Tests starting pykraft through the jar from `pykraft lab launcher`, with kafka-server-start.sh's `java` command."""

import os
import shlex
import signal
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from pykraft.cli.main import main
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import is_open
from pykraft.lab.process import Process
from tests.support.profile import chosen
from tests.support.waiting import until

TIMEOUT_S = 180
IS_PYKRAFT = "runs pykraft's controller"
MIGRATION_STATE = "kafka.controller:type=KafkaController,name=ZkMigrationState/Value"
ACTIVE = "kafka.controller:type=KafkaController,name=ActiveControllerCount/Value"
ROLE = "kafka.server:type=raft-metrics/current-state"
MIGRATION, PRE_MIGRATION = "1", "2"


@pytest.fixture(scope="session")
def launcher(tmp_path_factory):
    jar = tmp_path_factory.mktemp("a launcher") / "pykraft.jar"
    assert main(["lab", "launcher", str(jar)]) == 0
    return jar


@pytest.fixture(scope="session")
def agent(tmp_path_factory, kafka_class_path):
    classes = jars.compile_sources(jars.DEFAULT_VERSION, Path(__file__).with_name("java_agent"), kafka_class_path)
    path = tmp_path_factory.mktemp("agent") / "agent.jar"
    with zipfile.ZipFile(path, "w") as jar:
        jar.writestr("META-INF/MANIFEST.MF", "Premain-Class: MetricsAgent\n")
        jar.write(classes / "MetricsAgent.class", "MetricsAgent.class")
    return path


class Script:
    """Starts a node of a lab as kafka-server-start.sh does: CLASSPATH comes first, and KAFKA_OPTS after it."""

    def __init__(self, node, agent):
        self._node = node
        self._command = node.process.command
        self._metrics = node.folder / "metrics.txt"
        self._agent = f"-javaagent:{agent}={self._metrics}"

    def start(self, jar, *arguments, kafka_opts=(), pykraft_opts=""):
        *java, libs, main_class, file = self._command
        class_path = f"{jar}:{libs}" if jar else libs
        command = [*java, class_path, self._agent, *kafka_opts, main_class, file, *arguments]
        self._metrics.unlink(missing_ok=True)
        node = self._node
        node.process = Process(node.name, command, node.folder, env={"PYKRAFT_OPTS": pykraft_opts})
        return node.process.start()

    def metrics(self):
        """Return the node's metrics as {name: (Java class, value)}, or an empty dict if none are written yet."""
        lines = self._metrics.read_text().splitlines() if self._metrics.exists() else []
        return {name: (kind, value) for name, kind, value in (line.split("\t") for line in lines)}

    def wait(self, name, value):
        self._node.process.wait_for(lambda: value in self.metrics().get(name, ()), f"{name} at {value}", TIMEOUT_S)


@pytest.mark.parametrize("version", chosen("3.9.1", nightly=["3.7.2", "4.1.2", "4.4.0"]))
def test_the_launched_controller_has_kafkas_metrics_and_exit_code(tmp_path, launcher, agent, version):
    jars.ensure(version)
    with Lab(tmp_path, version) as lab:
        node = lab.kraft_controller(3000, "", start=False)
        lab.format(node, new_cluster_id(), jars.release(version))
        script = Script(node, agent)

        def run(jar, compared):
            """Start a controller, wait until it has the metrics in `compared`, and stop it.

            It is pykraft if `jar` is given, or else Kafka. Return each metric's Java class, and the exit code.
            """
            process = script.start(jar)
            process.wait_log("Kafka Server started", TIMEOUT_S)
            script.wait(ACTIVE, "1")
            script.wait(ROLE, "leader")
            script.wait("yammer/kafka.controller/GlobalTopicCount", "0")
            script.wait("kafka.server:type=app-info,id=3000/Version", version)
            process.wait_for(lambda: compared <= script.metrics().keys(), f"the metrics {sorted(compared)}", TIMEOUT_S)
            assert process.has_logged(IS_PYKRAFT) is (jar is not None)
            return {name: kind for name, (kind, _) in script.metrics().items()}, process.stop(TIMEOUT_S)

        classes, code = run(launcher, set())
        assert node.process.has_logged("INFO Shut down completed (kafka.server.KafkaRaftServer)")
        if jars.has_no_zookeeper(version):
            classes = {name: kind for name, kind in classes.items() if "Zk" not in name}
        kafkas_classes, kafkas_code = run(None, classes.keys())
        assert classes == {name: kafkas_classes.get(name) for name in classes}
        assert code == kafkas_code

        script.start(launcher).wait_port(node.port, TIMEOUT_S)
        listed = subprocess.check_output(["ps", "axww", "-o", "pid=,args="], text=True).splitlines()
        assert [int(line.split()[0]) for line in listed if node.process.command[-1] in line] == [node.process.pid]
        assert node.kill() == -signal.SIGKILL
        until(lambda: not is_open(node.port), "the controller has ended with its JVM", deadline_s=TIMEOUT_S)


@pytest.mark.parametrize("sample", ["1", "2"])
def test_a_stored_launcher_jar_starts_the_current_controller(tmp_path, agent, monkeypatch, sample):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    with Lab(tmp_path) as lab:
        node = lab.kraft_controller(3000, "", start=False)
        lab.format(node, new_cluster_id(), jars.release(jars.DEFAULT_VERSION))
        script = Script(node, agent)
        process = script.start(Path(__file__).parents[2] / f"data/stored/launcher/{sample}/launcher.jar")
        script.wait(ACTIVE, "1")
        process.stop(TIMEOUT_S)
        assert process.has_logged(IS_PYKRAFT)
        assert process.has_logged("(kafka.server.KafkaRaftServer)")


def test_a_secured_migration_pauses_under_a_fault_plan_and_resumes_after_a_restart_without_it(
    tmp_path, launcher, agent
):
    """The controller gets its ZooKeeper login only from the JAAS file, and the migration is enabled with --override."""
    plan = tmp_path / "hold the copy.toml"
    page = (Path(__file__).parents[3] / "docs/launcher.md").read_text()
    plan.write_text(page.partition("```toml")[2].partition("```")[0])
    with Lab(tmp_path, security="sasl_plaintext") as lab:
        zookeeper = lab.zookeeper()
        cluster_id = new_cluster_id()
        zookeeper.create("/cluster/id", f'{{"version":"1","id":"{cluster_id}"}}')
        left_out = dict.fromkeys(["zookeeper.metadata.migration.enable", "java.security.auth.login.config"])
        node = lab.kraft_controller(3000, "", zookeeper=zookeeper.connect, extra=left_out, start=False)
        lab.format(node, cluster_id, "3.9")
        broker = lab.zk_broker(1, zookeeper.connect, controllers=f"3000@{node.address}", start=False)
        script = Script(node, agent)
        enable = ("--override", "zookeeper.metadata.migration.enable=true")

        script.start(launcher, *enable, pykraft_opts=shlex.join(["--faults", str(plan)]))
        Script(broker, agent).start(launcher)
        node.process.wait_log("to BECOME_CONTROLLER state", TIMEOUT_S)
        script.wait("yammer/kafka.controller/MigratingZkBrokerCount", "1")
        script.wait(MIGRATION_STATE, PRE_MIGRATION)
        script.wait("yammer/kafka.controller/ZkMigrationState", PRE_MIGRATION)
        node.stop()  # Kafka's shutdown hook removes the MBeans of Yammer's gauges, and the agent may still see that.
        assert script.metrics()["yammer/kafka.controller/ZkMigrationState"] == ("Integer", PRE_MIGRATION)

        script.start(launcher, *enable)
        script.wait(MIGRATION_STATE, MIGRATION)
        node.process.wait_log("Completed migration of metadata from ZooKeeper to KRaft", TIMEOUT_S)
        assert not broker.process.has_logged(IS_PYKRAFT)


@pytest.mark.parametrize(
    ("variables", "named"),
    [
        ({}, "kafka-storage.sh format"),
        ({"pykraft_opts": "--no-such-option"}, "--no-such-option"),
        ({"pykraft_opts": "--faults 'open"}, "PYKRAFT_OPTS"),
        ({"kafka_opts": ["-Dzookeeper.client.secure=true"]}, "zookeeper.ssl.client.enable"),
    ],
)
def test_the_jvm_logs_the_reason_and_exits_2_if_the_controller_cannot_start(lab, launcher, agent, variables, named):
    process = Script(lab.kraft_controller(3000, "", start=False), agent).start(launcher, **variables)
    assert process.wait_exit(TIMEOUT_S) == 2
    assert any(" ERROR " in line and named in line for line in process.log.read_text().splitlines())


def test_writing_the_launcher_does_not_overwrite_an_unrelated_file(tmp_path):
    file = tmp_path / "server.properties"
    file.write_text("node.id=1\n")
    assert main(["lab", "launcher", str(file)]) == 2
    assert file.read_text() == "node.id=1\n"
