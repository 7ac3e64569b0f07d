"""Tests of events on stdout and logs on stderr: lines stay in order, and a stalled or closed pipe blocks nothing."""

import ast
import io
import json
import logging
import os
import threading
from pathlib import Path
from typing import Any, Final

import pytest

from pykraft.server import events
from pykraft.server.events import EventWriter, LogHandler
from pykraft.toolkit.log.timeline.changes import Change
from pykraft.toolkit.replay import server as replay_server
from tests.support.waiting import until

ADDED_TO_READY: Final = {"metrics", "control", "control_token", "ui", "voters"}
"""The optional fields of the `ready` event, such as further listen addresses."""


@pytest.mark.integration
def test_the_event_table_matches_the_events_emitted_in_the_source() -> None:
    reported: dict[str, set[str]] = {"ready": set(ADDED_TO_READY)}
    for path in (path for each in (events, replay_server) for path in Path(each.__file__).parent.rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            match node:
                case ast.Call(ast.Name("emit") | ast.Attribute(attr="_emit"), [ast.Constant(str(name))], keywords):
                    reported.setdefault(name, set()).update(str(each.arg) for each in keywords)
    assert reported["change"] == {"None"}  # Its fields are those of a Change, given with `**`.
    reported["change"] = set(Change.__struct_fields__)
    reported["ready"].remove("None")  # AfterReady passes on a cluster's own fields, which are not in this table.
    assert reported == {name: set(event.fields) for name, event in events.EVENTS.items()}


def test_the_ready_event_is_printed_first_even_if_other_events_were_emitted_before_it():
    stream = io.BytesIO()
    emit = EventWriter(stream)
    for event in ("no_leader", "migration_state", "ready", "no_leader"):
        emit(event)
    emit.close()
    written = [json.loads(line)["event"] for line in stream.getvalue().splitlines()]
    assert written == ["ready", "migration_state", "no_leader"]


def test_each_event_is_a_line_of_json() -> None:
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb") as reader, os.fdopen(writing, "wb") as stream:
        emit = EventWriter(stream)
        emit("ready", node_id=1, listener="127.0.0.1:9093")
        emit("leader", epoch=3)
        emit.close()
        lines = [reader.readline() for _ in range(2)]
    assert [json.loads(line) for line in lines] == [
        {"event": "ready", "node_id": 1, "listener": "127.0.0.1:9093"},
        {"event": "leader", "epoch": 3},
    ]


def test_a_reader_that_stalls_loses_events_but_does_not_block(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(events, "CLOSE_WAIT_S", 0.05)
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb") as reader:
        stream = os.fdopen(writing, "wb")
        emit = EventWriter(stream)
        emit("ready")
        for number in range(3 * events.EVENTS_QUEUED_MAX):
            emit("tick", number=number, filler="x" * 200)
        emit.close()
        dropped = [record for record in caplog.records if "dropping new ones" in record.getMessage()]
        assert dropped
        # Events that fit in the pipe and in the queue are kept, in order, until they are read.
        reader.readline()
        numbers = [json.loads(reader.readline())["number"] for _ in range(events.EVENTS_QUEUED_MAX - 1)]
        assert numbers == list(range(events.EVENTS_QUEUED_MAX - 1))
        drain = threading.Thread(target=reader.read, daemon=True)
        drain.start()
        emit.close()
        stream.close()
        drain.join(5)


def test_emitting_events_to_a_closed_pipe_is_logged_and_does_not_raise(caplog: pytest.LogCaptureFixture) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    stream = os.fdopen(writing, "wb", buffering=0)
    emit = EventWriter(stream)
    emit("ready")
    emit.close()
    emit("leader")
    stream.close()
    assert any("nobody reads" in record.getMessage() for record in caplog.records)


def logged(*messages: str) -> list[str]:
    """Log the messages through a `LogHandler` and return the lines that it writes."""
    reading, writing = os.pipe()
    with os.fdopen(reading) as reader:
        with os.fdopen(writing, "wb") as stream:
            handler = LogHandler(stream)
            for message in messages:
                handler.handle(logging.makeLogRecord({"name": "pykraft", "levelname": "INFO", "msg": message}))
            handler.close()
        return reader.readlines()


def test_newlines_and_control_characters_in_log_messages_are_escaped() -> None:
    forged, whole = logged("host a\n[2026-01-01] ERROR b\x1b[2J\u2028", "caf\u00e9 \udc80")
    assert forged.endswith(r"INFO host a\n[2026-01-01] ERROR b\x1b[2J\u2028 (pykraft)" + "\n")
    assert whole.endswith("INFO caf\u00e9 \\udc80 (pykraft)\n")


def test_a_very_long_log_message_is_truncated() -> None:
    (line,) = logged(f"there is no user {'x' * 500_000}")
    assert len(line) < 11_000
    assert "there is no user xxx" in line
    assert "characters left out" in line


class StalledStream(io.BytesIO):
    """A pipe that nobody reads until `read_by` is set."""

    def __init__(self) -> None:
        super().__init__()
        self.read_by = threading.Event()

    def write(self, data: Any) -> int:
        self.read_by.wait()
        return super().write(data)


@pytest.mark.integration
def test_logging_drops_messages_instead_of_blocking_if_nobody_reads_the_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(events, "LOG_LINES_QUEUED_MAX", 10)
    stream = StalledStream()
    handler = LogHandler(stream)

    def log(message: str) -> bool:
        return bool(handler.handle(logging.makeLogRecord({"msg": message})))

    for number in range(100):
        log(f"message {number}")
    stream.read_by.set()
    until(lambda: log("and then") and b"and then" in stream.getvalue(), "there is room again", deadline_s=10)
    handler.close()
    lines = stream.getvalue().decode().splitlines()
    assert ["message" in line for line in lines[:10]] == [True] * 10
    after = next(number for number, line in enumerate(lines) if "and then" in line)
    assert "messages are missing here: nobody read them" in lines[after - 1]
