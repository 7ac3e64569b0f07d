"""Tests user, client id, IP and ACL znodes whose names have several spellings, such as `ann@x` and `ann%40x`."""

import json
from unittest.mock import Mock

import pytest

from pykraft.client.zk_reader import read_contents
from pykraft.core.controller.migration_differences import Difference, DifferencePolicy
from pykraft.core.migration.entity_znodes import conflicts
from pykraft.core.migration.operations import FENCE_BYTES_MAX, split
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.server.problem_reports import reporting_differences
from pykraft.toolkit.migration.comparison.zk_comparison import missing_operations
from pykraft.toolkit.migration.orchestrator.observation.checks import both_values
from pykraft.zookeeper.port import request_bytes

from .migrating_controller import children, content, make
from .zk_sides import EPOCH, WRITER, Sides, acl, quota, scram

RAW, ESCAPED = "/config/users/ann@x", "/config/users/ann%40x"
CURRENT = {"SCRAM-SHA-256": "salt=cw==,stored_key=aw==,server_key=dg==,iterations=4096"}
OUTDATED = {"SCRAM-SHA-256": "salt=cw==,stored_key=AAAA,server_key=AAAA,iterations=4096"}
RATE = {"producer_byte_rate": "5"}
DIFF = ZkPlanner(EPOCH, with_versions=False, tidies=False)


def sides_with(configs, *records):
    sides = Sides()
    make(sides.server, {path: json.dumps({"version": 1, "config": config}) for path, config in configs.items()})
    sides.apply(*records)
    return sides


async def planned(sides, planner):
    return planner.reconcile(sides.image, await read_contents(sides.port, PlainPasswords(), strict=False))


async def configs_of(sides):
    return (await read_contents(sides.port, PlainPasswords(), strict=True)).client_entities


@pytest.mark.parametrize("held", [{RAW: CURRENT}, {ESCAPED: CURRENT}, {RAW: CURRENT, ESCAPED: CURRENT}])
async def test_a_reconcile_leaves_a_correct_user_znode_alone_whether_escaped_or_not(held):
    sides = sides_with(held, scram("ann@x"))
    assert await sides.reconcile() == {}


@pytest.mark.parametrize(
    "held",
    [{RAW: OUTDATED}, {RAW: {}, ESCAPED: CURRENT}, {RAW: CURRENT, ESCAPED: {}}, {RAW: OUTDATED, ESCAPED: CURRENT}],
)
async def test_a_reconcile_repairs_both_the_escaped_and_the_unescaped_znode_of_a_user(held):
    sides = sides_with(held, scram("ann@x"))
    assert await sides.reconcile() == {"UpdateClientQuota": 1}
    assert await configs_of(sides) == {RAW: CURRENT, ESCAPED: CURRENT}
    assert sides.config_changes() == ["users/ann%40x"]
    assert await sides.reconcile() == {}


async def test_a_users_escaped_and_unescaped_znodes_agree_after_every_transaction():
    users = [f"{letter}@x" for letter in "abc"]
    held = {f"/config/users/{user}": OUTDATED if user == "b@x" else CURRENT for user in users}
    held |= {f"/config/users/{user}/clients/c": RATE for user in users[:2]}
    quotas = [quota("producer_byte_rate", 5, {"user": user, "client-id": "c"}) for user in users[:2]]
    records = [*map(scram, users), *quotas]
    operations = await planned(sides_with(held, *records), WRITER)
    ops = [op for operation in operations for op in operation.ops]
    for slack in range(0, 300, 20):
        sides = sides_with(held, *records)
        await sides.run([])
        limit = FENCE_BYTES_MAX + max(sum(request_bytes([op]) for op in each.ops) for each in operations) + slack
        for batch in split(ops, limit):
            await sides.run([type(operations[0])(operations[0].type, "", tuple(batch))])
            found = await configs_of(sides)
            for user in users:
                spellings = found.keys() & {f"/config/users/{user}", f"/config/users/{user.replace('@', '%40')}"}
                assert [found[path] for path in spellings] in ([OUTDATED], [CURRENT], [CURRENT, CURRENT])
        assert children(sides.server, "/config/users") == ["a%40x", "a@x", "b%40x", "b@x", "c@x"]
        assert await sides.reconcile() == {}


async def synced_with(configs, *records):
    sides = sides_with(configs, *records)
    sides.image.take_delta()
    await sides.reconcile()
    return sides


async def test_a_user_znode_created_as_the_parent_of_a_client_quota_gets_the_users_credentials():
    sides = await synced_with({RAW: CURRENT}, scram("ann@x"))
    await sides.both(quota("producer_byte_rate", 5, {"user": "ann@x", "client-id": "c"}))
    assert await configs_of(sides) == {RAW: CURRENT, ESCAPED: CURRENT, f"{ESCAPED}/clients/c": RATE}


