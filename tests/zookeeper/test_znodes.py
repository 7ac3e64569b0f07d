"""Tests znode encoding and decoding: a real cluster's znodes round-trip, and errors include the znode's path."""

import json
import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import pytest

from pykraft.zookeeper import acl_znodes, paths, znodes
from pykraft.zookeeper.acl_znodes import AclEntry, AclResource, Operation, PermissionType, ResourceType
from pykraft.zookeeper.paths import PatternType
from pykraft.zookeeper.znodes import ZnodeError

from .fixture_trees import TREES, texts


def _delegation_token(token_id: str, data: bytes) -> bytes:
    token = acl_znodes.decode_delegation_token(token_id, data)
    assert token is not None
    return acl_znodes.encode_delegation_token(token)


def _migration(data: bytes) -> bytes:
    value = znodes.decode_migration(data)
    return znodes.encode_migration(
        kraft_controller_id=value.kraft_controller_id,
        kraft_controller_epoch=value.kraft_controller_epoch,
        kraft_metadata_offset=value.kraft_metadata_offset,
        kraft_metadata_epoch=value.kraft_metadata_epoch,
    )


def _producer_id_block(data: bytes) -> bytes:
    block = znodes.decode_producer_id_block(data)
    assert block is not None
    return znodes.encode_producer_id_block(block)


# Pattern of the path -> function of (path, its groups, data) that reads the data and writes it again.
ROUND_TRIPS: dict[str, Callable[[str, tuple[str, ...], bytes], bytes]] = {
    "/controller": lambda _p, _g, d: znodes.encode_controller(znodes.decode_controller(d)),
    "/controller_epoch": lambda _p, _g, d: znodes.encode_controller_epoch(znodes.decode_controller_epoch(d)),
    "/migration": lambda _p, _g, d: _migration(d),
    "/feature": lambda _p, _g, d: znodes.encode_json(znodes.decode_feature(d)),
    "/cluster/id": lambda _p, _g, d: znodes.encode_json({"version": "1", "id": znodes.decode_cluster_id(d)}),
    "/latest_producer_id_block": lambda _p, _g, d: _producer_id_block(d),
    r"/brokers/ids/(\d+)": lambda _p, g, d: znodes.encode_broker_registration(
        znodes.decode_broker_registration(int(g[0]), d)
    ),
    r"/brokers/topics/([^/]+)": lambda _p, g, d: znodes.encode_topic_assignment(
        znodes.decode_topic_assignment(g[0], d)
    ),
    r"/brokers/topics/([^/]+)/partitions/(\d+)/state": lambda _p, g, d: znodes.encode_partition_state(
        znodes.decode_partition_state(g[0], int(g[1]), d)
    ),
    "/config/changes/.*": lambda p, _g, d: znodes.encode_config_change(znodes.decode_config_change(p, d)),
    "/config/.*": lambda p, _g, d: znodes.encode_config(znodes.decode_config(p, d)),
    "/kafka-acl(?:-extended)?-changes/.*": lambda p, _g, d: acl_znodes.encode_acl_change(
        acl_znodes.decode_acl_change(p, d)
    ),
    "/kafka-acl(?:-extended/prefixed)?/[^/]+/.*": lambda p, _g, d: acl_znodes.encode_acl_entries(
        acl_znodes.decode_acl_entries(p, d)
    ),
    "/delegation_token/tokens/(.*)": lambda _p, g, d: _delegation_token(g[0], d),
    "/delegation_token/token_changes/.*": lambda p, _g, d: znodes.decode_text(p, d).encode(),
}


def _value(data: bytes) -> object:
    try:
        return json.loads(data)
    except ValueError:
        return data


@pytest.mark.parametrize("name", TREES)
def test_every_znode_of_a_real_cluster_round_trips(name: str) -> None:
    contents = texts(name)
    assert len(contents) > 50
    for path, text in contents.items():
        data = text.encode()
        for pattern, round_trip in ROUND_TRIPS.items():
            if match := re.fullmatch(pattern, path):
                assert _value(round_trip(path, match.groups(), data)) == _value(data), path
                break
        else:
            pytest.fail(f"no reader for {path}")


