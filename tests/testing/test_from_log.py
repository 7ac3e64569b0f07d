"""Tests `cluster(from_log=...)`: clients see the recorded state, whose faults persist until the test fixes them."""

import gzip
import json
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, TopicCollection
from confluent_kafka import admin as confluent
from msgspec.structs import replace

from pykraft import open_log
from pykraft.config.errors import ConfigError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.core.image.replay import apply_messages
from pykraft.protocol.messages.describe_client_quotas_request import DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_client_quotas_response import DescribeClientQuotasResponseData
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_broker_record import BrokerFeature, RegisterBrokerRecord
from pykraft.testing import cluster, controller, simulated_brokers
from pykraft.testing.clusters.from_log.shape import Shape
from pykraft.transport import BlockingConnection
from tests.client_libraries.factories import Clients
from tests.toolkit.log.samples import CONTROLLER_DATA, DATA, SEGMENT, dump_text, kafka_logs

pytestmark = pytest.mark.integration

WAIT_S = 60
PATIENT = {"broker_session_timeout_ms": 60_000, "replica_lag_time_max_ms": 60_000}
INCIDENT = DATA / "incident/follower"
DYNAMIC = {confluent.ConfigSource.DYNAMIC_TOPIC_CONFIG.value, confluent.ConfigSource.DYNAMIC_BROKER_CONFIG.value}


def partitions_of(image):
    return {
        (topic.name, topic.id, number): replace(state, directories=state.all_directories())
        for topic in image.topics_by_id.values()
        for number, state in topic.partitions.items()
    }


def only(futures):
    [future] = futures.values()
    return future.result(WAIT_S)


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("path", kafka_logs(), ids=lambda path: "/".join(path.parts[-2:]))
def test_clients_see_the_recorded_cluster_and_can_write(path):
    image = open_log(path).image()
    up = {key: each.rack for key, each in image.brokers.items() if not each.fenced}
    with cluster(from_log=path, **PATIENT) as c, closing(Clients(c.bootstrap_servers, "g")) as clients:
        admin = clients.confluent_admin()
        assert {each.id: each.rack for each in admin.describe_cluster().result(WAIT_S).nodes} == up
        listed = admin.list_topics(timeout=WAIT_S).topics
        assert listed.keys() == image.topics_by_name.keys()
        for name, topic in image.topics_by_name.items():
            seen = {n: (p.leader, tuple(p.replicas), tuple(p.isrs)) for n, p in listed[name].partitions.items()}
            assert seen == {n: (p.leader, p.replicas, p.isr) for n, p in topic.partitions.items()}
            topic_id = only(admin.describe_topics(TopicCollection([name]))).topic_id
            assert (topic_id.get_most_significant_bits() % 2**64).to_bytes(8) == topic.id[:8]
        for (kind, name), configs in image.configs.items():
            if kind == ResourceType.TOPIC or (kind == ResourceType.BROKER and name and int(name) in up):
                found = only(admin.describe_configs([confluent.ConfigResource(ResourceType(kind).name, name)]))
                assert {key: each.value for key, each in found.items() if each.source in DYNAMIC} == configs
        if image.acls:
            anything = confluent.AclBindingFilter("any", None, "any", None, None, "any", "any")
            found = admin.describe_acls(anything).result(WAIT_S)
            assert sorted((each.name, each.principal, each.host, each.operation.value) for each in found) == sorted(
                (each.resource_name, each.principal, each.host, each.operation) for each in image.acls.values()
            )
        assert quotas_at(c.broker(min(up))) == image.client_quotas
        assert set(write_everywhere(clients, image).values()) <= {None}
        assert c.read(partitions_of) == partitions_of(image)
        assert c.read(lambda now: (now.features, now.configs)) == (image.features, image.configs)


def quotas_at(broker):
    with BlockingConnection(broker.host, broker.port, "test", WAIT_S) as connection:
        response = connection.ask(DescribeClientQuotasRequestData(), 1, DescribeClientQuotasResponseData)
    return {
        tuple(sorted((e.entity_type, e.entity_name) for e in each.entity)): {v.key: v.value for v in each.values}
        for each in response.entries
    }


def write_everywhere(clients, image):
    """Produce with acks=all to each non-internal partition that has a leader and enough in-sync replicas.

    Return the delivery errors by (topic, partition), with None for a success.
    """
    producer, errors = clients.confluent_producer({"acks": "all"}), {}
    default = image.configs.get(ConfigResource(ResourceType.BROKER, ""), {})
    for (name, _, number), state in partitions_of(image).items():
        needed = int({**default, **image.topic_configs(name)}.get("min.insync.replicas", 1))
        if state.leader >= 0 and len(state.isr) >= min(needed, len(state.replicas)) and not name.startswith("__"):
            errors[name, number] = "no response"
            report = lambda error, message: errors.update({(message.topic(), message.partition()): error})  # noqa: E731
            producer.produce(name, b"value", b"key", number, on_delivery=report)
    producer.flush(WAIT_S)
    return errors


