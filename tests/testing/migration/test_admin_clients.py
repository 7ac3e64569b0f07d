"""Admin clients use the simulated brokers of a migration as they use Kafka's."""

import json
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from unittest.mock import Mock

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from pykraft import testing
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.cli.main import main
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import alter_partition_reassignments_request as moves
from pykraft.protocol.messages import create_partitions_request as more
from pykraft.protocol.messages import create_topics_request as create
from pykraft.protocol.messages import elect_leaders_request as elect
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages import list_offsets_request as offsets
from pykraft.protocol.messages import offset_for_leader_epoch_request as epochs
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.list_partition_reassignments_request import ListPartitionReassignmentsRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from tests.support.waiting import until
from tests.testing.migration.tool_stories import Tool, error_names
from tests.testing.migration.twins import QUICK, TIMEOUT_S, ask

both_ways = pytest.mark.parametrize(
    "m",
    [pytest.param(True, marks=pytest.mark.integration), pytest.param(False, marks=pytest.mark.kafka)],
    ids=["simulated", "real"],
    indirect=True,
)


@pytest.fixture
def m(request, tmp_path):
    options = {"simulated": getattr(request, "param", True), "topics": {"orders": 1}, **QUICK}
    with testing.kafka_migration(tmp_path, **options) as migration:
        yield migration


@pytest.fixture
def tool(m):
    with closing(Tool(m)) as opened:
        yield opened


def new_topic(name, *replicas, timeout_ms=30_000):
    topic = create.CreatableTopic(name, -1, -1, [create.CreatableReplicaAssignment(0, [*replicas])])
    return create.CreateTopicsRequestData([topic], timeout_ms), 7


def move(name, replicas):
    topic = moves.ReassignableTopic(name, [moves.ReassignablePartition(0, replicas)])
    return moves.AlterPartitionReassignmentsRequestData(topics=[topic]), 0


def set_config(kind, name, key, value):
    resource = configs.AlterConfigsResource(kind, name, [configs.AlterableConfig(key, 0, value)])
    return configs.IncrementalAlterConfigsRequestData([resource]), 1