def test_the_controller_znode_has_version_2_only_with_a_kraft_epoch() -> None:
    old = znodes.decode_controller(b'{"version":1,"brokerid":7,"timestamp":"1700000000000"}')
    assert old == znodes.Controller(broker_id=7, timestamp_ms=1700000000000)
    assert json.loads(znodes.encode_controller(old))["version"] == 1
    kraft = znodes.Controller(broker_id=3000, timestamp_ms=1700000000000, kraft_controller_epoch=7)
    assert json.loads(znodes.encode_controller(kraft)) == {
        "version": 2,
        "brokerid": 3000,
        "timestamp": "1700000000000",
        "kraftControllerEpoch": 7,
    }


def test_broker_registrations_of_versions_1_and_5_are_decoded() -> None:
    v1 = b'{"version":1,"host":"h","port":9092,"jmx_port":-1,"timestamp":"1"}'
    assert znodes.decode_broker_registration(1, v1).endpoints == []
    v5 = {
        "version": 5,
        "host": None,
        "port": -1,
        "jmx_port": 9999,
        "timestamp": "2",
        "endpoints": ["SSL://h:9093"],
        "listener_security_protocol_map": {"SSL": "SSL"},
        "features": {"f": {"min_version": 1, "max_version": 3}},
    }
    value = znodes.decode_broker_registration(1, json.dumps(v5).encode())
    assert value.host is None
    assert value.features["f"].max_version == 3
    assert json.loads(znodes.encode_broker_registration(value)) == v5


def test_a_topic_assignment_is_written_with_only_the_fields_of_its_version() -> None:
    v1 = znodes.decode_topic_assignment("t", b'{"version":1,"partitions":{"10":[1,2]}}')
    assert (v1.topic_id, v1.partitions, v1.adding_replicas) == (None, {10: [1, 2]}, {})
    assert json.loads(znodes.encode_topic_assignment(v1)) == {"version": 1, "partitions": {"10": [1, 2]}}
    value = znodes.TopicAssignment(
        topic_id="kQ1bMZ1wT9uMmXyqYdT0Cw",
        partitions={0: [1, 2, 3], 1: [2, 3]},
        adding_replicas={0: [3], 1: []},
        removing_replicas={0: [1]},
    )
    assert json.loads(znodes.encode_topic_assignment(value)) == {
        "version": 3,
        "topic_id": "kQ1bMZ1wT9uMmXyqYdT0Cw",
        "partitions": {"0": [1, 2, 3], "1": [2, 3]},
        "adding_replicas": {"0": [3]},
        "removing_replicas": {"0": [1]},
    }


def test_the_recovery_state_of_a_partition_is_written_only_when_recovering() -> None:
    recovering = znodes.PartitionState(leader=-1, leader_epoch=5, controller_epoch=7, isr=[], leader_recovery_state=1)
    data = znodes.encode_partition_state(recovering)
    assert json.loads(data) == {
        "version": 1,
        "leader": -1,
        "leader_epoch": 5,
        "controller_epoch": 7,
        "isr": [],
        "leader_recovery_state": 1,
    }
    assert znodes.decode_partition_state("t", 0, data) == recovering


def test_a_config_znode_without_data_is_empty() -> None:
    assert znodes.decode_config("/config/users/u", None) == {}
    assert znodes.decode_config("/config/users/u", b"") == {}
    assert znodes.decode_config("/config/users/u", b'{"version":1}') == {}


def test_config_change_notifications_of_versions_1_and_2_are_decoded() -> None:
    path = paths.CONFIG_CHANGE_PREFIX + "0000000001"
    v1 = b'{"version":1,"entity_type":"topics","entity_name":"t"}'
    assert znodes.decode_config_change(path, v1) == "topics/t"
    assert znodes.decode_config_change(path, b'{"version":2,"entity_path":"users/a%40b"}') == "users/a%40b"