def test_a_reassignment_pending_in_the_log_completes_only_after_the_test_resumes_replication(tmp_path):
    def state(image):
        return image.topics_by_name["orders"].partitions[0]

    with controller(data_directory=tmp_path, broker_session_timeout_ms=60_000) as c, simulated_brokers(c, 3):
        c.create_topic("orders", assignments=[[2, 3], [2, 4]])
        c.reassign("orders", 0, [2, 4])
        offset, moving = c.read(lambda image: (image.offset, state(image)))
        c.delete_topic("orders")
    with (
        cluster(from_log=tmp_path, until=offset, **PATIENT) as c,
        closing(Clients(c.bootstrap_servers, "g")) as clients,
    ):
        # The write to orders-1 shows that broker 4 replicates its other partitions from the same leader.
        assert write_everywhere(clients, c.read(lambda image: image)) == {("orders", 0): None, ("orders", 1): None}
        assert c.read(state) == moving
        c.broker(4).resume_replication()
        c.wait(lambda image: state(image).replicas == (2, 4), WAIT_S)


def test_brokers_that_are_fenced_in_the_log_begin_stopped_and_rejoin_the_isr_after_a_reset():
    with cluster(from_log=INCIDENT, **PATIENT) as c:
        assert [key for key, each in c.brokers.items() if not each.running] == [14, 15]
        c.reset()
        c.wait(lambda image: all(set(p.isr) == set(p.replicas) for p in partitions_of(image).values()), WAIT_S)


def test_a_cluster_from_a_log_omits_recorded_secrets_and_addresses_and_lists_the_omissions():
    image = open_log(CONTROLLER_DATA).image()
    private = {"listener.name.a.ssl.key.password": "swordfish", "advertised.listeners": "A://127.0.0.9:1"}
    records = [ConfigRecord(ResourceType.BROKER, "1", key, value) for key, value in private.items()]
    apply_messages(image, [*records, ConfigRecord(ResourceType.TOPIC, "orders", "retention.ms", "x")], 200, 1)
    with cluster(from_log=image, **PATIENT) as c:
        stored = b"".join(each.read_bytes() for each in c.data_directory.rglob("*.log"))
        assert b"orders" in stored
        assert not any(each in stored for each in (b"swordfish", b"127.0.0.9", *(v.salt for v in image.scram.values())))
        assert all(each in " ".join(c.left_out) for each in (*private, "retention.ms", "SCRAM", "migration"))


@pytest.mark.parametrize("authorizer", [False, True])
def test_acls_are_enforced_only_with_the_authorizer_and_never_lock_the_brokers_out(authorizer):
    image = open_log(INCIDENT).image()
    cluster_acl = {"resource_type": 4, "resource_name": "kafka-cluster", "pattern_type": 3, "host": "*", "operation": 2}
    acls = [
        AccessControlEntryRecord(id=b"a" * 16, principal="User:kafka", permission_type=3, **cluster_acl),
        AccessControlEntryRecord(id=b"b" * 16, principal="User:*", permission_type=2, **cluster_acl),
    ]
    apply_messages(image, acls, 1000, 9)
    with cluster(from_log=image, authorizer=authorizer, **PATIENT) as c:
        c.broker(14).start()
        c.broker(14).wait_unfenced(WAIT_S)
        with closing(Clients(c.bootstrap_servers, "g")) as clients:
            admin = clients.confluent_admin()
            [created] = admin.create_topics([confluent.NewTopic("t", 1, 1)]).values()
            error = created.exception(WAIT_S)
        assert (error and error.args[0].code()) == (KafkaError.TOPIC_AUTHORIZATION_FAILED if authorizer else None)


def test_a_cluster_built_from_a_zookeeper_dump_has_the_same_metadata_as_kafkas_migration(tmp_path):
    migrated = open_log(CONTROLLER_DATA).image()
    tree = json.loads((DATA / "zookeeper/zookeeper-after-dual-writes.json").read_text())
    del tree["/brokers/ids/2"]
    (tmp_path / "dump.json").write_bytes(gzip.compress(json.dumps(tree, indent=2).encode("utf-16")))
    with cluster(from_log=tmp_path / "dump.json", **PATIENT) as c:
        assert {key: (each.rack, each.running) for key, each in c.brokers.items()} == {
            0: ("rack-0", True),
            1: ("rack-1", True),
            2: (None, False),
        }

        def facts(image):
            states = {key: (p.replicas, p.leader, set(p.isr)) for key, p in partitions_of(image).items()}
            return states, image.configs, image.client_quotas, set(image.acls.values())

        assert c.read(facts) == facts(migrated)