async def test_an_unescaped_znode_that_the_operator_deleted_is_not_recreated():
    sides = await synced_with({RAW: CURRENT, f"{RAW}/clients/c": {}}, scram("ann@x"))
    sides.server.delete(RAW, recursive=True)
    await sides.both(quota("producer_byte_rate", 5, {"user": "ann@x", "client-id": "c"}))
    assert await configs_of(sides) == {ESCAPED: CURRENT, f"{ESCAPED}/clients/c": RATE}


@pytest.mark.parametrize("has_child", [False, True])
@pytest.mark.parametrize("is_missed", [False, True], ids=["dual write", "reconcile"])
async def test_the_unescaped_znode_of_a_removed_user_is_deleted_unless_it_has_children(has_child, is_missed):
    sides = await synced_with({RAW: CURRENT}, scram("ann@x"))
    if has_child:
        sides.server.create(f"{RAW}/owner", "payments")
    if is_missed:
        sides.apply(RemoveUserScramCredentialRecord("ann@x", 1))
        await sides.reconcile()
    else:
        await sides.both(RemoveUserScramCredentialRecord("ann@x", 1))
    assert await configs_of(sides) == ({RAW: {}, ESCAPED: {}} if has_child else {ESCAPED: {}})
    assert children(sides.server, RAW) == ["owner"] * has_child


async def test_a_reconcile_deletes_an_unescaped_znode_that_has_only_a_removed_quota():
    sides = await synced_with({RAW: RATE})
    assert await configs_of(sides) == {ESCAPED: {}}


async def test_a_user_znode_and_its_children_are_renamed_if_the_name_has_invalid_percent_encoding():
    held = {"/config/users/100%": CURRENT, "/config/users/100%/clients/c": RATE}
    sides = await synced_with(held, scram("100%"), quota("producer_byte_rate", 5, {"user": "100%", "client-id": "c"}))
    assert await configs_of(sides) == {"/config/users/100%25": CURRENT, "/config/users/100%25/clients/c": RATE}


@pytest.mark.parametrize(
    ("held", "is_reported"),
    [
        ({RAW: CURRENT, ESCAPED: CURRENT | RATE}, False),
        ({RAW: CURRENT | {"producer_byte_rate": "6"}, ESCAPED: CURRENT | RATE}, False),
        ({RAW: CURRENT | {"producer_byte_rate": "5.0"}, ESCAPED: CURRENT | RATE}, True),
        ({ESCAPED: CURRENT | RATE, "/config/users/<default>": CURRENT}, False),
        ({RAW: CURRENT | RATE}, True),
        ({RAW: {}, ESCAPED: CURRENT | RATE}, True),
        ({RAW: OUTDATED, ESCAPED: CURRENT | RATE}, True),
        ({ESCAPED: CURRENT | RATE, "/config/users/100%": {}}, True),
        ({ESCAPED: CURRENT | RATE, "/config/users/bob": {"producer_byte_rate": 5}}, True),
        ({ESCAPED: CURRENT | RATE, "/config/ips/%3A%3A1": {}}, True),
        ({ESCAPED: CURRENT | RATE, "/config/ips/0x7f.1": {}}, True),
        (
            {ESCAPED: CURRENT | RATE, "/config/brokers/1": {}, "/config/topics/gone": {}, "/config/clients/a:b": {}},
            False,
        ),
    ],
)
async def test_a_config_znode_is_repaired_if_a_starting_broker_would_load_it_incorrectly(held, is_reported):
    sides = sides_with(held, scram("ann@x"), quota("producer_byte_rate", 5, {"user": "ann@x"}))
    assert bool(await planned(sides, DIFF)) is is_reported
    await sides.reconcile()
    assert await planned(sides, DIFF) == await planned(sides, WRITER) == []


@pytest.mark.parametrize(("data", "is_reported"), [('{"version":1,"acls":[]}', False), ('{"version":1}', True)])
async def test_a_diff_reports_an_acl_znode_without_rules_only_if_a_broker_cannot_read_it(data, is_reported):
    sides = sides_with({})
    make(sides.server, {"/kafka-acl/Topic/t": data})
    assert bool(await planned(sides, DIFF)) is is_reported


async def test_acl_znodes_under_a_resource_type_in_the_wrong_case_are_ignored():
    sides = sides_with({})
    await sides.follow(acl(1, "t"))
    make(sides.server, {"/kafka-acl/TOPIC/u": json.dumps(content(sides.server, "/kafka-acl/Topic/t"))})
    contents = await read_contents(sides.port, PlainPasswords(), strict=True)
    assert [resource.name for resource in contents.acls] == ["t"]


