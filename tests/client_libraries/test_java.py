"""Kafka's Java clients and command-line tools, of the cluster's release and of the newest. Most share one JVM."""

import json
from contextlib import ExitStack, closing

import pytest

from pykraft.lab import jars, tools
from pykraft.lab.admin import AdminError, AdminShell
from pykraft.lab.clients import Workload
from tests.support.waiting import until

pytestmark = [pytest.mark.oracle, pytest.mark.parametrize("version", ["3.9.1", "4.4.0"])]

TOOLS = "org.apache.kafka.tools"
GROUPS = f"{TOOLS}.consumer.group.ConsumerGroupCommand"
TRANSACTIONS = f"{TOOLS}.TransactionsCommand"
REASSIGN = f"{TOOLS}.reassign.ReassignPartitionsCommand"


@pytest.fixture(scope="module")
def shells(tmp_path_factory):
    started = {}

    def get(servers, version):
        if (servers, version) not in started:
            jars.ensure(version)
            shell = AdminShell(tmp_path_factory.mktemp("java"), servers, version=version)
            started[servers, version] = stack.enter_context(shell)
        return started[servers, version]

    with ExitStack() as stack:
        yield get


@pytest.fixture
def shell(shells, target, version):
    return shells(target.bootstrap_servers, version)


@pytest.fixture
def tool(shell, target):
    """Runs a tool against the target and returns its output, with single spaces between the words of a line."""

    def run(main, *arguments):
        output = shell.tool(main, "--bootstrap-server", target.bootstrap_servers, *map(str, arguments))
        return "\n".join(" ".join(line.split()) for line in output.strip().splitlines())

    return run


def produce(clients, topic, count):
    producer = clients.confluent_producer()
    for number in range(count):
        producer.produce(topic, str(number), partition=0)
    assert producer.flush(60) == 0


def test_the_admin_client_describes_the_cluster(target, shell):
    described = shell.call("describe_cluster")
    assert described["cluster_id"] == target.cluster_id
    assert described["controller"] in target.broker_ids
    assert {each["id"]: each["rack"] for each in described["nodes"]} == {1: "a", 2: "b", 3: "c"}


def test_the_admin_client_gets_the_controllers_errors(target, shell, name):
    for topic, error in (
        ({"name": target.create_topic()}, "TOPIC_ALREADY_EXISTS"),
        ({"name": name, "replication_factor": 4}, "INVALID_REPLICATION_FACTOR"),
        ({"name": name, "configs": {"retention.ms": "soon"}}, "INVALID_CONFIG"),
    ):
        with pytest.raises(AdminError, match=error):
            shell.call("create_topics", topics=[topic])


def test_kafka_topics_creates_describes_alters_and_deletes_a_topic(target, tool, name):
    created = tool(tools.TOPICS, "--create", "--topic", name, "--replica-assignment", "2:3", "--config", "segment.ms=9")
    assert created == f"Created topic {name}."
    target.wait_partition(name, lambda each: each.leader_id == 2)
    described = tool(tools.TOPICS, "--describe", "--topic", name)
    assert "PartitionCount: 1 ReplicationFactor: 2 Configs: segment.ms=9\n" in described
    assert f"Topic: {name} Partition: 0 Leader: 2 Replicas: 2,3 Isr: 2,3" in described
    tool(tools.TOPICS, "--alter", "--topic", name, "--partitions", 2)
    target.wait_partition(name, lambda each: each.leader_id > 0, n=1)
    assert name in tool(tools.TOPICS, "--list").splitlines()
    tool(tools.TOPICS, "--delete", "--topic", name)
    until(lambda: target.partition(name) is None, "the topic is gone", deadline_s=60)


def test_kafka_configs_alters_and_describes_topic_configs_and_quotas(target, tool, name):
    for kind, entity, setting in (
        ("topics", target.create_topic(), "max.message.bytes=5000"),
        ("clients", name, "producer_byte_rate=1024"),
    ):
        selected = ("--entity-type", kind, "--entity-name", entity)
        tool(tools.CONFIGS, *selected, "--alter", "--add-config", setting)
        until(
            lambda selected=selected, setting=setting: setting in tool(tools.CONFIGS, *selected, "--describe"), setting
        )
    assert "broker.rack=b " in tool(tools.CONFIGS, "--broker", 2, "--describe", "--all")


