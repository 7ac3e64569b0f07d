"""Tests reading metadata logs that are archived, renamed, incomplete, or written by a vendor's controller."""

import gzip
import io
import json
import logging
import shutil
import stat
import tarfile
import tempfile
import zipfile

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.core.image.snapshot import snapshot_records
from pykraft.core.log.batch import encode_batch
from pykraft.core.log.checkpoint import CheckpointWriter, checkpoint_name
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.core.log.segment import segment_name
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.toolkit.log.files import archives, locate
from tests.support.work import calls_by_thread
from tests.toolkit.log.samples import SEGMENT, TIMESTAMP_MS, leader_change

DIRECTORY = "__cluster_metadata-0"
SNAPSHOT = checkpoint_name(OffsetAndEpoch(9, 1))
MACOS = b"\x00\x05\x16\x07\x00\x02\x00\x00Mac OS X" + bytes(150)
VENDOR = b"\x01\xf5\x03\x00abc"
A, B, C = (bytes([number] * 16) for number in (1, 2, 3))


def topic(name, topic_id):
    return [TopicRecord(name, topic_id), PartitionRecord(0, topic_id, [1, 2], [1, 2], leader=1)]


BATCHES = [
    [FeatureLevelRecord("metadata.version", 14)],  # 1
    topic("a", A),  # 2, 3
    [ProducerIdsRecord(1, 5, 1000)],  # 4
    topic("b", B),  # 5, 6
    [RemoveTopicRecord(B)],  # 7
    [NO_OP_VALUE],  # 8
    [*topic("c", C), PartitionChangeRecord(0, A, leader=-1), PartitionChangeRecord(0, C, isr=[1])],  # 9 to 12
]


def encoded(batches=BATCHES):
    made, offset = [leader_change()], 1
    for records in batches:
        values = [each if isinstance(each, bytes) else encode_record(each, 0) for each in records]
        made.append(encode_batch(values, base_offset=offset, leader_epoch=1, timestamp_ms=TIMESTAMP_MS + offset))
        offset += len(values)
    return made


def snapshot(directory, image, epoch=1, more=()):
    end = OffsetAndEpoch(image.offset + 1, epoch)
    writer = CheckpointWriter(directory, end, last_contained_timestamp_ms=TIMESTAMP_MS + image.offset, timestamp_ms=1)
    writer.append([*(encode_record(*record) for record in snapshot_records(image)), *more])
    writer.finish()


@pytest.fixture
def log(tmp_path, monkeypatch):
    """A log directory with offsets 0 to 12, a snapshot at offset 8, macOS `._` files, and a sibling `orders-0`."""
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))
    directory = tmp_path / "ticket/node-1" / DIRECTORY
    directory.mkdir(parents=True)
    (directory / SEGMENT).write_bytes(b"".join(encoded()))
    snapshot(directory, open_log(directory).image(8))
    for name in (SEGMENT, SNAPSHOT):
        (directory / f"._{name}").write_bytes(MACOS)
    (directory.parent / "orders-0").mkdir()
    (directory.parent / "orders-0" / SEGMENT).write_bytes(b"")
    return directory


@pytest.fixture
def run(capfd, caplog):
    def call(*words, code=0):
        """Run `pykraft log` and check its exit code. Return stdout, and stderr followed by the logged warnings."""
        caplog.clear()
        with caplog.at_level(logging.WARNING):
            assert main(["log", *map(str, words)]) == code
        out, err = capfd.readouterr()
        return out, err + caplog.text

    return call


def state(out):
    image = json.loads(out)
    return image["offset"], [*image["topics"]]


def tar(path, *members):
    with tarfile.open(path, "w") as archive:
        for name, content in members:
            member = tarfile.TarInfo(name)
            if isinstance(content, str):
                member.type, member.linkname, content = tarfile.SYMTYPE, content, b""
            member.size, member.mode = len(content), 0o4777
            archive.addfile(member, io.BytesIO(content))
    return path


@pytest.mark.parametrize("form", ["directory", "tar", "gztar", "bztar", "xztar", "zstdtar", "zip"])
def test_a_log_is_found_in_a_parent_directory_or_an_archive(log, tmp_path, run, form):
    path = tmp_path / "ticket"
    if form != "directory":
        path = shutil.move(shutil.make_archive(str(path), form, path), tmp_path / "attachment.log")
    out, err = run("image", path)
    assert state(out) == (12, ["a", "c"])
    assert [line.rpartition(" ")[2] for line in err.splitlines()] == [f"{path}/node-1/{DIRECTORY}"]
    assert "2 files" in run("verify", path)[1]
    assert run("dump", "--json", path)[0] == run("dump", "--json", log)[0]
    assert "TOPIC_RECORD" in run("explain", path, 2)[0]