def test_a_cluster_built_from_a_dump_excerpt_has_writable_partitions(tmp_path):
    text = dump_text(INCIDENT / "__cluster_metadata-0" / SEGMENT, "3.9")
    (tmp_path / "ticket.txt").write_text(text[text.index("baseOffset: 424 ") :])
    with (
        cluster(from_log=tmp_path / "ticket.txt", **PATIENT) as c,
        closing(Clients(c.bootstrap_servers, "g")) as clients,
    ):
        admin = clients.confluent_admin()
        assert len(admin.list_topics(timeout=WAIT_S).topics) == 1
        assert [each.leader_epoch for each in c.read(partitions_of).values()] == [0]
        assert [*write_everywhere(clients, c.read(lambda image: image)).values()] == [None]


@pytest.mark.parametrize(("release", "expected"), [(None, "3.4"), ("3.9-IV0", "3.9")])
def test_a_cluster_from_a_log_uses_the_logs_release_unless_one_is_given(release, expected):
    with controller(release="3.4") as c, simulated_brokers(c), cluster(from_log=c.address, release=release) as copy:
        assert copy.read(lambda image: image.metadata_version.release) == expected


def test_a_running_quorum_can_be_copied_to_a_cluster_of_another_release():
    with controller(release="4.1") as c, simulated_brokers(c, [7, 8], racks=["a", "b"]):
        c.create_topic("orders", 4, 2)
        with cluster(from_log=c.address, release="3.6", **PATIENT) as copy:
            assert copy.read(lambda image: image.metadata_version.release) == "3.6"
            assert {key: p.replicas for key, p in copy.read(partitions_of).items()} == {
                key: p.replicas for key, p in c.read(partitions_of).items()
            }


def test_a_cluster_from_a_log_uses_its_oldest_brokers_release_and_keeps_the_metadata_version():
    image = MetadataImage()
    brokers = [
        RegisterBrokerRecord(broker_id=key, fenced=False, features=[BrokerFeature("metadata.version", 1, highest)])
        for key, highest in ((1, 21), (2, 20))
    ]
    apply_messages(image, [FeatureLevelRecord("metadata.version", 14), *brokers], 0, 1)
    assert Shape(image).release == "3.8"
    with cluster(from_log=image) as c:
        assert (c.broker(1).release, c.read(lambda now: now.metadata_version.text)) == ("3.8.1", "3.6-IV2")


@pytest.mark.parametrize(
    "options",
    [
        {"until": 5},
        {"from_log": INCIDENT, "brokers": 2},
        {"from_log": INCIDENT, "brokers": 3},
        {"from_log": INCIDENT, "racks": ["a"]},
        {"from_log": INCIDENT, "until": 1},
        {"from_log": 3},
        {"from_log": DATA / "zookeeper/zookeeper-before.json", "until": 5},
    ],
)
def test_invalid_options_for_a_cluster_from_a_log_raise_config_error(options):
    with pytest.raises(ConfigError), cluster(**options):
        pass


def test_a_simulated_broker_reuses_the_directory_ids_that_the_log_has_for_its_broker_id(tmp_path: Path):
    with controller(data_directory=tmp_path / "first") as c, simulated_brokers(c, [11, 12], seed=1):
        c.create_topic("orders", 4, 2)
    first = open_log(tmp_path / "first").image()
    tree = shutil.copytree(tmp_path / "first", tmp_path / "copy")
    with controller(data_directory=tree) as c, simulated_brokers(c, [11, 12], seed=2):
        c.wait(lambda image: not image.leaderless, WAIT_S)
        assert c.read(lambda image: image.brokers[11].directories) == first.brokers[11].directories


def test_acls_loaded_from_a_log_are_not_enforced_if_no_authorizer_is_configured():
    image = open_log(INCIDENT).image()
    acl = {"resource_type": 2, "resource_name": "t", "pattern_type": 3, "host": "*", "operation": 2}
    apply_messages(
        image, [AccessControlEntryRecord(id=b"a" * 16, principal="User:a", permission_type=3, **acl)], 1000, 9
    )
    with cluster(from_log=image, security="sasl_plaintext", **PATIENT) as c, closing(Clients("", "g")) as clients:
        topics = clients.confluent_admin(c.client_settings("librdkafka")).list_topics(timeout=WAIT_S).topics
        assert topics.keys() == image.topics_by_name.keys()


@pytest.mark.integration
@pytest.mark.parametrize(("record_bytes", "is_warned"), [(500, False), (10**8, True)])
def test_a_cluster_from_a_log_warns_if_it_will_need_gigabytes_of_memory(record_bytes, is_warned, monkeypatch, caplog):
    monkeypatch.setattr("pykraft.testing.clusters.from_log.shape.IMAGE_BYTES_PER_RECORD", record_bytes)
    with cluster(from_log=INCIDENT):
        assert ("GB of memory" in caplog.text) == is_warned
