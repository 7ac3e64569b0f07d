"""Journal files: one JSON object a line, appended by a thread, so that a slow disk does not block the event loop.

The format is described in docs/journal.md. A request and its response have a line each, so that a request without a
response is recorded too.
"""

import fcntl
import logging
import os
import queue
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Annotated, BinaryIO, Final

import msgspec

from pykraft.common import real_time
from pykraft.common.documents import DocumentError, decode_json
from pykraft.common.forks import not_inherited
from pykraft.common.user_files import MIB, read_lines, size_text
from pykraft.core.log.files import open_private
from pykraft.errors import PykraftError
from pykraft.journal.request import Request
from pykraft.protocol.api import api_name
from pykraft.protocol.errors import UnsupportedVersionError
from pykraft.transport import FRAME_BYTES_MAX, KafkaRequest

log = logging.getLogger(__name__)

FORMAT: Final = 1
QUEUED_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum total size of the frames queued for writing. Beyond it, requests are dropped and counted."""
QUEUED_REQUESTS_MAX: Final = 100_000
CLOSE_WAIT_S: Final = 10.0
LINE_BYTES_MAX: Final = (FRAME_BYTES_MAX // MIB * 4 // 3 + 2) * MIB
"""The size limit of a journal line: the largest frame in base64, plus room for the other fields."""
FIRST_LINE_BYTES_MAX: Final = 64 * 1024
WAITING_BYTES_MAX: Final = 16 * 1024 * 1024
"""The maximum size of the requests that the reader holds back while an earlier request has no response."""
REQUEST_BYTES: Final = 1_000
"""The approximate memory of a request, without its frames."""
FOLLOW_INTERVAL_S: Final = 0.1
TIME_MS_MAX: Final = 253_402_300_799_999
"""The highest timestamp that a journal line may have: the end of the year 9999, in ms since 1970."""
RESPONSE_LEFT_OUT: Final = "is missing: the disk was too slow"
"""The end of `unanswered` for a response that was sent but not recorded."""


class JournalError(PykraftError):
    """A file is not a usable journal. The message names the file and says what to do."""


class Begin(msgspec.Struct, tag="journal", tag_field="type"):
    """The header line, which is written each time a process opens the journal file for writing."""

    format: int
    time_ms: int
    writer: str


class RequestLine(msgspec.Struct, tag="request", tag_field="type", omit_defaults=True, kw_only=True):
    """The journal line for a request. `api` and `version` repeat what is in the frame, so that grep finds them."""

    number: int
    time_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)]
    api: str = ""
    version: int = -1
    peer: str
    is_incoming: bool = True
    broker_id: int | None = None
    node_id: int | None = None
    frame: bytes


class ResponseLine(msgspec.Struct, tag="answer", tag_field="type", omit_defaults=True):
    """The response to request `number`, or the reason why there is none."""

    number: int
    duration_ms: float
    frame: bytes | None = None
    unanswered: str | None = None
    faults: list[str] = []
    records: list[tuple[int, int]] = []


class LeftOut(msgspec.Struct, tag="left_out", tag_field="type"):
    """A gap in a journal: the number of requests that were dropped because the disk was too slow."""

    requests: int


Line = Begin | RequestLine | ResponseLine | LeftOut

_decoder: Final = msgspec.json.Decoder(Line)


class JournalFile:
    """Appends to a journal. `begin` and `end` are called from one thread and never block."""

    def __init__(self, path: Path, writer: str) -> None:
        """Open the file and start the writing thread. Raises JournalError, OSError.

        `writer` names the recording process in the header line.
        """
        self._path = path
        self._stream = _open(path)
        self._queue: queue.SimpleQueue[Line | None] = queue.SimpleQueue()
        self._left_out = 0
        self._left_out_open: set[int] = set()
        # Each counter is written by one thread only. Their difference is the size of the queued frames.
        self._queued_bytes = self._written_bytes = 0
        self._queue.put(Begin(FORMAT, real_time.time_ms(), writer))
        self._thread = threading.Thread(target=self._write, name="journal", daemon=True)
        self._thread.start()

    def begin(self, request: Request) -> None:
        """Queue a request for writing. If the queue is full, drop the request and count it."""
        sent = request.sent
        if not self._has_room(len(sent.frame)):
            if not self._left_out:
                log.warning("%s: the disk is too slow: requests are left out until it catches up", self._path)
            self._left_out += 1
            self._left_out_open.add(request.number)
            return
        self._report_left_out()
        key, version = (int.from_bytes(sent.frame[at : at + 2], "big", signed=True) for at in (0, 2))
        self._put(
            RequestLine(
                number=request.number,
                time_ms=request.time_ms,
                peer=sent.peer,
                frame=sent.frame,
                is_incoming=sent.is_incoming,
                broker_id=sent.broker_id,
                node_id=request.node_id,
                api=_name(key),
                version=version,
            )
        )

    def end(self, request: Request) -> None:
        """Queue a request's response, or the reason for having none, unless the request itself was dropped."""
        if request.number in self._left_out_open:
            self._left_out_open.remove(request.number)
            return
        frame, unanswered = request.answer, request.unanswered
        if frame is not None and not self._has_room(len(frame)):
            # There is at most one such line for each request that is open.
            unanswered = f"the response of {len(frame)} bytes {RESPONSE_LEFT_OUT}"
            frame = None
        duration_ms = round((request.duration_s or 0.0) * 1000, 3)
        self._put(ResponseLine(request.number, duration_ms, frame, unanswered, request.faults, request.records))

    def close(self) -> None:
        """Write the queued lines and close the file, waiting at most CLOSE_WAIT_S seconds."""
        self._report_left_out()
        self._queue.put(None)
        self._thread.join(CLOSE_WAIT_S)
        if self._thread.is_alive():
            log.warning("%s: the last requests are missing: the disk is too slow", self._path)

    def _has_room(self, size: int) -> bool:
        waiting = self._queued_bytes - self._written_bytes
        return not waiting or (waiting + size <= QUEUED_BYTES_MAX and self._queue.qsize() < QUEUED_REQUESTS_MAX)

    def _report_left_out(self) -> None:
        if self._left_out:
            self._queue.put(LeftOut(self._left_out))
            self._left_out = 0

    def _put(self, line: RequestLine | ResponseLine) -> None:
        self._queued_bytes += len(line.frame or b"")
        self._queue.put(line)

    def _write(self) -> None:
        failed = False
        encode = msgspec.json.Encoder().encode
        while (line := self._queue.get()) is not None:
            if not failed:
                try:
                    self._stream.write(encode(line) + b"\n")
                    if self._queue.empty():
                        self._stream.flush()
                except OSError as error:
                    log.error("%s cannot be written: %s; the journal ends here", self._path, error)
                    failed = True
            if isinstance(line, RequestLine | ResponseLine):
                self._written_bytes += len(line.frame or b"")
        try:
            self._stream.close()
        except OSError as error:
            log.warning("%s: the last entries cannot be written: %s", self._path, error)


