"""Tests that journal files can be read back, even after the writer is killed, and that a slow disk never blocks."""

import io
import json
import os
import threading
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pykraft.journal import file as module
from pykraft.journal.file import TIME_MS_MAX, JournalError, JournalFile, read_journal
from pykraft.journal.request import Request
from pykraft.journal.text import one_line
from tests.journal.frames import ANSWER, HEARTBEAT
from tests.support.waiting import until


def request(number: int, *, answered: bool = True) -> Request:
    made = Request(replace(HEARTBEAT, faults=[]), 1_700_000_000_000 + number, number=number)
    if answered:
        made.answer, made.duration_s = ANSWER, 0.0015
        made.records = [(4, 7)]
        made.faults.append("on('BrokerHeartbeat', delay_s=1.5)")
    return made


def read(path: Path) -> tuple[list[Request], list[str]]:
    gaps: list[str] = []
    with path.open("rb") as stream:
        return list(read_journal(stream, str(path), on_gap=gaps.append)), gaps


def write(path: Path, requests: list[Request]) -> None:
    with closing(JournalFile(path, "a test")) as file:
        for request in requests:
            file.begin(request)
            if request.duration_s is not None:
                file.end(request)


def test_requests_round_trip_through_a_journal_file(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    write(path, [request(1), request(2, answered=False), request(3)])
    write(path, [request(1)])
    (first, unanswered, third, later), gaps = read(path)
    assert not gaps
    assert (first.sent.frame, first.time_ms, first.answer) == (HEARTBEAT.frame, 1_700_000_000_001, ANSWER)
    assert (first.duration_s, first.records, first.faults) == (0.0015, [(4, 7)], ["on('BrokerHeartbeat', delay_s=1.5)"])
    assert (unanswered.number, unanswered.unanswered) == (2, "the journal ends before the response")
    assert (third.number, later.number) == (3, 1)
    assert path.stat().st_mode & 0o077 == 0
    assert [json.loads(line)["type"] for line in path.read_text().splitlines()][:3] == ["journal", "request", "answer"]


@pytest.mark.integration
def test_a_truncated_journal_can_be_read_and_appended_to(tmp_path: Path) -> None:
    """A killed writer can leave the journal truncated at any byte."""
    path = tmp_path / "journal"
    write(path, [request(1), request(2)])
    whole = path.read_bytes()
    for end in range(whole.index(b"\n") + 1, len(whole)):
        path.write_bytes(whole[:end])
        requests, gaps = read(path)
        complete_lines = [line for line in whole.splitlines() if line in whole[:end]]
        complete_requests = sum(json.loads(line)["type"] == "request" for line in complete_lines)
        assert [each.number for each in requests] == [1, 2][:complete_requests]
        write(path, [request(9)])
        requests, gaps = read(path)
        assert requests[-1].number == 9
        assert len(gaps) <= 1


def test_requests_are_written_in_arrival_order_until_a_slow_one_overflows_the_buffer(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    path = tmp_path / "journal"
    slow = request(1)
    with closing(JournalFile(path, "a test")) as file:
        file.begin(slow)
        for number in range(2, 6):
            file.begin(request(number))
            file.end(request(number))
        file.end(slow)
    assert [each.number for each in read(path)[0]] == [1, 2, 3, 4, 5]
    monkeypatch.setattr(module, "WAITING_BYTES_MAX", 2 * (len(HEARTBEAT.frame + ANSWER) + module.REQUEST_BYTES))
    assert [each.number for each in read(path)[0]] == [2, 3, 4, 1, 5]


def test_requests_dropped_because_of_a_slow_disk_are_recorded_as_a_gap(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(module, "QUEUED_BYTES_MAX", 3 * len(HEARTBEAT.frame))
    disk, go_on = tmp_path / "journal", threading.Event()

    class SlowDisk(io.FileIO):
        def write(self, data: Any) -> int:
            assert go_on.wait(10)
            return super().write(data)

    monkeypatch.setattr(module, "_open", lambda path: SlowDisk(path, "w"))
    with closing(JournalFile(disk, "a test")) as file:
        open_requests = [request(number) for number in range(1, 6)]
        for each in open_requests:
            file.begin(each)
        for each in open_requests:
            file.end(each)
        go_on.set()
        until(lambda: not file._queue.qsize() and file._queued_bytes == file._written_bytes, "all is written")
        file.begin(request(6))
        file.end(request(6))
    requests, gaps = read(disk)
    assert [each.number for each in requests] == [1, 2, 3, 6]
    assert gaps == ["2 requests are missing: the disk was too slow"]
    assert [each.unanswered for each in requests] == [
        *["the response of 15 bytes is missing: the disk was too slow"] * 3,
        None,
    ]


def test_a_full_disk_ends_the_journal_with_a_log_message(caplog: pytest.LogCaptureFixture) -> None:
    if not os.access("/dev/full", os.W_OK):
        pytest.skip("there is no /dev/full")
    with closing(JournalFile(Path("/dev/full"), "a test")) as file:
        for number in range(5):
            file.begin(request(number))
    assert "No space left on device; the journal ends here" in caplog.text


def test_a_foreign_or_locked_file_is_refused_and_left_unchanged(tmp_path: Path) -> None:
    path = tmp_path / "other"
    for content in (
        b"",
        b"hello\n",
        b'{"type":"request"}\n',
        b'{"type":"journal","format":9,"time_ms":0,"writer":""}\n',
    ):
        path.write_bytes(content)
        with pytest.raises(JournalError, match=str(path)):
            read(path)
        if content:
            with pytest.raises(JournalError, match=str(path)):
                JournalFile(path, "a test")
            assert path.read_bytes() == content
    path.unlink()
    with closing(JournalFile(path, "a test")), pytest.raises(JournalError, match="another process"):
        JournalFile(path, "a test")


@pytest.mark.integration
def test_follow_yields_each_request_as_soon_as_it_has_a_response(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    with closing(JournalFile(path, "a test")) as file, path.open("rb") as stream:
        file.begin(request(1))  # without an answer yet: the next one need not wait for it
        file.begin(request(2))
        file.end(request(2))
        followed = read_journal(stream, str(path), follow=True)
        assert next(followed).number == 2
        file.end(request(1))
        assert next(followed).number == 1


def test_a_line_with_an_out_of_range_time_is_reported_as_a_gap(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    request = '{"type":"request","number":%d,"time_ms":%d,"peer":"a:1","frame":"AAA="}\n'
    begin = '{"type":"journal","format":1,"time_ms":0,"writer":""}\n'
    path.write_text(begin + request % (1, TIME_MS_MAX + 1) + request % (2, TIME_MS_MAX))
    (found,), gaps = read(path)
    assert one_line(found).startswith("9999-12-31T23:59:59.")
    assert len(gaps) == 1