def test_a_single_gzipped_or_zipped_file_is_read(log, tmp_path, run):
    (tmp_path / f"{SNAPSHOT}.gz").write_bytes(gzip.compress((log / SNAPSHOT).read_bytes()))
    assert state(run("image", tmp_path / f"{SNAPSHOT}.gz")[0]) == (8, ["a"])
    with zipfile.ZipFile(tmp_path / "one.zip", "w") as archive:
        archive.write(log / SEGMENT, "metadata.bin")
        archive.writestr(f"__MACOSX/{DIRECTORY}/._{SEGMENT}", MACOS)
        archive.writestr("server.log", "text")
    assert state(run("image", tmp_path / "one.zip")[0]) == (12, ["a", "c"])


def test_a_path_with_several_metadata_logs_is_rejected_with_a_list_of_them(log, tmp_path, run):
    shutil.copytree(log, tmp_path / "ticket/node-2" / DIRECTORY)
    for path in (tmp_path / "ticket", shutil.make_archive(str(tmp_path / "all"), "gztar", tmp_path / "ticket")):
        assert f"{path}/node-1/{DIRECTORY}, {path}/node-2/{DIRECTORY}" in run("image", path, code=2)[1]
        assert state(run("image", f"{path}/node-2")[0]) == (12, ["a", "c"])
    assert "has no metadata log in node-3" in run("image", f"{path}/node-3", code=2)[1]


def test_the_search_follows_links_ends_in_a_circle_and_refuses_a_link_that_leads_nowhere(log, tmp_path, run):
    (folder := tmp_path / "incident").mkdir()
    (folder / "c1").symlink_to(log.parent)
    (folder / "circle").symlink_to(folder)
    assert f"{folder}/c1/{DIRECTORY}" in run("verify", folder)[1]
    (folder / "c2").symlink_to(shutil.copytree(log.parent, tmp_path / "disk"))
    assert "holds 2 metadata logs" in run("verify", folder, code=2)[1]
    shutil.rmtree(tmp_path / "disk")
    assert "c2 cannot be read" in run("verify", folder, code=2)[1]


def test_the_search_finds_a_linked_log_whose_target_it_has_passed_under_another_name(log, tmp_path, run):
    folder = log.parent.parent
    for node in "node-2", "node-3":
        (folder / node).mkdir()
    (folder / "node-2" / DIRECTORY).symlink_to(log)
    run("verify", folder)
    (folder / "node-3" / DIRECTORY).symlink_to(shutil.copytree(log, folder / "disk"))
    assert "holds 2 metadata logs" in run("verify", folder, code=2)[1]


def test_archives_are_unpacked_only_into_a_private_directory(log, tmp_path):
    path = tar(tmp_path / "a.tar", (f"{tmp_path}/out/{SEGMENT}", (log / SEGMENT).read_bytes()), ("link", str(tmp_path)))
    [segment] = open_log(path).reader.segments
    [private] = (tmp_path / "tmp").iterdir()
    assert [each for each in private.rglob("*") if not each.is_dir() or each.is_symlink()] == [segment]
    assert [stat.S_IMODE(each.stat().st_mode) for each in (private, segment)] == [0o700, 0o600]
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize(
    ("members", "reason"),
    [
        ([(f"../../{SEGMENT}", b"x")], "leads out of the archive"),
        ([(SEGMENT, "../elsewhere")], "is a link"),
        ([(SEGMENT, b"x"), (SEGMENT, b"y")], "twice"),
        ([(SEGMENT, bytes(600_000))], "it holds more than"),
        ([("server.log", bytes(600_000)), (SEGMENT, b"x")], "it holds more than"),
        ([(str(number), b"") for number in range(6)], "more than 5 members"),
        ([("n" * 300_000, b"")], "has a header of more than"),
    ],
)
def test_an_archive_is_refused_if_it_has_path_traversal_links_duplicates_or_too_much_content(
    log, tmp_path, run, monkeypatch, members, reason
):
    for name, value in (("UNPACKED_BYTES_MAX", 500_000), ("MEMBERS_MAX", 5), ("MEMBER_HEADER_BYTES_MAX", 200_000)):
        monkeypatch.setattr(archives, name, value)
    assert reason in run("image", tar(tmp_path / "a.tar", *members), code=2)[1]
    assert not [*(tmp_path / "tmp").iterdir()]


