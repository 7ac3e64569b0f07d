"""What tools learn from a broker: its APIs, its settings and the controller.

tests/with_kafka/kafka compares them with Kafka's.
"""

import asyncio
import math
from contextlib import closing, contextmanager

import pytest
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from confluent_kafka.admin import AdminClient

from pykraft.broker.broker import clients_of
from pykraft.broker.unsupported import REJECTED_APIS
from pykraft.config.errors import ConfigError
from pykraft.conformance.endpoint.messages import BROKER_RESOURCE, message
from pykraft.core.controller.configs.effective import ConfigSource
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey, request_class
from pykraft.testing import cluster
from tests.broker.serving import serving
from tests.wire.sides import CLOSED, Connection

pytestmark = pytest.mark.integration
K = ApiKey


def send(c, key, version, **fields):
    with closing(Connection(c.brokers[1].address)) as connection:
        return connection.exchange(message(key, **fields), version)


def listed(c, name="kgo", version="1"):
    response = send(c, K.API_VERSIONS, 3, client_software_name=name, client_software_version=version)
    return {api.api_key: (api.min_version, api.max_version) for api in response.api_keys}


def named_controllers(c, key=K.METADATA):
    with closing(Connection(c.broker(1).address)) as connection:
        connection.exchange(message(K.API_VERSIONS, client_software_name="kgo", client_software_version="1"), 3)
        return {connection.exchange(message(key), 1).controller_id for _ in range(60)}


@pytest.fixture(scope="module")
def c():
    with cluster(seed=1, log_dirs=2, follower_replication_throttled_rate=7777, broker_session_timeout_ms=600_000) as c:
        c.produce("orders", "tea")
        yield c


def test_release_3_9_advertises_every_api_from_version_0_and_no_unstable_api(c):
    apis = listed(c)
    assert {lowest for lowest, _ in apis.values()} == {0}
    assert (apis[K.CONSUMER_GROUP_HEARTBEAT], apis.get(K.SHARE_GROUP_HEARTBEAT)) == ((0, 0), None)


@pytest.mark.parametrize("software", [("librdkafka", "2"), ("confluent-kafka-go", "2"), ("app", "1-librdkafka-2")])
def test_api_versions_adds_consumer_and_share_group_heartbeat_if_the_client_is_librdkafka(c, software):
    assert listed(c, *software) == listed(c) | {K.CONSUMER_GROUP_HEARTBEAT: (0, 1), K.SHARE_GROUP_HEARTBEAT: (0, 1)}


def test_old_record_formats_are_rejected_with_the_reason(c, caplog):
    response = send(c, K.FETCH, 3, topics=[{"topic": "orders", "partitions": [{}]}])
    assert set(error_names(response)) == {"UNSUPPORTED_VERSION"}
    assert "Kafka 0.11" in caplog.text
    assert send(c, K.PRODUCE, 2, transactional_id=None, acks=1) == CLOSED


def test_share_and_streams_group_apis_are_advertised_but_their_requests_are_rejected(caplog):
    groups = {"group_ids": ["g"], "groups": [{"group_id": "g"}]}
    with serving(release="4.4") as c:
        apis = listed(c)
        assert K.BROKER_HEARTBEAT not in apis
        features = send(c, K.API_VERSIONS, 4, client_software_name="test", client_software_version="1")
        assert {"metadata.version", "kraft.version"} <= {feature.name for feature in features.finalized_features}
        for key, feature in REJECTED_APIS.items():
            caplog.clear()
            fields = {name: value for name, value in groups.items() if name in request_class(key).__struct_fields__}
            response = send(c, key, apis[key][1], **fields)
            if "STATE" in key.name:
                assert response == CLOSED
            else:
                assert set(error_names(response)) == {"UNSUPPORTED_VERSION"}
            assert feature in caplog.text


