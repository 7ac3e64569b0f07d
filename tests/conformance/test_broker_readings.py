"""The migration conformance cases interpret znodes in the same way as a Kafka broker does at startup."""

import pytest

from pykraft.conformance.controller.migration.znodes import Znodes
from pykraft.toolkit.migration.comparison.znode_check.broker_readings import announced_entity, announced_resource
from pykraft.toolkit.migration.comparison.znode_check.facts import DUAL_WRITTEN
from pykraft.toolkit.migration.comparison.znode_check.zookeeper_facts import of_zookeeper
from pykraft.zookeeper.fake.server import FakeZooKeeper

CREDENTIAL = "salt=YQ==,stored_key=Yg==,server_key=Yw==,iterations=4096"
ACL = {"principal": "User:a", "host": "*", "operation": "DescribeConfigs", "permissionType": "Allow"}
TOKEN = {"tokenId": "t", "owner": "User%3Aa", "renewers": ["User%3Ab", "User%3Ac"], "maxTimestamp": 1}


def user(name, **configs):
    return {f"/config/users/{name}": {"version": 1, "config": configs}}


def scram(name, text=CREDENTIAL):
    return user(name, **{"SCRAM-SHA-256": text})


async def read(values):
    znodes = Znodes(FakeZooKeeper().connect())
    await znodes.write(values)
    return await of_zookeeper(znodes, DUAL_WRITTEN)


@pytest.mark.parametrize(
    ("usual", "other"),
    [
        (scram("a%40b%20c%2F"), scram("a@b+c%2f")),
        (scram("a%40b"), scram("a%40b") | scram("a@b")),
        (scram("a"), scram("a", "iterations=4096,server_key=Yw,stored_key=Yg==,salt=YQ,")),
        (user("a", request_percentage="125.0"), user("a", request_percentage="1.25E2")),
        (user("a", producer_byte_rate="70"), user("a", producer_byte_rate="+070")),
        (
            {"/kafka-acl/Topic/t": {"version": 1, "acls": [ACL]}},
            {"/kafka-acl/Topic/t": {"version": 1, "acls": [ACL | {"operation": "describeconfigs", "note": ""}]}},
        ),
        (
            {"/delegation_token/tokens/t": TOKEN},
            {"/delegation_token/tokens/t": TOKEN | {"owner": "User:a", "renewers": ["User:c", "User%3ab"], "note": ""}},
        ),
    ],
)
async def test_equivalent_znode_spellings_are_read_as_equal(usual, other):
    assert await read(usual) == await read(other) != {}


@pytest.mark.parametrize(
    "other",
    [
        user("a%40b", producer_byte_rate=str(2**63)),
        user("a%40b", producer_byte_rate="9.223372036854776E18"),
        user("a%40b", producer_byte_rate=2**63 - 1),
        user("a%40b", producer_byte_rate=str(2**63 - 1)) | user("a@b"),
    ],
)
async def test_znode_comparison_detects_a_quota_encoding_that_a_broker_would_misread(other):
    assert await read(user("a%40b", producer_byte_rate=str(2**63 - 1))) != await read(other)


def test_the_changed_entity_is_parsed_from_config_and_acl_change_notifications():
    assert announced_entity({"version": 1, "entity_type": "clients", "entity_name": "a:1"}) == "clients/a%3A1"
    assert announced_entity({"version": 2, "entity_path": "users/<default>", "note": ""}) == "users/<default>"
    assert announced_resource("Topic:a:b") == announced_resource("TOPIC:a:b") == "LITERAL TOPIC:a:b"
