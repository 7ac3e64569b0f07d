"""The test handle of a replay, which serves a recorded metadata log to brokers step by step."""

import math
import random
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, NoReturn

from msgspec.structs import replace

from pykraft.broker.mode import BrokerMode, is_zookeeper_mode
from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.config.errors import ConfigError
from pykraft.core.controller.releases import DEFAULT_RELEASE, Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.faults.errors import FaultError, check_broker_id, unknown
from pykraft.journal.journal import Journal
from pykraft.lab.ports import free_port
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.uuids import Uuid, random_uuid, uuid_to_text
from pykraft.server.events import Emit
from pykraft.server.node import Node
from pykraft.testing.blocks import explained_block
from pykraft.testing.clusters.cluster_layout import first_controller_id
from pykraft.testing.clusters.from_log.source import LogSource, opened
from pykraft.testing.controllers.broker_properties import BrokerProperties
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.start import directory_or_temporary, node_of, running
from pykraft.testing.errors import RejectedError, WaitTimeoutError
from pykraft.testing.replays.recorded_broker import RecordedBrokerSpec, listener_name
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.reader import Point, StoredLog
from pykraft.toolkit.log.timeline import lookup
from pykraft.toolkit.log.timeline.changes import Change
from pykraft.toolkit.log.timeline.completeness import note_fetched_start
from pykraft.toolkit.log.timeline.history import Selection
from pykraft.toolkit.replay.addresses import LOOPBACK
from pykraft.toolkit.replay.changes import NO_CHANGES
from pykraft.toolkit.replay.replayed_brokers import services_for_clients
from pykraft.toolkit.replay.server import ReplayServer, ReplaySettings
from pykraft.toolkit.replay.timeouts import are_timing_out

WAIT_TIMEOUT_S: Final = 30.0
HEARTBEAT_INTERVAL_MS: Final = 100
"""The heartbeat interval of a replay's brokers.

It is short because each replay step waits for a heartbeat that reports the new offset as applied.
"""
LISTED_CHANGES_MAX: Final = 10
NO_ZOOKEEPER_MODE: Final = (
    "a ZooKeeper-mode broker does not fetch the metadata log, and a replay sends it no metadata: use a KRaft broker"
)
_NOT_THE_RECORDS: Final = (
    ". That says nothing about the released records: the machine may be overloaded, or a fault rule may delay or drop"
    " these requests"
)
_KINDS_OF_THE_DIAGNOSIS: Final = {"offline-partition": "partition-offline", "fenced-broker": "broker-fenced"}
_SUBJECTS: Final = (*Selection._fields, "kind")

type Until = Point | Mapping[str, Any] | Callable[[Change], object]
"""The point up to which a replay advances: an offset, a time, or the first matching metadata change.

A change is selected by a predicate, or by a mapping with `topic`, `partition`, `broker`, `config` or `kind`.
"""
type Brokers = int | Iterable[int]