def test_a_producer_id_znode_without_data_means_no_block() -> None:
    assert znodes.decode_producer_id_block(None) is None


def test_acl_operations_and_permissions_are_parsed_case_insensitively() -> None:
    data = (
        b'{"version":1,"acls":[{"principal":"User:CN=a,O=b","permissionType":"DENY","operation":"CLUSTERACTION",'
        b'"host":"*"}]}'
    )
    entry = AclEntry("User:CN=a,O=b", "*", Operation.CLUSTER_ACTION, PermissionType.DENY)
    assert acl_znodes.decode_acl_entries("/kafka-acl/Cluster/kafka-cluster", data) == [entry]
    assert b'"ClusterAction"' in acl_znodes.encode_acl_entries([entry])
    assert ResourceType.TRANSACTIONAL_ID.znode_name == "TransactionalId"
    assert acl_znodes.decode_acl_entries("/kafka-acl/Topic/t", None) == []


def test_a_literal_acl_change_with_a_colon_in_its_name_round_trips() -> None:
    literal = AclResource(ResourceType.TOPIC, "a:b", PatternType.LITERAL)
    assert acl_znodes.encode_acl_change(literal) == b"TOPIC:a:b"
    assert acl_znodes.decode_acl_change(paths.ACL_CHANGE_PREFIX_LITERAL + "0", b"TOPIC:a:b") == literal
    assert literal.path == "/kafka-acl/Topic/a:b"


def test_old_delegation_tokens_have_their_owner_as_requester() -> None:
    data = (
        b'{"version":2,"owner":"User%3Aalice","renewers":[],"issueTimestamp":1,"maxTimestamp":2,'
        b'"expiryTimestamp":3,"tokenId":"id"}'
    )
    token = acl_znodes.decode_delegation_token("id", data)
    assert token is not None
    assert (token.owner, token.token_requester, token.expiry_timestamp_ms) == ("User:alice", "User:alice", 3)


@pytest.mark.parametrize(
    ("reader", "path"),
    [
        (znodes.decode_controller, "/controller"),
        (znodes.decode_controller_epoch, "/controller_epoch"),
        (znodes.decode_migration, "/migration"),
        (znodes.decode_cluster_id, "/cluster/id"),
        (znodes.decode_feature, "/feature"),
        (znodes.decode_producer_id_block, "/latest_producer_id_block"),
        (lambda d: znodes.decode_broker_registration(2, d), "/brokers/ids/2"),
        (lambda d: znodes.decode_topic_assignment("t", d), "/brokers/topics/t"),
        (lambda d: znodes.decode_partition_state("t", 3, d), "/brokers/topics/t/partitions/3/state"),
        (lambda d: znodes.decode_config("/config/topics/t", d), "/config/topics/t"),
        (lambda d: acl_znodes.decode_acl_entries("/kafka-acl/Topic/t", d), "/kafka-acl/Topic/t"),
        (lambda d: acl_znodes.decode_delegation_token("x", d), "/delegation_token/tokens/x"),
    ],
)
@pytest.mark.parametrize("data", [b"{", b"[]", b"\xff\xfe", b'{"version":"x","config":3,"partitions":3}', b"null"])
def test_a_malformed_znode_raises_an_error_with_its_path_and_a_remedy(
    reader: Callable[[bytes], object], path: str, data: bytes
) -> None:
    with pytest.raises(ZnodeError) as caught:
        reader(data)
    assert caught.value.path == path
    assert str(caught.value).startswith(f"znode {path} ")
    assert caught.value.remedy in str(caught.value)


def test_a_migration_znode_that_is_empty_or_has_an_unknown_version_is_rejected() -> None:
    with pytest.raises(ZnodeError, match="is empty"):
        znodes.decode_migration(None)
    data = znodes.encode_migration(
        kraft_controller_id=1, kraft_controller_epoch=1, kraft_metadata_offset=1, kraft_metadata_epoch=1
    )
    with pytest.raises(ZnodeError, match="version 1"):
        znodes.decode_migration(data.replace(b'"version":0', b'"version":1'))


