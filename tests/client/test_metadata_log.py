"""Snapshots are downloaded in chunks, within limits."""

import pytest

from pykraft.client.metadata_log import SNAPSHOT_BYTES_MAX, FetchError, download_snapshot, read_image
from pykraft.client.quorum import NodeRequestError, QuorumFacts
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import (
    FetchableTopicResponse,
    FetchResponseData,
    PartitionData,
    SnapshotId,
)
from pykraft.protocol.messages.fetch_snapshot_response import PartitionSnapshot


async def download(data, size):
    async def fetch_chunk(position):
        return PartitionSnapshot(size=size, position=position, unaligned_records=data[position : position + 3])

    chunks = []
    await download_snapshot(fetch_chunk, chunks.append)
    return chunks


async def test_a_snapshot_is_downloaded_in_consecutive_chunks():
    assert await download(b"abcdefg", 7) == [b"abc", b"def", b"g"]


@pytest.mark.parametrize(("size", "message"), [(8, "no data at byte 7 of 8"), (SNAPSHOT_BYTES_MAX + 1, "the limit is")])
async def test_downloading_a_truncated_or_oversized_snapshot_raises_fetch_error(size, message):
    with pytest.raises(FetchError, match=message):
        await download(b"abcdefg", size)


@pytest.mark.parametrize("error", [ErrorCode.UNKNOWN_SERVER_ERROR, ErrorCode.SNAPSHOT_NOT_FOUND])
async def test_the_error_for_a_snapshot_that_is_never_served_names_the_leaders_error_code(error):
    class Leader:
        address = "leader:9093"

        async def ask(self, request, response_type):
            if response_type is not FetchResponseData:
                return response_type(error_code=error)
            partition = PartitionData(snapshot_id=SnapshotId(10, 1))
            return FetchResponseData(responses=[FetchableTopicResponse(partitions=[partition])])

    with pytest.raises(NodeRequestError, match=error.name):
        await read_image(Leader(), QuorumFacts(1, 1, 10, {}, {}), lambda record, offset: None)
