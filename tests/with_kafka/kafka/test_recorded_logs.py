"""The log tools on a log that Kafka has trimmed, and Kafka's brokers on harmful and on anonymised logs."""

import re
from contextlib import ExitStack
from pathlib import Path

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.core.controller.configs.broker_definitions import REPLICATION_QUOTAS
from pykraft.core.controller.configs.group_definitions import group_config_definitions
from pykraft.core.controller.configs.release_definitions import UpdateMode, definitions
from pykraft.core.controller.releases import Release
from pykraft.core.image.model import ResourceType
from pykraft.lab.cluster import new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.protocol.api import response_class
from pykraft.protocol.messages import create_topics_request as creation
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.testing import controller, kafka_cluster, replay, simulated_brokers
from pykraft.transport import BlockingConnection
from tests.client.live_readers import DEADLINE_S, until
from tests.toolkit.log.logs import Log, config, topic

GUIDE = Path(__file__).parents[3] / "docs/replay.md"
NEWEST = Release(4, 4)


def offsets_in_file_names(node, suffix):
    """Return the offsets of a running node's segments or snapshots. It opens no file, which Kafka might just delete."""
    files = (node.folder / "data/__cluster_metadata-0").iterdir()
    return sorted(int(each.stem.partition("-")[0]) for each in files if each.suffix == suffix)


def elect_uncleanly(node, cluster_id):
    """Act as two brokers, of which the one that is out of sync returns first. Return an offset after that election.

    Before the election, the registrations of a third broker with a long rack fill the first segment.
    """
    with BlockingConnection("127.0.0.1", node.port, "test", DEADLINE_S) as connection:

        def ask(request, version):
            return connection.ask(request, version, response_class(request.API_KEY))

        def register(key, rack=None):
            request = BrokerRegistrationRequestData(key, cluster_id, bytes([key]) * 16, log_dirs=[bytes([key]) * 16])
            request.listeners = [Listener("PLAINTEXT", "127.0.0.1", key)]
            request.features, request.rack = [Feature("metadata.version", 1, 21)], rack
            return until(lambda: max(ask(request, 3).broker_epoch, 0), f"broker {key} is registered")

        def set_fenced(key, is_fenced):
            assert ask(BrokerHeartbeatRequestData(key, epochs[key], 10**9, is_fenced), 0).is_fenced == is_fenced

        epochs = {key: register(key) for key in (2, 3)}
        for key in epochs:
            set_fenced(key, False)
        orders = creation.CreatableTopic("orders", -1, -1, [creation.CreatableReplicaAssignment(0, [2, 3])])
        orders.configs = [creation.CreatableTopicConfig("unclean.leader.election.enable", "true")]
        assert not ask(creation.CreateTopicsRequestData([orders]), 7).topics[0].error_code
        set_fenced(2, True)
        until(
            lambda: register(4, "r" * 30_000) and offsets_in_file_names(node, ".log")[-1],
            "Kafka has begun a second segment",
        )
        set_fenced(3, True)
        set_fenced(2, False)
        return register(5)  # A new broker's epoch is the offset of its registration.


def test_diagnose_names_an_unclean_election_after_kafka_has_trimmed_the_log(lab):
    """Kafka trims its log once a minute. The election's segment stays, because NoOpRecords need hours to fill it."""
    settings = {
        "metadata.log.segment.min.bytes": 2**20,
        "metadata.log.segment.bytes": 2**20,
        "metadata.log.max.snapshot.interval.ms": 2000,
        "metadata.max.retention.bytes": 1,
        "broker.session.timeout.ms": 600_000,
    }
    node = lab.kraft_controller(1, cluster_id := new_cluster_id(), extra=settings)
    later = elect_uncleanly(node, cluster_id)
    until(lambda: offsets_in_file_names(node, ".log")[0], "Kafka has deleted the first segment")
    until(lambda: offsets_in_file_names(node, ".checkpoint")[0] > later, "Kafka has deleted the earlier snapshots")
    node.stop()
    trimmed = open_log(node.folder / "data")
    (election,) = (each for each in trimmed.diagnose() if each.kind == "unclean-election")
    assert election.topic == "orders"
    assert 0 < trimmed.reader.start_offset < election.offset < later


def run_recipe(log, folder, *, starts_at_end, release="4.1.2"):
    """Run the guide's test as printed, with its three constants set for broker 2 of a Kafka release."""
    [block], recipe = re.findall(r"```python\n(# needs Java\n.*?)```", GUIDE.read_text("utf-8"), re.DOTALL), {}
    exec(block, recipe)
    recipe.update(LOG=log, RELEASE=release, BROKER_ID=2)
    with ExitStack() as stack:
        recipe["test_the_log_does_not_harm_the_broker"](
            lambda *arguments, **options: stack.enter_context(replay(*arguments, **options)), folder, starts_at_end
        )


def test_the_recipe_names_the_step_whose_fault_the_broker_only_logs(tmp_path):
    with controller(release="3.9", data_directory=tmp_path / "log") as c, simulated_brokers(c, [2]):
        c.create_topic("small", assignments=[[2]], configs={"segment.bytes": 10_000})
        c.stop()
    with pytest.raises(AssertionError, match=r"segment\.bytes"):
        run_recipe(tmp_path / "log", tmp_path / "kafka", starts_at_end=False)


