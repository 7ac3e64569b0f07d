"""A log that lacks something, or a filter that matches nothing, gives no clean verdict."""

import gzip
import shutil

import pytest

from pykraft import open_log
from pykraft.core.log.errors import LogError
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.ui.cluster_page import ClusterPage
from pykraft.toolkit.ui.page import Reading
from tests.support.in_process import run
from tests.toolkit.log.logs import INCIDENT, Log, broker, change, config, register, topic
from tests.toolkit.log.samples import DATA

CLEAN, IN_DOUBT = "No problem found", "Cannot tell whether there is a problem"
OLD, NEW = b"o" * 16, b"n" * 16


@pytest.fixture
def log(tmp_path):
    """A healthy cluster's log, whose next record begins a second segment."""
    log = Log(tmp_path / "log")
    log.add(*topic("orders", [1]))
    log.add(config(2, "orders", "segment.ms", "5000"))
    log.roll()
    return log


def with_outage(log):
    log.add(change("orders", 0, leader=-1), broker(1, fenced=1))
    return max(log.path.glob("*.log"))


def verdict(path, *words):
    code, output = run("log", "diagnose", path, *words)
    return code, output.partition(" at offset")[0]


def page_text(path, **query):
    page = ClusterPage(Reading("log"))
    page.read_once(StoredLog.at(path), lambda done, total: None)
    return repr(page.show(query).nodes)


def test_a_renamed_segment_is_read_and_verify_names_it(log):
    last = with_outage(log)
    whole = run("log", "diagnose", log.path)
    last.rename(last.with_stem(f"{last.stem} (1)"))
    assert run("log", "diagnose", log.path) == whole
    assert whole.code == 1
    code, output = run("log", "verify", log.path)
    assert (code, output.rstrip().endswith(last.name)) == (1, True)


@pytest.mark.parametrize("is_trimmed", [False, True])
def test_a_second_copy_of_a_segment_is_harmless(log, is_trimmed):
    first = min(log.path.glob("*.log"))
    shutil.copy(first, f"{first}.bak")
    log.idle(2)
    second = max(log.path.glob("*.log"))
    shutil.copy(second, f"{second}.bak")
    log.idle(1)
    log.roll()
    log.idle(1)
    if is_trimmed:
        log.snapshot()
        for path in first, second, second.with_suffix(".log.bak"):
            path.unlink()
    assert verdict(log.path) == (0, CLEAN)
    assert run("log", "verify", log.path).code == 0


def packed(log):
    last = with_outage(log)
    last.with_suffix(".log.gz").write_bytes(gzip.compress(last.read_bytes()))
    last.unlink()


def only_its_index(log):
    last = with_outage(log)
    last.rename(last.with_suffix(".index"))


def longer_copy(log):
    log.idle(1)
    last = max(log.path.glob("*.log"))
    shorter = last.read_bytes()
    with_outage(log).rename(last.with_stem(f"{last.stem} (1)"))
    last.write_bytes(shorter)


def nameless_snapshot(log):
    last = with_outage(log)
    log.snapshot()
    last.unlink()
    next(log.path.glob("*.checkpoint")).rename(log.path / "snapshot.bin")


@pytest.mark.parametrize("cut", [packed, only_its_index, longer_copy, nameless_snapshot])
def test_no_command_passes_a_directory_whose_newest_records_it_cannot_read(log, tmp_path, cut):
    cut(log)
    assert verdict(log.path) == (2, IN_DOUBT)
    assert run("log", "verify", log.path).code == 1
    for words in ("compare", log.path), ("diff", log.path), ("edit", tmp_path / "copy"), ("bisect", "--", "true"):
        assert run("log", words[0], log.path, *words[1:]).code == 2
    with pytest.raises(LogError, match="cannot tell"):
        open_log(log.path).diagnose()
    assert IN_DOUBT in page_text(log.path)


def test_a_packed_segment_is_noticed_inside_an_archive_too(log, tmp_path):
    packed(log)
    assert verdict(shutil.make_archive(tmp_path / "ticket", "tar", log.path)) == (2, IN_DOUBT)


