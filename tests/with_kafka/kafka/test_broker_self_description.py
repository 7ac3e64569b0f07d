"""pykraft's broker matches Kafka's in its API versions, its config sources and its responses to the oldest versions."""

from contextlib import closing

import pytest

from pykraft.conformance.endpoint.messages import BROKER_RESOURCE, message
from pykraft.lab.prepare import prepare
from pykraft.protocol.api import ApiKey, releases
from tests.client_libraries.raw_records import batch
from tests.support.waiting import until
from tests.wire.sides import DEADLINE_S, Side, kafka_cluster, pykraft_cluster

K = ApiKey
THROTTLE = "follower.replication.throttled.rate"
SETTINGS = {THROTTLE: "7777", "log.message.downconversion.enable": "false"}
LAYOUT = ["process.roles", "node.id", "listeners", "log.dirs", "controller.listener.names", "controller.quorum.voters"]
IN_CI = ("3.9.1",)


def listed(side):
    request = message(K.API_VERSIONS, client_software_name="kgo", client_software_version="1")
    return {api.api_key: (api.min_version, api.max_version) for api in side.exchange(request, 3).api_keys}


def described(side):
    resource = {"resource_type": BROKER_RESOURCE, "resource_name": "1", "configuration_keys": [*LAYOUT, THROTTLE]}
    [result] = side.exchange(message(K.DESCRIBE_CONFIGS, resources=[resource]), 4).results
    return {config.name: config.config_source for config in result.configs}


def oldest_versions(side):
    """Send requests in API versions that Kafka 4.0 removed, and return the responses."""

    def list_offsets(**wanted):
        topics = [{"name": "t", "partitions": [wanted]}]
        return side.exchange(message(K.LIST_OFFSETS, replica_id=-1, topics=topics), 0).topics[0].partitions[0]

    def offsets():
        times, counts = (-1, -2, 0, 2**60), (-1, 0, 1, 5)
        return [list_offsets(timestamp=time, max_num_offsets=count) for time in times for count in counts]

    side.create_topic("t", [1])
    until(lambda: not list_offsets().error_code, "the leader", deadline_s=DEADLINE_S)
    found = {"empty": offsets(), "unknown": list_offsets(partition_index=7)}
    written = [{"name": "t", "partition_data": [{"records": batch(b"a", b"b", b"c")}]}]
    side.exchange(message(K.PRODUCE, transactional_id=None, acks=-1, timeout_ms=60_000, topic_data=written), 7)
    found["written"] = offsets()
    deleted = [{"name": "t", "partitions": [{"offset": 1}]}]
    side.exchange(message(K.DELETE_RECORDS, topics=deleted, timeout_ms=60_000), 1)
    found["deleted"] = offsets()
    fetch = message(K.FETCH, topics=[{"topic": "t", "partitions": [{"fetch_offset": 1, "partition_max_bytes": 999}]}])
    found["fetch"] = side.exchange(fetch, 3).responses[0].partitions[0].error_code
    for key, partitions in (K.OFFSET_COMMIT, {"partitions": [{}]}), (K.OFFSET_FETCH, {"partition_indexes": [0]}):
        response = side.exchange(message(key, group_id="g", topics=[{"name": "t", **partitions}]), 0)
        found[key] = response.topics[0].partitions[0].error_code
    return found


@pytest.mark.parametrize(
    "release", [pytest.param(name, marks=[] if name in IN_CI else pytest.mark.nightly) for name in releases()]
)
def test_a_broker_reports_the_same_api_versions_and_config_sources_as_kafkas(tmp_path, release):
    prepare(release)
    with (
        kafka_cluster(tmp_path, 1, release, SETTINGS) as ([node], _),
        pykraft_cluster(1, release, SETTINGS) as cluster,
        closing(Side(node.address, is_kafka=True)) as kafka,
        closing(Side(cluster.bootstrap_servers, is_kafka=False)) as pykraft,
    ):
        kafka.settle()  # Kafka's broker knows the controller's versions only after it has forwarded a request.
        assert listed(pykraft) == listed(kafka)
        assert described(pykraft) == described(kafka)
        if 0 in kafka.versions[K.LIST_OFFSETS]:
            assert oldest_versions(pykraft) == oldest_versions(kafka)