def _name(key: int) -> str:
    try:
        return api_name(key)
    except UnsupportedVersionError:
        return ""


def _open(path: Path) -> BinaryIO:
    """Open and lock a journal for appending, and end a truncated last line. Raises JournalError, OSError."""
    stream = open(path, "a+b", opener=open_private)  # noqa: SIM115 - the writer's thread closes it
    try:
        fcntl.flock(not_inherited(stream), fcntl.LOCK_EX | fcntl.LOCK_NB)
        size = stream.seek(0, os.SEEK_END)
        if size:
            stream.seek(0)
            advice = ": name an existing journal, or a new file to write to"
            _check_first(stream.readline(FIRST_LINE_BYTES_MAX), str(path), advice)
            stream.seek(size - 1)
            if stream.read(1) != b"\n":
                stream.write(b"\n")
    except BlockingIOError:
        stream.close()
        raise JournalError(f"{path} is being written by another process: give each process its own journal") from None
    except BaseException:
        stream.close()
        raise
    return stream


def _entry(line: bytes | None) -> Line:
    """Decode one line of a journal. Raises DocumentError, also if `line` is None, which means that it was too long."""
    if line is None:
        raise DocumentError(f"the line is longer than {size_text(LINE_BYTES_MAX)}, the limit")
    return decode_json(line, _decoder.decode)


