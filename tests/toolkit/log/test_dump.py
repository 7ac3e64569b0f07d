"""Compares the output of `log dump` with the recorded output of each release's kafka-dump-log."""

import json
import random
from pathlib import Path
from unittest import mock

import pytest

from pykraft.cli.main import main
from pykraft.core.log.batch import encode_batch, iter_batches
from pykraft.protocol.jsonconv import to_json
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.clear_elr_record import ClearElrRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint
from pykraft.toolkit.log.dumps.json_dump import JsonDump
from pykraft.toolkit.log.records import record_runs
from pykraft.toolkit.log.records.json_text import json_text
from pykraft.toolkit.log.records.record_text import UnknownReleaseError, payload, release_named, type_name
from tests.toolkit.log.logs import Log, broker, objects, register
from tests.toolkit.log.samples import (
    CONTROLLER_LOG,
    RELEASES,
    SEGMENT,
    dump_text,
    partitions_log,
    recorded,
    recorded_text,
)

FRAME_VERSION_0 = (
    "Could not deserialize metadata record with frame version 0. Note that upgrades from the preview release of KRaft"
    " in 2.8 to newer versions are not supported."
)
FRAME_VERSION_2 = (
    "Could not deserialize metadata record due to unknown frame version 2(only frame version 1 is supported)"
)


@pytest.mark.parametrize("release", RELEASES)
def test_the_dump_equals_each_releases_recorded_output(release: str) -> None:
    assert "".join(dump_text(path, release) for path in recorded(release)) == recorded_text(release)


def test_by_default_records_that_are_too_new_for_kafka_3_9_are_decoded_with_the_newest_schema(tmp_path, capsys):
    log = Log(tmp_path)
    old = log.elect(100) + 1
    log.add(
        (register(4, end_points=[BrokerEndpoint()]), 4), (broker(4, cordoned_log_dirs=[b"d" * 16]), 3), ClearElrRecord()
    )

    def lines(*options):
        assert main(["log", "dump", str(tmp_path), *options]) == 0
        return [line for line in capsys.readouterr().out.splitlines() if line.startswith("| offset")]

    exact, newest = lines("--release", "3.9"), lines("--release", "4.4")
    assert lines() == exact[:old] + newest[old:] != newest
    assert {*exact[old:]}.isdisjoint(newest)
    assert objects(capsys, "dump", tmp_path) == objects(capsys, "dump", tmp_path, "--release", "4.4")


def one_by_one(path: Path, release: str, *, skip_record_metadata: bool = False) -> str:
    with mock.patch.object(record_runs.Finder, "find", return_value=None):
        return dump_text(path, release, skip_record_metadata=skip_record_metadata)


@pytest.mark.sample(every=3)
@pytest.mark.integration
@pytest.mark.parametrize("skip", [False, True])
@pytest.mark.parametrize(("topics", "partitions"), [(1, 9_990), (400, 7), (2, 6_000)])
def test_dump_prints_the_same_text_with_and_without_the_fast_path(
    tmp_path: Path, topics: int, partitions: int, skip: bool
) -> None:
    path = tmp_path / SEGMENT
    path.write_bytes(partitions_log(topics, partitions)[0])
    found = dump_text(path, "3.9", skip_record_metadata=skip)
    assert found == one_by_one(path, "3.9", skip_record_metadata=skip)
    assert found.count("PARTITION_RECORD") == topics * partitions


def test_dump_decodes_most_consecutive_partition_records_on_the_fast_path(tmp_path: Path) -> None:
    path = tmp_path / SEGMENT
    path.write_bytes(partitions_log(2, 3_000)[0])
    with mock.patch("pykraft.toolkit.log.dumps.kafka_dump.payload", side_effect=payload) as single:
        dump_text(path, "3.9")
    assert single.call_count < 1_000


