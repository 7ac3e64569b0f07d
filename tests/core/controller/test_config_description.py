"""DescribeConfigs: values, sources and synonyms."""

import json
from pathlib import Path
from typing import Any

import pytest

from pykraft.config.values import ConfigType
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import (
    ConfigSource,
    describe_topic_configs,
    unclean_leader_election_enabled,
)
from pykraft.core.controller.describe_configs import describe_configs
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResult,
    DescribeConfigsSynonym,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.config_record import ConfigRecord
from tests.core.controller.cluster import Cluster

TOPIC, BROKER, LOGGER = ResourceType.TOPIC, ResourceType.BROKER, ResourceType.BROKER_LOGGER
CLIENT_METRICS = ResourceType.CLIENT_METRICS
OWN, NODE, CLUSTER = (
    ConfigSource.DYNAMIC_TOPIC_CONFIG,
    ConfigSource.DYNAMIC_BROKER_CONFIG,
    ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG,
)
STATIC, DEFAULT = ConfigSource.STATIC_BROKER_CONFIG, ConfigSource.DEFAULT_CONFIG


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(log_retention_hours=72, min_insync_replicas=2, any_thing="x", log_segment_bytes=" 1000 ")
    cluster.start(1)
    cluster.create("t", [1])
    return cluster


def put(cluster: Cluster, resource_type: int, name: str, **configs: str) -> None:
    cluster.apply(
        [
            ApiMessageAndVersion(ConfigRecord(resource_type, name, key.replace("_", "."), value), 0)
            for key, value in configs.items()
        ]
    )


def describe(
    cluster: Cluster, resource_type: int, name: str, keys: list[str] | None = None, *, synonyms: bool = True
) -> DescribeConfigsResult:
    request = DescribeConfigsRequestData([DescribeConfigsResource(resource_type, name, keys)], synonyms)
    response = describe_configs(cluster.image, cluster.config, request)
    [result] = response.results
    assert (result.resource_type, result.resource_name) == (resource_type, name)
    for version in range(5):
        response.encode(version)
    return result


def entry(cluster: Cluster, resource_type: int, name: str, key: str) -> DescribeConfigsResourceResult:
    [found] = describe(cluster, resource_type, name, [key]).configs
    return found


def value_of(found: DescribeConfigsResourceResult) -> tuple[str | None, int]:
    return found.value, found.config_source


RECORDED: dict[str, Any] = json.loads(
    (Path(__file__).parents[2] / "data" / "admin" / "described-configs.json").read_text()
)
"""Recorded responses of Kafka 3.9.1's controller, with its properties and the config changes made before.

An entry holds name, value, source, read-only and sensitive. DescribeConfigs entries add the type and the synonyms, each
with name, value and source.
"""


@pytest.mark.parametrize(
    ("answer", "resource_type", "name"),
    [
        ("topic", TOPIC, "t"),
        ("own", BROKER, "1"),
        ("cluster", BROKER, ""),
    ],
)
def test_described_configs_equal_kafkas_recorded_response(answer: str, resource_type: int, name: str) -> None:
    described = describe(recorded_cluster(), resource_type, name).configs
    assert [
        [
            found.name,
            found.value,
            found.config_source,
            found.read_only,
            found.is_sensitive,
            found.config_type,
            [[synonym.name, synonym.value, synonym.source] for synonym in found.synonyms],
        ]
        for found in described
    ] == RECORDED["answers"][answer]


def test_the_configs_of_a_new_topic_equal_kafkas_recorded_response() -> None:
    cluster = recorded_cluster()
    described = describe_topic_configs(cluster.image, cluster.config, {"segment.ms": " 8 "})
    assert [
        [found.name, found.value, found.config_source, found.read_only, found.is_sensitive] for found in described
    ] == RECORDED["answers"]["new topic"]


def recorded_cluster() -> Cluster:
    cluster = Cluster()
    cluster.config = ControllerConfig.from_properties(RECORDED["properties"])
    cluster.start(5)
    cluster.create("t", [5])
    for resource_type, name, configs in RECORDED["changes"]:
        put(cluster, resource_type, name, **configs)
    return cluster


