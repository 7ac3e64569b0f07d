"""The byte range of each field is located in frames that real brokers sent."""

import json
from typing import Final

import pytest

from pykraft.protocol.fields import request_fields, response_fields
from tests.toolkit.log.samples import DATA

GAP_MAX: Final = 5
"""The most bytes between two fields: the tagged field count, and the next field's tag and size."""


@pytest.mark.parametrize("release", ["3.4.1", "4.4.0"])
def test_the_byte_ranges_of_the_parsed_fields_span_the_frame_with_only_small_gaps(release: str) -> None:
    for line in (DATA / f"wire/kraft-broker-{release}.jsonl").read_text().splitlines():
        row = json.loads(line)
        frame = bytes.fromhex(row["frame"])
        if row["direction"] == "request":
            found = request_fields(frame)
        else:
            found = response_fields(frame, row["api_key"], row["api_version"])
        assert found.problem is None, row["api"]
        seen = 0
        for field in (*found.header, *found.body):
            assert 0 <= field.start <= field.end <= len(frame)
            assert field.start <= seen + GAP_MAX
            seen = max(seen, field.end)
        assert len(frame) - seen <= GAP_MAX, row["api"]


def test_a_truncated_frame_lists_the_fields_up_to_the_problem() -> None:
    frame = bytes.fromhex("003f000100000007000131000000000100000000000000090000000000000008010000")
    whole = [field.path for field in request_fields(frame).body]
    assert whole == ["brokerId", "brokerEpoch", "currentMetadataOffset", "wantFence", "wantShutDown"]
    cut = request_fields(frame[:-10])
    assert [field.path for field in cut.body] == whole[:3]
    assert cut.problem is not None
    assert "currentMetadataOffset" in cut.problem
