"""Today's public surface includes that of every release. The listings are in released/, one directory a release."""

from functools import cache
from pathlib import Path

import pytest

from tools.surface import PARTS, list_part, read
from tools.surface.compare import breaks

RELEASES = sorted(path for path in (Path(__file__).parent / "released").iterdir() if path.is_dir())

MOVED_FIELDS = {
    "messages.describe_share_group_offsets_response.DescribeShareGroupOffsetsResponsePartition",
    "messages.read_share_group_state_summary_response.PartitionResult",
    "messages.share_acknowledge_request.ShareAcknowledgeRequestData",
    "messages.share_acknowledge_response.ShareAcknowledgeResponseData",
    "messages.share_fetch_request.ShareFetchRequestData",
    "messages.streams_group_heartbeat_response.StreamsGroupHeartbeatResponseData",
    "messages.txn_offset_commit_request.TxnOffsetCommitRequestTopic",
    "messages.txn_offset_commit_response.TxnOffsetCommitResponseTopic",
    "messages.write_share_group_state_request.PartitionData",
}
"""The classes whose fields are in another order in 9c3c5b1 than in f04b79b. The order of 9c3c5b1 stays."""

NO_BREAKS = {
    # Both arguments were internal objects, so only `controller()` could call it.
    "pykraft.testing.Controller.start",
    # The command to run was required then too, by the implementation instead of the parser.
    "pykraft log bisect",
    "pykraft log bisect #2",
}
"""Differences from f04b79b that no program can notice."""

TO_RESTORE = {
    "pykraft lab migrate --controller",
    "pykraft lab up --controller",
    "serve_controller().finalized_features",
    "serve_controller().leader_id",
}

current = cache(list_part)


@pytest.mark.integration
@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
@pytest.mark.parametrize("part", PARTS)
def test_nothing_released_is_gone_or_narrower(part, release):
    released = read(release / f"{part}.txt")
    assert released
    accepted = (MOVED_FIELDS | NO_BREAKS if release.name == "f04b79b" else set()) | TO_RESTORE
    found = [f"{name} {reason}" for name, reason in breaks(released, current(part)).items() if name not in accepted]
    assert not found, f"programs written against {release.name} break:\n" + "\n".join(found)
