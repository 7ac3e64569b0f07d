"""Repeats heartbeats in the background, so that the brokers of a case keep their sessions through every wait."""

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from typing import Any, Final, NamedTuple

import trio

from pykraft.conformance.case import FailedError, SkippedError
from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData

INTERVAL_S: Final = 1.0
CHECKS_IN_INTERVAL: Final = 4
_OF_A_BROKER: Final = (BrokerHeartbeatRequestData, BrokerRegistrationRequestData, UnregisterBrokerRequestData)


class Renewal(NamedTuple):
    """A broker heartbeat that has to be sent again at `due_s`, to keep the session alive."""

    request: BrokerHeartbeatRequestData
    version: int
    due_s: float


class Renewals:
    """Keeps sessions alive by repeating the last accepted heartbeat of each unfenced broker.

    A stopping broker is left out, because its heartbeat would complete the shutdown. No heartbeat is repeated while the
    case has its own request for that broker in flight, because it could undo that request's effect.
    """

    def __init__(self, send: Callable[[Message, int], Awaitable[Any]]) -> None:
        self._send = send
        self._by_broker: dict[int, Renewal] = {}
        self._expiring: set[int] = set()
        self._renewing = defaultdict[int, trio.Lock](trio.Lock)
        self._requests_in_flight = Counter[int]()

    def let_expire(self, broker_ids: Iterable[int]) -> None:
        """Stop the background heartbeats of these brokers, so that their sessions can expire."""
        self._expiring.update(broker_ids)

    async def watch(self, request: Message, version: int, send: Callable[[], Awaitable[Any]]) -> Any:
        """Send a request with `send`, update its broker's background heartbeats, and return the response.

        An accepted heartbeat is repeated from then on if the broker is unfenced and wants neither fencing nor shutdown.
        Any other accepted heartbeat, registration or unregistration stops the repetition.
        """
        if not isinstance(request, _OF_A_BROKER):
            return await send()
        broker_id = request.broker_id
        async with self._renewing[broker_id]:
            self._requests_in_flight[broker_id] += 1
        try:
            response = await send()
        finally:
            self._requests_in_flight[broker_id] -= 1
        if not response.error_code:
            self._by_broker.pop(broker_id, None)
            if isinstance(request, BrokerHeartbeatRequestData):
                is_leaving = request.want_fence or request.want_shut_down
                if not (is_leaving or response.is_fenced):
                    self._by_broker[broker_id] = Renewal(request, version, trio.current_time() + INTERVAL_S)
        return response

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Send background heartbeats while the block runs. Its exceptions are not wrapped in an ExceptionGroup."""
        failure: Exception | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._start_due, nursery)
            try:
                yield
            except Exception as error:
                failure = error
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _start_due(self, nursery: trio.Nursery) -> None:
        while True:
            await trio.sleep(INTERVAL_S / CHECKS_IN_INTERVAL)
            for broker_id, renewal in self._by_broker.items():
                is_due = renewal.due_s <= trio.current_time() and broker_id not in self._expiring
                if is_due and not self._renewing[broker_id].locked():
                    nursery.start_soon(self._renew, broker_id)

    async def _renew(self, broker_id: int) -> None:
        async with self._renewing[broker_id]:
            renewal = self._by_broker.get(broker_id)
            if renewal is None or self._requests_in_flight[broker_id]:
                return
            # As a real broker does, it tries again after any error, such as one during an election.
            self._by_broker[broker_id] = renewal._replace(due_s=trio.current_time() + INTERVAL_S)
            with suppress(FailedError, SkippedError, OSError, trio.BrokenResourceError):
                await self._send(renewal.request, renewal.version)
