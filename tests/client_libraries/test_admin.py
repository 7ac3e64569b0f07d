"""The admin calls of the three Python clients."""

import pytest

from pykraft.protocol.errors import ErrorCode as E
from tests.client_libraries.outcomes import CLIENTS, error_of, only, settle
from tests.client_libraries.targets import CONTROLLER_ID, DEADLINE_S, RACKS
from tests.support.waiting import until_equal

MISSING = "a-topic-that-no-case-creates"
every_client = pytest.mark.parametrize("kind", CLIENTS)


class Confluent:
    """Adapts confluent-kafka's admin client to a common interface. Calls that change something return an error code."""

    def __init__(self, clients):
        from confluent_kafka import admin

        self.api, self.admin = admin, clients.confluent_admin()

    def cluster(self):
        found = self.admin.describe_cluster().result(DEADLINE_S)
        return found.cluster_id, found.controller.id, {n.id: (f"{n.host}:{n.port}", n.rack) for n in found.nodes}

    def topics(self):
        return self.admin.list_topics(timeout=DEADLINE_S).topics

    def replicas(self, topic):
        return {n: each.replicas for n, each in self.topics()[topic].partitions.items()}

    def create(self, topic, partitions, replicas, configs=None, **options):
        new = self.api.NewTopic(topic, partitions, replicas, config=configs or {})
        return error_of(lambda: only(self.admin.create_topics([new], **options)))

    def grow(self, topic, count):
        return error_of(lambda: only(self.admin.create_partitions([self.api.NewPartitions(topic, count)])))

    def delete(self, topic):
        return error_of(lambda: only(self.admin.delete_topics([topic])))

    def config(self, topic, key):
        entry = only(self.admin.describe_configs([self.api.ConfigResource("topic", topic)]))[key]
        return entry.value, entry.source

    def set_config(self, topic, key, value):
        return error_of(lambda: only(self.admin.alter_configs([self.api.ConfigResource("topic", topic, {key: value})])))


class KafkaPython:
    def __init__(self, clients):
        from kafka import admin

        self.api, self.admin = admin, clients.kafka_python_admin()

    def cluster(self):
        found = self.admin.describe_cluster()
        nodes = {
            n.get("node_id", n.get("broker_id")): (f"{n['host']}:{n['port']}", n["rack"]) for n in found["brokers"]
        }
        return found["cluster_id"], found["controller_id"], nodes

    def topics(self):
        return self.admin.list_topics()

    def replicas(self, topic):
        return {p["partition_index"]: p["replica_nodes"] for p in self.admin.describe_topics([topic])[0]["partitions"]}

    def create(self, topic, partitions, replicas, configs=None, **options):
        new = {topic: {"num_partitions": partitions, "replication_factor": replicas, "configs": configs or {}}}
        return error_of(lambda: self.admin.create_topics(new, **options))

    def grow(self, topic, count):
        return error_of(lambda: self.admin.create_partitions({topic: count}))

    def delete(self, topic):
        return error_of(lambda: self.admin.delete_topics([topic]))

    def config(self, topic, key):
        found = self.admin.describe_configs([self.api.ConfigResource("topic", topic)], config_filter="all")
        entry = found["topic"][topic][key]
        return entry["value"], self.api.ConfigSourceType[entry["config_source"]].value

    def set_config(self, topic, key, value):
        result = self.admin.alter_configs([self.api.ConfigResource("topic", topic, {key: value})])["topic"][topic]
        return E.NONE if result == "OK" else E(int(result.removeprefix("[Error ").partition("]")[0]))