@pytest.mark.parametrize("form", ["gztar", "zip"])
def test_an_archive_that_states_too_large_a_size_is_refused_before_it_is_unpacked(tmp_path, run, monkeypatch, form):
    (tmp_path / "large").mkdir()
    (tmp_path / "large" / SEGMENT).write_bytes(bytes(500_001))
    path = shutil.make_archive(str(tmp_path / "large"), form, tmp_path / "large")
    monkeypatch.setattr(archives, "UNPACKED_BYTES_MAX", 500_000)
    opened = calls_by_thread(monkeypatch, archives, "open_private")
    assert "it holds more than" in run("verify", path, code=2)[1]
    assert not opened


def test_a_truncated_archive_is_refused_instead_of_being_read_partially(log, tmp_path, run):
    parts = encoded()
    whole = tar(tmp_path / "a.tar", (SEGMENT, parts[0]), (segment_name(1), b"".join(parts[1:]))).read_bytes()
    packed = gzip.compress(whole)
    for number, content in enumerate((whole[:1024], whole[:1100], whole[:1600], packed[:-9], packed[:-8] + bytes(8))):
        (tmp_path / str(number)).write_bytes(content)
        assert "cannot be unpacked" in run("image", tmp_path / str(number), code=2)[1]


@pytest.mark.parametrize("command", ["image", "dump", "verify"])
def test_macos_metadata_and_7zip_files_are_refused_with_an_error_that_names_the_format(log, tmp_path, run, command):
    assert "macOS" in run(command, log / f"._{SEGMENT}", code=2)[1]
    (tmp_path / "a.7z").write_bytes(b"7z\xbc\xaf\x27\x1c" + bytes(99))
    assert "7-Zip format; unpack it" in run(command, tmp_path / "a.7z", code=2)[1]
    (tmp_path / "a.zst").write_bytes(b"\x28\xb5\x2f\xfd" + b"\xff" * 99)
    assert "cannot be unpacked" in run(command, tmp_path / "a.zst", code=2)[1]


def test_the_search_for_a_log_stops_at_its_directory_limit(log, tmp_path, run, monkeypatch):
    monkeypatch.setattr(locate, "SEARCHED_DIRECTORIES_MAX", 1)
    assert "more than 1 directories" in run("image", tmp_path, code=2)[1]


def test_a_renamed_snapshot_is_recognised_by_its_content(log, tmp_path, run):
    content = (log / SNAPSHOT).read_bytes()
    for name, offset in ((f"{SNAPSHOT}.log", 8), (f"copy of {SNAPSHOT}", 8), ("snapshot.bin", -1), (SEGMENT, -1)):
        (tmp_path / name).write_bytes(content)
        out, err = run("image", tmp_path / name)
        assert state(out) == (offset, ["a"])
        assert ("original name" in err) == (offset == -1)
    for size in (len(content) - 5, len(content) - 75):  # inside the footer, and before it
        (tmp_path / "cut.log").write_bytes(content[:size])
        assert "is corrupt" in run("image", tmp_path / "cut.log", code=2)[1]
        assert "run `pykraft log verify`" in run("dump", tmp_path / "cut.log")[1]


def test_in_a_directory_a_renamed_snapshot_and_a_renamed_segment_are_used(log, run):
    whole = run("image", log)
    (log / SNAPSHOT).rename(log / f"{SNAPSHOT}.txt")
    (log / SEGMENT).rename(log / f"{SEGMENT}.txt")
    assert run("image", log) == whole
    (log / f"{SEGMENT}.txt").unlink()
    assert state(run("image", log)[0]) == (8, ["a"])


@pytest.mark.parametrize(("batches", "epoch"), [(3, 1), (0, 1), (8, 2)], ids=["short", "empty", "diverged"])
def test_a_snapshot_ahead_of_the_segments_is_used_with_a_warning(log, run, batches, epoch):
    image = open_log(log).image(8)
    (log / SNAPSHOT).unlink()
    snapshot(log, image, epoch)
    (log / SEGMENT).write_bytes(b"".join(encoded()[:batches]))
    out, err = run("image", log)
    assert state(out) == (8, ["a"])
    assert "is ahead of the segments" in err
    assert "is ahead of the segments" in run("verify", log, code=1)[0]