def test_describing_a_topic_lists_all_its_configs_sorted_by_name(cluster: Cluster) -> None:
    names = [found.name for found in describe(cluster, TOPIC, "t").configs]
    assert len(names) == 36
    assert names == sorted(names)


def test_an_internal_topic_config_is_described_only_if_it_is_set() -> None:
    """Kafka has TopicConfig.INTERNAL_SEGMENT_BYTES_CONFIG from 4.1 on."""
    cluster = Cluster(MetadataVersion.IBP_4_1_IV1)
    cluster.start(1)
    cluster.create("t", [1])
    key = "internal.segment.bytes"
    assert key not in [each.name for each in describe(cluster, TOPIC, "t").configs]
    assert key not in [each.name for each in describe_topic_configs(cluster.image, cluster.config, {})]
    put(cluster, TOPIC, "t", internal_segment_bytes="200")
    assert entry(cluster, TOPIC, "t", key).value == "200"


def test_a_topic_config_comes_from_the_most_specific_source(cluster: Cluster) -> None:
    """The precedence is topic, this node, cluster-wide, static, default. Other brokers' configs never apply."""
    key = "min.insync.replicas"
    put(cluster, BROKER, "1", min_insync_replicas="9")
    assert value_of(entry(cluster, TOPIC, "t", key)) == ("2", STATIC)
    put(cluster, BROKER, "", min_insync_replicas="3")
    assert value_of(entry(cluster, TOPIC, "t", key)) == ("3", CLUSTER)
    put(cluster, BROKER, "3000", min_insync_replicas="4")
    assert value_of(entry(cluster, TOPIC, "t", key)) == ("4", NODE)
    put(cluster, TOPIC, "t", min_insync_replicas="5")
    found = entry(cluster, TOPIC, "t", key)
    assert value_of(found) == ("5", OWN)
    assert [(synonym.value, synonym.source) for synonym in found.synonyms] == [
        ("5", OWN),
        ("4", NODE),
        ("3", CLUSTER),
        ("2", STATIC),
        ("1", DEFAULT),
    ]
    assert value_of(entry(cluster, TOPIC, "t", "flush.messages")) == ("9223372036854775807", DEFAULT)


def test_described_values_are_normalized_by_their_type(cluster: Cluster) -> None:
    put(cluster, TOPIC, "t", max_message_bytes=" 7 ", cleanup_policy=" compact , delete ", preallocate="TRUE")
    put(cluster, TOPIC, "t", min_cleanable_dirty_ratio="1e-5")
    shown = {found.name: found.value for found in describe(cluster, TOPIC, "t").configs}
    assert shown["max.message.bytes"] == "7"
    assert shown["cleanup.policy"] == "compact,delete"
    assert shown["preallocate"] == "true"
    assert shown["min.cleanable.dirty.ratio"] == "1.0E-5"
    assert shown["segment.bytes"] == "1000"


def test_broker_retention_hours_are_described_as_topic_retention_ms(cluster: Cluster) -> None:
    """log.retention.hours is not listed as a synonym, because log.retention.ms comes first and is unset."""
    found = entry(cluster, TOPIC, "t", "retention.ms")
    assert (value_of(found), found.synonyms) == ((str(72 * 3_600_000), DEFAULT), [])
    put(cluster, BROKER, "", log_retention_ms="-5")
    assert value_of(entry(cluster, TOPIC, "t", "retention.ms")) == ("-1", CLUSTER)


def test_a_new_topic_inherits_cluster_wide_static_and_default_configs(cluster: Cluster) -> None:
    """Unlike DescribeConfigs, CreateTopics does not normalize config values.

    It also reports `retention.ms` as a static config if the value comes from a static `log.retention.hours`.
    """
    put(cluster, BROKER, "", log_cleanup_policy="compact", log_flush_interval_messages=" 5 ")
    described = describe_topic_configs(cluster.image, cluster.config, {"segment.ms": " 8 "})
    shown = {found.name: (found.value, found.config_source) for found in described}
    assert list(shown) == sorted(shown)
    assert shown["segment.ms"] == (" 8 ", OWN)
    assert shown["cleanup.policy"] == ("compact", CLUSTER)
    assert shown["flush.messages"] == (" 5 ", CLUSTER)
    assert shown["retention.ms"] == (str(72 * 3_600_000), STATIC)
    assert shown["segment.bytes"] == (" 1000 ", STATIC)
    assert shown["segment.jitter.ms"] == ("0", DEFAULT)
    assert not any(found.read_only or found.is_sensitive for found in described)