class Aiokafka(KafkaPython):
    def __init__(self, clients):
        from aiokafka import admin

        self.api, self.admin = admin, clients.aiokafka_admin()

    def replicas(self, topic):
        return {p["partition"]: p["replicas"] for p in self.admin.describe_topics([topic])[0]["partitions"]}

    def create(self, topic, partitions, replicas, configs=None, **options):
        new = self.api.NewTopic(topic, partitions, replicas, topic_configs=configs)
        return E(self.admin.create_topics([new], **options).topic_errors[0][1])

    def grow(self, topic, count):
        return error_of(lambda: self.admin.create_partitions({topic: self.api.NewPartitions(count)}))

    def delete(self, topic):
        return E(self.admin.delete_topics([topic]).topic_error_codes[0][1])

    def _resource(self, topic, configs=None):
        from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

        return [ConfigResource(ConfigResourceType.TOPIC, topic, configs)]

    def config(self, topic, key):
        (entry,) = self.admin.describe_configs(self._resource(topic, {key: None}))[0].resources[0][4]
        return entry[1], entry[3]

    def set_config(self, topic, key, value):
        return E(self.admin.alter_configs(self._resource(topic, {key: value}))[0].resources[0][0])


@pytest.fixture
def admin(kind, clients):
    return {"confluent": Confluent, "kafka_python": KafkaPython, "aiokafka": Aiokafka}[kind](clients)


@every_client
def test_describe_cluster_returns_the_cluster_id_controller_and_brokers(admin, target):
    cluster_id, controller_id, nodes = admin.cluster()
    assert (cluster_id, controller_id in nodes) == (target.cluster_id, True)
    assert nodes == {each: (target.broker(each).address, RACKS[each]) for each in target.broker_ids}


@every_client
def test_a_topic_is_created_grown_and_deleted(admin, target, name):
    assert admin.create(name, 2, 3, validate_only=True) == E.NONE
    assert admin.create(name, 2, 3) == E.NONE
    assert admin.create(name, 2, 3) == E.TOPIC_ALREADY_EXISTS
    assert (admin.grow(name, 3), admin.grow(name, 2)) == (E.NONE, E.INVALID_PARTITIONS)
    settle(target)
    assert {n: sorted(ids) for n, ids in admin.replicas(name).items()} == {n: [1, 2, 3] for n in range(3)}
    assert (admin.delete(name), admin.delete(name)) == (E.NONE, E.UNKNOWN_TOPIC_OR_PARTITION)
    settle(target)
    assert name not in admin.topics()


@every_client
def test_a_topic_with_an_invalid_name_config_or_replication_factor_is_rejected(admin, name):
    assert admin.create(name, 1, 4) == E.INVALID_REPLICATION_FACTOR
    assert admin.create("no spaces", 1, 1) == E.INVALID_TOPIC_EXCEPTION
    assert admin.create(name, 1, 1, {"retention.ms": "soon"}) == E.INVALID_CONFIG
    assert name not in admin.topics()


@every_client
def test_a_topic_config_is_set_and_described(admin, target):
    topic = target.create_topic()
    assert admin.config(topic, "retention.ms") == ("604800000", 5)
    assert admin.set_config(topic, "retention.ms", "soon") == E.INVALID_CONFIG
    assert admin.set_config(topic, "retention.ms", "86400000") == E.NONE
    settle(target)
    assert admin.config(topic, "retention.ms") == ("86400000", 1)


def test_confluent_describes_topics_with_their_ids_and_authorized_operations(target, clients):
    from confluent_kafka import TopicCollection

    admin, topic = clients.confluent_admin(), target.create_topic(assignment=[[3, 1]])
    found = only(admin.describe_topics(TopicCollection([topic]), include_authorized_operations=True))
    assert (found.partitions[0].leader.rack, [each.id for each in found.partitions[0].isr]) == ("c", [3, 1])
    assert (found.is_internal, len(found.authorized_operations)) == (False, 8)
    assert found.topic_id.get_most_significant_bits()
    assert len(admin.describe_cluster(include_authorized_operations=True).result().authorized_operations) == 7
    assert error_of(lambda: only(admin.describe_topics(TopicCollection([MISSING])))) == E.UNKNOWN_TOPIC_OR_PARTITION