def test_a_corrupt_snapshot_is_skipped_if_the_segments_cover_it(log, run):
    (log / SNAPSHOT).write_bytes((log / SNAPSHOT).read_bytes()[:-1])
    out, err = run("image", log)
    assert state(out) == (12, ["a", "c"])
    assert f"{SNAPSHOT} is not used" in err
    (log / SEGMENT).write_bytes(b"".join(encoded()[:3]))
    assert f"{SNAPSHOT} is corrupt" in run("image", log, code=2)[1]


def test_diff_finds_no_difference_between_a_snapshot_and_the_log_at_its_offset(log, run):
    assert run("diff", log / SNAPSHOT, f"{log / SEGMENT}@8") == ("", "")
    assert "nextProducerId" in run("diff", log / SNAPSHOT, f"{log / SEGMENT}@3", code=1)[0]


@pytest.mark.parametrize("name", [SEGMENT, segment_name(4)])
def test_a_log_without_its_first_records_can_be_read_only_with_the_salvage_flag(log, run, name):
    for path in (log / SNAPSHOT, log / SEGMENT):
        path.unlink()
    (log / name).write_bytes(b"".join(encoded()[3:]))
    assert "--salvage" in run("image", log, code=2)[1]
    out, err = run("image", "--salvage", log)
    assert state(out) == (12, ["c"])
    assert "begins at offset 4" in err
    assert "skipped 1 record(s)" in err


def test_records_that_a_snapshot_covers_are_not_applied_again(log, run):
    """The segment overlaps the snapshot, as it may after retention. Both include a deletion at offset 7."""
    (log / SEGMENT).unlink()
    (log / segment_name(7)).write_bytes(b"".join(encoded()[5:]))
    assert "no findings" in run("verify", log)[1]
    assert run("bisect", log, "--", "grep", "-qv", '"leader": -1')[0] == "11\n"


def test_a_log_with_vendor_specific_record_types_can_be_read_only_with_the_skip_unknown_flag(log, tmp_path, run):
    image = open_log(log).image(8)
    (log / SEGMENT).write_bytes(b"".join(encoded([*BATCHES, [VENDOR, RemoveTopicRecord(A), VENDOR]])))
    assert "offset 13" in (err := run("image", log, code=2)[1])
    assert "--skip-unknown" in err
    out, err = run("image", "--skip-unknown", log)
    assert state(out) == (15, ["c"])
    assert "2 of type 501" in err
    assert [each.offset for each in open_log(log, skip_unknown=True)][-2:] == [12, 14]
    assert "--skip-unknown" in run("edit", log, tmp_path / "copy", code=2)[1]
    run("edit", log, tmp_path / "copy", "--drop", 13, "--drop", 15)
    assert state(run("image", tmp_path / "copy")[0]) == (15, ["c"])
    snapshot(log, image, more=[VENDOR])
    assert "--skip-unknown" in run("image", log / SNAPSHOT, code=2)[1]
    assert "1 of type 501" in run("image", "--skip-unknown", log / SNAPSHOT)[1]


@pytest.mark.integration
def test_export_reads_a_snapshot_and_can_skip_vendor_records(log, tmp_path, run):
    assert json.loads(run("export", "--json", "--parquet", tmp_path / "1", log / SNAPSHOT)[0])["topic_record"] == 1
    (log / SEGMENT).write_bytes(b"".join(encoded([*BATCHES, [VENDOR]])))
    out, err = run("export", "--json", "--skip-unknown", "--parquet", tmp_path / "2", log)
    assert json.loads(out)["no_op_record"] == 1
    assert "1 of type 501" in err


def test_dump_warns_of_a_wrong_crc(log, run):
    (log / SEGMENT).write_bytes((log / SEGMENT).read_bytes().replace(b"metadata.version", b"metadata.versioN"))
    assert "1 batch(es) have a wrong CRC" in run("dump", "--json", log / SEGMENT)[1]


def test_bisect_prints_the_offset_time_and_type_of_the_record_that_it_finds(log, run):
    out, err = run("bisect", log, "--", "grep", "-q", '"b":')
    assert out == "7\n"
    assert "2026-11-21T09:57:27.014Z, topic b: REMOVE_TOPIC_RECORD" in err
    found = json.loads(run("bisect", "--json", log, "--", "grep", "-qv", '"leader": -1')[0])
    assert (found["offset"], found["topic"], found["timestamp_ms"]) == (11, "a", TIMESTAMP_MS + 9)
    assert run("bisect", log, "--", "grep", "-q", '"never":', code=1)[0] == ""
