"""Scripted request sequences for groups whose members restart, change subscriptions and commit offsets."""

from dataclasses import replace
from typing import Final

from pykraft.conformance.endpoint.generator.episodes import STATE, begin_join
from pykraft.conformance.endpoint.generator.workflows.application import Application, Member, successful
from pykraft.conformance.endpoint.messages import FieldValue, FieldValues
from pykraft.conformance.endpoint.outcomes import Outcome
from pykraft.protocol.api import ApiKey

K = ApiKey
_DAY_MS: Final = 86_400_000
_METADATA_BYTES_MAX: Final = 4096


def join_consumer_group(app: Application, member_id: str, **fields: FieldValue) -> Outcome | None:
    """Send the first heartbeat of a member of a KIP-848 group. Like a real client, it names no assignor."""
    joining: FieldValues = {
        "subscribed_topic_names": [f"{app.prefix}plain"],
        "subscribed_topic_regex": "",
        "topic_partitions": [],
    }
    return app.call(K.CONSUMER_GROUP_HEARTBEAT, member_id=member_id, **joining | fields)


def _act_as(member: Member) -> None:
    member.heartbeat()
    member.sync()
    member.commit(99)
    member.app.fetch_offsets()


def commit_through_rebalances(app: Application) -> None:
    def commit_and_sync_late() -> None:
        leader.commit(3)
        leader.sync()

    app.keep_group()
    leader, follower = Member(app, protocols=["sticky", "range"]), Member(app)
    leader.join_alone()
    zombie = replace(leader)
    follower.rebalance_with(leader, meanwhile=commit_and_sync_late)
    _act_as(zombie)
    app.commit(4)
    follower.rebalance_with(leader)  # An unchanged follower starts no rebalance.
    follower.topic = "other"
    follower.rebalance_with(leader)
    follower.protocols = ["sticky", "range"]
    follower.rebalance_with(leader)
    leader.leave()
    follower.heartbeat()
    _act_as(leader)
    follower.join()
    follower.heartbeat()
    follower.commit(5)
    follower.sync()  # A member without a new assignment must not get its old one.
    follower.leave()
    app.describe_group()
    app.fetch_offsets()


def restart_static_members(app: Application) -> None:
    app.keep_group()
    leader, follower = Member(app, "i1"), Member(app, "i2")
    leader.join_alone()
    follower.rebalance_with(leader)
    for member, other in (follower, leader), (leader, follower):
        zombie, member.id = replace(member), ""
        member.rebalance_with(other)
        other.heartbeat()
        member.commit(3)
        _act_as(zombie)
        zombie.join(sending=begin_join)
        zombie.leave()
    leader.rebalance_with(follower)
    app.call(K.LEAVE_GROUP, since=3, members=[{"group_instance_id": name} for name in ("absent", "i2")])
    follower.heartbeat()
    leader.heartbeat()
    leader.join_alone()
    follower.id = ""
    follower.rebalance_with(leader)
    app.call(K.LEAVE_GROUP, since=3, members=[leader.identity, follower.identity])
    app.describe_group()


def reject_members_that_do_not_fit(app: Application) -> None:
    app.keep_group()
    member = Member(app)
    member.join_alone()
    Member(app).join(sending=begin_join, protocol_type="connect")
    Member(app, protocols=["sticky"]).join(sending=begin_join)
    member.sync(protocol_type="connect")
    member.heartbeat()
    member.leave()
    successor = Member(app, protocols=["sticky"])
    successful(successor.join(protocol_type="connect"))
    successor.sync(successor, protocol_type="connect")
    app.describe_group()
    app.call(K.LIST_GROUPS)
    app.call(K.OFFSET_DELETE)


def delete_a_group_and_use_it_again(app: Application) -> None:
    app.create_topic("other")
    app.keep_group()
    both = [app.topic("plain"), app.topic("other")]
    member = Member(app)
    member.join_alone()
    member.commit(4, topics=both, partitions=[{}, {"partition_index": 1}])
    if app.offers(K.OFFSET_DELETE):
        app.call(K.OFFSET_DELETE, topics=both)
    app.call(K.DELETE_GROUPS, groups_names=[app.group])
    app.fetch_all_offsets()
    app.call(K.LIST_GROUPS, states_filter=["Stable"], types_filter=["Classic"])
    member.leave()
    member.commit(5)
    app.call(K.LIST_GROUPS, states_filter=["Empty"])
    app.call(K.DELETE_GROUPS, groups_names=[app.group])
    app.call(K.LIST_GROUPS)
    app.describe_group()
    app.fetch_offsets()
    app.keep_group()
    Member(app).join_alone()
    member.heartbeat()
    app.fetch_all_offsets()