@pytest.mark.parametrize("missing", [1, 2])
def test_a_missing_segment_before_the_snapshot_leaves_a_doubt_unless_from_is_later(log, tmp_path, missing):
    for _ in range(3):
        log.idle(2)
        log.roll()
    snapshot = log.snapshot()
    path = log.trimmed(tmp_path / "trimmed")
    sorted(path.glob("*.log"))[missing].unlink()
    assert verdict(path) == (2, IN_DOUBT)
    assert IN_DOUBT in page_text(path)
    if missing == 1:
        log.idle(1)
        shutil.copy(max(log.path.glob("*.log")), path)
        assert verdict(path, "--from", snapshot + 1) == (0, CLEAN)


def restart(folder, directory):
    """Return a whole and a trimmed log in which a partition's only replica returns with this directory."""
    log = Log(folder / "whole", (2,))
    log.add(FeatureLevelRecord("metadata.version", 21), register(1, epoch=1, log_dirs=[OLD]))
    creation, partition = topic("orders", [1])
    partition.directories = [OLD]
    log.add(creation, (partition, 1))
    log.roll()
    log.add(change("orders", 0, leader=-1), broker(1, 1, fenced=1))
    log.add(register(1, fenced=True, epoch=2, incarnation_id=b"2" * 16, log_dirs=[directory]))
    if directory != OLD:
        log.add(change("orders", 0, directories=[directory]))
    log.add(broker(1, 2, fenced=-1), change("orders", 0, leader=1))
    log.snapshot()
    return log, log.trimmed(folder / "trimmed")


def test_a_trimmed_log_names_the_partition_whose_leader_may_have_an_empty_disk(tmp_path):
    whole, trimmed = restart(tmp_path, NEW)
    assert [each.kind for each in open_log(whole.path).diagnose()] == ["empty-leader"]
    code, output = run("log", "diagnose", trimmed)
    assert (code, output.startswith(IN_DOUBT), "orders-0" in output) == (2, True, True)
    assert run("log", "diagnose", trimmed, "--json").code == 2
    with pytest.raises(LogError, match="orders-0"):
        open_log(trimmed).diagnose()
    assert IN_DOUBT in page_text(trimmed)


def test_an_ordinary_restart_in_a_trimmed_log_is_clean_and_the_verdict_says_where_the_log_begins(tmp_path):
    whole, trimmed = restart(tmp_path, OLD)
    code, output = run("log", "diagnose", trimmed)
    begins = f"begins at offset {whole.start_offset} "
    assert (code, output.startswith(CLEAN), begins in output.splitlines()[0]) == (0, True, True)
    assert begins in page_text(trimmed)
    assert "begins" not in run("log", "diagnose", whole.path).output