class Replay(Controller):
    """Acts as an active controller that serves a recorded metadata log. `pykraft.testing.replay` starts one.

    Brokers see only the part of the log that the test has released so far. `step`, `advance` and `play` release whole
    batches and transactions, and return the changes as `log history` describes them. With `wait_for` (one or more
    broker ids), they block until these brokers have fetched and applied the records. They raise WaitTimeoutError after
    `timeout_s`, for example if the records have crashed a broker.

    Fault rules, the journal, `read`, `wait` and `ui` work as for a controller, on the released part of the log. Set-up
    methods raise RejectedError.
    """

    def __init__(
        self,
        log: StoredLog,
        directory: Path,
        settings: ReplaySettings,
        *,
        node_id: int | None = None,
        cluster_id: str | None = None,
        address: HostPort = HostPort(LOOPBACK, 0),  # noqa: B008 - immutable
        journal: Journal | None = None,
        emit: Emit | None = None,
        on_start: Callable[[Node], None] | None = None,
    ) -> None:
        """Assemble a replay without starting it. Raises LogError, OSError. Not a stable API: tests use `replay`."""
        self._log, self._is_isolated = log, settings.isolate
        self._server = server = ReplayServer(log, settings, services_for_clients)
        if node_id is None and (node_id := lookup.last_leader(log)) is None:
            if server.last.offset < 0:
                raise NotALogError(f"{log.root} has no records, and so names no leader: give another log")
            node_id = min(server.last.controllers, default=first_controller_id(server.last.brokers))
        cluster_id = cluster_id or lookup.cluster_id(log) or uuid_to_text(random_uuid(random.Random()))
        release = max(Release.of_metadata_version(server.last.metadata_version), DEFAULT_RELEASE)
        node, config = node_of(directory, str(release), node_id, cluster_id, *address)
        super().__init__(replace(node, stand_in=server.run), config, journal=journal, emit=emit, on_start=on_start)
        self._state.history.external_broker_ids.update(server.last.brokers)
        self._state.history.not_a_broker = partial(_id_conflict, server.last, option="node_id=")

    def __repr__(self) -> str:
        return f"<replay of {self._log.root} at {self.address}>"

    @property
    def bootstrap_servers(self) -> str:
        """The address for admin clients and Kafka's tools, which get read-only access to the replayed metadata."""
        return str(self._server.clients_address)

    @property
    def offset(self) -> int:
        """The last offset that the replay has made visible to brokers."""
        return self._server.cursor.offset

    @property
    def last_offset(self) -> int:
        """The offset with which the replay ends."""
        return self._server.cursor.last_offset

    def step(self, *, wait_for: Brokers = (), timeout_s: float = WAIT_TIMEOUT_S) -> list[Change]:
        """Advance the replay through the next batch or transaction that changes the metadata, and return its changes.

        Returns an empty list if no change is left.
        """
        return self._release(lambda: self._server.cursor.next_change_offset, math.inf, wait_for, timeout_s)

    def advance(
        self, until: Until | None = None, *, wait_for: Brokers = (), timeout_s: float = WAIT_TIMEOUT_S, **subject: Any
    ) -> list[Change]:
        """Make the log visible to brokers up to an offset, a time or the first matching change; by default all of it.

        Select a change by `topic`, `partition`, `broker` and `config` as in `log history`, and by `kind`. Pass these as
        keywords, or as a dictionary in `until`. `until` can also be a predicate on changes. Raises LogError, without
        advancing, if the replay has already passed the target or the log does not contain it.

        >>> r.advance(topic="orders", kind="partition-offline", wait_for=1)
        """
        return self.play(math.inf, until, wait_for=wait_for, timeout_s=timeout_s, **subject)

    def play(
        self,
        pace: float = 1.0,
        until: Until | None = None,
        *,
        wait_for: Brokers = (),
        timeout_s: float = WAIT_TIMEOUT_S,
        **subject: Any,
    ) -> list[Change]:
        """Like `advance`, but at `pace` times the recorded speed. Returns when the last record is released."""
        if type(pace) not in (int, float) or not pace > 0:
            raise FaultError(f"pace={pace!r}: give a number above 0, such as 60 for a minute in each second")
        offset = self._offset_of(until, subject)
        return self._release(lambda: offset, pace, wait_for, timeout_s)

    def _offset_of(self, until: Until | None, subject: Mapping[str, Any]) -> int:
        cursor = self._server.cursor
        if isinstance(until, Mapping):
            subject, until = {**until, **subject}, None
        if wrong := subject.keys() - _SUBJECTS:
            raise unknown("subject of a change", min(wrong), _SUBJECTS)
        if callable(until) or (until is None and subject):
            selection = Selection(*map(subject.get, Selection._fields))
            kind, matches = subject.get("kind"), until or (lambda change: True)
            kind = _KINDS_OF_THE_DIAGNOSIS.get(str(kind), kind)
            return cursor.find(selection, lambda change: kind in (None, change.kind) and matches(change))
        if subject:
            raise FaultError(f"until={until!r} is a point, and {', '.join(subject)} selects a change: give only one")
        offset = cursor.last_offset if until is None else offset_of(self._log, until, "until")
        cursor.check_reachable(offset)
        return offset

    def _release(self, offset: Callable[[], int], pace: float, wait_for: Brokers, timeout_s: float) -> list[Change]:
        brokers = [*wait_for] if isinstance(wait_for, Iterable) else [wait_for]
        for each in brokers:
            check_broker_id(each, "wait_for")
        changes: list[Change] = []
        self._group.call(lambda _: self._server.release(offset(), pace, changes.append))
        last, stable = self.read(lambda image: (image.offset, image.last_stable_offset))
        followers, released_s = self._server.followers, real_time.monotonic()

        def lacks() -> dict[int, str]:
            return {broker: lack for broker in brokers if (lack := followers.lack(broker, last, stable, released_s))}

        if not self._group.wait_for(lambda: not lacks(), timeout_s) and (found := lacks()):
            timeouts = {broker: self._timeouts_of(broker, last) for broker in found}
            reasons = "; ".join(lack + timeouts[broker] for broker, lack in found.items())
            ending = _NOT_THE_RECORDS if all(timeouts.values()) else _listing(changes)
            raise WaitTimeoutError(f"offset {last} is released, but after {timeout_s} s {reasons}{ending}")
        return changes

    def _timeouts_of(self, broker_id: int, offset: int) -> str:
        """Return text to append to an error if a broker's fetches or heartbeats are timing out,
        else an empty string.
        """
        has_fetched = self._server.followers.has_fetched(broker_id, offset)
        apis = ("BrokerRegistration", "BrokerHeartbeat") if has_fetched else ("Fetch", "FetchSnapshot")
        requests = [
            request
            for request in self.journal
            if request.is_readable and request.api in apis and request.broker == broker_id
        ]
        if not are_timing_out(requests, real_time.time_ms()):
            return ""
        return f", as its {requests[-1].api} requests have timed out"

    def broker_properties(
        self, /, node_id: int, *, mode: BrokerMode = "kraft", **overrides: object
    ) -> BrokerProperties:
        """Return the properties for a broker that follows the replay; see `Handle.broker_properties`.

        The broker uses the recorded brokers' listener name, so that its Metadata responses list them. If the log has a
        broker with `node_id`, the new broker gets the same log directory ids. With `isolate`, it listens on the local
        port to which the replay maps that node. Raises ConfigError for ZooKeeper mode.
        """
        check_broker_id(node_id, "node_id")
        if is_zookeeper_mode(mode):
            raise ConfigError(f"mode={mode!r}: {NO_ZOOKEEPER_MODE}")
        place = self._place_of(node_id)
        defaults: dict[str, Any] = {**place.listener_settings(), "broker.heartbeat.interval.ms": HEARTBEAT_INTERVAL_MS}
        given = {name.replace("_", "."): value for name, value in overrides.items()}
        if "log.dirs" not in given:
            defaults["log.dirs"] = place.format_directories(self._state.broker_directory(node_id))
        defaults = {key.replace(".", "_"): value for key, value in defaults.items() if key not in given}
        return super().broker_properties(node_id, mode=mode, **defaults | overrides)

    def _place_of(self, node_id: int) -> RecordedBrokerSpec:
        last = self._server.last
        offset, released = self.read(lambda image: (image.offset, dict(image.brokers)))
        brokers, current = {**last.brokers, **released}, released.get(node_id)
        directory_ids: Sequence[Uuid] = () if current is None else current.directories
        if not directory_ids:  # The broker registers later, or gets directory ids with an upgrade.
            later = lookup.registrations(self._log, node_id, offset, last.offset)
            directory_ids = next((each.log_dirs for each in later if each.log_dirs), ())
        name = listener_name(brokers.get(node_id), brokers.values())
        port = self._server.addresses.hand_over(node_id) if self._is_isolated else free_port()
        return RecordedBrokerSpec(self.cluster_id, node_id, name, port, directory_ids)

    def fence(self, broker: int, *, hold: bool = False) -> NoReturn:
        """Raise RejectedError: only the recorded log fences brokers."""
        raise RejectedError(f"broker {broker}: {NO_CHANGES}", ErrorCode.NOT_CONTROLLER)

    def _set_up(self, subject: str, request: Message) -> NoReturn:
        raise RejectedError(f"{subject}: {NO_CHANGES}", ErrorCode.NOT_CONTROLLER)