def test_an_unparsable_log_roll_hours_gives_a_new_topic_segment_ms_0(cluster: Cluster) -> None:
    cluster = Cluster(log_roll_hours="soon")
    described = describe_topic_configs(cluster.image, cluster.config, {})
    assert next(found.value for found in described if found.name == "segment.ms") == "0"


def test_unclean_leader_election_follows_the_most_specific_config_source() -> None:
    cluster = Cluster()
    for resource_type, name, text, enabled in (
        (BROKER, "", "true", True),
        (BROKER, "3000", "false", False),
        (TOPIC, "t", "TRUE", True),
    ):
        assert unclean_leader_election_enabled(cluster.image, cluster.config, "t") is not enabled
        put(cluster, resource_type, name, unclean_leader_election_enable=text)
        assert unclean_leader_election_enabled(cluster.image, cluster.config, "t") is enabled
    other = Cluster(unclean_leader_election_enable="true")
    assert unclean_leader_election_enabled(other.image, other.config, "t")


def test_the_controller_describes_its_own_static_dynamic_and_default_configs(cluster: Cluster) -> None:
    put(cluster, BROKER, "3000", log_cleaner_threads="2", num_partitions="9", log_cleaner_backoff_ms="bad")
    shown = {found.name: found for found in describe(cluster, BROKER, "3000").configs}
    assert shown.keys() == {name for name, definition in BROKER_CONFIGS.items() if not definition.internal} | {
        "any.thing"
    }
    assert value_of(shown["node.id"]) == ("3000", STATIC)
    assert value_of(shown["broker.id"]) == ("3000", STATIC)
    assert value_of(shown["log.cleaner.threads"]) == ("2", NODE)
    assert (shown["log.cleaner.threads"].read_only, shown["num.partitions"].read_only) == (False, True)
    assert value_of(shown["num.partitions"]) == ("1", DEFAULT)
    assert value_of(shown["log.cleaner.backoff.ms"]) == ("15000", DEFAULT)
    assert value_of(shown["log.retention.hours"]) == ("72", STATIC)
    assert (value_of(shown["any.thing"]), shown["any.thing"].is_sensitive) == ((None, STATIC), True)
    assert (shown["ssl.key.password"].value, shown["ssl.key.password"].is_sensitive) == (None, True)


def test_a_dynamic_config_hides_the_static_values_of_its_synonyms(cluster: Cluster) -> None:
    put(cluster, BROKER, "", log_retention_ms="5")
    shown = {found.name: found.value for found in describe(cluster, BROKER, "3000").configs}
    assert (shown["log.retention.ms"], shown["log.retention.hours"]) == ("5", "168")


def test_the_default_broker_resource_lists_only_configs_that_may_be_cluster_wide(cluster: Cluster) -> None:
    """Read-only and per-broker configs are omitted, and values are not normalized."""
    put(cluster, BROKER, "", log_cleaner_threads=" 2 ", num_partitions="9", ssl_keystore_type="PEM", own_config="x")
    put(cluster, BROKER, "", listener_name_a_ssl_keystore_type="PEM", listener_name_a_max_connections="5")
    found = {one.name: one for one in describe(cluster, BROKER, "").configs}
    assert {name: value_of(one) for name, one in found.items()} == {
        "log.cleaner.threads": (" 2 ", CLUSTER),
        "own.config": (None, CLUSTER),
        "listener.name.a.max.connections": ("5", CLUSTER),
    }
    assert [synonym.name for synonym in found["log.cleaner.threads"].synonyms] == ["log.cleaner.threads"]
    put(cluster, BROKER, "3000", listener_name_a_ssl_keystore_type="PEM")
    assert value_of(entry(cluster, BROKER, "3000", "listener.name.a.ssl.keystore.type")) == ("PEM", NODE)