@pytest.mark.integration
@pytest.mark.parametrize("name", ["clean-stops", "routine"])
def test_a_healthy_clusters_recorded_log_is_clean_wherever_it_is_trimmed(tmp_path, name):
    whole = open_log(DATA / "diagnosis" / name)
    assert not whole.diagnose()
    log = Log(tmp_path / "log", ())
    image, batches = whole.image(), [*whole.reader.batches()]
    log.offset, log.epoch, log.time_ms = image.offset, image.epoch, batches[-1].batch.header.max_timestamp_ms
    log.snapshot(image)
    offsets = {each.offset for each in whole.history()}
    starts = [each for each in batches[1:] if each.batch.header.base_offset in offsets]
    for first in starts[:: len(starts) // 25 + 1]:
        for old in log.path.glob("*.log"):
            old.unlink()
        later = (each.read_bytes() for each in whole.reader.segments if each > first.path)
        content = b"".join([first.path.read_bytes()[first.position :], *later])
        (log.path / f"{first.batch.header.base_offset:020}.log").write_bytes(content)
        assert verdict(log.path) == (0, CLEAN), first.batch.header.base_offset


@pytest.fixture(scope="module")
def incident_lines():
    return run("log", "dump", INCIDENT / "follower").output.splitlines(keepends=True)


CUTS = {
    "tail": lambda lines: lines[-60:],
    "partition changes": lambda lines: [each for each in lines if "PARTITION_CHANGE" in each],
    "no idle records": lambda lines: [each for each in lines if "NO_OP" not in each],
    "bare payloads": lambda lines: [each.partition("payload: ")[2] for each in lines[-400:]],
    "cut lines": lambda lines: [each[:200] + "\n" for each in lines[:200]],
}


@pytest.mark.integration
@pytest.mark.parametrize("cut", CUTS)
def test_an_edited_excerpt_gets_the_diagnosis_of_the_excerpt(incident_lines, tmp_path, cut):
    text, copy, anonymous = (tmp_path / name for name in ("excerpt.txt", "copy", "anonymous"))
    text.write_text("".join(CUTS[cut](incident_lines)))
    assert run("log", "edit", text, copy).code == run("log", "edit", copy, anonymous, "--anonymise").code == 0
    code, output = original = run("log", "diagnose", text)
    assert "in an excerpt" in output
    assert run("log", "diagnose", copy) == original
    anonymised = run("log", "diagnose", anonymous)
    assert (anonymised.code, anonymised.output.splitlines()[0]) == (code, output.splitlines()[0])
    assert "orders" not in anonymous.read_text()


@pytest.mark.integration
def test_the_anonymised_page_of_an_excerpt_cannot_tell(incident_lines, tmp_path):
    (tmp_path / "tail.txt").write_text("".join(incident_lines[-60:]))
    assert run("log", "view", tmp_path / "tail.txt", "--export", tmp_path / "page.html", "--anonymise").code == 0
    page = (tmp_path / "page.html").read_text()
    assert (IN_DOUBT in page, CLEAN in page) == (True, False)


def test_a_text_with_a_wrong_crc_is_not_clean_and_neither_is_its_copy(log, tmp_path):
    text = tmp_path / "dump.txt"
    text.write_text(run("log", "dump", log.path).output.replace("isvalid: true", "isvalid: false", 1))
    assert run("log", "edit", text, tmp_path / "copy").code == 0
    assert verdict(text) == verdict(tmp_path / "copy") == (2, IN_DOUBT)


def test_diff_does_not_call_two_excerpts_equal(incident_lines, tmp_path):
    (text := tmp_path / "tail.txt").write_text("".join(incident_lines[-60:]))
    assert run("log", "diff", text, text).code == 2


def test_the_page_of_a_damaged_log_has_no_clean_verdict_at_its_end(log, tmp_path):
    last = with_outage(log)
    log.roll()
    log.idle(1)
    last.unlink()
    assert IN_DOUBT in page_text(log.path)
    assert run("log", "view", log.path, "--export", tmp_path / "page.html").code == 2
    assert (tmp_path / "page.html").exists()


def test_the_page_gives_no_verdict_for_a_filter_that_matches_no_topic(log):
    assert CLEAN in page_text(log.path, topic="ord")
    with_outage(log)
    text = page_text(log.path, topic="orders-0")
    assert (CLEAN in text, "No topic" in text) == (False, True)


@pytest.mark.parametrize(
    "line",
    [
        "diagnose LOG --from 2030-01-01T00:00:00Z",
        "history LOG --from 2030-01-01T00:00:00Z",
        "stats LOG --from 2030-01-01T00:00:00Z",
        "history LOG --config segment.mss",
        "schedule LOG --from 6",
        "edit LOG COPY --drop 40-50",
        "edit LOG COPY --drop CLIENT_QUOTA_RECORD",
        "edit LOG COPY --map-id 1=5 --map-id 77=6",
        "edit LOG COPY --map-host kafka-1.example=localhost",
    ],
)
def test_a_filter_or_an_edit_that_matches_nothing_is_an_error(log, tmp_path, line):
    log.idle(3)
    paths = {"LOG": log.path, "COPY": tmp_path / "copy"}
    assert run("log", *(paths.get(each, each) for each in line.split())) == (2, "")
    assert [each.name for each in tmp_path.iterdir()] == ["log"]


def test_a_config_without_a_change_in_the_range_is_no_error(log):
    log.idle(3)
    assert run("log", "history", log.path, "--config", "segment.ms", "--from", log.offset) == (0, "")