REJECTED_DEFAULTS = {
    "KAFKA-20890": [{"message.max.bytes": 5000}, {"num.replica.fetchers": 2}, {"num.replica.fetchers": 4}],
    "KAFKA-16368": [{"log.segment.bytes": 500_000}],
}


@pytest.mark.nightly
@pytest.mark.parametrize("starts_at_end", [False, True])
@pytest.mark.parametrize("bug", REJECTED_DEFAULTS)
def test_the_recipe_shows_the_error_of_a_broker_that_rejects_a_cluster_default(tmp_path, bug, starts_at_end):
    with controller(release="3.9", data_directory=tmp_path / "log") as c, simulated_brokers(c, [2]):
        for configs in REJECTED_DEFAULTS[bug]:
            c.alter_configs(configs, broker="default")
        c.stop()
    with pytest.raises(AssertionError, match=f" ERROR .*{re.escape(*configs)}"):
        run_recipe(tmp_path / "log", tmp_path / "kafka", starts_at_end=starts_at_end, release="4.4.0")


def record_clearing_of_elr(data, *, deletes_topic):
    with controller(release="4.1", data_directory=data) as c, simulated_brokers(c, [2]):
        c.create_topic("orders", assignments=[[2]])
        if deletes_topic:
            c.delete_topic("orders")
        c.alter_configs({"min.insync.replicas": 2}, broker="default")
        c.stop()
    return data


@pytest.mark.nightly
def test_the_recipe_finds_a_bug_that_needs_all_records_in_one_delta(tmp_path):
    """KAFKA-19497: a topic that is created and deleted in one delta still counts as created."""
    log = record_clearing_of_elr(tmp_path / "log", deletes_topic=True)
    with pytest.raises((AssertionError, LabError)):
        run_recipe(log, tmp_path / "kafka", starts_at_end=True)
    assert any("maybeReplayClearElrRecord" in each.read_text() for each in (tmp_path / "kafka/broker-2").glob("*.log"))


@pytest.mark.nightly
@pytest.mark.parametrize("starts_at_end", [False, True])
def test_the_recipe_passes_for_a_healthy_log(tmp_path, starts_at_end):
    log = record_clearing_of_elr(tmp_path / "log", deletes_topic=False)
    run_recipe(log, tmp_path / "kafka", starts_at_end=starts_at_end)


def all_configs():
    """Yield every dynamic config with its default, and with another value if it takes names or addresses."""
    dynamic = [each for each in definitions("broker", NEWEST).values() if each.update_mode is UpdateMode.CLUSTER_WIDE]
    for resource, name, known in (
        (ResourceType.BROKER, "", dynamic),
        (ResourceType.TOPIC, "orders", definitions("topic", NEWEST).values()),
        (ResourceType.GROUP, "shop", group_config_definitions(NEWEST)),
    ):
        yield from (config(resource, name, each.name, each.default) for each in known if each.default)
    yield from (config(ResourceType.BROKER, "2", name, "1000000") for name in sorted(REPLICATION_QUOTAS))
    yield config(ResourceType.BROKER, "", "max.connections.per.ip.overrides", "127.0.0.7:100,localhost:200,::1:300")
    yield config(ResourceType.BROKER, "2", "listener.name.plaintext.max.connections", "500")
    yield config(ResourceType.BROKER, "2", "listener.name.plaintext.ssl.keystore.type", "PKCS12")
    yield config(ResourceType.TOPIC, "orders", "leader.replication.throttled.replicas", "0:2")
    yield config(ResourceType.GROUP, "shop", "errors.deadletterqueue.topic.name", "dlq.orders")
    yield config(ResourceType.GROUP, "shop", "streams.assignor.name", "shop")
    yield config(ResourceType.GROUP, "shop", "streams.rack.aware.assignment.tags", "zone,hall")
    yield config(ResourceType.CLIENT_METRICS, "apps", "interval.ms", "1000")
    yield config(ResourceType.CLIENT_METRICS, "apps", "metrics", "com.shop.,org.apache.kafka.producer.")
    yield config(ResourceType.CLIENT_METRICS, "apps", "match", "client_id=shop-.*,client_source_address=127.0.0.7")


def all_quotas():
    for address in (None, "127.0.0.7", "::1", "localhost"):
        yield ClientQuotaRecord([EntityData("ip", address)], "connection_creation_rate", 1000.0)
    for kinds in (["user"], ["client-id"], ["user", "client-id"]):
        for key in ("producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"):
            for name in (None, "shop"):
                yield ClientQuotaRecord([EntityData(kind, name) for kind in kinds], key, 1000.0)


def test_kafka_logs_no_error_for_an_anonymised_copy_that_got_no_warning(tmp_path, capsys):
    log = Log(tmp_path / "log", ())
    log.add(FeatureLevelRecord("metadata.version", 27))
    log.add(*topic("orders", [2]))
    log.add(*all_configs(), *all_quotas())
    assert main(["log", "edit", str(log.path), str(tmp_path / "copy"), "--anonymise"]) == 0
    assert "warning:" not in capsys.readouterr().err
    with (
        replay(tmp_path / "copy", node_id=9000) as r,
        kafka_cluster(tmp_path / "kafka", controller=r, release="4.4.0", node_id=2) as kafka,
    ):
        r.advance(wait_for=2)
        lines = kafka.brokers[0].process.log.read_text().splitlines()
    assert not [line for line in lines if " ERROR " in line]
    assert any("max.connections.per.ip.overrides = 2001:db8:" in line for line in lines)
