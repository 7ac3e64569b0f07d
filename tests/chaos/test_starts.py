"""Tests how a chaos run infers from a consumer's requests that it started at the end of a partition."""

import pytest

from pykraft.chaos.starts import Starts
from pykraft.faults.fields import Fields
from pykraft.protocol.api import ApiKey, request_class, response_class
from pykraft.protocol.errors import ErrorCode

EARLIEST, LATEST, END = -2, -1, 9


def about_the_partition(kind, **fields):
    return Fields(kind, {"topics": [{"name": "t", "partitions": [fields]}]}).new()


@pytest.mark.parametrize(
    ("error", "timestamps", "position", "group"),
    [
        (ErrorCode.NONE, [LATEST], END, "g"),
        (ErrorCode.NONE, [EARLIEST, LATEST], 4, "g"),
        (ErrorCode.NONE, [EARLIEST, LATEST], END, None),
        (ErrorCode.UNSTABLE_OFFSET_COMMIT, [LATEST], END, None),
    ],
    ids=["a reset", "watermarks and a jump", "only watermarks", "a pending commit"],
)
@pytest.mark.parametrize("version", [0, 1])
def test_a_consumer_that_starts_at_the_log_end_is_detected_from_its_requests(
    error, timestamps, position, group, version
):
    starts = Starts()
    no_offset = about_the_partition(response_class(ApiKey.OFFSET_FETCH), committed_offset=-1, error_code=error)
    starts.on_offset_fetch("c", request_class(ApiKey.OFFSET_FETCH)(group_id="g"), no_offset, str)
    for timestamp in timestamps:
        request = about_the_partition(request_class(ApiKey.LIST_OFFSETS), timestamp=timestamp)
        offset = END if timestamp == LATEST else 0
        fields = {"offset": offset} if version else {"old_style_offsets": [offset]}
        response = about_the_partition(response_class(ApiKey.LIST_OFFSETS), **fields)
        starts.on_list_offsets("c", request, response, 1.0)
    assert starts.on_fetch("c", "t", 0, END, 2.0, position) == group