def _check_first(line: bytes | None, name: str, advice: str = "") -> None:
    try:
        first = _entry(line)
    except DocumentError:
        first = None
    if not isinstance(first, Begin):
        raise JournalError(f"{name} is not a journal{advice}")
    _check_format(first, name)


def _check_format(begin: Begin, name: str) -> None:
    if begin.format > FORMAT:
        raise JournalError(
            f"{name} has format {begin.format}, and this pykraft reads up to format {FORMAT}: upgrade pykraft"
        )


def read_journal(
    stream: BinaryIO,
    name: str,
    *,
    on_gap: Callable[[str], None] = lambda reason: None,
    follow: bool = False,
    _sleep: Callable[[float], None] = real_time.sleep,
) -> Iterator[Request]:
    """Yield the requests of a journal in the order of their arrival, without reading the whole file.

    A request whose response is very late may be yielded after later requests: at most WAITING_BYTES_MAX are held back
    for it. `on_gap` is called with a description wherever entries are missing. With `follow` the generator waits for
    new entries and yields each request when its response is written. Raises JournalError, OSError.
    """
    unfinished = _Unfinished(in_order=not follow)
    is_first = True
    wait = partial(_sleep, FOLLOW_INTERVAL_S) if follow else None
    lines = read_lines(stream, LINE_BYTES_MAX, first_bytes_max=FIRST_LINE_BYTES_MAX, wait=wait)
    for number, line in enumerate(lines, 1):
        if line is not None and line.isspace():
            continue
        if is_first:
            _check_first(line, name)
            is_first = False
        try:
            entry = _entry(line)
        except DocumentError as error:
            on_gap(f"an entry that was cut off or damaged is left out (line {number}: {error})")
            continue
        match entry:
            case Begin():
                yield from unfinished.close()
                _check_format(entry, name)
            case LeftOut():
                on_gap(f"{entry.requests} requests are missing: the disk was too slow")
            case RequestLine():
                sent = KafkaRequest(entry.frame, entry.peer, entry.is_incoming, entry.broker_id)
                unfinished.add(Request(sent, entry.time_ms, number=entry.number, node_id=entry.node_id))
            case ResponseLine():
                yield from unfinished.end(entry)
    if is_first:
        raise JournalError(f"{name} is empty: a journal has at least one line")
    yield from unfinished.close()


class _Unfinished:
    """Buffers the requests read from a journal file until their response lines have been read.

    With `in_order`, a completed request also waits for earlier requests, up to a total of WAITING_BYTES_MAX.
    """

    def __init__(self, *, in_order: bool) -> None:
        self._in_order = in_order
        self._requests: dict[int, Request] = {}
        self._waiting_bytes = 0

    def add(self, request: Request) -> None:
        self._requests[request.number] = request

    def end(self, entry: ResponseLine) -> Iterator[Request]:
        """Attach a response line to its request, and yield the completed requests that can now leave the buffer."""
        request = self._requests.get(entry.number)
        if request is None:
            return
        request.answer, request.unanswered = entry.frame, entry.unanswered
        request.duration_s = entry.duration_ms / 1000
        request.records = entry.records
        request.faults.extend(entry.faults)
        self._waiting_bytes += _size(request)
        yield from self._take(all_ended=not self._in_order or self._waiting_bytes > WAITING_BYTES_MAX)

    def _take(self, *, all_ended: bool) -> Iterator[Request]:
        ended = []
        for request in self._requests.values():
            if request.duration_s is not None:
                ended.append(request)
            elif not all_ended:
                break
        for request in ended:
            del self._requests[request.number]
            self._waiting_bytes -= _size(request)
            yield request

    def close(self) -> Iterator[Request]:
        """Yield all remaining requests, and mark those without a response as cut off by the end of the journal."""
        requests, self._requests, self._waiting_bytes = self._requests, {}, 0
        for request in requests.values():
            if request.duration_s is None:
                request.unanswered = "the journal ends before the response"
            yield request


def _size(request: Request) -> int:
    return len(request.sent.frame) + len(request.answer or b"") + REQUEST_BYTES