@pytest.mark.parametrize("rule", [{"operation": "Fly"}, {"permissionType": "Maybe"}, {"principal": "alice"}])
def test_an_acl_rule_that_cannot_be_read_is_refused(rule: dict[str, str]) -> None:
    entry = {"principal": "User:a", "permissionType": "Allow", "operation": "Read", "host": "*"} | rule
    data = json.dumps({"version": 1, "acls": [entry]}).encode()
    with pytest.raises(ZnodeError, match="kafka-acls"):
        acl_znodes.decode_acl_entries("/kafka-acl/Topic/t", data)


@pytest.mark.parametrize("version", range(1, 6))
def test_each_version_of_a_broker_registration_adds_one_key(version: int) -> None:
    added = ["endpoints", "rack", "listener_security_protocol_map", "features"]
    data = json.dumps({"version": version, "host": "h", "port": 1, "rack": "r"}).encode()
    written = json.loads(znodes.encode_broker_registration(znodes.decode_broker_registration(1, data)))
    assert [key for key in added if key in written] == added[: version - 1]


def test_missing_ports_in_a_broker_registration_default_to_minus_1() -> None:
    registration = znodes.decode_broker_registration(1, b'{"version":5}')
    assert (registration.port, registration.jmx_port) == (-1, -1)


def test_the_id_after_a_producer_id_block_must_fit_64_bits() -> None:
    def block(end: int) -> bytes:
        return json.dumps({"version": 1, "broker": 0, "block_start": "0", "block_end": str(end)}).encode()

    assert znodes.decode_producer_id_block(block(2**63 - 2)).block_end == 2**63 - 2
    with pytest.raises(znodes.ZnodeError, match=str(2**63 - 1)):
        znodes.decode_producer_id_block(block(2**63 - 1))


@pytest.mark.parametrize(("epoch", "is_kraft"), [(None, False), (-1, False), (0, True), (7, True)])
def test_only_a_controller_with_a_kraft_epoch_is_a_kraft_controller(epoch: int | None, is_kraft: bool) -> None:
    assert znodes.Controller(broker_id=1, kraft_controller_epoch=epoch).is_kraft is is_kraft


@pytest.mark.parametrize(
    ("decode", "content", "known"),
    [
        (
            partial(acl_znodes.decode_delegation_token, "id"),
            {
                "owner": "User%3Aalice",
                "tokenRequester": "User%3Aalice",
                "renewers": [],
                "issueTimestamp": 1,
                "maxTimestamp": 2,
                "expiryTimestamp": 3,
                "tokenId": "id",
            },
            [1, 2, 3],
        ),
        (partial(acl_znodes.decode_acl_entries, "/kafka-acl/Topic/t"), {"acls": []}, [1]),
        (partial(znodes.decode_broker_registration, 0), {"host": "h", "port": 9092}, [1, 2, 3, 4, 5, 6]),
    ],
    ids=["token", "acl", "broker"],
)
def test_only_the_znode_format_versions_that_kafka_supports_are_decoded(decode, content, known) -> None:
    read = []
    for version in range(-1, 7):
        with suppress(ZnodeError):
            decode(json.dumps(content | {"version": version}).encode())
            read.append(version)
    assert read == known


@pytest.mark.parametrize("prefix", [paths.ACL_CHANGE_PREFIX_LITERAL, paths.ACL_CHANGE_PREFIX_EXTENDED])
@pytest.mark.parametrize("data", [b"TOPIC", b"TABLE:t"])
def test_the_error_for_a_malformed_acl_change_notification_has_its_path_once(prefix: str, data: bytes) -> None:
    with pytest.raises(ZnodeError) as caught:
        acl_znodes.decode_acl_change(f"{prefix}0", data)
    assert str(caught.value).count(f"{prefix}0") == 1
