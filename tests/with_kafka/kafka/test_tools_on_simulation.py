"""Apache Kafka's command-line tools work on a simulated migration, and the guide's example on real Kafka."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from pykraft.lab import jars, tools
from pykraft.lab.admin import AdminShell
from pykraft.lab.jvm import jvm_command
from tests.support.waiting import until
from tests.testing.migration.twins import TIMEOUT_S

REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
GROUPS = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
SHELL = "org.apache.zookeeper.ZooKeeperMainWithTlsSupportForKafka"
GUIDE = Path(__file__).parents[3] / "docs/migration-testing.md"


@pytest.mark.kafka_migration(simulated=True, like_kafka=False)
def test_kafkas_tools_work_in_every_mode(kafka_migration, tmp_path, kafka_class_path):
    m = kafka_migration

    def tool(main, words):
        return shell.tool(main, "--bootstrap-server", m.bootstrap_servers, *words.split())

    def shows(main, words, text):
        until(lambda: text in tool(main, words), f"{words} shows {text}", deadline_s=TIMEOUT_S)

    with AdminShell(tmp_path, m.bootstrap_servers) as shell:
        for stage in "quorum", "dual-write", "finalized":
            m.advance(stage)
            tool(tools.TOPICS, f"--create --topic {stage} --replica-assignment 1:2")
            shows(tools.TOPICS, "--list", stage)
            tool(tools.TOPICS, f"--alter --topic {stage} --partitions 2")
            shows(tools.TOPICS, "--describe", f"Topic: {stage}\tPartition: 1")
            for entity, setting in [
                (f"--topic {stage}", "retention.ms=5"),
                (f"--user {stage}", "producer_byte_rate=5"),
                ("--broker 2", f"log.retention.ms={len(stage)}"),
            ]:
                tool(tools.CONFIGS, f"--alter {entity} --add-config {setting}")
                shows(tools.CONFIGS, f"--describe {entity}", setting)
            tool(tools.ACLS, f"--add --allow-principal User:{stage} --operation Read --topic {stage}")
            shows(tools.ACLS, "--list", f"principal=User:{stage}")
            move = {"topic": stage, "partition": 0, "replicas": [2, 1]}
            (plan := tmp_path / "plan.json").write_text(json.dumps({"version": 1, "partitions": [move]}))
            tool(REASSIGN, f"--execute --reassignment-json-file {plan} --throttle 1000")
            shows(REASSIGN, f"--verify --reassignment-json-file {plan}", f"{stage}-0 is completed")
            tool(tools.TOPICS, f"--delete --topic {stage}")
            until(lambda: not tool(tools.TOPICS, "--list").strip(), "the topic is gone", deadline_s=TIMEOUT_S)


@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_javas_producer_and_consumer_and_the_groups_tool_work_in_every_mode(
    kafka_migration, tmp_path, kafka_class_path
):
    m, servers = kafka_migration, kafka_migration.bootstrap_servers
    write = (
        f"--topic orders --num-records 2 --record-size 9 --throughput -1 --producer-props bootstrap.servers={servers}"
    )
    read = f"--bootstrap-server {servers} --topic orders --group g --messages 1 --timeout {1000 * TIMEOUT_S}"
    with AdminShell(tmp_path, servers) as shell:
        for turn, stage in enumerate(("quorum", "dual-write", "finalized"), 1):
            m.advance(stage)
            shell.tool("org.apache.kafka.tools.ProducerPerformance", *write.split())
            shell.tool("org.apache.kafka.tools.ConsumerPerformance", *read.split())
            m.produce("orders", "unread")
            described = shell.tool(GROUPS, "--bootstrap-server", servers, "--describe", "--group", "g")
            assert re.search(rf"g +orders +0 +{3 * turn - 1} +{3 * turn} +1 ", described), described


@pytest.mark.kafka_migration(simulated=True)
def test_a_watch_of_zookeeper_shell_outlasts_a_restart_of_zookeeper(kafka_migration, tmp_path, kafka_class_path):
    zookeeper, output = kafka_migration.zookeeper, tmp_path / "output"

    def prints(text):
        until(lambda: text in output.read_text(), f"the shell prints {text}", deadline_s=TIMEOUT_S)

    zookeeper.create("/watched", "first")
    command = jvm_command(jars.DEFAULT_VERSION, tmp_path, SHELL, ["-server", zookeeper.address])
    with output.open("w") as file, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, bufsize=0) as shell:
        try:
            shell.stdin.write(b"get -w /watched\n")
            prints("first")
            zookeeper.stop()
            prints("state:Disconnected")
            zookeeper.start()
            zookeeper.set("/watched", "second")
            prints("type:NodeDataChanged path:/watched")
        finally:
            shell.kill()


@pytest.mark.parametrize(
    "options", [pytest.param("", marks=pytest.mark.nightly), 'controller="kafka", '], ids=["real-brokers", "kafka"]
)
def test_the_first_example_of_the_guide_runs_unchanged_on_kafka(options, tmp_path, kafka_class_path):
    example = re.search(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    assert example.count("simulated=True, ") == 1
    (tmp_path / "test_example.py").write_text(example.replace("simulated=True, ", options))
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "."], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert "1 passed" in done.stdout, done.stdout + done.stderr
