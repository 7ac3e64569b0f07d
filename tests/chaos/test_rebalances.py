"""The `rebalance` fault adds a member to a classic group, with a subscription that the group leader can parse."""

import pytest

from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.consumer_protocol_assignment import ConsumerProtocolAssignment, TopicPartition
from pykraft.protocol.messages.consumer_protocol_subscription import ConsumerProtocolSubscription
from pykraft.protocol.messages.heartbeat_request import HeartbeatRequestData
from pykraft.protocol.messages.join_group_request import JoinGroupRequestData, JoinGroupRequestProtocol
from pykraft.protocol.messages.sync_group_request import SyncGroupRequestAssignment, SyncGroupRequestData
from pykraft.testing import cluster
from tests.chaos.wire import PATIENT, coordinator, send
from tests.support.waiting import until

pytestmark = pytest.mark.integration
TIMEOUT_MS = 600_000
ASSIGNMENT = bytes(2) + ConsumerProtocolAssignment([TopicPartition("t", [0, 1])]).encode(0)


def lead(broker, member_id, subscription):
    """Join the group as its leader, assign all partitions to this member, and return the JoinGroup response."""
    protocols = [JoinGroupRequestProtocol("range", subscription)]
    request = JoinGroupRequestData("g", TIMEOUT_MS, TIMEOUT_MS, member_id, None, "consumer", protocols)
    joined = send(broker, request, 3)
    assignments = [SyncGroupRequestAssignment(joined.member_id, ASSIGNMENT)]
    synced = send(broker, SyncGroupRequestData("g", joined.generation_id, joined.member_id, assignments=assignments), 2)
    assert (joined.error_code, synced.error_code) == (0, 0)
    return joined


@pytest.mark.parametrize(("stated", "layout"), [(1, 0), (3, 3)], ids=["kafka-go", "java"])
def test_the_member_added_by_the_rebalance_fault_copies_an_existing_members_subscription(stated, layout):
    subscription = stated.to_bytes(2) + ConsumerProtocolSubscription(["t"], b"").encode(layout)
    with cluster(brokers=1, **PATIENT) as c:
        c.create_topic("t", 2, 1)
        broker = c.broker(coordinator(c.broker(1)))
        until(lambda: send(broker, HeartbeatRequestData("g", 0, "x"), 2).error_code == ErrorCode.UNKNOWN_MEMBER_ID)
        first = lead(broker, "", subscription)
        heartbeat = HeartbeatRequestData("g", first.generation_id, first.member_id)
        with c.inject("rebalance"):
            until(lambda: send(broker, heartbeat, 2).error_code == ErrorCode.REBALANCE_IN_PROGRESS)
            second = lead(broker, first.member_id, subscription)
        assert [member.metadata for member in second.members] == [subscription] * 2
