"""An in-memory broker's registration, heartbeats and controlled shutdown. Source: BrokerLifecycleManager.scala."""

import math
import random
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import trio

from pykraft.broker.controller_client.channel import BACKOFF_S_MAX, BACKOFF_S_MIN, ControllerChannel
from pykraft.broker.controller_client.identity import CAUGHT_UP_OFFSET, BrokerIdentity
from pykraft.broker.state import BrokerState, SimulatedBrokerError
from pykraft.common import real_time
from pykraft.common.path_checks import is_dir
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import Feature, Listener
from pykraft.protocol.uuids import Uuid, random_uuid
from pykraft.transport import Connection

_FATAL: Final = {ErrorCode.INCONSISTENT_CLUSTER_ID, ErrorCode.UNSUPPORTED_VERSION, ErrorCode.INVALID_REGISTRATION}
"""Registration errors that no retry can fix. A real broker retries all the same, for a minute."""


class BrokerLifecycle:
    """Registers a broker and sends its heartbeats.

    `directory` is the id of the first log directory. `more_directories` maps the ids of the others to optional paths; a
    directory whose path disappears is reported offline. `peers` are the lifecycles of the brokers in the same thread.
    """

    _identity: BrokerIdentity

    def __init__(self, broker: BrokerState, channel: ControllerChannel) -> None:
        self._broker, self._channel = broker, channel
        self._random = random.Random(f"{broker.seed}/{broker.broker_id}")
        self.directory = random_uuid(self._random)
        if not broker.seed:
            self._random = random.Random()  # Two brokers with one id are two incarnations.
        self.on_registered: Callable[[], None] = lambda: None
        self.more_directories: dict[Uuid, Path | None] = {}
        self.failed_directories: set[Uuid] = set()
        self.peers: list[BrokerLifecycle] = []
        self.fenced_as_of_s = -math.inf
        """The send time of the heartbeat whose response last updated `fenced`, in `real_time.monotonic()` seconds."""
        self._previous_epoch = -1
        self.is_shutting_down = self._has_caught_up = False
        self._heartbeat_due, self._unfenced = trio.Event(), trio.Event()

    def take_directories(self, directories: Sequence[Uuid]) -> None:
        """Adopt the given log directory ids, if there are any. Call this before the broker starts."""
        if directories:
            self.directory, self.more_directories = directories[0], dict.fromkeys(directories[1:])

    def format_directories(self, count: int) -> None:
        """Replace a stopped broker's log directories with `count` new ones, which record no clean shutdown."""
        self.take_directories([random_uuid(self._random) for _ in range(count)])
        self.is_shutting_down = False

    def fail_directory(self, directory: Uuid) -> None:
        """Report a log directory as offline until the next start, with a heartbeat that is sent at once."""
        self.failed_directories.add(directory)
        self._heartbeat_due.set()

    def reset(self) -> None:
        """Forget the previous incarnation, before a start."""
        broker = self._broker
        # After a clean shutdown the registration names the previous epoch (KIP-966).
        self._previous_epoch = broker.epoch if self.is_shutting_down else -1
        broker.epoch, broker.fenced = -1, True
        self.is_shutting_down = self._has_caught_up = False
        self._unfenced, self.failed_directories = trio.Event(), set()

    async def run(self) -> None:
        """Run one incarnation until its controlled shutdown ends. Raises SimulatedBrokerError if it cannot register."""
        broker = self._broker
        features = [
            Feature(feature.name, feature.min_version, feature.max_version)
            for feature in Release.from_text(broker.release).features
        ]
        for feature in features:
            if broker.is_zk_broker and feature.name == FEATURE_NAME:  # Only its inter.broker.protocol.version.
                level = broker.inter_broker_protocol_level or feature.max_supported_version
                feature.min_supported_version = feature.max_supported_version = level
        self._identity = BrokerIdentity(
            broker.broker_id,
            broker.cluster_id,
            features,
            random_uuid(self._random),
            self.directory,
            (broker.advertised_host or broker.host, broker.advertised_port or broker.port),
            broker.rack,
            broker.is_zk_broker,
        )
        await self._channel.keep_connected(self._register_and_heartbeat)

    async def wait_unfenced(self) -> None:
        """Wait until this incarnation has been unfenced for the first time."""
        await self._unfenced.wait()

    def begin_shutdown(self) -> None:
        """Request a controlled shutdown with the next heartbeat, which is sent at once."""
        self.is_shutting_down = True
        self._heartbeat_due.set()

    def on_metadata(self) -> None:
        """Send a heartbeat at once if a starting broker has now fetched its own registration."""
        if not self._has_caught_up and 0 <= self._broker.epoch <= self._broker.metadata_log.committed_offset:
            self._heartbeat_due.set()

    async def _register_and_heartbeat(self, connection: Connection) -> None:
        """Register, then send heartbeats until the controlled shutdown is complete.

        As in Kafka, only a restart registers again, even if heartbeats are rejected.
        """
        broker, backoff_s = self._broker, BACKOFF_S_MIN
        while True:
            self._heartbeat_due = trio.Event()
            wait_s = broker.heartbeat_interval_s
            if broker.epoch < 0:
                if self.is_shutting_down:
                    return
                if await self._register(connection):
                    continue
                wait_s = backoff_s
            elif broker.silent and not self.is_shutting_down:
                broker.has_been_away = True
            else:
                had_caught_up = self._has_caught_up
                response = await self._heartbeat(connection)
                if response.should_shut_down and self.is_shutting_down:
                    return
                if self._has_caught_up and not had_caught_up:
                    continue  # The next heartbeat requests unfencing.
                if response.error_code or self.is_shutting_down:
                    wait_s = backoff_s
                elif broker.fenced and self._has_caught_up:
                    wait_s = min(wait_s, BACKOFF_S_MAX)  # A test keeps the broker fenced, and may stop that soon.
            with trio.move_on_after(wait_s):
                await self._heartbeat_due.wait()
            backoff_s = min(2 * backoff_s, BACKOFF_S_MAX) if wait_s == backoff_s else BACKOFF_S_MIN

    async def _register(self, connection: Connection) -> bool:
        broker, directories = self._broker, [self.directory, *self.more_directories]
        listeners = [Listener(each.name, each.host, each.port, each.security_protocol) for each in broker.endpoints()]
        request = self._identity.registration(
            listeners=listeners, log_dirs=directories, previous_broker_epoch=self._previous_epoch
        )
        response = await self._channel.send(connection, request)
        self._channel.require_leader(response.error_code)
        error = response.error_code
        if error:
            broker.refusals[error_name(error)] += 1
        else:
            broker.epoch = response.broker_epoch
            self.on_registered()
        broker.notify()
        if error in _FATAL:
            broker.failure = f"broker {broker.broker_id}: the controller rejected the registration: {error_name(error)}"
            raise SimulatedBrokerError(broker.failure)
        return not error

    async def _heartbeat(self, connection: Connection) -> BrokerHeartbeatResponseData:
        broker = self._broker
        gone = {each for each, path in self.more_directories.items() if path and not is_dir(path)}
        request = self._identity.heartbeat_request(
            broker_epoch=broker.epoch,
            current_metadata_offset=broker.metadata_log.committed_offset if broker.fetches else CAUGHT_UP_OFFSET,
            want_fence=broker.fetches and not self._has_caught_up,
            want_shut_down=self.is_shutting_down,
            offline_log_dirs=sorted(gone | self.failed_directories),
        )
        sent_s = real_time.monotonic()
        response: BrokerHeartbeatResponseData = await self._channel.send(connection, request)
        self._channel.require_leader(response.error_code)
        if not response.error_code:
            broker.fenced, self.fenced_as_of_s = response.is_fenced, sent_s
            broker.has_been_away = False
            self._has_caught_up |= response.is_caught_up
            if not response.is_fenced:
                self._unfenced.set()
            broker.notify()
            if self.is_shutting_down:
                # The shutdown ends once all other brokers have reported that they have fetched its records.
                for peer in self.peers:
                    peer._heartbeat_due.set()  # noqa: SLF001 - same class
        return response
