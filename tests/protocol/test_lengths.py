"""The compiled codec agrees with the field-by-field one at varint size boundaries and on the order of tags."""

import tracemalloc
from typing import Final

import pytest

from pykraft.protocol.codec import careful, wire
from pykraft.protocol.message import Message
from pykraft.protocol.messages.elect_leaders_response import (
    ElectLeadersResponseData,
    PartitionResult,
    ReplicaElectionResult,
)
from pykraft.protocol.messages.fetch_response import (
    AbortedTransaction,
    FetchableTopicResponse,
    FetchResponseData,
    LeaderIdAndEpoch,
    PartitionData,
    SnapshotId,
)
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.varint import varint

pytestmark = pytest.mark.usefixtures("codec")

# Lengths plus one take two bytes from 128 on, three from 16384 on, four from 2097152 on; and their neighbours.
LENGTHS: Final = (0, 1, 125, 126, 127, 128, 129, 16382, 16383, 16384, 2097150, 2097151, 2097152)


def same(message: Message, version: int) -> None:
    raw = message.encode(version)
    assert raw == careful.encode(type(message), message, version)
    assert type(message).decode(raw, version) == message


def fetched(partition: PartitionData) -> FetchResponseData:
    return FetchResponseData(responses=[FetchableTopicResponse(partitions=[partition])])


@pytest.mark.parametrize("length", LENGTHS)
def test_record_bytes_round_trip_at_varint_size_boundaries(length: int) -> None:
    same(fetched(PartitionData(records=b"r" * length)), 17)
    same(fetched(PartitionData(records=b"r" * length)), 11)


@pytest.mark.parametrize("length", [length for length in LENGTHS if length < 32768])
def test_strings_round_trip_at_varint_size_boundaries(length: int) -> None:
    same(MetadataRequestData(topics=[MetadataRequestTopic(name="t" * length)]), 12)


@pytest.mark.integration
def test_encoding_a_long_array_needs_less_than_three_times_its_size_in_memory() -> None:
    """Keeping a small bytes object for each struct would add three times the encoded size."""
    results = [PartitionResult(number, 3, "No such partition") for number in range(100_000)]
    response = ElectLeadersResponseData(replica_election_results=[ReplicaElectionResult("t", results)])
    size = len(response.encode(2))
    tracemalloc.start()
    response.encode(2)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 3 * size


@pytest.mark.sample(every=2)
@pytest.mark.parametrize("count", LENGTHS[:-3])
def test_arrays_round_trip_at_varint_size_boundaries(count: int) -> None:
    numbers = [-1] * count
    same(PartitionRecord(replicas=numbers, isr=numbers, directories=[bytes(16)] * count), 1)
    same(PartitionChangeRecord(isr=numbers, directories=[bytes(16)] * count), 1)
    same(PartitionChangeRecord(isr=numbers, leader=5, replicas=numbers), 0)
    aborted = [AbortedTransaction(number, 2 * number) for number in range(count)]
    same(fetched(PartitionData(aborted_transactions=aborted, preferred_read_replica=7, records=b"r")), 17)


@pytest.mark.parametrize(("char", "size"), [("b", 1), ("h", 2), ("i", 4), ("q", 8)])
def test_a_tagged_number_array_is_framed_with_its_tag_and_size(char: str, size: int) -> None:
    for count in range(300):
        content = varint(count + 1) + bytes(range(1, size + 1)) * count
        number = int.from_bytes(bytes(range(1, size + 1)))
        expected = b"\x05" + varint(len(content)) + content
        assert wire.framed_numbers(5, [number] * count, char) == expected


def test_varints_encode_to_the_expected_bytes() -> None:
    assert [varint(value).hex() for value in (0, 127, 128, 300, 16383, 16384, 2**31 - 1)] == [
        "00",
        "7f",
        "8001",
        "ac02",
        "ff7f",
        "808001",
        "ffffffff07",
    ]


def test_unknown_tags_are_written_in_order_between_known_ones() -> None:
    unknown = ((6, b"six"), (7, b""), (9, b"n" * 200), (300, b"x"))
    record = PartitionChangeRecord(isr=[1], directories=[bytes(16)], unknown_tagged_fields=unknown)
    same(record, 1)
    leader, snapshot = LeaderIdAndEpoch(3, 1, ((0, b"0"),)), SnapshotId(9, 1)
    partition = PartitionData(current_leader=leader, snapshot_id=snapshot, unknown_tagged_fields=((3, b"3"),))
    same(fetched(partition), 17)
