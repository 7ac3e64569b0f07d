"""Nine message classes whose field order has changed still accept positional arguments in the old order.

The types of the arguments determine which order is used.
"""

from importlib import import_module

import pytest

from pykraft.protocol.messages.describe_share_group_offsets_response import DescribeShareGroupOffsetsResponsePartition
from pykraft.protocol.messages.read_share_group_state_summary_response import PartitionResult
from pykraft.protocol.messages.streams_group_heartbeat_response import StreamsGroupHeartbeatResponseData
from pykraft.protocol.messages.txn_offset_commit_request import TxnOffsetCommitRequestTopic

# ruff: noqa: C408 - keywords, as a program passes them
FORMER_CALLS = {
    "describe_share_group_offsets_response.DescribeShareGroupOffsetsResponsePartition": dict(
        partition_index=1, start_offset=2, leader_epoch=3, error_code=4, error_message=None
    ),
    "share_acknowledge_request.ShareAcknowledgeRequestData": dict(
        group_id="g", member_id="m", share_session_epoch=1, topics=["t"]
    ),
    "share_acknowledge_response.ShareAcknowledgeResponseData": dict(
        throttle_time_ms=1, error_code=2, error_message="e", responses=["r"], node_endpoints=["n"]
    ),
    "share_fetch_request.ShareFetchRequestData": dict(
        group_id="g",
        member_id="m",
        share_session_epoch=1,
        max_wait_ms=2,
        min_bytes=3,
        max_bytes=4,
        max_records=5,
        batch_size=6,
        topics=["t"],
        forgotten_topics_data=["f"],
    ),
    "streams_group_heartbeat_response.StreamsGroupHeartbeatResponseData": dict(
        throttle_time_ms=1,
        error_code=2,
        error_message=None,
        member_id="m",
        member_epoch=3,
        heartbeat_interval_ms=4,
        acceptable_recovery_lag_legacy=5,
        task_offset_interval_ms=6,
        status=None,
        active_tasks=["a"],
        standby_tasks=None,
        warmup_tasks=["w"],
        endpoint_information_epoch=7,
        partitions_by_user_endpoint=["p"],
    ),
    "txn_offset_commit_request.TxnOffsetCommitRequestTopic": dict(name="t", partitions=["p"]),
    "txn_offset_commit_response.TxnOffsetCommitResponseTopic": dict(name="t", partitions=[]),
    "write_share_group_state_request.PartitionData": dict(
        partition=1, state_epoch=2, leader_epoch=3, start_offset=4, state_batches=["b"]
    ),
}


def class_named(name):
    module, _, cls = name.partition(".")
    return getattr(import_module(f"pykraft.protocol.messages.{module}"), cls)


@pytest.mark.parametrize("name", FORMER_CALLS)
def test_positional_arguments_in_the_former_field_order_are_accepted(name):
    cls, fields = class_named(name), FORMER_CALLS[name]
    assert cls(*fields.values()) == cls(**fields)


@pytest.mark.parametrize("name", FORMER_CALLS)
def test_any_number_of_positional_arguments_in_the_current_field_order_is_accepted(name):
    cls = class_named(name)
    whole = cls(**FORMER_CALLS[name])
    for count in range(len(cls.__struct_fields__) + 1):
        fields = {field: getattr(whole, field) for field in cls.__struct_fields__[:count]}
        assert cls(*fields.values()) == cls(**fields)


def test_positional_arguments_in_the_former_field_order_can_be_combined_with_keyword_arguments():
    message = StreamsGroupHeartbeatResponseData(0, 0, None, "m", 1, 2, 3, 4, None, ["a"], standby_tasks=["s"])
    assert (message.status, message.active_tasks, message.standby_tasks) == (None, ["a"], ["s"])
    with pytest.raises(TypeError, match="partitions"):
        TxnOffsetCommitRequestTopic("t", [], partitions=[])


def test_ambiguous_positional_arguments_use_the_current_field_order():
    assert DescribeShareGroupOffsetsResponsePartition(1, 2, 3, 4).lag == 4
    assert PartitionResult(1, 0, None, 2, 3).leader_epoch == 3
