"""An in-memory broker's connections to the active controller. Source: NodeToControllerChannelManager.scala."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final

import trio

from pykraft.broker.state import BrokerState, SimulatedBrokerError
from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.client.metadata_log import FetchError
from pykraft.core.log.errors import CorruptBatchError
from pykraft.protocol.api import ApiKey, api_name, release_apis, response_class
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.message import Message
from pykraft.transport import Connection, FrameError, connect

REQUEST_TIMEOUT_S: Final = 30.0
BACKOFF_S_MIN: Final = 0.01
BACKOFF_S_MAX: Final = 0.2
"""The maximum delay before reconnecting to the controller. The delay doubles with each consecutive error."""


class NoCommonVersionError(SimulatedBrokerError):
    """The broker and its controller have no version of an API in common; an upgraded controller may have one."""


CONNECTION_ERRORS: Final = (
    OSError,
    trio.BrokenResourceError,
    trio.TooSlowError,
    FrameError,
    ProtocolError,
    CorruptBatchError,
    FetchError,
    NoCommonVersionError,
)
"""The errors after which a broker closes a connection and opens a new one."""


def is_from_standby(response: Any) -> bool:
    """Return whether a response has NOT_CONTROLLER as its top-level error or as the error of a list entry."""
    lists = (each for name in response.__struct_fields__ if isinstance(each := getattr(response, name), list))
    places = [response, *(entry for entries in lists for entry in entries)]
    return any(getattr(each, "error_code", None) == ErrorCode.NOT_CONTROLLER for each in places)


class ControllerChannel:
    """Connects to the controller, negotiates API versions, and reconnects after errors."""

    def __init__(self, broker: BrokerState) -> None:
        self.request_timeout_s = REQUEST_TIMEOUT_S
        self.was_redirected = False
        """Whether a Fetch response has redirected the broker, and thus all its connections, to another controller."""
        self._broker = broker
        self._versions = NodeApiVersions()
        self._connections: set[trio.CancelScope] = set()

    def cut_off(self) -> None:
        """Close all connections to the controller, and open none until `reconnect`."""
        self._broker.is_cut_off = self._broker.has_missed_metadata = self._broker.has_been_away = True
        for connection in self._connections:
            connection.cancel()
        self._broker.link_changed.notify()

    def reconnect(self) -> None:
        """Allow connections to the controller again after `cut_off`."""
        self._broker.is_cut_off = False
        self._broker.link_changed.notify()

    async def keep_connected(self, use: Callable[[Connection], Awaitable[None]], client_id: str | None = None) -> None:
        """Connect to the controller and call `use`; on a connection error, back off, reconnect and call it again."""
        broker, backoff_s = self._broker, BACKOFF_S_MIN
        while True:
            started_s, tried = trio.current_time(), broker.controller
            with suppress(*CONNECTION_ERRORS):
                async with self.connect(client_id) as connection:
                    return await use(connection)
            self.try_next_controller(tried)
            if trio.current_time() - started_s > BACKOFF_S_MAX:
                backoff_s = BACKOFF_S_MIN
            await trio.sleep(backoff_s)
            backoff_s = min(2 * backoff_s, BACKOFF_S_MAX)

    def try_next_controller(self, failed: tuple[str, int]) -> None:
        """Switch to the next known controller, unless another connection has already moved away from `failed`."""
        broker, known = self._broker, self._broker.controllers
        if known and failed == broker.controller:
            broker.controller = known[(known.index(failed) + 1) % len(known) if failed in known else 0]

    @asynccontextmanager
    async def connect(self, client_id: str | None = None) -> AsyncIterator[Connection]:
        """Open one connection and send ApiVersions. Raises one of CONNECTION_ERRORS."""
        broker = self._broker
        while broker.is_cut_off or not broker.knows_quorum:
            await broker.link_changed.wait()
        version = release_apis(broker.release)[ApiKey.API_VERSIONS].max_version
        software = "apache-kafka-java", broker.release
        with trio.CancelScope() as scope:
            self._connections.add(scope)
            try:
                async with connect(*broker.controller, client_id or str(broker.broker_id)) as connection:
                    response = await request_api_versions(partial(self.send, connection), version, software=software)
                    self._versions = NodeApiVersions.of(response)
                    yield connection
                    return
            finally:
                self._connections.discard(scope)
        raise ConnectionError(f"broker {broker.broker_id} is cut off from the controller")

    def usable_version(self, key: int) -> int | None:
        """Return the highest version of an API that the broker's release and the controller both support, if any."""
        own = release_apis(self._broker.release).get(ApiKey(key))
        if own is None or key not in self._versions:
            return None
        lowest, highest = self._versions[key]  # `latest_usable` would import the messages of every forwarded API.
        return min(highest, own.max_version) if lowest <= own.max_version else None

    def version(self, key: int) -> int:
        """Like `usable_version`, but raises NoCommonVersionError if there is none."""
        version = self.usable_version(key)
        if version is None:
            raise NoCommonVersionError(
                f"broker {self._broker.broker_id} has negotiated no version of {api_name(key)} with its controller"
            )
        return version

    async def send(
        self, connection: Connection, request: Message, version: int | None = None, *, wait_s: float = 0.0
    ) -> Any:
        """Send a request, by default in the highest version, and return the response. Raises CONNECTION_ERRORS.

        `wait_s` extends the timeout.
        """
        version = self.version(request.API_KEY) if version is None else version
        with trio.fail_after(self.request_timeout_s + wait_s):
            return await connection.ask(request, version, response_class(request.API_KEY))

    def require_leader(self, error_code: int) -> None:
        """Raise ConnectionError if the controller is not the active one and the broker knows others to try."""
        knows_others = self._broker.controllers or self.was_redirected
        if knows_others and error_code in (ErrorCode.NOT_CONTROLLER, ErrorCode.NOT_LEADER_OR_FOLLOWER):
            raise ConnectionError("not the active controller")
