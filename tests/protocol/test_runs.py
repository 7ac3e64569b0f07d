"""The codec handles runs, which are consecutive array elements with equal field lengths, in bulk.

That must give the same bytes, values and errors as handling one element at a time.
"""

import itertools
import os
import random
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final
from unittest import mock

import pytest

from pykraft.protocol.codec import careful, compiler, run_source
from pykraft.protocol.codec import runs as codec_runs
from pykraft.protocol.errors import DecodeError, EncodeError
from pykraft.protocol.layout import Field, is_flexible, layout
from pykraft.protocol.message import AnyStruct, Message
from pykraft.protocol.messages.fetch_request import FetchRequestData, ForgottenTopic
from pykraft.protocol.messages.leader_and_isr_request import (
    LeaderAndIsrPartitionState,
    LeaderAndIsrRequestData,
    LeaderAndIsrTopicState,
)
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.protocol.messages.metadata_response import (
    MetadataResponseData,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from pykraft.protocol.shapes import Shaped
from pykraft.protocol.varint import varint

from .compiled import compiled
from .values import every_class, field_value, struct_value

METADATA: Final = 12


@pytest.fixture(autouse=True)
def _careful_reads_all(monkeypatch: pytest.MonkeyPatch) -> None:
    """Raise the field limit of the field-by-field decoder, so that it can be the reference for long arrays."""
    monkeypatch.setattr(careful, "FIELDS_MAX", 1_000_000)


@pytest.fixture(scope="module", autouse=True)
def with_runs() -> Iterator[None]:
    with compiled(runs=True):
        yield


def run_arrays(cls: type[AnyStruct], version: int) -> Iterator[tuple[tuple[str, ...], type[AnyStruct]]]:
    """Yield the attribute path and element class of each array that the codec can handle in bulk."""
    for field in layout(cls):
        if field.struct is not None and version in field.versions and version not in field.tagged:
            if field.is_array and run_source.suits(field.struct, version):
                yield (field.attr,), field.struct
            elif field.is_array:
                for path, found in run_arrays(field.struct, version):
                    yield (field.attr, *path), found


def alike(cls: type[AnyStruct], version: int, rng: random.Random, lengths: dict[str, Any]) -> AnyStruct:
    """Return a random struct whose field lengths match `lengths`, which the first call fills in."""

    def value(field: Field) -> Any:
        if field.is_array or field.kind in ("string", "bytes", "records"):
            chosen = lengths.setdefault(field.attr, field_value(field, version, rng, False))
            return (
                chosen
                if isinstance(chosen, str | bytes | None)
                else [
                    field_value(
                        field._replace(is_array=False, nullable=field.nullable._replace(lowest=1, highest=0)),
                        version,
                        rng,
                        False,
                    )
                    for _ in chosen
                ]
            )
        return field_value(field, version, rng, False)

    return cls(
        **{
            field.attr: value(field)
            for field in layout(cls)
            if version in field.versions and version not in field.tagged
        }
    )


def drawn(cls: type[AnyStruct], version: int, rng: random.Random, flexible: bool) -> list[AnyStruct]:
    """Return at least 50 random structs, mostly in consecutive groups whose members have equal field lengths."""
    found: list[AnyStruct] = []
    shapes: list[dict[str, Any]] = [{}, {}]
    while len(found) < 50:
        lengths = rng.choice(shapes)
        found += [alike(cls, version, rng, lengths) for _ in range(rng.choice((1, 2, 9, 20)))]
        if rng.random() < 0.5:
            found.append(struct_value(cls, version, rng, flexible))
    return found


def placed(message: AnyStruct, path: tuple[str, ...], elements: list[AnyStruct], version: int) -> Message:
    """Set the array at `path` to `elements` and return the message. Each enclosing array gets one element."""
    inner = message
    for attr in path[:-1]:
        [field] = [field for field in layout(type(inner)) if field.attr == attr]
        assert field.struct is not None
        made = struct_value(field.struct, version, random.Random(0), False)
        setattr(inner, attr, [made])
        inner = made
    setattr(inner, path[-1], elements)
    assert isinstance(message, Message)
    return message


def every_array() -> list[Any]:
    found = {}
    for cls in every_class():
        for version in range(cls.MIN_VERSION, cls.MAX_VERSION + 1):
            for path, struct in run_arrays(cls, version):
                found[cls, path, is_flexible(cls, version)] = (version, struct)
    return [
        pytest.param(cls, path, *rest, id=f"{cls.__name__}-{rest[0]}-{'.'.join(path)}")
        for (cls, path, _), rest in found.items()
    ]


@pytest.mark.sample(every=5)
@pytest.mark.parametrize(("cls", "path", "version", "struct"), every_array())
def test_bulk_and_per_element_codecs_agree_on_every_array(
    cls: type[Message], path: tuple[str, ...], version: int, struct: type[AnyStruct], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(codec_runs, "MET_MIN", codec_runs.RUN_MIN)
    rng = random.Random(f"{cls.__name__} {path}")
    flexible = is_flexible(cls, version)
    value = placed(cls(), path, drawn(struct, version, rng, flexible), version)
    raw = value.encode(version)
    assert raw == careful.encode(type(value), value, version)
    assert cls.decode(raw, version).encode(version) == raw
    for _ in range(3):
        at = rng.randrange(len(raw))
        spoiled = raw[:at] + rng.randbytes(1) + raw[at + 1 :]
        assert verdict(cls.decode, spoiled, version) == verdict(
            lambda data, found: careful.decode(cls, data, found), spoiled, version
        )


def verdict(decode: Callable[[bytes, int], Message], raw: bytes, version: int) -> bytes | str:
    try:
        return decode(raw, version).encode(version)
    except DecodeError as error:
        return str(error)


def metadata(partitions: list[MetadataResponsePartition]) -> MetadataResponseData:
    return MetadataResponseData(topics=[MetadataResponseTopic(name="t", partitions=partitions)])


# The number of bytes after and before the partitions of a `metadata` response. A count over 126 takes a byte more.
AFTER: Final = 6
BEFORE: Final = len(metadata([]).encode(METADATA)) - AFTER


def partition(number: int) -> MetadataResponsePartition:
    return MetadataResponsePartition(0, number, 1, 5, [1, 2, 3], [1, 2, 3], [])


@pytest.mark.parametrize("at", [0, 7, 8, 100, 255, 256, 999])
@pytest.mark.parametrize(
    ("attr", "value", "reason"),
    [
        ("replica_nodes", None, "replicaNodes: null"),
        ("replica_nodes", [1, 2, 2**31], "replicaNodes[2]: expected int32"),
        ("replica_nodes", "abc", "replicaNodes: expected a list"),
        ("offline_replicas", None, "offlineReplicas: null"),
        ("offline_replicas", 0, "offlineReplicas: expected a list"),
        ("leader_id", "1", "leaderId: expected int32"),
        ("unknown_tagged_fields", ((5, b""), (5, b"")), "taggedFields: tag 5 is there twice"),
    ],
)
def test_bulk_encoding_reports_the_path_of_an_invalid_array_element(
    at: int, attr: str, value: object, reason: str
) -> None:
    partitions = [partition(number) for number in range(1000)]
    metadata(partitions).encode(METADATA)
    setattr(partitions[at], attr, value)
    with pytest.raises(EncodeError) as caught:
        metadata(partitions).encode(METADATA)
    assert f"topics[0].partitions[{at}].{reason}" in str(caught.value)


def test_bulk_encoding_reports_the_path_of_a_uuid_that_is_too_short() -> None:
    topics = [ForgottenTopic(topic_id=bytes(16), partitions=[1]) for _ in range(200)]
    for _ in range(2):
        FetchRequestData(forgotten_topics_data=topics).encode(17)
    topics[150].topic_id = bytes(15)
    with pytest.raises(EncodeError, match=r"forgottenTopicsData\[150\].topicId: expected the 16 bytes of a uuid"):
        FetchRequestData(forgotten_topics_data=topics).encode(17)


def test_encoding_an_array_element_of_the_wrong_type_raises_an_error_with_the_elements_index() -> None:
    partitions: list[Any] = [partition(number) for number in range(1000)]
    metadata(partitions).encode(METADATA)
    partitions[500] = 7
    with pytest.raises(EncodeError, match=r"partitions\[500\]: expected MetadataResponsePartition, got int 7"):
        metadata(partitions).encode(METADATA)


@pytest.mark.integration
def test_truncation_inside_a_bulk_decoded_array_raises_decode_error() -> None:
    raw = metadata([partition(number) for number in range(300)]).encode(METADATA)
    MetadataResponseData.decode(raw, METADATA)
    for length in range(len(raw) - 90, len(raw), 4):
        with pytest.raises(DecodeError, match=r"^topics|^taggedFields"):
            MetadataResponseData.decode(raw[:length], METADATA)


def test_leader_and_isr_with_many_similar_partitions_round_trips() -> None:
    states = [
        LeaderAndIsrPartitionState(partition_index=number, isr=[1, 2], replicas=[1, 2, 3], is_new=number % 2 == 0)
        for number in range(400)
    ]
    value = LeaderAndIsrRequestData(topic_states=[LeaderAndIsrTopicState(topic_name="t", partition_states=states)])
    assert LeaderAndIsrRequestData.decode(value.encode(7), 7) == value


class Counted:
    """The per-element codec for partition arrays, with a count of the elements that it has handled."""

    def __init__(self) -> None:
        with mock.patch.object(compiler, "RUNS", False):
            texts = [
                make(MetadataResponseData, METADATA) for make in (compiler.decoder_source, compiler.encoder_source)
            ]
        self._read, self._write = (
            compiler.build(text, MetadataResponseData, "array_of_MetadataResponsePartition") for text in texts
        )
        self.count = 0

    def read(self, data: bytes, p: int, n: int) -> tuple[list[Any], int]:
        self.count += n
        found: tuple[list[Any], int] = self._read(data, p, n)
        return found

    def write(self, structs: Sequence[Any], out: list[bytes]) -> None:
        self.count += len(structs)
        self._write(structs, out)


def reader(one_by_one: Counted) -> codec_runs.ReadRuns:
    return codec_runs.ReadRuns(MetadataResponsePartition, METADATA, True, one_by_one.read)


def writer(one_by_one: Counted) -> codec_runs.WriteRuns:
    return codec_runs.WriteRuns(MetadataResponsePartition, METADATA, True, one_by_one.write)


def content(partitions: list[MetadataResponsePartition]) -> bytes:
    """Return the encoded elements of a Metadata response's partition array, without the array's length prefix."""
    before = BEFORE - 1 + len(varint(len(partitions) + 1))
    return careful.encode(MetadataResponseData, metadata(partitions), METADATA)[before:-AFTER]


def same(reads: codec_runs.ReadRuns, writes: codec_runs.WriteRuns, partitions: list[MetadataResponsePartition]) -> bool:
    """Return whether the bulk writer and reader encode and decode `partitions` correctly."""
    raw, parts = content(partitions), list[bytes]()
    writes.write(partitions, parts)
    return b"".join(parts) == raw and reads.read(raw, 0, len(partitions)) == (partitions, len(raw))


@pytest.mark.integration
def test_the_codec_compiles_code_for_a_limited_number_of_struct_layouts() -> None:
    one_by_one = Counted()
    reads, writes = reader(one_by_one), writer(one_by_one)
    total = 0
    for replicas in range(30):
        for isr in range(3):
            partitions = [MetadataResponsePartition(replica_nodes=[0] * replicas, isr_nodes=[1] * isr)] * 70
            for _ in range(3):
                assert same(reads, writes, partitions)
                total += 2 * len(partitions)
    for shapes in (reads, writes):
        assert len(shapes.coded) == codec_runs.SHAPES_MAX
        assert len(shapes.met) <= codec_runs.COUNTED_MAX
    assert len(reads.known) == len(writes.write_run) == codec_runs.SHAPES_MAX
    assert total - one_by_one.count > codec_runs.SHAPES_MAX * 2 * 70


def test_the_frequency_table_of_struct_layouts_has_a_size_limit() -> None:
    partitions = [
        MetadataResponsePartition(replica_nodes=[0] * replicas, isr_nodes=[1] * isr)
        for replicas in range(32)
        for isr in range(32)
    ]
    for shapes in (reader(Counted()), writer(Counted())):
        for first in range(0, len(partitions), codec_runs.SAMPLE):
            shapes.learn(partitions[first : first + codec_runs.SAMPLE])
            assert len(shapes.met) <= codec_runs.COUNTED_MAX + codec_runs.SAMPLE
        assert not shapes.coded


@pytest.mark.integration
def test_the_codec_looks_for_repeated_struct_layouts_less_often_when_it_finds_none() -> None:
    lengths = itertools.product(range(22), repeat=3)
    partitions = [MetadataResponsePartition(0, 0, 0, 0, [1] * a, [2] * b, [3] * c) for a, b, c in lengths]
    raw, parts = content(partitions), list[bytes]()
    reads, writes = reader(Counted()), writer(Counted())
    with mock.patch.object(codec_runs.Shapes, "learn", autospec=True, side_effect=codec_runs.Shapes.learn) as learn:
        writes.write(partitions, parts)
        assert reads.read(raw, 0, len(partitions)) == (partitions, len(raw))
    assert b"".join(parts) == raw
    # 64 structs are sampled before each pause of 64, 128 ... 4096, 4096 structs.
    assert learn.call_count == 2 * 8 * codec_runs.MET_MIN // codec_runs.SAMPLE
    for shapes in (reads, writes):
        assert shapes.next_pause == codec_runs.PAUSE_MAX
        shapes.was_useful()
        assert shapes.next_pause == codec_runs.MET_MIN


def test_bulk_decoding_does_not_read_past_the_end_of_its_array() -> None:
    partitions = [partition(number) for number in range(200)]
    raw, one_by_one = content(partitions), Counted()
    reads = reader(one_by_one)
    reads.read(raw, 0, 200)
    assert one_by_one.count == codec_runs.MET_MIN
    size = len(raw) // 200
    for count in (codec_runs.RUN_MIN, 20, 150):
        assert reads.read(raw, size, count) == (partitions[1 : 1 + count], size + count * size)
    assert one_by_one.count == codec_runs.MET_MIN
    with pytest.raises(IndexError):
        reads.read(raw[: 20 * size - 1], 0, 30)
    other = MetadataResponsePartition(replica_nodes=[7])
    mixed = raw[: 20 * size] + content([other]) + raw[20 * size :]
    assert reads.read(mixed, 0, 20) == (partitions[:20], 20 * size)
    assert reads.read(mixed, 0, 22)[0] == [*partitions[:20], other, partitions[20]]
    tagged = raw[: 20 * size - 1] + b"\x01\x05\x00"
    found, end = reads.read(tagged, 0, 20)
    assert end == len(tagged)
    assert found[-1].unknown_tagged_fields == ((5, b""),)


@pytest.mark.parametrize("first", range(0, 126, 18))
def test_the_regex_based_array_decoder_handles_length_bytes_that_are_regex_metacharacters(first: int) -> None:
    def fail(data: bytes, p: int, n: int) -> tuple[list[Any], int]:
        raise AssertionError(f"{n} structs are in no run")

    reads = codec_runs.ReadRuns(MetadataRequestTopic, METADATA, True, fail)
    lengths = range(first, first + 18)
    for length in lengths:
        reads.add_code(Shaped(MetadataRequestTopic, METADATA, (length,), flexible=True))
    topics = [MetadataRequestTopic(name="t" * length) for length in lengths for _ in range(5)]
    raw = MetadataRequestData(topics=topics).encode(METADATA)[1:-3]
    assert reads.read(raw, 0, len(topics)) == (topics, len(raw))


def test_the_array_fast_path_resumes_after_an_element_with_a_different_layout() -> None:
    partitions = [partition(number) for number in range(1000)]
    one_by_one = Counted()
    reads, writes = reader(one_by_one), writer(one_by_one)
    assert same(reads, writes, partitions)
    assert one_by_one.count == 2 * codec_runs.MET_MIN, "then the shape has code"
    one_by_one.count = 0
    assert same(reads, writes, [partition(1), *partitions, MetadataResponsePartition(replica_nodes=[7]), *partitions])
    assert one_by_one.count == 2 * codec_runs.SAMPLE
    assert same(reads, writes, partitions)
    assert one_by_one.count == 2 * codec_runs.SAMPLE


@pytest.mark.integration
def test_arrays_round_trip_while_several_threads_compile_code_for_new_struct_layouts() -> None:
    one_by_one = Counted()
    reads, writes = reader(one_by_one), writer(one_by_one)
    wrong: list[object] = []

    def use(first: int) -> None:
        try:
            for replicas in range(first, 32, 4):
                partitions = [MetadataResponsePartition(replica_nodes=[replicas] * replicas)] * 80
                wrong.extend(replicas for _ in range(6) if not same(reads, writes, partitions))
        except Exception as error:
            wrong.append(error)

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        threads = [threading.Thread(target=use, args=(first,)) for first in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    finally:
        sys.setswitchinterval(interval)
    assert not wrong
    assert len(reads.coded) == len(reads.known) > 20
    assert len(writes.coded) == len(writes.write_run) > 20


@pytest.mark.integration
def test_disabling_bulk_array_handling_removes_it_from_the_generated_code() -> None:
    for runs in (True, False):
        with mock.patch.object(compiler, "RUNS", runs):
            texts = [
                make(MetadataResponseData, METADATA) for make in (compiler.decoder_source, compiler.encoder_source)
            ]
            assert [text.count("_in_runs(") for text in texts] == [2 * runs] * 2
    command = [sys.executable, "-c", "from pykraft.protocol.codec import compiler; print(compiler.RUNS)"]
    for value, expected in (("0", "False"), ("1", "True")):
        environment = {**os.environ, "PYKRAFT_CODEC_RUNS": value}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
        assert done.stdout.strip() == expected


def test_partitions_with_alternating_isr_sizes_are_decoded_without_the_slow_fallback(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(careful, "FIELDS_MAX", 0)
    partitions = [
        MetadataResponsePartition(
            partition_index=index, replica_nodes=[1, 2, 3], isr_nodes=[1, 2, 3] if index % 5 else [1, 2]
        )
        for index in range(1000)
    ]
    response = MetadataResponseData(topics=[MetadataResponseTopic(name="t", partitions=partitions)])
    assert MetadataResponseData.decode(response.encode(METADATA), METADATA) == response
