"""`log stats` counts records and bytes by type, hour and topic."""

from collections import Counter

import pytest

import pykraft
from pykraft.toolkit.log.records.record_text import type_name
from tests.toolkit.log.logs import Log, change, objects, topic
from tests.toolkit.log.samples import DATA, RELEASES, recorded


@pytest.mark.parametrize("release", RELEASES)
def test_bytes_by_record_type_and_by_hour_add_up_to_the_log_size(release):
    log = pykraft.open_log(DATA / "replay" / release)
    shares = log.stats()
    for by in ("total", "type", "hour"):
        assert sum(each.bytes for each in shares if each.by == by) == log.reader.size
    types = {each.name: each.records for each in shares if each.name.endswith("_RECORD")}
    assert types == Counter(type_name(type(record.message).__name__) for record in log)


def test_stats_of_a_snapshot_cover_all_its_topics():
    log = pykraft.open_log(recorded("3.9.1")[-1])
    assert {each.name for each in log.stats() if each.by == "topic"} == {*log.image().topics_by_name}


@pytest.mark.parametrize(
    ("words", "hours"),
    [
        ("", {"12": 8, "13": 52}),
        ("--from 20 --until 29", {"13": 10}),
        ("--from 12:59:59 --until 13:00:04", {"12": 1, "13": 5}),
        ("--from -9s", {"13": 10}),
    ],
)
def test_stats_counts_only_the_no_op_records_within_the_from_and_until_options(words, hours, tmp_path, capsys):
    log = Log(tmp_path, [1])
    log.add(*topic("a", [1]), after_s=3594)
    log.idle(56)
    log.add(change("a", 0, leader=1))
    found = objects(capsys, "stats", tmp_path, *words.split())
    assert {each["name"][11:13]: each["records"] for each in found if each["by"] == "hour"} == hours
    assert {each["name"] for each in found if each["by"] == "topic"} <= {"a"}