def leader_at(broker, topic="orders"):
    wanted = MetadataRequestData([MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
    return next((each.leader_id for each in ask(broker.address, wanted, 12).topics[0].partitions), None)


@pytest.mark.integration
@pytest.mark.parametrize("stage", [None, "dual-write", "finalized"])
def test_confluent_kafka_and_kafka_python_work_in_every_mode(m, stage):
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        import kafka.admin

    if stage:
        m.advance(stage)
    admin = AdminClient({"bootstrap.servers": m.bootstrap_servers})
    admin.create_topics([NewTopic("one", 2, 2, config={"retention.ms": "5"})])["one"].result(TIMEOUT_S)

    def retention():
        (described,) = admin.describe_configs([ConfigResource("topic", "one")]).values()
        return described.exception(TIMEOUT_S) is None and described.result()["retention.ms"].value

    until(lambda: retention() == "5", "the topic has its config")
    with closing(kafka.admin.KafkaAdminClient(bootstrap_servers=m.bootstrap_servers)) as python:
        python.create_topics({"two": {"num_partitions": 1, "replication_factor": 1}})
        python.delete_topics(["one"])
        until(lambda: sorted(python.list_topics()) == ["orders", "two"], "the topics have changed")
    assert [leader_at(each) in (1, 2) for each in m.brokers] == [True, True]


@both_ways
def test_what_only_zookeeper_mode_does(m, tool):
    other = m.broker(3 - json.loads(m.zookeeper.get("/controller"))["brokerid"])
    assert error_names(ask(other.address, *new_topic("new", 1))) == ["NOT_CONTROLLER"]
    assert error_names(ask(other.address, *set_config(2, "orders", "retention.ms", "9"))) == []
    assert json.loads(m.zookeeper.get("/config/topics/orders"))["config"]["retention.ms"] == "9"
    assert error_names(ask(other.address, *set_config(4, str(other.broker_id), "ssl.key.password", "x"))) != []
    assert tool.send(*new_topic("unknown-replica", 1, 9)) == []
    assert tool.send(*new_topic("leaderless", 9, timeout_ms=300)) == ["REQUEST_TIMED_OUT"]
    assert "leaderless" in m.zookeeper.get_children("/brokers/topics")
    ask(other.address, MetadataRequestData([MetadataRequestTopic(name="automatic")]), 12)
    until(lambda: leader_at(other, "automatic") in (1, 2), "Metadata has created a topic")

    config = {"version": 1, "config": {"log.retention.ms": "7"}}
    acl = {"principal": "User:z", "permissionType": "Allow", "operation": "Read", "host": "*"}
    tool.write([("/config/brokers/<default>", config), ("/kafka-acl/Topic/a", {"version": 1, "acls": [acl]})])
    tool.write([("/config/clients/c", {"version": 1, "config": {"producer_byte_rate": "7"}})])
    seen = tool.described(other)
    assert (seen["configs"][""], seen["acls"], len(seen["quotas"])) == ({}, [], 1), "only quotas need no notification"

    assert tool.send(*new_topic("away", 2)) == tool.send(*new_topic("both", 1, 2)) == []
    assert tool.send(*new_topic("doomed", 1, 2)) == []
    m.broker(2).stop()
    until(lambda: tool.described(m.broker(1))["brokers"] == [1], "broker 1 knows that it is alone")
    assert tool.send(*move("unknown-replica", [2])) == ["INVALID_REPLICA_ASSIGNMENT"]
    assert tool.send(*move("both", [2])) == []
    (listed,) = ask(m.broker(1).address, ListPartitionReassignmentsRequestData(topics=None), 0).topics
    assert (listed.name, listed.partitions[0].removing_replicas) == ("both", [1])
    grow = more.CreatePartitionsRequestData([more.CreatePartitionsTopic("both", 2, None)], 30_000), 3
    assert tool.send(*grow) == ["REASSIGNMENT_IN_PROGRESS"]
    assert (tool.send(*move("both", None)), tool.send(*move("both", None))) == ([], ["NO_REASSIGNMENT_IN_PROGRESS"])
    unclean = elect.ElectLeadersRequestData(1, [elect.TopicPartitions("away", [0])], 30_000), 2
    assert tool.send(*unclean) == ["ELIGIBLE_LEADERS_NOT_AVAILABLE"]
    delete = DeleteTopicsRequestData(topic_names=["doomed"], timeout_ms=30_000), 5
    assert (tool.send(*delete), tool.send(*delete)) == ([], ["UNKNOWN_TOPIC_OR_PARTITION"])
    assert tool.send(*new_topic("doomed", 1)) == ["TOPIC_ALREADY_EXISTS"]

    m.broker(2).start()
    m.zookeeper.wait(lambda zk: "doomed" not in zk.get_children("/brokers/topics"), TIMEOUT_S)
    seen = tool.described(m.broker(2))
    assert (seen["configs"][""], len(seen["acls"])) == (config["config"], 1), "a start reads all znodes"


@pytest.mark.integration
def test_a_broker_whose_update_metadata_is_held_shows_the_old_leader(m):
    m.advance("dual-write")
    old = leader_at(m.broker(2))
    hold = m.controller.on("UpdateMetadata", broker=2, hold=True, times=None)
    m.controller.reassign("orders", 0, [3 - old, old])
    m.controller.elect_leader("orders", 0)
    until(lambda: leader_at(m.broker(1)) == 3 - old, "broker 1 shows the new leader")
    assert leader_at(m.broker(2)) == old
    hold.remove()
    until(lambda: leader_at(m.broker(2)) == 3 - old, "broker 2 shows the new leader")


@pytest.mark.integration
def test_a_request_waits_while_the_controller_is_not_in_migration_mode(m, caplog):
    m.advance("quorum")
    m.broker(2).restart("migration")
    assert error_names(ask(m.broker(2).address, *set_config(2, "orders", "retention.ms", "9"))) == []
    with ThreadPoolExecutor() as pool:
        response = pool.submit(ask, m.broker(2).address, *new_topic("new", 2))
        until(lambda: "broker 1, is not in migration mode yet" in caplog.text, "the broker logs why it waits")
        assert not response.done()
        m.broker(1).stop()
        assert error_names(response.result(TIMEOUT_S)) == []


@pytest.mark.integration
@pytest.mark.parametrize("stage", [None, "finalized"])
def test_only_the_leader_lists_the_offsets_of_an_empty_log(m, stage):
    def listed(broker, timestamp, *, topic="orders", replica_id=-1):
        wanted = offsets.ListOffsetsTopic(topic, [offsets.ListOffsetsPartition(0, timestamp=timestamp)])
        response = ask(broker.address, offsets.ListOffsetsRequestData(replica_id, topics=[wanted]), 8)
        return error_names(response) or response.topics[0].partitions[0].offset

    def epoch_errors(broker, topic):
        wanted = epochs.OffsetForLeaderTopic(topic, [epochs.OffsetForLeaderPartition(0, -1, 0)])
        return error_names(ask(broker.address, epochs.OffsetForLeaderEpochRequestData(topics=[wanted]), 4))

    if stage:
        m.advance(stage)
    until(lambda: [listed(each, -1) for each in m.brokers].count(0) == 1, "one broker leads")
    leader, follower = sorted(m.brokers, key=lambda each: listed(each, -1) != 0)
    latest, earliest, max_timestamp, earliest_local, debugging_replica = -1, -2, -3, -4, -2
    assert [listed(leader, each) for each in (earliest, earliest_local, max_timestamp, 5)] == [0, 0, -1, -1]
    assert listed(follower, latest) == epoch_errors(follower, "orders") == ["NOT_LEADER_OR_FOLLOWER"]
    assert listed(follower, latest, replica_id=debugging_replica) == 0
    assert listed(leader, latest, topic="none") == epoch_errors(leader, "none") == ["UNKNOWN_TOPIC_OR_PARTITION"]


@pytest.mark.integration
@pytest.mark.parametrize(
    "data", [b"{", b"[]", b'{"version":1,"config":{"producer_byte_rate":"x"}}', b"[" * 9999], ids=len
)
def test_a_damaged_znode_affects_only_its_entity(m, tool, data):
    entities = "/config/clients/c", "/config/users/u", "/config/topics/a", "/config/brokers/1", "/kafka-acl/Topic/a"
    assert tool.write([(path, data) for path in (*entities, "/brokers/topics/a")]) == []
    tool.write([("/config/changes/config_change_", data), ("/kafka-acl-changes/acl_changes_", b"Topic:a")])
    assert (tool.send(*new_topic("b", 1)), tool.send(*new_topic("a", 1))) == ([], ["TOPIC_ALREADY_EXISTS"])
    if data.endswith((b"]", b"}")):  # Kafka's brokers take only what is no JSON for an empty znode.
        with pytest.raises(testing.SimulatedBrokerError, match="exits at its start"):
            m.broker(2).restart()
        for path in entities:
            m.zookeeper.delete(path)
    m.broker(2).restart()
    assert [name for name, _ in sorted(tool.described(m.broker(2))["partitions"])] == ["b", "orders"]


@pytest.mark.integration
def test_the_status_of_a_simulated_migration(m, capsys):
    m.advance("dual-write")
    command = [
        "migration",
        "status",
        "--zookeeper",
        m.zookeeper.address,
        "--bootstrap-controller",
        m.controller.address,
    ]
    assert main(command) == 0, capsys.readouterr().out


def config_znode(config):
    return {"version": 1, "config": config}


def stored_config(m, entity):
    return json.loads(m.zookeeper.get(f"/config/{entity}"))["config"]


@pytest.mark.integration
def test_a_request_does_not_overwrite_a_damaged_entity(m, tool):
    acl = {"principal": "User:z", "permissionType": "Allow", "operation": "Read", "host": "*"}
    damaged = {
        "/config/users/u": config_znode({"consumer_byte_rate": "5", "owner": "team"}),
        "/config/topics/orders": config_znode({"cleanup.policy": "compact", "retention.ms": 5}),
        "/kafka-acl/Topic/a": {"version": 1, "acls": [acl, {**acl, "operation": "Reed"}]},
    }
    assert tool.write([*damaged.items()]) == []
    rate = [quotas.OpData("producer_byte_rate", 9.0)]
    entries = [quotas.EntryData([quotas.EntityData("user", name)], rate) for name in ("a", "u")]
    for request in (
        (quotas.AlterClientQuotasRequestData(entries), 1),
        set_config(2, "orders", "segment.ms", "99999"),
        (CreateAclsRequestData([AclCreation(2, "a", 3, "User:a", "*", 3, 3)]), 3),
    ):
        assert {*tool.send(*request)} == {"UNKNOWN_SERVER_ERROR"}
    assert {path: json.loads(m.zookeeper.get(path)) for path in damaged} == damaged
    assert m.zookeeper.get_children("/config/users") == ["a", "u"], "each entity has its own result"

    tool.write([("/config/users/u", config_znode({"consumer_byte_rate": "5"}))])
    assert tool.send(quotas.AlterClientQuotasRequestData(entries), 1) == []
    assert stored_config(m, "users/u") == {"consumer_byte_rate": "5", "producer_byte_rate": "9"}


@pytest.mark.integration
@pytest.mark.parametrize("secret", ["another", None])
def test_a_broker_ignores_only_the_password_that_it_cannot_decode(m, secret):
    broker = m.broker(1)
    broker.restart(password_encoder_secret="first")
    for key, value in ("listener.name.plaintext.ssl.key.password", "x"), ("log.retention.ms", "7"):
        assert error_names(ask(broker.address, *set_config(4, "1", key, value))) == []
    broker.restart(password_encoder_secret=secret)
    assert error_names(ask(broker.address, *set_config(4, "1", "num.io.threads", "9"))) == []
    assert stored_config(m, "brokers/1") == {"log.retention.ms": "7", "num.io.threads": "9"}


@pytest.mark.integration
@pytest.mark.parametrize("wanted", [{}, {"segment.ms": "99999"}, {"retention.ms": "5"}], ids=str)
def test_a_new_topic_replaces_a_leftover_config(m, tool, wanted):
    leftover = {"retention.ms": "5", "cleanup.policy": "compact"}
    tool.write([("/config/topics/new", config_znode(leftover))])
    request, version = new_topic("new", 1)
    request.topics[0].configs = [create.CreatableTopicConfig(*each) for each in wanted.items()]
    for request.validate_only, expected in (True, leftover), (False, wanted):
        assert tool.send(request, version) == []
        assert stored_config(m, "topics/new") == expected


@pytest.mark.integration
@pytest.mark.parametrize("path", ["/controller_epoch", "/brokers/topics/orders/partitions/0/state"])
def test_a_reassignment_that_the_controller_skips_is_an_error(m, tool, path):
    intact = m.zookeeper.get(path)
    m.zookeeper.set(path, b"{")
    assert {*tool.send(*move("orders", [2, 1]))} == {"UNKNOWN_SERVER_ERROR"}
    m.zookeeper.set(path, intact)
    assert tool.send(*move("orders", [2, 1])) == []
    assert json.loads(m.zookeeper.get("/brokers/topics/orders"))["partitions"] == {"0": [2, 1]}


@pytest.mark.integration
def test_an_election_that_the_controller_skips_is_an_error(m, tool):
    election = elect.ElectLeadersRequestData(0, [elect.TopicPartitions("orders", [0])], 30_000), 2
    assert tool.send(*move("orders", [2, 1])) == []
    epoch = m.zookeeper.get("/controller_epoch")
    m.zookeeper.set("/controller_epoch", b"{")
    assert (tool.send(*election), leader_at(m.broker(1))) == (["UNKNOWN_SERVER_ERROR"], 1)
    m.zookeeper.set("/controller_epoch", epoch)
    assert (tool.send(*election), leader_at(m.broker(1))) == ([], 2)


@pytest.mark.integration
def test_leaders_look_only_at_changed_partitions_in_dual_write(tmp_path, monkeypatch):
    partitions, topics = 200, 10
    with testing.kafka_migration(tmp_path, simulated=True, topics={"large": partitions}, **QUICK) as m:
        m.advance("dual-write")
        looks = Mock(wraps=SimulatedPartition.check_isr)
        monkeypatch.setattr(SimulatedPartition, "check_isr", lambda replica: looks(replica))
        for number in range(topics):
            before = looks.call_count
            assert error_names(ask(m.broker(1).address, *new_topic(f"new-{number}", 1, 2))) == []
            until(lambda before=before: looks.call_count > before, "the leader has looked at the topic")
        assert looks.call_count < topics * partitions / 2