def broker_place(handle: Replay, node_id: int) -> RecordedBrokerSpec:
    """Return the listener and log directory ids for a real broker that joins a replay, and release its reserved port.

    The listener name and directory ids come from the broker's registration at the replay's current offset, or else from
    a later registration in the log.
    """
    return handle._place_of(node_id)  # noqa: SLF001 - hidden from users, not from this module


def last_image(handle: Replay) -> MetadataImage:
    """Return the metadata image at the end of a replay, regardless of the replay's current offset."""
    return handle._server.last  # noqa: SLF001 - hidden from users, not from this module


def excluded_broker(handle: Replay, option: str) -> FaultError | None:
    """Return an error if a broker in the recorded log has the same node id as the replay, or else None.

    The error's message suggests changing the replay's id with `option`.
    """
    last = last_image(handle)
    return _id_conflict(last, handle.node_id, option=option) if handle.node_id in last.brokers else None


def _id_conflict(last: MetadataImage, node_id: int, *, option: str) -> FaultError:
    """Build the error for a broker that has the same node id as the replay.

    The message suggests passing `option` an id that is unused in `last`, the log's final image.
    """
    also = " and of a recorded broker, as in the log of a combined node" if node_id in last.brokers else ""
    free_id = first_controller_id([node_id, *last.brokers, *last.controllers])
    return FaultError(
        f"{node_id} is the node id of the replay{also}. A broker cannot have the id of its controller: to run broker"
        f" {node_id}, start the replay with {option}{free_id}"
    )


