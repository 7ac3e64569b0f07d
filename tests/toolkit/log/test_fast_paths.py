"""Reading a metadata log gives the same results with and without its fast paths.

The fast paths handle consecutive NoOpRecords, single-record batches and partition changes.
"""

import random
from datetime import UTC, datetime, timedelta

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.fast_forward import FastForward
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.partition_tallies import PartitionTallies
from pykraft.core.log import batch, segment
from pykraft.core.log.batch import encode_batch
from pykraft.core.log.errors import LogError
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES, NO_OP_VALUE, run_length
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.toolkit.log.checks.verify import Verifier
from pykraft.toolkit.log.dumps import dump
from pykraft.toolkit.log.dumps.json_dump import JsonDump
from pykraft.toolkit.log.files.reader import StoredLog, time_text
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.log.timeline.bisection import Images
from tests.toolkit.log.partition_logs import TOPIC_ID, random_batches, with_topic
from tests.toolkit.log.samples import SEGMENT, TIMESTAMP_MS, dump_text, leader_change
from tools.benchmarks.log_sample import Cluster
from tools.benchmarks.log_week import write_week

HOUR_MS = 3_600_000


def no_ops(times, first=1, epoch=1):
    return b"".join(
        encode_batch([NO_OP_VALUE], base_offset=offset, leader_epoch=epoch, timestamp_ms=time_ms)
        for offset, time_ms in enumerate(times, first)
    )


def outcomes(path):
    """Return the results or errors of verifying, dumping, replaying and opening a segment."""
    log = StoredLog(path, (path,), ())
    verifier = Verifier(log)
    found = [[*verifier.findings()], verifier.batches, verifier.records, dump_text(path, "3.9")]
    for read in (lambda: image_to_json(log.image()), lambda: opened(path.parent)):
        try:
            found.append(read())
        except LogError as error:
            found.append(str(error))
    return found


def opened(directory):
    (directory / "leader-epoch-checkpoint").unlink(missing_ok=True)
    with MetadataLog.open(directory) as log:
        return log.end_offset, log.recovery.batches, log.read(4, 1)


def without_fast_paths(patch):
    patch.setattr(segment, "run_length", lambda *_: 0)
    patch.setattr(dump, "run_length", lambda *_: 0)
    patch.setattr(segment, "join", lambda *_: None)
    patch.setattr(dump, "join", lambda *_: None)
    patch.setattr(FastForward, "change", lambda _, rows, steps=None: next(rows, None))
    patch.setattr(dump.Dump, "_plain_batch", lambda *_: None)
    patch.setattr(batch, "_SINGLE_HEADS", {})


@pytest.mark.integration
@pytest.mark.parametrize("with_crc", [False, True])
def test_fast_and_slow_paths_agree_if_a_byte_is_corrupt_in_consecutive_no_op_batches(tmp_path, monkeypatch, with_crc):
    whole, path = leader_change() + no_ops(range(TIMESTAMP_MS, TIMESTAMP_MS + 7)), tmp_path / SEGMENT
    start = len(leader_change()) + 3 * NO_OP_BATCH_BYTES
    for at in range(NO_OP_BATCH_BYTES):
        path.write_bytes(flipped(whole, start, NO_OP_BATCH_BYTES, at, with_crc))
        fast = outcomes(path)
        with monkeypatch.context() as patch:
            without_fast_paths(patch)
            assert fast == outcomes(path), at


def flipped(content, start, size, at, with_crc):
    content = bytearray(content)
    content[start + at] ^= 1
    if with_crc:
        content[start + 17 : start + 21] = batch.batch_crc(content, start, size).to_bytes(4, "big")
    return content


