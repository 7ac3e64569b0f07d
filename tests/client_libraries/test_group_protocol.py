"""The classic group protocol, request by request: the states and errors that clients hide."""

import pytest

from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.heartbeat_request import HeartbeatRequestData
from pykraft.protocol.messages.list_groups_request import ListGroupsRequestData
from pykraft.protocol.messages.offset_delete_request import (
    OffsetDeleteRequestData,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
)
from pykraft.protocol.messages.offset_fetch_request import (
    OffsetFetchRequestData,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
)
from tests.client_libraries.members import RawGroup, in_background
from tests.client_libraries.targets import DEADLINE_S
from tests.support.waiting import until_equal

MISSING = "a-topic-that-no-case-creates"
OFFSETS_TOPIC = "__consumer_offsets"


@pytest.fixture
def group(target, name):
    return RawGroup(target, name)


def delete_offset(group, topic):
    topics = [OffsetDeleteRequestTopic(topic, [OffsetDeleteRequestPartition(0)])]
    return group.send(OffsetDeleteRequestData(group.id, topics), 0)


@pytest.mark.parametrize(
    ("group_id", "partition"), [("a", 1), ("orders-π-😀", 0), ("polygenelubricants", 0), ("billing", 1)]
)
def test_the_coordinator_is_the_leader_of_the_partition_that_the_group_id_hashes_to(target, group_id, partition):
    coordinator = RawGroup(target, group_id).coordinator
    assert coordinator == target.partition(OFFSETS_TOPIC, partition).leader_id
    (found,) = target.send(1, FindCoordinatorRequestData(coordinator_keys=[group_id]), 4).coordinators
    assert (found.key, f"{found.host}:{found.port}") == (group_id, target.broker(coordinator).address)


def test_group_requests_to_a_broker_other_than_the_coordinator_get_not_coordinator(target, group):
    other = next(each for each in target.broker_ids if each != group.coordinator)
    assert target.send(other, HeartbeatRequestData(group.id, 1, "m"), 4).error_code == E.NOT_COORDINATOR
    request = OffsetFetchRequestData(group.id, [OffsetFetchRequestTopic("t", [0])])
    response = target.send(other, request, 7)
    assert (response.error_code, response.topics) == (E.NOT_COORDINATOR, [])


@pytest.mark.parametrize("version", range(10))
def test_a_member_can_join_with_every_version_of_join_group(group, version):
    joined = group.join(version=version)
    if version >= 4:
        assert (joined.error_code, joined.generation_id) == (E.MEMBER_ID_REQUIRED, -1)
        assert joined.protocol_name == (None if version >= 7 else "")
        joined = group.join(joined.member_id, version)
    assert (joined.error_code, joined.generation_id, joined.protocol_name) == (E.NONE, 1, "range")
    assert joined.member_id.startswith("case-")
    assert [(each.member_id, each.metadata) for each in joined.members] == [(joined.leader, b"range")]
    synced = group.sync(joined, {joined.member_id: b"x"}, min(version, 5), protocol_type="raw", protocol_name="range")
    assert (synced.error_code, synced.assignment) == (E.NONE, b"x")


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"group_id": ""}, E.INVALID_GROUP_ID),
        ({"session_timeout_ms": 1}, E.INVALID_SESSION_TIMEOUT),
        ({"session_timeout_ms": 1_800_001}, E.INVALID_SESSION_TIMEOUT),
        ({"member_id": "stranger"}, E.UNKNOWN_MEMBER_ID),
        ({"protocol_type": "other"}, E.INCONSISTENT_GROUP_PROTOCOL),
        ({"protocols": ("other",)}, E.INCONSISTENT_GROUP_PROTOCOL),
        ({"protocols": ()}, E.INCONSISTENT_GROUP_PROTOCOL),
    ],
)
def test_an_invalid_join_group_is_rejected_without_starting_a_rebalance(group, fields, error):
    member = group.join_alone()
    assert group.join(**fields).error_code == error
    assert group.heartbeat(member.member_id, 1) == E.NONE


def test_requests_get_kafkas_responses_in_each_state_of_a_rebalance(target, group):
    topic, first = target.create_topic(), group.join_alone(protocols=("range", "sticky"))
    one = first.member_id
    joining = in_background(lambda: group.join(protocols=("sticky",)))
    described = group.wait_state("PreparingRebalance", 2)
    assert (described.protocol_data, described.members[0].member_assignment) == ("", b"")
    assert group.heartbeat(one, 1) == E.REBALANCE_IN_PROGRESS
    assert group.sync(first).error_code == E.REBALANCE_IN_PROGRESS
    assert group.commit(topic, 1, member_id=one, generation=1) == E.NONE

    leader, follower = group.join(one, protocols=("range", "sticky")), joining.result(DEADLINE_S)
    assert (leader.generation_id, leader.protocol_name, len(leader.members)) == (2, "sticky", 2)
    assert (follower.generation_id, follower.leader, follower.members) == (2, one, [])
    group.wait_state("CompletingRebalance", 2)
    assert (group.heartbeat(one, 2), group.heartbeat(one, 1)) == (E.NONE, E.ILLEGAL_GENERATION)
    assert group.commit(topic, 2, member_id=one, generation=2) == E.REBALANCE_IN_PROGRESS
    assert group.sync(leader, version=5).error_code == E.INCONSISTENT_GROUP_PROTOCOL

    syncing = in_background(lambda: group.sync(follower))
    assert group.sync(leader, {follower.member_id: b"all"}).assignment == b""
    assert syncing.result(DEADLINE_S).assignment == b"all"
    assert group.join(follower.member_id, protocols=("sticky",)).generation_id == 2
    assert group.describe().group_state == "Stable"
    assert group.commit(topic, 3) == E.UNKNOWN_MEMBER_ID
    assert delete_offset(group, topic).error_code == E.NON_EMPTY_GROUP
    assert (group.leave(one), group.leave(one)) == (E.NONE, E.UNKNOWN_MEMBER_ID)
    assert group.join(follower.member_id, protocols=("sticky",)).leader == follower.member_id
    assert group.offsets() == {(topic, 0): 1}