def _listing(changes: Sequence[Change]) -> str:
    """Return a suffix for a timeout's message that lists the changes which the call has released to brokers."""
    if not changes:
        return ""
    lines = [f"  {each.offset}: {each.text}" for each in changes[:LISTED_CHANGES_MAX]]
    if more := len(changes) - len(lines):
        lines.append(f"  and {more} more")
    return "\n".join([". This call has released:", *lines])


def offset_of(log: StoredLog, point: Point, name: str) -> int:
    """Convert `point`, an offset or a time, to a log offset. A time selects the last offset written by that time.

    Raises FaultError, LogError, OSError.
    """
    if isinstance(point, bool) or not isinstance(point, Point):
        raise FaultError(f"{name}={point!r}: give an offset, or a time such as '12:00:00' or '-10m'")
    return lookup.offset_at(log, point) or 0


@explained_block
@contextmanager
def replay(
    log: LogSource,
    *,
    start: Point | None = None,
    until: Point | None = None,
    isolate: bool = True,
    hosts: Mapping[str, str] | None = None,
    serve_secrets: bool = False,
    node_id: int | None = None,
    cluster_id: str | None = None,
    host: str = LOOPBACK,
    port: int = 0,
    skip_unknown: bool = False,
) -> Iterator[Replay]:
    """Serve a recorded log to brokers until the end of the block. The replay begins paused.

    Brokers connect to the addresses in the log, which may belong to a production cluster. So the voters' addresses are
    replaced with the replay's, and those of all other nodes with local ports at which nothing listens.

    Args:
        log: A path as for `pykraft.open_log`, or the `HOST:PORT` of a running controller, whose log is copied.
        start: The offset or time at which the replay begins; by default the first state of the log.
        until: The replay ends with the batch at this offset or time; by default the end of the log.
        isolate: With False, the addresses that `hosts` does not map stay as recorded.
        hosts: Maps a recorded host or `host:port` to another.
        serve_secrets: Whether brokers, and whoever else connects, get the log's passwords and SCRAM keys.
        node_id: The controller's id; by default that of the log's last leader. No broker can have the same id, so
            give another to run the broker of a combined node.
        cluster_id: By default the recorded one, if the log has it.
        host: The address at which the replay listens.
        port: Its port, or 0 for a free one.
        skip_unknown: Whether to leave out record types that Apache Kafka does not define.

    Raises LogError if the log, `start` or `until` is invalid. Raises UnmetRuleError at the end of the block for a rule
    that never applied.

    >>> with pykraft.testing.replay("incident.tgz") as r, pykraft.testing.simulated_brokers(r, [1]):
    ...     changes = r.step(wait_for=1)
    """
    for target in (hosts or {}).values():
        if type(target) is not str or not target:
            raise ConfigError(f"hosts: {target!r} is neither a host nor host:port")
        if ":" in target:
            HostPort.parse(target)
    with directory_or_temporary(None) as directory:
        copy = Path(directory, "copy")
        copy.mkdir()
        recorded = opened(log, copy, skip_unknown=skip_unknown)
        if recorded.root == copy:
            note_fetched_start(recorded)
        first = None if start is None else offset_of(recorded, start, "start")
        last = None if until is None else offset_of(recorded, until, "until")
        handle = Replay(
            recorded,
            Path(directory, "served"),
            ReplaySettings(first, last, None, hosts or {}, isolate, serve_secrets),
            node_id=node_id,
            cluster_id=cluster_id,
            address=HostPort(host, port),
        )
        # The start waits for no other node. It only releases the log through `start`, which can take minutes.
        with closing(handle._server.addresses), running(handle, timeout_s=None):  # noqa: SLF001 - hidden from users, not from this module
            yield handle