def test_confluent_changes_configs_incrementally_and_sees_their_synonyms(target, clients):
    from confluent_kafka.admin import AlterConfigOpType as Op
    from confluent_kafka.admin import ConfigEntry, ConfigResource

    admin, topic = clients.confluent_admin(), target.create_topic(configs={"flush.messages": 3})

    def alter(kind, resource, key, operation, value=None):
        entries = [ConfigEntry(key, value, incremental_operation=operation)]
        only(admin.incremental_alter_configs([ConfigResource(kind, resource, incremental_configs=entries)]))

    def describe(kind, resource):
        settle(target)
        return only(admin.describe_configs([ConfigResource(kind, resource)]))

    alter("topic", topic, "cleanup.policy", Op.APPEND, "compact")
    alter("topic", topic, "flush.messages", Op.DELETE)
    configs = describe("topic", topic)
    assert (configs["cleanup.policy"].value, configs["flush.messages"].is_default) == ("delete,compact", True)
    synonyms = {key: (each.value, each.source) for key, each in configs["cleanup.policy"].synonyms.items()}
    assert synonyms == {"cleanup.policy": ("delete,compact", 1), "log.cleanup.policy": ("delete", 5)}
    secret = "listener.name.other.ssl.key.password"
    alter("broker", "2", secret, Op.SET, "hidden")
    try:
        configs = describe("broker", "2")
    finally:
        alter("broker", "2", secret, Op.DELETE)
    shown = {key: (each.value, each.source, each.is_read_only, each.is_sensitive) for key, each in configs.items()}
    assert shown[secret][:2] == (None, 2)
    assert shown[secret][3]
    assert shown["offsets.topic.num.partitions"] == ("4", 4, True, False)
    assert shown["node.id"] == ("2", 4, True, False)
    assert shown["message.max.bytes"] == ("1048588", 5, False, False)
    assert error_of(lambda: alter("broker", "2", "num.partitions", Op.SET, "2")) == E.INVALID_REQUEST
    assert error_of(lambda: describe("topic", MISSING)) == E.UNKNOWN_TOPIC_OR_PARTITION


def test_confluent_manages_acls(target, clients, name):
    from confluent_kafka.admin import AclBinding, AclBindingFilter

    admin, acl = clients.confluent_admin(), AclBinding("topic", name, "prefixed", "User:a", "*", "read", "allow")
    matching = AclBindingFilter("topic", f"{name}-orders", "match", None, None, "any", "any")
    only(admin.create_acls([acl]))
    settle(target)
    assert admin.describe_acls(matching).result(DEADLINE_S) == [acl]
    assert only(admin.delete_acls([matching])) == [acl]
    settle(target)
    assert admin.describe_acls(matching).result(DEADLINE_S) == []


def test_kafka_python_manages_acls(target, clients, name):
    from kafka.admin import ACL, ACLFilter, ACLOperation, ACLPermissionType, ResourcePattern, ResourceType
    from kafka.admin import ACLResourcePatternType as PatternType
    from kafka.admin import ResourcePatternFilter as Filter

    admin = clients.kafka_python_admin()
    acl = ACL("User:a", "*", ACLOperation.READ, ACLPermissionType.DENY, ResourcePattern(ResourceType.GROUP, name))
    anything = ACLFilter(
        None, None, ACLOperation.ANY, ACLPermissionType.ANY, Filter(ResourceType.GROUP, name, PatternType.ANY)
    )
    assert admin.create_acls([acl])["failed"] == []
    settle(target)
    assert admin.describe_acls(anything)[0] == [acl]
    assert len(admin.delete_acls([anything])[0][1]) == 1


def test_confluent_and_kafka_python_manage_scram_users(target, clients, name):
    import kafka.admin
    from confluent_kafka.admin import ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

    confluent, python = clients.confluent_admin(), clients.kafka_python_admin()

    def upsert(iterations):
        info = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, iterations)
        return only(confluent.alter_user_scram_credentials([UserScramCredentialUpsertion(name, info, b"pw")]))

    assert (error_of(lambda: upsert(10)), error_of(lambda: upsert(4096))) == (E.UNACCEPTABLE_CREDENTIAL, E.NONE)
    settle(target)
    (info,) = confluent.describe_user_scram_credentials().result(DEADLINE_S)[name].scram_credential_infos
    assert (info.mechanism, info.iterations) == (ScramMechanism.SCRAM_SHA_512, 4096)
    (info,) = python.describe_user_scram_credentials([name])[name]["credential_infos"]
    deletion = kafka.admin.UserScramCredentialDeletion(name, info["mechanism"])
    assert python.alter_user_scram_credentials([deletion]) == {name: None}
    settle(target)
    assert error_of(lambda: only(confluent.describe_user_scram_credentials([name]))) == E.RESOURCE_NOT_FOUND