def reset_the_offsets_of_two_groups(app: Application) -> None:
    second = f"{app.prefix}second"
    app.commit(1 << 40, committed_metadata="ünïcode", retention_time_ms=_DAY_MS)
    app.commit(7, group_id=second, partitions=[{}, {"partition_index": 99}, {"partition_index": 1}])
    app.fetch_all_offsets(groups=[{}, {"group_id": f"{app.prefix}absent"}, {"group_id": second}])
    app.commit(2, committed_leader_epoch=-1)
    app.fetch_offsets(groups=[{"partition_indexes": [0]}, {"group_id": second, "partition_indexes": [1, 2]}])
    app.fetch_offsets(topics=[])
    if not app.builder.is_before_3_8:
        sizes = enumerate([_METADATA_BYTES_MAX + 1, _METADATA_BYTES_MAX])
        app.commit(3, partitions=[{"partition_index": at, "committed_metadata": "x" * size} for at, size in sizes])
    app.call(K.OFFSET_DELETE, group_id=second)
    app.fetch_all_offsets(groups=[{}, {"group_id": second}])


def move_a_group_between_the_protocols(app: Application) -> None:
    app.keep_group()
    classic = Member(app)
    classic.join_alone()
    classic.commit(3)
    app.call(K.CONSUMER_GROUP_DESCRIBE, group_ids=[app.group])
    classic.leave()
    joined = successful(join_consumer_group(app, "m0"))
    app.fetch_offsets(since=9, member_id=joined.member_id, member_epoch=joined.member_epoch)
    app.commit(4, since=9, member_id=joined.member_id, generation_id_or_member_epoch=joined.member_epoch)
    app.call(K.LIST_GROUPS, types_filter=["Consumer"])
    app.call(K.DESCRIBE_GROUPS, groups=[app.group])
    classic.heartbeat()
    app.call(K.CONSUMER_GROUP_HEARTBEAT, member_id=joined.member_id, member_epoch=-1)
    app.fetch_offsets()
    Member(app).join_alone()
    app.call(K.LIST_GROUPS)
    app.fetch_offsets()


def administer_a_consumer_group(app: Application) -> None:
    app.keep_group()
    joined = successful(join_consumer_group(app, "m0", instance_id="i1"))
    member = {"member_id": joined.member_id, "member_epoch": joined.member_epoch}
    app.call(K.CONSUMER_GROUP_HEARTBEAT, rack_id=None, rebalance_timeout_ms=-1, **member)
    app.call(K.CONSUMER_GROUP_DESCRIBE, note=STATE, group_ids=[app.group])
    join_consumer_group(app, "m1", instance_id="i1")
    app.commit(1, since=9)
    app.call(K.OFFSET_DELETE)
    app.call(K.DELETE_GROUPS, groups_names=[app.group])
    app.call(K.CONSUMER_GROUP_HEARTBEAT, instance_id="i1", member_id="unknown", member_epoch=joined.member_epoch)
    app.call(K.CONSUMER_GROUP_HEARTBEAT, instance_id="i1", member_id=joined.member_id, member_epoch=-1)
    app.call(K.CONSUMER_GROUP_HEARTBEAT, **member)
    app.call(K.LIST_GROUPS, states_filter=["Empty"])
    app.commit(2, since=9)
    app.fetch_offsets()
    app.call(K.DELETE_GROUPS, groups_names=[app.group])
    app.fetch_offsets()
    mistakes: list[FieldValues] = [
        {"topic_partitions": [{"partitions": [0]}]},
        {"instance_id": ""},
        {"rack_id": ""},
        {"member_epoch": -2},
    ]
    for mistake in mistakes:
        join_consumer_group(app, "m2", **mistake)
