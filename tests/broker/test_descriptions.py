"""Tests of how a broker describes its configs and log directories, and of version-specific request validation."""

import pytest

from pykraft.broker.replication.log_dirs import LogDirs
from pykraft.config.errors import ConfigError
from pykraft.conformance.endpoint.messages import message
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode as E
from pykraft.testing import cluster
from tests.broker.serving import serving
from tests.client_libraries.raw_records import batch, list_offset, produce
from tests.support.work import calls_by_thread


@pytest.fixture(scope="module")
def broker():
    with serving(release="4.1", stored_bytes_max=10_000) as started:
        started.create_topic("t")
        yield started


@pytest.mark.integration
def test_a_broker_describes_the_settings_of_its_release(broker):
    wanted = [{"resource_type": 4, "resource_name": "1", "configuration_keys": None}]
    request = message(ApiKey.DESCRIBE_CONFIGS, resources=wanted, include_documentation=True)
    configs = {each.name: each for each in broker.send(1, request, 4).results[0].configs}
    assert "zookeeper.connect" not in configs
    assert configs["group.share.max.size"].value == "200"
    assert configs["advertised.listeners"].read_only
    assert "no effect" in configs["log.flush.interval.ms"].documentation
    assert "obeys" in configs["compression.type"].documentation


@pytest.mark.integration
def test_the_configs_of_client_metrics_have_documentation(broker):
    wanted = [{"resource_type": 16, "resource_name": "any", "configuration_keys": ["interval.ms"]}]
    request = message(ApiKey.DESCRIBE_CONFIGS, resources=wanted, include_documentation=True)
    [entry] = broker.send(1, request, 4).results[0].configs
    assert entry.documentation.startswith("KIP-714 explains interval.ms. It has no effect")


@pytest.mark.integration
def test_describe_log_dirs_reports_stored_bytes_max_as_the_total_size(broker):
    produce(broker, "t", records := batch(b"a"))
    [directory] = broker.send(1, message(ApiKey.DESCRIBE_LOG_DIRS, topics=None), 4).results
    assert (directory.total_bytes, directory.usable_bytes) == (10_000, 10_000 - len(records))


@pytest.mark.integration
def test_invalid_list_offsets_api_versions_and_config_requests_get_kafkas_errors(broker):
    assert [list_offset(broker, "t", -3, version=each).error_code for each in (5, 7)] == [E.UNSUPPORTED_VERSION, 0]
    assert list_offset(broker, "t", -1, leader_epoch=-2).error_code == E.FENCED_LEADER_EPOCH
    software = message(ApiKey.API_VERSIONS, client_software_name="no name", client_software_version="1")
    assert broker.send(1, software, 3).error_code == E.INVALID_REQUEST
    change = [{"resource_type": 4, "resource_name": "", "configs": [{"name": "compression.type", "value": "rar"}]}]
    [result] = broker.send(1, message(ApiKey.INCREMENTAL_ALTER_CONFIGS, resources=change), 1).responses
    assert result.error_code == E.INVALID_REQUEST


def test_a_release_that_is_not_a_string_is_refused():
    with pytest.raises(ConfigError, match="release"), cluster(release=4.1):
        pass


@pytest.mark.integration
def test_a_follower_serves_list_offsets_only_for_the_debugging_replica_id():
    with serving(2) as two:
        two.create_topic("t", (1, 2))
        wanted = [{"name": "t", "partitions": [{"timestamp": -1}]}]
        responses = [two.send(2, message(ApiKey.LIST_OFFSETS, replica_id=each, topics=wanted), 7) for each in (-1, -2)]
    assert [each.topics[0].partitions[0].error_code for each in responses] == [E.NOT_LEADER_OR_FOLLOWER, E.NONE]


@pytest.mark.integration
def test_describe_log_dirs_for_one_partition_does_not_place_all_replicas_again(broker, monkeypatch):
    broker.create_topic("placed")
    wanted = [{"topic": "placed", "partitions": [0, 0, 99]}, {"topic": "unknown", "partitions": [0]}]
    request = message(ApiKey.DESCRIBE_LOG_DIRS, topics=wanted)
    first = broker.send(1, request, 4).results
    placements = calls_by_thread(monkeypatch, LogDirs, "placement")
    assert broker.send(1, request, 4).results == first
    assert [(each.name, len(each.partitions)) for each in first[0].topics] == [("placed", 1)]
    assert not placements
