"""The output of a running controller: events on stdout, one JSON object per line, and the log on stderr.

Each has its own writer thread, so that a slow or stopped reader does not block the controller.
"""

import logging
import queue
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from io import BufferedIOBase
from typing import BinaryIO, Final, Literal, NamedTuple, Protocol

import msgspec

from pykraft.common.terminal import one_line
from pykraft.server.shortened import shortened

log = logging.getLogger(__name__)

EVENTS_QUEUED_MAX: Final = 1_000
LOG_LINES_QUEUED_MAX: Final = 10_000
MESSAGE_LENGTH_MAX: Final = 10_000
"""The length to which log messages are shortened. They can quote a 500 KB name from an unauthenticated peer."""
CLOSE_WAIT_S = 2.0


class Event(NamedTuple):
    """Describes one type of event: when it is reported, and the fields that it can have."""

    when: str
    fields: tuple[str, ...]


EVENTS: Final[Mapping[str, Event]] = {
    "ready": Event(
        "the controller listens and knows the leader",
        (
            "node_id",
            "cluster_id",
            "listener",
            "metrics",
            "control",
            "control_token",
            "ui",
            "epoch",
            "end_offset",
            "voters",
            "bootstrap_servers",
        ),
    ),
    "leader": Event("the controller has become the active controller of this epoch", ("epoch",)),
    "no_leader": Event(
        "the controller has had no leader for longer than an election takes; on stdout only after `ready`",
        ("voters", "waiting_for", "reason"),
    ),
    "broker_registered": Event("a broker has registered", ("broker_id", "is_migrating_zk_broker", "epoch", "recorded")),
    "broker_refused": Event(
        "a broker cannot join the cluster, for instance because of a wrong cluster id", ("broker_id", "reason")
    ),
    "broker_unfenced": Event("a broker has caught up with the metadata and serves clients", ("broker_id",)),
    "broker_fenced": Event("a broker's session expired, or the broker requested fencing", ("broker_id",)),
    "broker_unregistered": Event("a broker was removed from the cluster", ("broker_id",)),
    "migration_state": Event("the migration driver has changed its state", ("state", "previous", "time_ms")),
    "migration_waiting": Event("the migration is blocked", ("reason",)),
    "migration_copied": Event(
        "the metadata was copied from ZooKeeper to the log",
        ("records", "batches", "topics", "partitions", "duration_ms", "read_ms"),
    ),
    "zk_writes": Event("changes were written to ZooKeeper", ("operations", "offset", "lag", "duration_ms", "snapshot")),
    "kafka_problem_avoided": Event(
        "in a migration, Kafka's controller would have caused a problem here", ("problem", "subject", "consequence")
    ),
    "served": Event("only a replay: brokers can read the whole log, up to this offset", ("end_offset",)),
    "change": Event(
        "only a replay: a change was released; the fields are those of `log history --json`",
        (
            "kind",
            "text",
            "tone",
            "topic",
            "partition",
            "broker",
            "config",
            "old",
            "new",
            "is_broker_default",
            "offset",
            "timestamp_ms",
        ),
    ),
}
"""All event types that a controller reports, by name."""

EventName = Literal[
    "ready",
    "leader",
    "no_leader",
    "broker_registered",
    "broker_refused",
    "broker_unfenced",
    "broker_fenced",
    "broker_unregistered",
    "migration_state",
    "migration_waiting",
    "migration_copied",
    "zk_writes",
    "kafka_problem_avoided",
    "served",
    "change",
]
"""The keys of `EVENTS`, for completion in editors."""


class Emit(Protocol):
    """Reports an event: `emit("leader", epoch=3)`."""

    def __call__(self, event: str, **fields: object) -> None: ...


class AfterReady:
    """Passes a cluster's events on between its own event `ready` and its end.

    Programs read the addresses from the first line, and from no other, so a controller's `ready` is dropped.
    """

    def __init__(self, emit: Emit) -> None:
        self._emit, self._is_ready = emit, False

    def __call__(self, event: str, **fields: object) -> None:
        if self._is_ready and event != "ready":
            self._emit(event, **fields)

    @contextmanager
    def ready(self, **fields: object) -> Iterator[None]:
        """Emit the cluster's `ready`, and the other events during the block."""
        self._emit("ready", **fields)
        self._is_ready = True
        try:
            yield
        finally:
            self._is_ready = False


