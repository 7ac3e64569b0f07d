"""Tests of when DescribeGroups and ListGroups first show a group. tests/wire compares that with Kafka."""

import pytest

from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.errors import ErrorCode as E
from tests.wire.sides import message, pykraft_side

REJECTED, JOINED = "d", "h"
"""Two group ids that both hash to partition 0 of `__consumer_offsets`."""


@pytest.mark.integration
@pytest.mark.parametrize(("release", "at_first"), [("3.9.1", "Empty"), ("4.4.0", "Dead")])
def test_kafka_4_lists_a_group_created_by_a_rejected_offset_commit_only_after_the_next_write(release, at_first):
    def listed():
        return {each.group_id for each in side.exchange(message(K.LIST_GROUPS), 4).groups}

    with pykraft_side(release) as side:
        topics = [{"name": "__consumer_offsets", "partitions": [{"committed_metadata": "x" * 5000}]}]
        [topic] = side.exchange(message(K.OFFSET_COMMIT, group_id=REJECTED, topics=topics), 8).topics
        assert topic.partitions[0].error_code == E.OFFSET_METADATA_TOO_LARGE
        assert (side.describe(REJECTED).group_state, bool(listed())) == (at_first, at_first == "Empty")

        fields = {"session_timeout_ms": 60_000, "protocol_type": "raw", "protocols": [{"name": "range"}]}
        assert side.exchange(message(K.JOIN_GROUP, group_id=JOINED, **fields), 9).error_code == E.MEMBER_ID_REQUIRED
        assert (side.describe(REJECTED).group_state, listed()) == ("Empty", {REJECTED, JOINED})