def test_kafka_acls_adds_lists_and_removes_an_acl(tool, name):
    tool(tools.ACLS, "--add", "--allow-principal", "User:ann", "--operation", "Read", "--topic", name)
    entry = "(principal=User:ann, host=*, operation=READ, permissionType=ALLOW)"
    until(lambda: entry in tool(tools.ACLS, "--list", "--topic", name), entry)
    tool(tools.ACLS, "--remove", "--force", "--topic", name)


def test_kafka_reassign_partitions_moves_a_partition_and_other_tools_see_the_result(target, clients, tool, tmp_path):
    topic = target.create_topic(assignment=[[1, 2]])
    produce(clients, topic, 5)
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [3, 2]}]}))
    assert "Successfully started" in tool(REASSIGN, "--reassignment-json-file", plan, "--execute")
    target.wait_partition(topic, lambda each: each.replica_nodes == [3, 2] and each.leader_id == 3)
    assert f"{topic}-0 is completed" in tool(REASSIGN, "--reassignment-json-file", plan, "--verify")
    election = ("--election-type", "preferred", "--topic", topic, "--partition", 0)
    assert "Valid replica already elected" in tool(f"{TOOLS}.LeaderElectionCommand", *election)
    until(lambda: f"{topic}:0:5" in tool(f"{TOOLS}.GetOffsetShell", "--topic", topic).splitlines(), f"{topic}:0:5")
    sizes = json.loads(tool(f"{TOOLS}.LogDirsCommand", "--describe", "--topic-list", topic).splitlines()[-1])
    sizes = {each["broker"]: [p["size"] for p in each["logDirs"][0]["partitions"]] for each in sizes["brokers"]}
    assert sizes[2] == sizes[3] > [0]


def test_kafka_delete_records_advances_the_earliest_offset(target, clients, tool, tmp_path):
    topic = target.create_topic()
    produce(clients, topic, 5)
    offsets = tmp_path / "offsets.json"
    offsets.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": 3}]}))
    assert "low_watermark: 3" in tool(f"{TOOLS}.DeleteRecordsCommand", "--offset-json-file", offsets)
    assert tool(f"{TOOLS}.GetOffsetShell", "--topic", topic, "--time", "earliest") == f"{topic}:0:3"


def test_the_features_quorum_and_cluster_tools_describe_the_cluster(target, tool, shell):
    assert "FinalizedVersionLevel: 3.9-IV0" in tool(tools.FEATURES, "describe")
    assert "LeaderId: 3000" in tool(tools.METADATA_QUORUM, "describe", "--status")
    cluster_id = shell.tool(f"{TOOLS}.ClusterTool", "cluster-id", "--bootstrap-server", target.bootstrap_servers)
    assert cluster_id.strip() == f"Cluster ID: {target.cluster_id}"


def test_kafka_consumer_groups_describes_resets_and_deletes_a_console_consumers_group(target, tool, name, version):
    topic = target.create_topic()
    common = ("--bootstrap-server", target.bootstrap_servers, "--topic", topic)
    tools.run(tools.CONSOLE_PRODUCER, *common, "--compression-codec", "zstd", version=version, stdin="a\nb\nc\n")
    consume = ("--group", name, "--from-beginning", "--max-messages", "2")
    consumed = tools.run(tools.CONSOLE_CONSUMER, *common, *consume, version=version)
    assert consumed.splitlines()[-2:] == ["a", "b"]
    assert name in tool(GROUPS, "--list").splitlines()
    assert f"{name} {topic} 0 2 3 1 " in tool(GROUPS, "--describe", "--group", name)
    tool(GROUPS, "--group", name, "--topic", topic, "--reset-offsets", "--to-earliest", "--execute")
    assert f"{name} {topic} 0 0 3 3 " in tool(GROUPS, "--describe", "--group", name)
    assert "successful" in tool(GROUPS, "--delete", "--group", name)