@pytest.mark.parametrize("timeout", ["session_timeout_ms", "rebalance_timeout_ms"])
def test_a_member_that_neither_syncs_nor_sends_heartbeats_is_removed(group, timeout):
    joined = group.join(**{timeout: 500})
    assert group.wait_state("Empty", 0).protocol_type == "raw"
    assert group.heartbeat(joined.member_id, 1) == E.UNKNOWN_MEMBER_ID
    assert group.join().generation_id == 3


def test_a_rejoining_static_group_leader_is_told_to_skip_the_assignment(group):
    first = group.join_alone(version=9, group_instance_id="one")
    second = group.join(version=9, group_instance_id="one")
    assert (second.generation_id, second.leader, second.skip_assignment) == (1, second.member_id, True)
    third = group.join(version=5, group_instance_id="one")
    assert (third.generation_id, third.leader, third.members) == (1, second.member_id, [])
    assert group.sync(third).assignment == b"all"
    assert group.join(first.member_id, 9, group_instance_id="one").error_code == E.FENCED_INSTANCE_ID


def test_offsets_are_committed_and_fetched_in_every_version(target, group):
    topic = target.create_topic(partitions=2)
    for version in range(1, 10):
        assert group.commit(topic, version, metadata=f"m{version}", version=version) == E.NONE
        if version < 8:
            response = group.send(OffsetFetchRequestData(group.id, [OffsetFetchRequestTopic(topic, [0, 1])]), version)
        else:
            wanted = OffsetFetchRequestGroup(
                group.id, topics=[OffsetFetchRequestTopics(topic, partition_indexes=[0, 1])]
            )
            (response,) = group.send(OffsetFetchRequestData(groups=[wanted]), version).groups
        found = sorted((p.partition_index, p.committed_offset, p.metadata) for p in response.topics[0].partitions)
        assert found == [(0, version, f"m{version}"), (1, -1, "")]
    listed = group.send(ListGroupsRequestData(["empty"]), 4).groups
    assert [(each.protocol_type, each.group_state) for each in listed if each.group_id == group.id] == [("", "Empty")]


def test_a_commit_with_a_wrong_generation_unknown_partition_or_large_metadata_is_rejected(target, group):
    topic = target.create_topic()
    assert group.commit(topic, 1, member_id="m", generation=1) == E.ILLEGAL_GENERATION
    assert group.commit(MISSING, 1) == group.commit(topic, 1, partition=1) == E.UNKNOWN_TOPIC_OR_PARTITION
    assert group.commit(topic, 1, metadata="x" * 4097) == E.OFFSET_METADATA_TOO_LARGE
    assert group.offsets() == {}
    assert group.commit(topic, 1, metadata="x" * 4096) == E.NONE


def test_deleting_a_topic_deletes_its_offsets_and_deleting_the_last_offset_deletes_the_group(target, group):
    kept, deleted = target.create_topic(), target.create_topic()
    assert group.commit(kept, 1) == group.commit(deleted, 2) == E.NONE
    target.send(1, DeleteTopicsRequestData(topic_names=[deleted], timeout_ms=30_000), 5)
    until_equal(lambda: target.partition(deleted, via=group.coordinator), None)
    target.create_topic(name=deleted)
    until_equal(group.offsets, {(kept, 0): 1})
    assert delete_offset(group, kept).topics[0].partitions[0].error_code == E.NONE
    assert group.describe().group_state == "Dead"


@pytest.mark.faults
def test_a_new_coordinator_loads_members_and_offsets_but_no_deleted_offsets(target, group):
    kept, deleted = target.create_topic(), target.create_topic()
    assert group.commit(kept, 1) == group.commit(kept, 2) == group.commit(deleted, 3) == E.NONE
    delete_offset(group, deleted)
    member = group.join_alone()
    before = group.describe()
    target.broker(group.coordinator).kill()
    group.find_coordinator()
    assert group.describe() == before
    assert group.heartbeat(member.member_id, 1) == E.NONE
    assert group.offsets() == {(kept, 0): 2}
