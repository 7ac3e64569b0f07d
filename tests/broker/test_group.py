"""The state machine of a classic group, with a clock that the test moves.

tests/client_libraries compares it with Kafka.
"""

import math
import random
from itertools import count

import pytest

from pykraft.broker.groups.group import COMPLETING, EMPTY, PREPARING, STABLE, Group, GroupSettings, Join, Respond
from pykraft.broker.groups.offsets_topic import GroupRecord, OffsetRecord, decode_record, encode_record
from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.messages.group_metadata_key import GroupMetadataKey
from pykraft.protocol.messages.join_group_request import JoinGroupRequestData, JoinGroupRequestProtocol
from pykraft.protocol.messages.offset_commit_key import OffsetCommitKey
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue
from pykraft.protocol.messages.sync_group_request import SyncGroupRequestAssignment, SyncGroupRequestData

SESSION_S, REBALANCE_S = 10, 30


class Driver:
    """Drives a classic group. `join` and `sync` return a list, to which the response is appended when it is ready."""

    def __init__(self, max_size=100, delay_s=0):
        self.settings = GroupSettings(max_size, delay_s * 1000)
        self.group, self.now_s = Group("g", self.settings), 0.0
        self.requests, self.stores, self._ids = [], [], count(1)

    def join(self, member_id="", instance_id=None, protocols=("range",), version=3):
        offered = [JoinGroupRequestProtocol(name, b"") for name in protocols]
        request = JoinGroupRequestData("g", SESSION_S * 1000, REBALANCE_S * 1000, member_id, instance_id, "t", offered)
        self.requests.append([])
        self.group.join(Join(request, version, "c", "/h", str(next(self._ids)), self.requests[-1]), self.now_s)
        return self._step()

    def sync(self, member_id):
        given = [SyncGroupRequestAssignment(each, each.encode()) for each in self.group.members]
        self.requests.append([])
        request = SyncGroupRequestData("g", self.group.generation, member_id, assignments=given)
        self.group.sync(request, self.requests[-1], self.now_s)
        return self._step()

    def heartbeat(self, member_id):
        return self.group.heartbeat(member_id, None, self.group.generation, self.now_s)

    def finish_store(self, error=E.NONE):
        store = self.stores.pop(0)
        if store.on_stored is not None:
            store.on_stored(error, self.now_s)
        self._step()
        return store.value

    def wait(self, seconds):
        end_s = self.now_s + seconds
        for _ in range(1000):
            self._collect()
            if self.group.deadline_s > end_s:
                self.now_s = end_s
                return
            self.now_s = max(self.now_s, self.group.deadline_s)
            self.group.expire(self.now_s)
        pytest.fail("the group's deadline does not move")

    def make_stable(self, *instance_ids):
        """Join and sync members until the group is stable. Return their member ids and the stored group record."""
        for each in instance_ids:
            self.join(instance_id=each)
        self.wait(2 * self.settings.initial_rebalance_delay_ms / 1000)
        for each in self.group.members:
            self.sync(each)
        return [*self.group.members], self.finish_store()

    def _step(self):
        self.wait(0)
        return self.requests[-1]

    def _collect(self):
        for effect in self.group.take_effects():
            effect.waiter.append(effect.response) if isinstance(effect, Respond) else self.stores.append(effect)


def test_each_joining_member_extends_the_initial_rebalance_delay_up_to_the_rebalance_timeout():
    driver = Driver(delay_s=3)
    first = driver.join()
    for _ in range(14):
        driver.wait(2)
        driver.join()
    driver.wait(1.9)
    assert not first
    driver.wait(0.2)
    assert len(first[0].members) == 15


def test_a_member_without_heartbeats_expires_unless_it_is_waiting_in_join_group():
    driver = Driver(delay_s=1)
    (a, b), _ = driver.make_stable(None, None)
    waiting = driver.join(a)
    for _ in range(3):
        driver.wait(SESSION_S - 1)
        assert driver.heartbeat(b) == E.REBALANCE_IN_PROGRESS
    assert not waiting
    driver.wait(3.1)
    assert [each.member_id for each in waiting[0].members] == [a]
    driver.wait(SESSION_S)
    assert (driver.group.state, driver.group.deadline_s) == (EMPTY, math.inf)


def test_a_static_member_stays_in_the_group_even_if_it_misses_a_rebalance():
    driver = Driver(delay_s=1)
    (static, dynamic), _ = driver.make_stable("one", None)
    waiting = driver.join(dynamic, protocols=("range", "sticky"))
    for _ in range(4):
        driver.heartbeat(static)
        driver.wait(8)
    assert (waiting[0].leader, [each.member_id for each in waiting[0].members]) == (dynamic, [static, dynamic])