@pytest.mark.parametrize(("timestamp", "count", "offsets"), [(-1, 1, [1]), (-1, 9, [1, 0]), (-2, 9, [0]), (5, 9, [])])
def test_list_offsets_version_0_returns_old_style_offsets(timestamp, count, offsets):
    with cluster(1) as c:
        c.produce("orders", "tea")
        topics = [{"name": "orders", "partitions": [{"timestamp": timestamp, "max_num_offsets": count}]}]
        [result] = send(c, K.LIST_OFFSETS, 0, replica_id=-1, topics=topics).topics[0].partitions
    assert (result.error_code, list(result.old_style_offsets)) == (0, offsets)


@pytest.mark.parametrize("key", [K.METADATA, K.DESCRIBE_CLUSTER])
def test_metadata_and_describe_cluster_may_report_any_broker_as_the_controller(c, key):
    assert named_controllers(c, key) == {1, 2, 3}


def test_a_broker_reports_itself_as_the_controller_to_librdkafka(c):
    admin = AdminClient({"bootstrap.servers": c.bootstrap_servers})
    for _ in range(20):
        metadata = admin.list_topics(timeout=60)
        assert metadata.orig_broker_name.split("/")[0] == c.broker(metadata.controller_id).address


def test_aiokafka_creates_topics_after_another_broker_is_killed():
    async def create_topics(c):
        admins = [AIOKafkaAdminClient(bootstrap_servers=c.broker(1).address, client_id="shop") for _ in range(12)]
        try:
            for admin in admins:
                await admin.start()
            c.broker(2).kill()
            for number, admin in enumerate(admins):
                await asyncio.wait_for(admin.create_topics([NewTopic(f"orders-{number}", 1, 1)]), 30)
        finally:
            for admin in admins:
                await admin.close()

    with cluster(2, seed=1) as c:
        asyncio.run(create_topics(c))
        assert c.read(lambda image: all(f"orders-{number}" in image.topics_by_name for number in range(12)))


@contextmanager
def rule(handle, api, broker):
    added = handle.on(api, broker=broker, delay_s=0.01, times=None, optional=True)
    yield
    added.remove()


@pytest.mark.parametrize(
    "fault",
    [
        lambda c: c.inject("freeze", broker=2),
        lambda c: c.inject("stale_metadata", broker=2),
        lambda c: rule(c, "ApiVersions", 2),
        lambda c: rule(c.leader, "Fetch", 2),
    ],
)
def test_a_broker_with_an_active_fault_is_not_reported_as_the_controller(c, fault):
    with fault(c):
        assert named_controllers(c) == {1, 3}
    assert named_controllers(c) == {1, 2, 3}


def test_a_killed_broker_is_not_reported_as_the_controller_even_before_it_is_fenced():
    with cluster(seed=1, broker_session_timeout_ms=600_000) as c:
        c.broker(2).kill()
        assert named_controllers(c) == {1, 3}


def test_a_broker_with_a_fault_rule_for_admin_requests_reports_itself_as_the_controller(c):
    with rule(c, "CreateTopics", 1):
        assert named_controllers(c) == {1}


def test_describe_configs_returns_a_brokers_static_log_dirs_quorum_voters_and_throttle_rate(c):
    resource = {"resource_type": BROKER_RESOURCE, "resource_name": "1", "configuration_keys": None}
    configs = send(c, K.DESCRIBE_CONFIGS, 4, resources=[resource]).results[0].configs
    static = {own.name: own.value for own in configs if own.config_source == ConfigSource.STATIC_BROKER_CONFIG}
    first, second = (result.log_dir for result in send(c, K.DESCRIBE_LOG_DIRS, 4).results)
    assert static["log.dirs"] == f"{first},{second}"
    assert static["controller.quorum.voters"] == c.voters
    assert f"{static['controller.listener.names']}:PLAINTEXT" in static["listener.security.protocol.map"]
    assert static["follower.replication.throttled.rate"] == "7777"
    assert clients_of(c.broker(1)).replicas.follower_throttle._bytes_per_s == math.inf


@pytest.mark.parametrize("rate", [-1, "fast"])
def test_an_invalid_static_replication_throttle_rate_raises_config_error(rate):
    with pytest.raises(ConfigError, match=f"rate={rate}"), cluster(1, leader_replication_throttled_rate=rate):
        pass