@pytest.mark.integration
@pytest.mark.parametrize("with_crc", [False, True])
def test_fast_and_slow_paths_agree_if_a_byte_is_corrupt_in_consecutive_partition_change_batches(
    tmp_path, monkeypatch, with_crc
):
    batches = [([encode_record(PartitionChangeRecord(at % 3, TOPIC_ID, [1, at]), 0)], 1, at) for at in range(7)]
    whole, start, path = with_topic(batches), len(with_topic(batches[:3])), tmp_path / SEGMENT
    path.write_bytes(whole)
    assert [len(each.batch.values) for each in open_log(path).reader.batches(joined=True)] == [1, 4, 7]
    size = len(with_topic(batches[:4])) - start
    for at in range(size):
        content = flipped(whole, start, size, at, with_crc)
        path.write_bytes(content)
        fast = outcomes(path)
        with monkeypatch.context() as patch:
            without_fast_paths(patch)
            path.write_bytes(content)
            assert fast == outcomes(path), at


@pytest.mark.sample(every=3)
@pytest.mark.integration
@pytest.mark.parametrize("seed", range(12))
def test_commands_print_the_same_without_fast_paths(tmp_path, monkeypatch, capsys, seed):
    rng, path = random.Random(seed), tmp_path / SEGMENT
    batches = [*random_batches(rng, is_damaged=seed % 2)]
    content = bytearray(with_topic(batches))
    if seed % 4 == 3:
        content[rng.randrange(len(content) // 2, len(content))] ^= 1 << rng.randrange(8)
    path.write_bytes(content)
    offsets = [str(each) for each in sorted(rng.sample(range(5, len(batches)), 2))]
    times = [time_text(TIMESTAMP_MS + each) for each in sorted(time_ms for _, _, time_ms in rng.sample(batches, 2))]
    commands = [["dump"], ["dump", "--json"], ["dump", "--release", "3.6"], ["verify"], ["image"], ["stats"]]
    commands += [["history", "--json"], ["history"], ["history", "--broker", "2"], ["diagnose", "--json"]]
    for first, last in (offsets, times):
        window = ["--from", first, "--until", last]
        commands += [["image", "--until", last], ["history", *window], ["diagnose", *window]]

    def printed(command):
        return main(["log", *command, str(path)]), *capsys.readouterr()

    for command in commands:
        fast = printed(command)
        with monkeypatch.context() as patch:
            without_fast_paths(patch)
            assert fast[:2] == (plain := printed(command))[:2], command
            assert not fast[0] or fast[2].splitlines()[-1:] == plain[2].splitlines()[-1:], command


@pytest.mark.parametrize("seed", range(3))
def test_image_lookups_reuse_earlier_images_and_give_the_same_results(tmp_path, monkeypatch, seed):
    rng = random.Random(seed)
    (tmp_path / SEGMENT).write_bytes(with_topic(random_batches(rng, is_damaged=False)))
    log = StoredLog.at(tmp_path)
    offsets = [0, *rng.choices(range(log.image().offset + 1), k=30)]
    expected = [(image_to_json(image), tallies(image)) for image in map(log.image, offsets)]
    replays, image = [], StoredLog.image
    monkeypatch.setattr(StoredLog, "image", lambda *given: replays.append(given) or image(*given))
    found = [*map(Images(log).at, offsets)]
    assert [(image_to_json(image), tallies(image)) for image in found] == expected
    assert len(replays) < len(offsets) / 3


def test_skipping_no_op_batches_stops_at_a_new_hour_a_new_epoch_or_a_decreasing_timestamp(tmp_path):
    times = [*range(HOUR_MS - 5, HOUR_MS + 6), *range(HOUR_MS + 1, HOUR_MS + 5)]
    (tmp_path / SEGMENT).write_bytes(no_ops(times, 0) + no_ops([HOUR_MS + 9] * 4, 15, epoch=2))
    found = [(each.batch.header.base_offset, each.skipped) for each in open_log(tmp_path).reader.batches(no_ops="last")]
    assert found == [(0, 0), (4, 3), (5, 0), (10, 4), (11, 0), (14, 2), (15, 0), (18, 2)]


@pytest.mark.parametrize("step_ms", [0, 1, 499, 7001])
@pytest.mark.parametrize("first_ms", [2**32 - 5000, 2**40 - 300, -HOUR_MS])
def test_crcs_of_consecutive_no_op_batches_are_verified_even_if_high_timestamp_bytes_change(first_ms, step_ms):
    times = [first_ms + at * step_ms for at in range(40)]
    run = no_ops(times, 2**16 - 9)
    assert run_length(run, 0) == 40
    for at in (3, 17, 39):
        assert run_length(flipped(run, at * NO_OP_BATCH_BYTES, NO_OP_BATCH_BYTES, 17 + at % 4, False), 0) == at


def test_each_of_many_consecutive_no_op_records_can_be_looked_up_by_offset_or_time(tmp_path):
    (tmp_path / SEGMENT).write_bytes(no_ops(range(1000, 1020), 0))
    log = StoredLog.at(tmp_path)
    for offset in range(20):
        time = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=1000 + offset)
        assert log.image(offset).offset == log.image(time).offset == offset
        assert log.place_of(offset) == (tmp_path / SEGMENT, offset * NO_OP_BATCH_BYTES, offset)


@pytest.mark.integration
def test_a_generated_log_gives_the_same_images_as_record_by_record_replay(tmp_path, monkeypatch):
    write_week(tmp_path, 0.015, snapshots=True, cluster=Cluster(60, 10, 5))
    log = StoredLog.at(tmp_path)
    [path] = log.segments
    assert len(log.checkpoints) == 3
    assert not [*Verifier(log).findings()]

    def texts():
        skipping = dump_text(path, "4.1", skip_record_metadata=True)
        return dump_text(path, "3.9"), skipping, "".join(JsonDump(path, "3.6.2").lines())

    fast = texts()
    without_fast_paths(monkeypatch)
    is_equal = fast == texts()  # pytest would take minutes to show the difference.
    assert is_equal
    monkeypatch.undo()
    image = MetadataImage()
    for record in log:
        image.apply(record.message, record.offset, record.epoch)
        if record.offset % 1500 == 0 or any(abs(record.offset - end.offset) < 2 for end, _ in log.checkpoints):
            assert image_to_json(log.image(record.offset)) == image_to_json(image)


def tallies(image):
    return {
        name: +value if name.endswith("counts") else value
        for name in vars(PartitionTallies())
        for value in [getattr(image, name)]
    }


@pytest.mark.parametrize("seed", range(10))
def test_fast_forward_gives_the_same_image_and_errors_as_applying_records_one_by_one(seed):
    rng, topic_id = random.Random(seed), bytes([7] * 16)
    created = [
        TopicRecord("t", topic_id),
        *(PartitionRecord(at, topic_id, [1, 2, 3], [1, 2], leader=1) for at in range(3)),
    ]

    def change():
        isr, replicas = rng.sample([1, 2, 3], rng.randint(1, 3)), rng.choice([None, None, [3, 2], []])
        return [PartitionChangeRecord(rng.randrange(4), topic_id, isr, rng.choice([-2, -1, 2]), replicas)]

    others = [[RemoveTopicRecord(topic_id), *created], [BeginTransactionRecord(), *change(), AbortTransactionRecord()]]
    records = [
        *created,
        *(each for _ in range(80) for each in (change() if rng.random() < 0.9 else rng.choice(others))),
    ]
    values = [encode_record(record, 0) for record in records]
    plain, image = MetadataImage(), MetadataImage()
    errors, fast_errors, fast = [], [], FastForward(image)
    for offset, value in enumerate(values):
        try:
            plain.apply(decode_record(value).message, offset, 1)
        except ReplayError as error:
            errors.append(str(error))
            plain.offset = offset
    while (first := image.offset + 1) < len(values):
        some = values[first : first + rng.randint(1, 6)]
        try:
            fast.apply(some, range(first, first + len(some)), 1)
        except ReplayError as error:
            fast_errors.append(str(error))
            image.offset += 1
    fast.flush()
    assert errors
    assert (fast_errors, image_to_json(image), tallies(image)) == (errors, image_to_json(plain), tallies(plain))
