"""The launcher writes its log lines to the same places as Kafka. The nightly run also tests Kafka's controller."""

import pytest

from pykraft.core.controller.log_lines import LogLine
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.launcher.jar import INTERPRETER_ENTRY, write_launcher
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.process import Process
from tests.support.profile import chosen
from tests.support.waiting import until

TIMEOUT_S = 180
NODE_ID = 3000
STARTED, ACTIVE = LogLine.STARTED.text(node_id=NODE_ID), LogLine.BECOMING_ACTIVE.text(epoch="")


@pytest.fixture(scope="session")
def launcher(tmp_path_factory):
    jar = tmp_path_factory.mktemp("launcher") / "pykraft.jar"
    write_launcher(jar, lambda line: None)
    return jar


@pytest.fixture(params=chosen("pykraft", nightly=["Kafka"]))
def jar(request, launcher):
    return launcher if request.param == "pykraft" else None


def formatted_controller(lab, jar, cluster_id=None, **settings):
    node = lab.kraft_controller(NODE_ID, "", start=False, **settings)
    lab.format(node, cluster_id or new_cluster_id(), jars.release(lab.version))
    *java, libs, main_class, file = node.process.command
    node.process = Process(node.name, [*java, f"{jar}:{libs}" if jar else libs, main_class, file], node.folder)
    return node


def wait_line(node, line, **values):
    words = line.text(**values)
    node.process.wait_log(words, TIMEOUT_S)
    logged = [text for text in node.process.log.read_text().splitlines() if words in text]
    assert logged[0].endswith(f"({line.logger})")


def test_a_voter_logs_the_started_line_before_its_quorum_has_a_leader(lab, jar):
    ports = [free_port() for _ in range(3)]
    voters = ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in enumerate(ports, NODE_ID))
    node = formatted_controller(lab, jar, voters=voters, port=ports[0])
    node.start()
    wait_line(node, LogLine.STARTED, node_id=NODE_ID)
    assert not node.process.has_logged('"ready"')


def test_the_controller_logs_each_migration_step_and_its_refusal_to_migrate_a_native_kraft_cluster(lab, jar):
    zookeeper, cluster_id = lab.zookeeper(), new_cluster_id()
    zookeeper.create("/cluster/id", f'{{"version":"1","id":"{cluster_id}"}}')
    node = formatted_controller(lab, jar, cluster_id, zookeeper=zookeeper.connect)
    node.start()
    wait_line(node, LogLine.BECOMING_ACTIVE, epoch=1)
    wait_line(node, LogLine.NO_BROKERS_IN_KRAFT)

    unprepared = lab.zk_broker(2, zookeeper.connect)
    lab.zk_broker(1, zookeeper.connect, controllers=f"{NODE_ID}@{node.address}")
    wait_line(node, LogLine.BROKERS_MISSING, ids=[2])
    assert not node.process.has_logged(LogLine.COPY_STARTED.text())
    unprepared.stop()
    for line in (LogLine.COPY_STARTED, LogLine.COPY_COMMITTED, LogLine.COPY_FINISHED):
        wait_line(node, line)
    states = {"previous": "KRAFT_CONTROLLER_TO_BROKER_COMM", "state": "DUAL_WRITE"}
    wait_line(node, LogLine.MIGRATION_TRANSITION, node_id=NODE_ID, **states)
    node.stop()

    lab.format(node, cluster_id, "3.9")
    migrating = node.process.command
    node.process.command = [*migrating, "--override", "zookeeper.metadata.migration.enable=false"]
    node.start().process.wait_log(STARTED if jar else "RegisterControllerRecord", TIMEOUT_S)
    node.stop()
    node.process.command = migrating
    assert node.process.start().wait_exit(TIMEOUT_S) != 0
    assert node.process.has_logged(LogLine.CREATED_IN_KRAFT_MODE.text())
    assert node.process.has_logged(f"({LogLine.CREATED_IN_KRAFT_MODE.logger})")


REPORTS_AFTER_SHUTDOWN = """#!/bin/sh
while read -r property && [ -n "$property" ]; do :; done
echo "[] INFO running (pykraft)" >&2
read -r shutdown
sleep 1  # Slower than the JVM's other shutdown hooks.
echo "[] INFO KafkaController ActiveControllerCount 1 (pykraft.gauges)" >&2
echo "[] INFO the last line (pykraft)" >&2
"""


@pytest.mark.parametrize("version", chosen("3.9.1", nightly=["4.4.0"]))
def test_the_launcher_logs_the_controllers_last_line_after_an_early_shutdown(launcher, tmp_path, version):
    jars.ensure(version)
    child, entry = tmp_path / "child", tmp_path / "classes" / INTERPRETER_ENTRY
    child.write_text(REPORTS_AFTER_SHUTDOWN)
    child.chmod(0o755)
    entry.parent.mkdir(parents=True)
    entry.write_text(str(child))
    with Lab(tmp_path / "lab", version) as lab:
        node = formatted_controller(lab, f"{tmp_path / 'classes'}:{launcher}")
        node.process.start().wait_log("running (pykraft)", TIMEOUT_S)
        node.stop()
        assert node.process.has_logged("the last line"), node.process.log.read_text()


def route(node, logger, level, file):
    """Add settings that send a logger to a file in the node's directory, besides the root logger's output."""
    name = file.removesuffix(".log")
    [settings] = node.folder.glob("log4j*.properties")
    if settings.stem == "log4j2":
        appender = {"type": "File", "name": name, "fileName": file}
        own = {"name": logger, "level": level, "appenderRef.file.ref": name}
        lines = [f"appender.{name}.{key}={value}" for key, value in appender.items()]
        lines += [f"logger.{name}.{key}={value}" for key, value in own.items()]
    else:
        appender = {"": "org.apache.log4j.FileAppender", ".File": file, ".layout": "org.apache.log4j.SimpleLayout"}
        lines = [f"log4j.appender.{name}{key}={value}" for key, value in appender.items()]
        lines.append(f"log4j.logger.{logger}={level},{name}")
    settings.write_text(settings.read_text() + "\n".join([*lines, ""]))


@pytest.mark.parametrize("version", chosen("3.9.1", nightly=["4.4.0"]))
def test_log4j_settings_for_kafkas_and_pykrafts_loggers_both_apply(tmp_path, launcher, version):
    jars.ensure(version)
    with Lab(tmp_path, version) as lab:
        node = formatted_controller(lab, launcher)

        def files_by_line():
            texts = {file.stem: file.read_text() for file in node.folder.glob("*.log")}
            return [
                {name: text.count(line) for name, text in texts.items() if line in text} for line in (ACTIVE, STARTED)
            ]

        def assert_a_start_logs(expected):
            for file in node.folder.glob("*.log"):
                file.unlink()
            node.start().process.wait_log('"ready"', TIMEOUT_S)
            # The event does not pass through the JVM, so it can overtake the lines.
            until(lambda: files_by_line() == expected, "the lines", lambda: str(files_by_line()), deadline_s=TIMEOUT_S)
            node.stop()
            assert files_by_line() == expected

        route(node, "org.apache.kafka.controller", "INFO", "kafkas.log")
        route(node, "kafka.server", "WARN", "quiet.log")
        assert_a_start_logs([{node.name: 1, "kafkas": 1}, {}])

        route(node, "pykraft", "INFO", "own.log")
        assert_a_start_logs([{node.name: 1, "kafkas": 1, "own": 1}, {node.name: 1, "own": 1}])

        route(node, "pykraft.server.quorum", "WARN", "silenced.log")
        assert_a_start_logs([{}, {node.name: 1, "own": 1}])
