"""Tests the helpers that convert ZooKeeper read results, config paths and quotas for the metadata copy."""

from random import Random
from types import SimpleNamespace

import pytest

from pykraft.core.migration.client_entities import entity_path, with_escaped_address
from pykraft.core.migration.zk_contents import ZkContents, ZkTopic, add_partitions, data_of, decode_passwords
from pykraft.core.migration.zk_records import leftover_records, other_records
from pykraft.zookeeper.errors import RequestFailedError, ZkCode
from pykraft.zookeeper.port import ReadError
from tests.core.migration.zk_sides import BROKER, TOPIC, config, topic


@pytest.mark.parametrize("code", [each for each in ZkCode if each and each is not ZkCode.NO_NODE])
def test_a_missing_znode_yields_none_and_other_read_errors_are_raised(code):
    missing = ReadError(ZkCode.NO_NODE)
    assert data_of("/a", missing) is None
    with pytest.raises(RequestFailedError) as raised:
        add_partitions("t", ZkTopic(), [0, 1], [missing, ReadError(code)], strict=False)
    assert raised.value.code is code


def test_a_read_result_of_the_wrong_type_is_a_marshalling_error():
    with pytest.raises(RequestFailedError) as raised:
        data_of("/a", object())
    assert raised.value.code is ZkCode.MARSHALLING_ERROR


def test_decoding_passwords_does_not_mutate_its_input():
    given = {"ssl.key.password": "a", "k": "b", "ssl.keystore.password": "c"}
    decoded = decode_passwords("/a", given, SimpleNamespace(decode=str.upper))
    assert ("".join(given.values()), "".join(decoded.values())) == ("abc", "AbC")


def test_quotas_are_copied_in_kafkas_order():
    names = ["users/a", "users/z", "clients/b", "clients/y", "users/a/clients/c", "users/z/clients/a", "ips/1.1.1.1"]
    quotas = {f"/config/{name}": {"request_percentage": str(names.index(name))} for name in sorted(names)[::-1]}
    batches = other_records(ZkContents(client_entities=quotas), Random(0))
    assert [each.message.value for [each] in batches] == list(range(len(names)))


def test_ip_addresses_are_percent_encoded_only_in_ip_quota_paths():
    given = ["/config/ips/::1", "/config/ips/<default>", "/config/clients/::1", "/config/users/::1"]
    assert list(map(with_escaped_address, given)) == ["/config/ips/%3A%3A1", *given[1:]]


def test_only_the_default_broker_config_gets_an_empty_resource_name():
    given = {f"/config/brokers/{name}": {"k": "v"} for name in ("1", "<default>", "x")}
    assert [each.message.resource_name for [each] in other_records(ZkContents(broker_configs=given), Random(0))] == [
        "1",
        "",
        "x",
    ]


@pytest.mark.parametrize("entity", [(), (("ip", "1.1.1.1"), ("user", "u")), (("other", "o"),)])
def test_an_unsupported_combination_of_quota_entity_types_has_no_znode_path(entity):
    assert entity_path(entity) is None


def test_cleanup_after_a_failed_copy_writes_no_config_deletions_for_topics_that_it_removes(sides):
    sides.apply(*topic(1, "0"), *(config(*each, "k", "v") for each in ((TOPIC, "0"), (TOPIC, "u"), (BROKER, "0"))))
    removal, *others = (each.message for each in leftover_records(sides.image))
    assert (type(removal).__name__, others) == (
        "RemoveTopicRecord",
        [config(TOPIC, "u", "k", None), config(BROKER, "0", "k", None)],
    )