@pytest.mark.parametrize("replicas", [0, 1, record_runs.ITEMS_MAX, record_runs.ITEMS_MAX + 1])
def test_dump_uses_the_fast_path_only_if_replica_lists_are_within_the_length_limit(
    tmp_path: Path, replicas: int
) -> None:
    rng = random.Random(replicas)
    partitions = [
        PartitionRecord(
            partition_id=number,
            topic_id=rng.randbytes(16),
            replicas=rng.sample(range(-50, 50), replicas),
            leader=-1,
            directories=[rng.randbytes(16) for _ in range(replicas)],
        )
        for number in range(60)
    ]
    values = [encode_record(partition, 1) for partition in partitions]
    path = tmp_path / SEGMENT
    path.write_bytes(encode_batch(values, base_offset=0, leader_epoch=1, timestamp_ms=1))
    with mock.patch("pykraft.toolkit.log.dumps.kafka_dump.payload", side_effect=payload) as single:
        found = dump_text(path, "3.9")
    assert found == one_by_one(path, "3.9")
    assert single.call_count == (1 if replicas <= record_runs.ITEMS_MAX else len(partitions))


@pytest.mark.integration
def test_dump_prints_the_same_text_for_a_corrupt_log_with_and_without_the_fast_path(tmp_path: Path) -> None:
    rng = random.Random(5)
    sound = partitions_log(4, 60)[0]
    path = tmp_path / SEGMENT
    for _ in range(200):
        damaged = bytearray(sound)
        damaged[rng.randrange(91, len(damaged))] ^= 1 << rng.randrange(8)
        path.write_bytes(damaged[: rng.choice((len(damaged), rng.randrange(100, len(damaged))))])
        assert dump_text(path, "3.9") == one_by_one(path, "3.9")


def test_the_dumped_payload_of_each_record_matches_the_codecs_json_conversion() -> None:
    seen = set()
    for release in RELEASES:
        for batch in iter_batches(recorded(release)[0].read_bytes()):
            if batch.header.is_control:
                continue
            for value in batch.values:
                message, version = decode_record(value)
                name = type_name(type(message).__name__)
                expected = json_text({"type": name, "version": version, "data": to_json(message, version)})
                assert payload(7, value, release) == expected
                seen.add(name)
    assert len(seen) > 15


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (b"", "Error while reading frame version"),
        (b"\x00", FRAME_VERSION_0),
        (b"\x02", FRAME_VERSION_2),
        (b"\x01", "Error while reading type"),
        (b"\x01\x80\x80\x02\x00", "Value for type was too large."),
        (b"\x01\x63\x00", "org.apache.kafka.common.errors.UnsupportedVersionException: Unknown metadata id 99"),
        (b"\x01\x14\x00\x00\x05", "Found 1 byte(s) of garbage after 20"),
        (b"\x01\x02\x00\x05", "Failed to deserialize record with type 2"),
    ],
)
def test_an_unreadable_record_prints_kafkas_error_text(value: bytes, text: str) -> None:
    assert payload(12, value, "3.9.1") == f"Error at 12, skipping. {text}"


def test_the_json_dump_has_a_line_per_record_and_reports_a_torn_tail(tmp_path: Path) -> None:
    path = tmp_path / SEGMENT
    content, end_offset = partitions_log(3, 40)
    path.write_bytes(content + b"torn")
    lines = [json.loads(line) for line in "".join(JsonDump(path, "3.9.1").lines()).splitlines()]
    assert lines[0]["type"] == "LEADER_CHANGE"
    assert lines[-1] == {"position": len(content), "error": "4 bytes that are no batch"}
    assert [line["offset"] for line in lines[:-1]] == list(range(end_offset))
    expected = [to_json(*decode_record(value)) for batch in list(iter_batches(content))[1:] for value in batch.values]
    assert [line["data"] for line in lines[1:-1]] == expected


def test_an_intact_log_dumps_every_batch_as_valid() -> None:
    text = dump_text(CONTROLLER_LOG, "3.9")
    assert "invalid bytes" not in text
    assert text.count("isvalid: true") == 98


def test_a_release_name_resolves_to_a_known_patch_release_or_is_refused() -> None:
    assert release_named("3.9") == release_named("3.9.0") == "3.9.1"
    assert release_named("4.1") == "4.1.2"
    with pytest.raises(UnknownReleaseError, match=r"use one of 3\.4, 3\.5"):
        release_named("2.8")
