"""Observes a migration from outside: the controllers' events or logs, their metadata logs, and ZooKeeper."""

import json
import re
import struct
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from kazoo.exceptions import KazooException

from pykraft.common import real_time
from pykraft.lab.facts import zookeeper_client
from pykraft.lab.nodes import Node, PykraftNode
from pykraft.lab.process import LogReader
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY

WATCH_INTERVAL_S = 0.25
BATCH_HEADER = struct.Struct(">qi11xi30xi")  # baseOffset, batchLength, …, lastOffsetDelta, …, record count
# The last bytes of a NoOpRecord: length of the value, frame version, API key, version, no tags; no headers.
NO_OP_END = b"\x08\x01\x14\x00\x00\x00"

NOT_BEGUN = "-"
WAITING = "UNINITIALIZED", "INACTIVE"
"""The migration states of a controller that is not the active one."""

_TRANSITION = re.compile(r"KRaftMigrationDriver id=\d+\] \d+ transitioning from (\w+) to (\w+) state")
_REGISTERED = re.compile(r"RegisterBrokerRecord\w*\W.*?brokerId=(\d+), isMigratingZkBroker=true")
_COPIED = re.compile(
    r"Completed migration of metadata from ZooKeeper to KRaft\. (\d+) records were generated in (\d+) ms"
)


@dataclass(frozen=True, slots=True)
class Status:
    """The status of a migration. Offsets are those of the metadata log, and -1 while the log is empty."""

    state: str = NOT_BEGUN
    registered: frozenset[int] = frozenset()
    copied_records: int | None = None
    copy_ms: float | None = None
    zookeeper_writes: int = 0
    written_offset: int = -1
    log_end_offset: int = -1
    last_change_offset: int = -1

    @property
    def lag(self) -> int | None:
        """Records in the log that ZooKeeper does not have yet; None before the first dual write."""
        if self.written_offset <= 0 or self.last_change_offset < 0:
            return None
        return max(0, self.last_change_offset - self.written_offset)


class LogEnd:
    """Tails a metadata log, and tracks its last offset and the offset of its last real change.

    A batch that holds one NoOpRecord, as the controller writes twice a second, changes nothing.
    """

    def __init__(self, data: Path) -> None:
        self._directory = data / METADATA_DIRECTORY
        self._path: Path | None = None
        self._position = 0
        self.offset = self.last_change = -1

    def update(self) -> None:
        """Read the batches appended since the last call. `offset` and `last_change` stay -1 while the log is empty."""
        segments = sorted(self._directory.glob("*.log"))
        if not segments:
            return
        if segments[-1] != self._path:
            self._path, self._position = segments[-1], 0
        size = self._path.stat().st_size
        with self._path.open("rb") as file:
            while self._position + BATCH_HEADER.size <= size:
                file.seek(self._position)
                header = file.read(BATCH_HEADER.size)
                base_offset, length, last_offset_delta, records = BATCH_HEADER.unpack(header)
                if length <= 0 or self._position + 12 + length > size:
                    break  # preallocated space or a batch being written
                self._position += 12 + length
                self.offset = base_offset + last_offset_delta
                file.seek(self._position - len(NO_OP_END))
                if records > 1 or file.read(len(NO_OP_END)) != NO_OP_END:
                    self.last_change = self.offset


