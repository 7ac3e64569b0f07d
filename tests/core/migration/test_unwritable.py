"""If a migrated record cannot be encoded, the error identifies the znode that it came from."""

import pytest

from pykraft.core.migration.unwritable import require_encodable, unwritable, znode_of
from pykraft.protocol.errors import EncodeError
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.zookeeper.znodes import ZnodeError
from tests.core.migration.zk_sides import BROKER, TOPIC, acl, config, quota, scram, topic, topic_id


@pytest.mark.parametrize(
    ("message", "path"),
    [
        (topic(1, "t")[0], "/brokers/topics/t"),
        (config(TOPIC, "t", "k", "v"), "/config/topics/t"),
        (config(BROKER, "1", "k", "v"), "/config/brokers/1"),
        (config(BROKER, "", "k", "v"), "/config/brokers/<default>"),
        (quota("k", 1, {"user": "u", "client-id": None}), "/config/users/u/clients/<default>"),
        (scram("a b"), "/config/users/a%20b"),
        (ProducerIdsRecord(), "/latest_producer_id_block"),
        (acl(1, "t", pattern=4), "/kafka-acl-extended/prefixed/Topic/t"),
        (DelegationTokenRecord(token_id="x"), "/delegation_token/tokens/x"),
        (EndTransactionRecord(), None),
    ],
)
def test_each_kind_of_record_maps_to_its_source_znode(message, path):
    assert znode_of(message, {topic_id(1): "t"}) == path


def test_the_error_names_the_znode_of_the_first_unencodable_record():
    good, bad = ([ApiMessageAndVersion(each, 0) for each in topic(1, "t", leader_epoch=epoch)] for epoch in (1, 2**31))
    require_encodable(good)
    assert unwritable(good, error := EncodeError("field", "other")) is error
    with pytest.raises(ZnodeError, match="/brokers/topics/t/partitions/0/state"):
        require_encodable([*bad, ApiMessageAndVersion(scram("u" * 40_000), 0)])


def test_the_error_for_an_oversized_throttled_replicas_config_suggests_the_reassignment_tool():
    record = ConfigRecord(2, "t", "leader.replication.throttled.replicas", "0:1," * 10_000)
    with pytest.raises(ZnodeError, match="kafka-reassign-partitions"):
        require_encodable([ApiMessageAndVersion(record, 0)])


def test_an_unencodable_record_without_a_source_znode_raises_a_plain_encode_error():
    with pytest.raises(EncodeError):
        require_encodable([ApiMessageAndVersion(FeatureLevelRecord("feature", 2**15), 0)])