def with_ready(emit: Emit, **more: str) -> Emit:
    """Wrap `emit` so that it adds the given fields to the `ready` event."""

    def report(event: str, **fields: object) -> None:
        emit(event, **(fields | more if event == "ready" else fields))

    return report


class LineWriter:
    """Writes lines to a stream from a background thread, queueing at most `queued_max` of them."""

    def __init__(self, stream: BinaryIO | BufferedIOBase, name: str, queued_max: int) -> None:
        self._stream = stream
        self._name = name
        self._queue: queue.Queue[bytes | None] = queue.Queue(queued_max)
        self._thread = threading.Thread(target=self._write, name=name, daemon=True)
        self._thread.start()

    def put(self, line: bytes) -> bool:
        """Add a line, which ends with a newline; False if there is no room for it."""
        try:
            self._queue.put_nowait(line)
        except queue.Full:
            return False
        return True

    def close(self) -> None:
        """Flush the queued lines and stop the writing thread. Gives up after at most twice CLOSE_WAIT_S seconds."""
        try:
            self._queue.put(None, timeout=CLOSE_WAIT_S)
        except queue.Full:
            return
        self._thread.join(CLOSE_WAIT_S)

    def _write(self) -> None:
        while (line := self._queue.get()) is not None:
            try:
                self._stream.write(line)
                self._stream.flush()
            except OSError, ValueError:
                log.warning("nobody reads the %s any more", self._name)
                return


class EventWriter:
    """An `Emit` that writes JSON lines. With EVENTS_QUEUED_MAX events queued, it drops new ones and warns once.

    Programs read the address from the first line, so events before `ready` are written after it. An early
    `no_leader` is dropped.
    """

    def __init__(self, stream: BinaryIO) -> None:
        self._lines = LineWriter(stream, "events on stdout", EVENTS_QUEUED_MAX)
        self._dropping = False
        self._early: list[tuple[str, dict[str, object]]] | None = []

    def __call__(self, event: str, **fields: object) -> None:
        if self._early is None:
            self._put(event, fields)
        elif event == "ready":
            early, self._early = self._early, None
            for each in [(event, fields), *early]:
                self._put(*each)
        elif event != "no_leader" and len(self._early) < EVENTS_QUEUED_MAX:  # The log warns of a missing leader too.
            self._early.append((event, fields))

    def _put(self, event: str, fields: dict[str, object]) -> None:
        is_dropped = not self._lines.put(msgspec.json.encode({"event": event, **fields}) + b"\n")
        if is_dropped and not self._dropping:
            log.warning(
                "%d events wait to be read from stdout: dropping new ones until the reader catches up",
                EVENTS_QUEUED_MAX,
            )
        self._dropping = is_dropped

    def close(self) -> None:
        """Write the queued events, giving up after a few seconds if nobody reads them."""
        self._lines.close()


class LogHandler(logging.Handler):
    """Writes the log to a stream. When LOG_LINES_QUEUED_MAX messages wait, it drops later ones and reports how many."""

    def __init__(self, stream: BinaryIO | BufferedIOBase) -> None:
        super().__init__()
        self.setFormatter(_OneLine("[%(asctime)s] %(levelname)s %(message)s (%(name)s)"))
        self._lines = LineWriter(stream, "log on stderr", LOG_LINES_QUEUED_MAX)
        self._dropped = 0

    def emit(self, record: logging.LogRecord) -> None:
        text = self.format(record)
        if self._dropped:
            text = f"{self._dropped} messages are missing here: nobody read them\n{text}"
        if self._lines.put(text.encode(errors="backslashreplace") + b"\n"):
            self._dropped = 0
        else:
            self._dropped += 1

    def close(self) -> None:
        """Write the queued messages, giving up after a few seconds if nobody reads them."""
        self._lines.close()
        super().close()


class _OneLine(logging.Formatter):
    """A log formatter that escapes control characters and cuts the middle out of long messages.

    This keeps a name that a client has chosen from forging log lines or filling the disk.
    """

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - the name in logging
        return one_line(shortened(super().formatMessage(record), MESSAGE_LENGTH_MAX))
