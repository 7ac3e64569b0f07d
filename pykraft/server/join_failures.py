"""Reports the brokers that cannot join the cluster, and why. Their own logs often do not say it."""

import logging
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Final

import trio

from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request_header
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.uuids import Uuid
from pykraft.server.clock import monotonic_ms
from pykraft.server.events import Emit

REPEAT_MS: Final = 60_000
"""The minimum interval between reports of the same reason for a broker; brokers retry several times a second."""
REGISTRATION_MS_MAX: Final = 8_000
"""How long a node may fetch the log without registering before it is reported. Brokers need a second or two."""
CHECK_INTERVAL_MS: Final = 1_000
KEPT_MAX: Final = 1_000
"""The size limit of each of the reporter's tables: reported rejections, fetching nodes and registering nodes."""
BROKER_ID_BYTES: Final = 4

log = logging.getLogger("pykraft.server.refusals")
"""This logger's name differs from the module's, because users' logging configurations refer to it."""

Unregistered = Callable[[frozenset[int]], Awaitable[Collection[int]]]
"""A callback that takes node ids, and returns those that are neither registered brokers nor controllers.

It raises ApiError if it cannot determine them.
"""


class JoinFailureReporter:
    """Reports brokers that cannot join: rejected ones, and those that fetch the log but never register.

    Times are monotonic, in ms.
    """

    def __init__(
        self,
        node_id: int,
        cluster_id: str,
        address: str,
        emit: Emit,
        directory_id: Uuid | None = None,
        voter_ids: Callable[[], Collection[int]] = tuple,
    ) -> None:
        self._directory_id, self._voter_ids = directory_id, voter_ids
        self._node_id, self._cluster_id, self._address, self._emit = node_id, cluster_id, address, emit
        self._reported: dict[tuple[int, str], int] = {}
        self._readers: dict[int, tuple[int, str]] = {}
        self._registering: set[int] = set()

    def report(self, broker_id: int, host: str, reason: str, noun: str = "Broker") -> None:
        """Log why a broker was rejected and emit `broker_refused`, unless this was reported within REPEAT_MS."""
        key, now_ms = (broker_id, reason), monotonic_ms()
        if now_ms < self._reported.get(key, now_ms - REPEAT_MS) + REPEAT_MS:
            return
        if len(self._reported) >= KEPT_MAX:
            self._reported.clear()
        self._reported[key] = now_ms
        log.warning("%s %d at %s cannot join: %s", noun, broker_id, host, reason)
        self._emit("broker_refused", broker_id=broker_id, reason=reason)

    def note_fetch(self, request: FetchRequestData, error: int, host: str, *, has_leader: bool = True) -> None:
        """Report a fetching node with a wrong cluster id or node id; otherwise start waiting for its registration.

        `has_leader` says whether this controller knows a leader, which shows that a majority shares its cluster id.
        Without a leader, no broker can register.
        """
        node = request.replica_id if request.replica_id != -1 else request.replica_state.replica_id
        directories = (each.replica_directory_id for topic in request.topics for each in topic.partitions)
        # A controller fetches from itself when it is one of its own bootstrap servers.
        if node < 0 or (node == self._node_id and any(each == self._directory_id for each in directories)):
            return
        if error == ErrorCode.INCONSISTENT_CLUSTER_ID:
            advice = (
                f"format its directory with --cluster-id={self._cluster_id}, or correct the controller's address there"
                if has_leader
                else "this controller has no leader, so its own id may be the wrong one: compare meta.properties on"
                " all controllers, and keep every directory that has the cluster's metadata"
            )
            reason = f"it belongs to cluster {request.cluster_id}, this controller to {self._cluster_id}; {advice}"
            is_broker = has_leader and node not in self._voter_ids()
            self.report(node, host, reason, "Broker" if is_broker else "Node")
        elif node == self._node_id:
            self.report(node, host, f"{node} is the node.id of this controller; give the broker another one")
        elif has_leader and node not in self._registering and len(self._readers) < KEPT_MAX:
            self._readers.setdefault(node, (monotonic_ms(), host))

    def note_registration(self, frame: bytes) -> None:
        """Record that a broker has sent a BrokerRegistration, even if a fault rule then drops the request.

        Only the broker id is decoded, which comes first in every version: the rest of the request may be very large.
        """
        with suppress(ProtocolError):  # The handler reports that to the sender.
            position = decode_request_header(frame)[2]
            broker_id = int.from_bytes(frame[position : position + BROKER_ID_BYTES], "big", signed=True)
            self._readers.pop(broker_id, None)
            if len(self._registering) < KEPT_MAX:
                self._registering.add(broker_id)

    async def run(self, unregistered: Unregistered) -> None:
        """Report nodes that read the log and do not register, until cancelled."""
        while True:
            await trio.sleep(CHECK_INTERVAL_MS / 1000)
            before_ms = monotonic_ms() - REGISTRATION_MS_MAX
            due = {node: reader for node, reader in self._readers.items() if reader[0] <= before_ms}
            if not due:
                continue
            try:
                missing = await unregistered(frozenset(due))
            except ApiError:
                continue
            for node, reader in due.items():
                if self._readers.get(node) is not reader:
                    continue  # Its registration arrived while `unregistered` waited for the writer.
                del self._readers[node]
                if node in missing:
                    self.report(
                        node,
                        reader[1],
                        "it reads the metadata log but does not register; there, set"
                        f" controller.quorum.voters={self._node_id}@{self._address}",
                    )