@pytest.mark.faults
def test_a_producer_and_a_consumer_survive_the_leaders_death(target, name, version, tmp_path):
    jars.ensure(version)
    topic = target.create_topic(assignment=[[1, 2, 3], [2, 3, 1]], configs={"min.insync.replicas": 2})
    with closing(Workload(tmp_path, target.bootstrap_servers, topic, 2, group=name, version=version)) as workload:
        workload.start()
        target.broker(1).kill()
        target.wait_partition(topic, lambda each: each.leader_id == 2)
        workload.wait_flowing()
        accounts = workload.finish()
    assert accounts.is_whole, accounts


def test_transactions_are_listed_described_and_aborted(target, clients, shell, tool, name):
    topic = target.create_topic()
    done = shell.run_tool(
        f"{TOOLS}.ProducerPerformance",
        "--topic",
        topic,
        "--num-records",
        "3",
        "--record-size",
        "1",
        "--throughput",
        "-1",
        "--transactional-id",
        f"{name}-java",
        "--transaction-duration-ms",
        "60000",
        "--producer-props",
        f"bootstrap.servers={target.bootstrap_servers}",
    )
    assert "3 records sent" in done.stdout, done.stderr
    until(
        lambda: " CompleteCommit " in tool(TRANSACTIONS, "describe", "--transactional-id", f"{name}-java"),
        " CompleteCommit ",
    )
    producer = clients.confluent_producer({"transactional.id": name, "transaction.timeout.ms": 600_000})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(topic, b"open")
    assert producer.flush(60) == 0

    def row(*arguments, containing):
        return next(each.split() for each in tool(TRANSACTIONS, *arguments).splitlines() if containing in each + " ")

    assert row("list", containing=f"{name} ")[-1] == "Ongoing"
    assert row("describe", "--transactional-id", name, containing=name)[-1] == f"{topic}-0"
    partition = "--topic", topic, "--partition", 0
    assert tool(TRANSACTIONS, "describe-producers", *partition).count(" None") == 1
    assert len(tool(TRANSACTIONS, "find-hanging", *partition, "--max-transaction-timeout", 0).splitlines()) == 1
    tool(TRANSACTIONS, "abort", *partition, "--start-offset", 4)
    assert tool(TRANSACTIONS, "describe-producers", *partition).count(" None") == 2


@pytest.mark.pykraft_only
def test_a_consumer_with_the_kip_848_protocol_fails_with_unsupported_version(target, shell, tmp_path):
    settings = tmp_path / "consumer.properties"
    settings.write_text("group.protocol=consumer")
    done = shell.run_tool(
        f"{TOOLS}.ConsumerPerformance",
        "--bootstrap-server",
        target.bootstrap_servers,
        "--messages",
        "1",
        "--topic",
        target.create_topic(),
        "--consumer.config",
        str(settings),
        "--timeout",
        "60000",
    )
    assert "UnsupportedVersionException" in done.stderr


@pytest.mark.nightly
@pytest.mark.cluster(release="4.4.0")
def test_only_a_client_with_transaction_version_2_gets_a_new_epoch_for_each_transaction(
    target, shell, tool, name, version
):
    topic = target.create_topic(partitions=3)
    done = shell.run_tool(
        f"{TOOLS}.ProducerPerformance",
        "--topic",
        topic,
        "--num-records",
        "20",
        "--record-size",
        "1",
        "--throughput",
        "100",
        "--transactional-id",
        name,
        "--transaction-duration-ms",
        "1",
        "--producer-props",
        f"bootstrap.servers={target.bootstrap_servers}",
    )
    assert "20 records sent" in done.stdout, done.stderr
    until(lambda: " CompleteCommit " in tool(TRANSACTIONS, "describe", "--transactional-id", name), " CompleteCommit ")
    epoch = int(tool(TRANSACTIONS, "describe", "--transactional-id", name).splitlines()[1].split()[3])
    assert (epoch > 1) == (version == "4.4.0")