@pytest.mark.parametrize(
    ("resource_type", "name", "code"),
    [
        (TOPIC, "missing", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (TOPIC, "a b", ErrorCode.INVALID_TOPIC_EXCEPTION),
        (TOPIC, "", ErrorCode.INVALID_TOPIC_EXCEPTION),
        (BROKER, "1", ErrorCode.INVALID_REQUEST),
        (BROKER, "x", ErrorCode.INVALID_REQUEST),
        (BROKER, "03000", ErrorCode.NONE),
        (LOGGER, "", ErrorCode.INVALID_REQUEST),
        (LOGGER, "1", ErrorCode.INVALID_REQUEST),
        (LOGGER, "3000", ErrorCode.NONE),
        (CLIENT_METRICS, "", ErrorCode.INVALID_REQUEST),
        (CLIENT_METRICS, "m", ErrorCode.NONE),
    ],
)
def test_unknown_or_invalid_resources_get_an_error_and_no_configs(
    cluster: Cluster, resource_type: int, name: str, code: ErrorCode
) -> None:
    result = describe(cluster, resource_type, name)
    assert result.error_code == code
    assert code == ErrorCode.NONE or result.configs == []


@pytest.mark.parametrize("resource_type", [-1, 0, 5, ResourceType.GROUP])
def test_an_unexpected_resource_type_fails_the_whole_request(cluster: Cluster, resource_type: int) -> None:
    request = DescribeConfigsRequestData(
        [DescribeConfigsResource(TOPIC, "t", None), DescribeConfigsResource(resource_type, "x", None)]
    )
    with pytest.raises(ApiError) as refused:
        describe_configs(cluster.image, cluster.config, request)
    assert refused.value.code is ErrorCode.INVALID_REQUEST


def test_describing_client_metrics_returns_the_configs_that_were_set(cluster: Cluster) -> None:
    put(cluster, CLIENT_METRICS, "m", interval_ms="200")
    [found] = describe(cluster, CLIENT_METRICS, "m", ["other"]).configs
    assert (found.name, value_of(found)) == ("interval.ms", ("200", ConfigSource.CLIENT_METRICS_CONFIG))


def test_client_metrics_show_their_defaults_from_4_1_on() -> None:
    """The expected response is that of a Kafka 4.4.0 controller."""
    cluster = Cluster(MetadataVersion.IBP_4_1_IV1)
    put(cluster, CLIENT_METRICS, "m", interval_ms="200")
    entries = describe(cluster, CLIENT_METRICS, "m").configs
    assert [(each.name, value_of(each), each.config_type, each.synonyms) for each in entries] == [
        (
            "interval.ms",
            ("200", ConfigSource.CLIENT_METRICS_CONFIG),
            ConfigType.INT,
            [DescribeConfigsSynonym(name="interval.ms", value="200", source=ConfigSource.CLIENT_METRICS_CONFIG)],
        ),
        ("match", ("", ConfigSource.DEFAULT_CONFIG), ConfigType.LIST, []),
        ("metrics", ("", ConfigSource.DEFAULT_CONFIG), ConfigType.LIST, []),
    ]
    assert [each.name for each in describe(cluster, CLIENT_METRICS, "m", ["match", "other"]).configs] == ["match"]


def test_the_request_can_select_keys_and_omit_synonyms(cluster: Cluster) -> None:
    names = ["retention.ms", "no.such.config", "min.insync.replicas"]
    plain = describe(cluster, TOPIC, "t", names, synonyms=False).configs
    assert [(found.name, found.synonyms) for found in plain] == [("min.insync.replicas", []), ("retention.ms", [])]
    assert value_of(plain[0]) == ("2", STATIC)
    assert len(describe(cluster, TOPIC, "t", []).configs) == 36


def test_describe_configs_returns_an_invalid_stored_value_unchanged(cluster: Cluster) -> None:
    put(cluster, TOPIC, "t", retention_ms="a week")
    assert value_of(entry(cluster, TOPIC, "t", "retention.ms")) == ("a week", OWN)


def test_an_invalid_static_value_leaves_a_topic_with_kafkas_default() -> None:
    cluster = Cluster(log_roll_hours="daily")
    cluster.start(1)
    cluster.create("t", [1])
    assert entry(cluster, TOPIC, "t", "segment.ms").value == str(7 * 24 * 3_600_000)