def test_a_rebalance_waits_for_a_pending_member_until_its_session_timeout():
    driver = Driver()
    (member,), _ = driver.make_stable(None)
    assert driver.join(version=4)[0].error_code == E.MEMBER_ID_REQUIRED
    waiting = driver.join(member)
    assert not waiting
    driver.wait(SESSION_S)
    assert waiting[0].generation_id == 2


def test_a_full_group_rejects_joins_and_an_oversized_group_rebalances_when_loaded():
    driver = Driver(max_size=2, delay_s=1)
    _, stored = driver.make_stable(None, None)
    assert driver.join()[0].error_code == E.GROUP_MAX_SIZE_REACHED
    assert Group.load("g", GroupSettings(2, 0), stored, 0).state is STABLE
    assert Group.load("g", GroupSettings(1, 0), stored, 0).state is PREPARING


def test_a_failed_write_of_the_assignment_fails_sync_group_and_starts_a_rebalance():
    driver = Driver()
    synced = driver.sync(driver.join()[0].member_id)
    assert (synced, driver.group.state) == ([], COMPLETING)
    driver.finish_store(E.COORDINATOR_NOT_AVAILABLE)
    assert (synced[0].error_code, synced[0].assignment) == (E.COORDINATOR_NOT_AVAILABLE, b"")
    assert driver.group.state is PREPARING


def test_a_rejoining_static_member_keeps_its_old_member_id_if_the_group_write_fails():
    driver = Driver()
    ids, _ = driver.make_stable("one")
    restarted = driver.join(instance_id="one")
    driver.finish_store(E.NOT_COORDINATOR)
    assert (restarted[0].error_code, [*driver.group.members], driver.group.leader_id) == (16, ids, ids[0])


def test_unloading_a_group_fails_waiting_joins_with_not_coordinator():
    driver = Driver(delay_s=1)
    waiting = driver.join()
    driver.group.unload(0)
    driver.wait(0)
    assert waiting[0].error_code == E.NOT_COORDINATOR


@pytest.mark.parametrize("seed", range(20))
def test_every_request_gets_one_response_and_an_abandoned_group_ends_empty(seed):
    pick, driver = random.Random(seed).choice, Driver(max_size=4, delay_s=seed % 2)
    group, ids = driver.group, [""]

    def join():
        member_id = pick(["", pick(ids), *group.members])
        protocols = pick([("a",), ("a", "b"), ("b", "a"), ("b",)])
        responses = driver.join(member_id, pick([None, None, "x", "y"]), protocols, pick([0, 3, 5, 9]))
        ids.extend(each.member_id for each in responses)

    def rejoin_all():
        for member in [*group.members.values()]:
            driver.join(member.id, member.instance_id, tuple(member.protocols))

    steps = [
        join,
        join,
        rejoin_all,
        lambda: driver.sync(group.leader_id or ""),
        lambda: driver.sync(pick(["", *group.members])),
        lambda: driver.heartbeat(pick(["", *group.members])),
        lambda: group.leave(pick([pick(ids), *group.members]), pick([None, "x"]), driver.now_s),
        lambda: driver.stores and driver.finish_store(pick([E.NONE, E.NONE, E.NOT_COORDINATOR])),
        lambda: driver.wait(pick([0.5, 2, 9])),
    ]
    for _ in range(400):
        pick(steps)()
        assert group.leader_id in (group.members or [None])
        assert len({each.instance_id or each.id for each in group.members.values()}) == len(group.members)
    while driver.stores:
        driver.finish_store()
    driver.wait(1000)
    assert (group.state, group.members, group.deadline_s) == (EMPTY, {}, math.inf)
    assert {len(each) for each in driver.requests} == {1}


def test_offset_and_group_records_use_kafkas_binary_format():
    offset = OffsetRecord(OffsetCommitKey("g", "t", 2), OffsetCommitValue(5, 7, "m", 9))
    key, value = encode_record(offset)
    assert key.hex() == "0001" + "000167" + "000174" + "00000002"
    assert value.hex() == "0003" + "0000000000000005" + "00000007" + "00016d" + "0000000000000009"
    group = GroupRecord(GroupMetadataKey("g"), Driver().make_stable("one")[1])
    for record in (offset, group, offset._replace(value=None), group._replace(value=None)):
        assert decode_record(*encode_record(record)) == record