@pytest.mark.parametrize("like_kafka", [False, True])
@pytest.mark.parametrize("held", [OUTDATED, CURRENT])
async def test_a_user_znode_with_an_unescaped_name_is_kept_up_to_date_except_in_like_kafka_mode(like_kafka, held):
    avoided = []
    sides = sides_with({RAW: held}, scram("ann@x"))
    differences = DifferencePolicy(like_kafka, lambda *problem: avoided.append(problem))
    await sides.run(await planned(sides, ZkPlanner(EPOCH, differences=differences)))
    assert content(sides.server, RAW)["config"] == (held if like_kafka else CURRENT)
    assert avoided == ([] if like_kafka else [(Difference.OTHER_SPELLING, f"the znode {RAW}")])


async def test_an_unescaped_znode_emits_an_event_on_every_sync_but_is_logged_only_once(caplog):
    emit, znodes = Mock(), [RAW, "/config/users/bob@x"]
    planner = ZkPlanner(EPOCH, differences=reporting_differences(Mock(like_kafka=False, release_name=""), emit))
    sides = sides_with(dict.fromkeys(znodes, CURRENT), scram("ann@x"), scram("bob@x"))
    for _ in range(3):
        await sides.run(await planned(sides, planner))
    assert [call.kwargs["subject"] for call in emit.call_args_list] == [f"the znode {path}" for path in znodes] * 3
    assert [caplog.text.count(path) for path in znodes] == [1, 1]


@pytest.mark.parametrize(
    ("removed", "is_deleted"), [("192.0.2.1", False), ("kafka.example", True), ("fe80::1%eth0", True), ("::1", True)]
)
async def test_removing_an_ip_quota_deletes_the_znode_of_a_hostname_or_a_scoped_or_duplicate_address(
    removed, is_deleted
):
    sides = sides_with({})
    await sides.both(*(quota("connection_creation_rate", 5, {"ip": ip}) for ip in (removed, "0:0:0:0:0:0:0:1")))
    await sides.both(quota("connection_creation_rate", 0, {"ip": removed}, remove=True))
    assert (removed not in children(sides.server, "/config/ips")) is is_deleted


async def test_a_client_id_that_is_a_dot_is_escaped():
    sides = sides_with({})
    await sides.both(quota("producer_byte_rate", 5, {"client-id": "."}))
    assert content(sides.server, "/config/clients/%2E")["config"] == RATE


@pytest.mark.parametrize(
    ("held", "is_ambiguous"),
    [
        ({RAW: OUTDATED, ESCAPED: CURRENT}, True),
        ({RAW: {}, ESCAPED: CURRENT}, False),
        ({RAW: {"producer_byte_rate": "6"}, ESCAPED: RATE}, False),
        ({"/config/clients/a:b": {"producer_byte_rate": "6"}, "/config/clients/a%3Ab": RATE}, True),
        ({"/config/clients/a:b": {"producer_byte_rate": "+5"}, "/config/clients/a%3Ab": RATE}, False),
    ],
)
def test_two_spellings_of_a_config_znode_conflict_if_they_would_give_brokers_different_values(held, is_ambiguous):
    found = [*conflicts(held | {"/config/users/bob": CURRENT})]
    assert [all(path in str(error) for path in held) for error in found] == [True] * is_ambiguous


@pytest.mark.parametrize("others", [{}, {ESCAPED: RATE}, {f"{RAW}/clients/c": {}}])
async def test_the_rollback_diff_shows_both_zookeepers_and_the_logs_value_for_an_unescaped_znode(others):
    sides = sides_with({RAW: {}, **others}, scram("ann@x"), quota("producer_byte_rate", 5, {"user": "ann@x"}))
    lines = await both_values(sides.port, await planned(sides, DIFF))
    (line,) = [line for line in lines if line.startswith(f"{RAW}: ")]
    assert 'ZooKeeper has {"version":1,"config":{}}' in line.replace(": ", ":").replace(", ", ",")
    assert "producer_byte_rate" in line.partition("the log has")[2]


async def test_zk_diff_works_even_if_the_hosts_network_interfaces_cannot_be_listed(monkeypatch):
    sides = sides_with({}, scram("ann@x"))
    monkeypatch.setattr("socket.if_nameindex", Mock(side_effect=OSError("Address family not supported")))

    async def read(compare):
        return compare(sides.image)

    found = await missing_operations(sides.port, read, PlainPasswords(), 0)
    assert [each.subject for each in found] == ["users/ann%40x"]