class _Source:
    """The events, log and metadata log of one controller."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.state = NOT_BEGUN
        self.events_seen = 0
        self.log = LogReader(node.process.log)
        self.log_end = LogEnd(node.folder / "data")


class Watch:
    """Polls the controllers of a migration every quarter of a second, in a thread.

    `listener` is called with the Status after each poll, and `note` with a sentence for each event.
    """

    def __init__(
        self,
        controllers: Sequence[Node],
        zookeeper: str,
        listener: Callable[[Status], None],
        note: Callable[[str], None],
        login: Mapping[str, str] | None = None,
    ) -> None:
        """Prepare the polling thread. `login` has the ZooKeeper credentials, as kazoo's `sasl_options`."""
        self.status = Status()
        self.states: list[tuple[str, float]] = []
        self._sources = [_Source(node) for node in controllers]
        self._listener, self._note = listener, note
        self._zookeeper = zookeeper_client(zookeeper, login)
        self._begun = real_time.monotonic()
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="lab-watch", daemon=True)

    def start(self) -> None:
        """Start polling."""
        self._thread.start()

    def stop(self) -> None:
        """Stop the polling thread, and wait for its final poll."""
        self._stopping.set()
        self._thread.join()

    def _run(self) -> None:
        self._zookeeper.start_async()
        try:
            while not self._stopping.wait(WATCH_INTERVAL_S):
                self.poll()
            self.poll()
        finally:
            self._zookeeper.stop()
            self._zookeeper.close()

    def poll(self) -> None:
        """Update `status` from the controllers' events and logs and from /migration, and call the listener."""
        for source in self._sources:
            if isinstance(source.node, PykraftNode):
                events = source.node.process.events
                for event in events[source.events_seen :]:
                    self._pykraft_event(source, event)
                    source.events_seen += 1
            else:
                for line in source.log.new_lines():
                    self._kafka_line(source, line)
            source.log_end.update()
        writes, offset = self._migration_znode()
        longest = max((source.log_end for source in self._sources), key=lambda log: log.offset)
        self.status = replace(
            self.status,
            state=self._state(),
            zookeeper_writes=writes,
            written_offset=offset,
            log_end_offset=longest.offset,
            last_change_offset=longest.last_change,
        )
        self._listener(self.status)

    def _migration_znode(self) -> tuple[int, int]:
        """Return the version of /migration, which counts the dual-write transactions, and its metadata offset."""
        before = (self.status.zookeeper_writes, self.status.written_offset)
        if not self._zookeeper.connected:
            return before
        try:
            data, stat = self._zookeeper.get("/migration")
            return stat.version, int(json.loads(data)["kraft_metadata_offset"])
        except KazooException, self._zookeeper.handler.timeout_exception:
            return before

    def _state(self) -> str:
        """Return the active controller's migration state.

        Without an active controller, return the first running controller's state, or else NOT_BEGUN. A lone controller
        counts even if it has stopped.
        """
        states = [source.state for source in self._sources if source.node.is_running or len(self._sources) == 1]
        return next((state for state in states if state not in WAITING), states[0] if states else NOT_BEGUN)

    def _pykraft_event(self, source: _Source, event: dict[str, Any]) -> None:
        match event.get("event"):
            case "migration_state":
                self._moved(source, event["previous"], event["state"])
            case "broker_registered" if event["is_migrating_zk_broker"]:
                self._registered(int(event["broker_id"]))
            case "migration_copied":
                self._copied(int(event["records"]), float(event["duration_ms"]))

    def _kafka_line(self, source: _Source, line: str) -> None:
        if found := _TRANSITION.search(line):
            self._moved(source, found[1], found[2])
        elif found := _REGISTERED.search(line):
            self._registered(int(found[1]))
        elif found := _COPIED.search(line):
            self._copied(int(found[1]), float(found[2]))

    def _moved(self, source: _Source, previous: str, state: str) -> None:
        source.state = state
        if len(self._sources) > 1 and (previous, state) == WAITING:
            return  # Every controller makes this transition, and only the leader continues.
        self.states.append((state, round(real_time.monotonic() - self._begun, 2)))
        self._note(f"migration driver: {previous} → {state}")

    def _registered(self, broker: int) -> None:
        if broker not in self.status.registered:
            self.status = replace(self.status, registered=self.status.registered | {broker})
            self._note(f"broker {broker} has registered with the controller")

    def _copied(self, records: int, duration_ms: float) -> None:
        self.status = replace(self.status, copied_records=records, copy_ms=duration_ms)
        self._note(f"{records} records copied from ZooKeeper in {duration_ms:.0f} ms")