def sizes(admin, topic):
    """Return the size of the topic's only partition by broker."""
    return {
        broker["broker"]: each["partitions"][0]["partition_size"]
        for broker in admin.describe_log_dirs({topic: [0]})
        for each in broker["log_dirs"][0]["topics"]
        if each["name"] == topic and each["partitions"]
    }


def test_a_reassignment_copies_the_records_and_finishes(target, clients):
    from kafka import TopicPartition

    admin, topic = clients.kafka_python_admin(), target.create_topic(assignment=[[1]])
    partition = TopicPartition(topic, 0)
    clients.kafka_python_producer().send(topic, b"x" * 100).get(DEADLINE_S)
    assert sizes(admin, topic) == {1: 170}
    assert admin.alter_partition_reassignments({partition: [9]})[partition].errno == E.INVALID_REPLICA_ASSIGNMENT
    assert admin.alter_partition_reassignments({partition: None})[partition].errno == E.NO_REASSIGNMENT_IN_PROGRESS
    assert admin.alter_partition_reassignments({partition: [3, 2]}) == {partition: None}
    target.wait_partition(topic, lambda each: each.replica_nodes == [3, 2] and each.leader_id == 3)
    assert admin.list_partition_reassignments([partition]) == {}
    until_equal(lambda: sizes(admin, topic), {2: 170, 3: 170})
    path = admin.describe_log_dirs(brokers=[3])[0]["log_dirs"][0]["log_dir"]
    for given, error in ((path, E.NONE), ("/nowhere", E.LOG_DIR_NOT_FOUND)):
        assert [each.errno for each in admin.alter_replica_log_dirs({(topic, 0, 3): given}).values()] == [error]


def test_confluent_elects_the_preferred_leader(target, clients):
    import kafka
    from confluent_kafka import ElectionType, TopicPartition

    admin, topic = clients.confluent_admin(), target.create_topic(assignment=[[1, 2]])

    def elect():
        (error,) = admin.elect_leaders(ElectionType.PREFERRED, [TopicPartition(topic, 0)]).result(DEADLINE_S).values()
        return error and error.code()

    assert elect() == E.ELECTION_NOT_NEEDED
    clients.kafka_python_admin().alter_partition_reassignments({kafka.TopicPartition(topic, 0): [2, 1]})
    assert elect() in (None, E.ELECTION_NOT_NEEDED)  # The controller balances leaders by itself, too.
    target.wait_partition(topic, lambda each: each.leader_id == 2)


def test_kafka_python_describes_features_and_the_quorum(clients):
    admin = clients.kafka_python_admin()
    assert admin.describe_features()["metadata.version"]["finalized"][1] == 21
    assert admin.update_features({"metadata.version": 21}, validate_only=True) == {"metadata.version": "OK"}
    assert "InvalidUpdateVersion" in admin.update_features({"metadata.version": 99})["metadata.version"]
    quorum = admin.describe_metadata_quorum()["topics"][0]["partitions"][0]
    assert quorum["leader_id"] == CONTROLLER_ID
    assert sorted(each["replica_id"] for each in quorum["observers"]) == [1, 2, 3]


@every_client
def test_producing_to_a_missing_topic_auto_creates_it(kind, target, clients, name):
    producer = getattr(clients, f"{kind}_producer")()
    if kind == "confluent":
        producer.produce(name, b"x")
        assert producer.flush(DEADLINE_S) == 0
    elif kind == "kafka_python":
        assert producer.send(name, b"x").get(DEADLINE_S).offset == 0
    else:
        assert producer.send_and_wait(name, b"x").offset == 0
    assert len(target.wait_partition(name, lambda each: each.leader_id > 0).replica_nodes) == 1
