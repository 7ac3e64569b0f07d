"""Migrating many users and ACLs does not block the event loop, and writing one ACL does not convert all others."""

import json
import threading

import pytest
import trio

from pykraft.client import zk_reader
from pykraft.core.image.detached import without_topics
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.migration import zk_planner
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.server.migration import jobs
from pykraft.zookeeper import acl_znodes, znodes
from tests.core.migration.migrating_controller import content, make, migrating_controller
from tests.core.migration.small_tree import zookeeper
from tests.core.migration.zk_sides import BROKER, EPOCH, TOPIC, Sides, acl, config, quota, scram, topic


@pytest.mark.parametrize("is_removal", [False, True])
async def test_writing_one_acl_converts_only_the_acls_of_the_same_resource(monkeypatch, is_removal):
    sides, converted, entry = Sides(), [], zk_planner.AclEntry
    others = (acl(number, f"other-{number}") for number in range(10, 60))
    await sides.follow(acl(1, "t", "User:kept"), acl(2, "t", "User:changed"), acl(3, "t", pattern=4), *others)
    monkeypatch.setattr(zk_planner, "AclEntry", lambda *fields: converted.append(fields) or entry(*fields))
    await sides.follow(RemoveAccessControlEntryRecord(acl(2, "t").id) if is_removal else acl(4, "t", "User:new"))
    assert len(converted) <= 4
    principals = [each["principal"] for each in content(sides.server, "/kafka-acl/Topic/t")["acls"]]
    assert principals == (["User:kept"] if is_removal else ["User:kept", "User:changed", "User:new"])


async def test_many_entities_are_converted_and_compared_in_a_thread(monkeypatch):
    threads = {}

    def noting(owner, name):
        function = getattr(owner, name)

        def noted(*arguments):
            threads.setdefault(name, set()).add(threading.current_thread())
            return function(*arguments)

        monkeypatch.setattr(owner, name, noted)

    monkeypatch.setattr(jobs, "INLINE_ENTITIES_MAX", 0)
    for owner, name in (jobs, "other_records"), (jobs, "other_spellings"), (ZkPlanner, "reconcile_others"):
        noting(owner, name)
    server = zookeeper()
    make(server, {"/config/users/a@b": json.dumps({"version": 1, "config": {"producer_byte_rate": "1"}})})
    async with migrating_controller(server.connect()) as c:
        await c.register_brokers(0, 1)
        await c.until_written()
        monkeypatch.undo()
        assert await c.differences() == []
    assert len(threads) == 3
    assert threading.current_thread() not in set().union(*threads.values())
    assert "other-spelling" in [each.get("problem") for each in c.events]


async def test_the_image_copy_for_a_reconcile_is_not_affected_by_later_changes():
    sides = Sides()
    user = {"user": "u"}
    sides.apply(*topic(1, "t"), config(TOPIC, "t", "k", "v"), config(BROKER, "0", "k", "v"))
    sides.apply(acl(1, "t"), scram("u"), quota("producer_byte_rate", 1, user))
    contents = await zk_reader.read_others(sides.port, PlainPasswords(), strict=True)
    expected, copied = ZkPlanner(EPOCH).reconcile_others(sides.image, contents), without_topics(sides.image)
    sides.apply(acl(2, "t", "User:b"), scram("v"), quota("producer_byte_rate", 2, user), config(BROKER, "0", "k", "w"))
    assert len(expected) == 3
    assert ZkPlanner(EPOCH).reconcile_others(copied, contents) == expected


@pytest.mark.parametrize(
    ("module", "decoder", "parent", "data"),
    [
        (acl_znodes, "decode_acl_entries", "/kafka-acl/Topic", {"version": 1, "acls": []}),
        (znodes, "decode_config", "/config/users", {"version": 1, "config": {}}),
    ],
)
async def test_other_tasks_run_while_many_znodes_are_decoded(monkeypatch, nursery, module, decoder, parent, data):
    sides, decoded, seen, decode = Sides(), [], [0], getattr(module, decoder)
    make(sides.server, {f"{parent}/name-{number}": json.dumps(data) for number in range(100)})
    monkeypatch.setattr(zk_reader, "ZNODES_PER_TURN", 10)
    monkeypatch.setattr(module, decoder, lambda *arguments: decoded.append(1) or decode(*arguments))
    nursery.start_soon(lambda: zk_reader.read_others(sides.port, PlainPasswords(), strict=True))
    with trio.fail_after(60):
        while seen[-1] < 100:
            await trio.lowlevel.checkpoint()
            assert len(decoded) - seen[-1] <= 20
            seen.append(len(decoded))


async def test_leftovers_of_a_non_transactional_copy_are_removed_in_batches(monkeypatch, autojump_clock):
    monkeypatch.setattr(jobs, "LEFTOVER_RECORDS_PER_WRITE_MAX", 2)
    async with migrating_controller(zookeeper().connect()) as c:
        monkeypatch.setattr(MetadataVersion, "is_metadata_transaction_supported", False)
        await c.write(*(acl(number, "left") for number in range(1, 6)))
        removed = []
        c.writer.subscribe(lambda _, delta: removed.append(sum(map(bool, delta.acls.values()))))
        await c.register_brokers(0, 1)
        await c.until_written()
        assert [count for count in removed if count] == [2, 2, 1]
        assert "left" not in {each.resource_name for each in c.image.acls.values()}
