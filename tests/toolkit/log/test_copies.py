"""`log compare` ranks copies of a metadata log and finds where they diverge."""

import pytest

import pykraft
from pykraft.core.log.errors import LogError
from tests.support.in_process import run
from tests.toolkit.log.logs import Log, broker, objects
from tests.toolkit.log.samples import recorded


def copies(tmp_path):
    logs = [Log(tmp_path / name) for name in "ab"]
    for log in logs:
        log.idle(30)
    return logs


def states(capsys, *logs, code):
    return [(each["state"], each["diverges_at"]) for each in objects(capsys, "compare", *logs, code=code)]


def test_log_compare_reports_a_copy_as_behind_even_if_it_lacks_only_no_op_records(tmp_path, capsys):
    a, b = copies(tmp_path)
    assert states(capsys, a.path, b.path, code=0) == [("most-advanced", None)] * 2
    b.idle(5)
    assert states(capsys, a.path, b.path, code=0) == [("behind", None), ("most-advanced", None)]


def test_a_copy_with_a_higher_epoch_is_more_advanced_than_a_longer_copy(tmp_path, capsys):
    a, b = copies(tmp_path)
    a.idle(20)
    b.epoch = 2
    b.idle(1)
    assert states(capsys, a.path, b.path, code=1) == [("diverged", 33), ("most-advanced", None)]


def test_copies_with_different_records_in_the_same_epoch_are_reported_as_diverged(tmp_path, capsys):
    a, b = copies(tmp_path)
    a.add(broker(1, fenced=1), broker(2, fenced=1))
    b.add(broker(1, fenced=1), broker(3, fenced=1))
    assert states(capsys, a.path, b.path, code=1) == [("most-advanced", None), ("diverged", 34)]


def test_log_compare_exits_2_if_the_longest_copy_is_corrupt(tmp_path, capsys):
    a, b = copies(tmp_path)
    b.idle(30)
    [segment] = b.path.iterdir()
    data = bytearray(segment.read_bytes())
    data[-1000] ^= 0xFF
    segment.write_bytes(data)
    assert states(capsys, a.path, b.path, code=2) == []


def test_copies_without_a_common_offset_are_not_called_consistent(tmp_path):
    segment, *_, snapshot = recorded("3.9.1")
    [first, *_] = pykraft.open_log(segment).reader.batches()
    (tmp_path / segment.name).write_bytes(segment.read_bytes()[: first.end.position])
    short, whole, late = (pykraft.open_log(each) for each in (tmp_path, segment, snapshot))
    with pytest.raises(LogError, match="no offset in common"):
        short.compare(late)
    result = run("log", "compare", "--json", tmp_path, snapshot)
    assert (result.code, [each["state"] for each in result.documents()]) == (2, ["unknown", "most-advanced"])
    assert short.compare(late, whole)[0].state == "behind"
