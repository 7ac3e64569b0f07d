"""The quotas of clients at one broker: byte rates and request time (KIP-13, KIP-124).

A client that exceeds a quota gets its response at once, with a throttle time, and its connection is not served for that
long (KIP-219). Sources: ClientQuotaManager.scala, ClientRequestQuotaManager.scala.
"""

import math
import types
from collections.abc import Coroutine, Generator
from typing import Any, Final

import trio

from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.rate import Rate
from pykraft.broker.settings import number
from pykraft.common import real_time
from pykraft.common.java.numbers import to_integer
from pykraft.core.controller.mutation_quotas import quota_entities
from pykraft.core.controller.quotas import CLIENT_ID, USER
from pykraft.core.controller.result import Requester
from pykraft.protocol.api import ApiKey

PRODUCED: Final = "producer_byte_rate"
FETCHED: Final = "consumer_byte_rate"
REQUEST_TIME: Final = "request_percentage"
SWEEP_FROM_ENTRIES: Final = 1_000
"""The minimum total of tracked client rates and throttled connections that triggers a cleanup of expired entries."""
_THROTTLE_MS_MAX: Final = 2**31 - 1
_LENGTH_BYTES: Final = 4


class ClientQuotas:
    """Measures the clients that have a quota, for one incarnation of a broker."""

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self._windows = number(services.config, "quota.window.num")
        self._window_s = number(services.config, "quota.window.size.seconds")
        self._rates: dict[tuple[str, str, str], Rate] = {}
        self._muted_until_s: dict[str, float] = {}
        self._sweep_at = SWEEP_FROM_ENTRIES

    @property
    def is_active(self) -> bool:
        """Whether any client has a quota."""
        return bool(self._services.image.client_quotas)

    async def enforce[T](self, context: ClientContext, peer: str, request: Any, handling: Coroutine[Any, Any, T]) -> T:
        """Wait out the connection's previous throttle time, run `handling`, and set its response's throttle time."""
        try:
            await trio.sleep_until(self._muted_until_s.pop(peer, -math.inf))
        except BaseException:
            handling.close()
            raise
        key, requester, used_s, response = context.api_key, context.requester, [0.0], None
        try:
            response = await _timed(handling, used_s)
        finally:
            throttle_ms = max(0, getattr(response, "throttle_time_ms", 0))
            if key is ApiKey.PRODUCE:
                throttle_ms = self._record(PRODUCED, requester, len(context.frame) + _LENGTH_BYTES)
            if not _is_exempt(key, request):
                throttle_ms = max(throttle_ms, self._record(REQUEST_TIME, requester, 100 * used_s[0]))
            if throttle_ms:
                self._sweep()
                self._muted_until_s[peer] = trio.current_time() + throttle_ms / 1000
                if response is not None and hasattr(response, "throttle_time_ms"):
                    response.throttle_time_ms = throttle_ms
        return response

    def fetch_bytes_max(self, requester: Requester) -> int:
        """Return the size of the largest response that a consumer's quota can ever allow."""
        quota = self._quota(FETCHED, requester)
        return _THROTTLE_MS_MAX if quota is None else to_integer(quota[1] * (self._windows - 1) * self._window_s, 32)

    def throttle_fetch_ms(self, requester: Requester, size: int) -> int:
        """Count a Fetch response against the consumer's quota, and return the throttle time in ms.

        A throttled response is not counted, because the consumer gets an empty one instead.
        """
        throttle_ms = max(self._record(FETCHED, requester, size), self._record(REQUEST_TIME, requester, 0))
        if throttle_ms:
            self._record(FETCHED, requester, -size)
        return throttle_ms

    def _record(self, name: str, requester: Requester, value: float) -> int:
        """Count a client's use of a quota, and return the throttle time in ms."""
        if (quota := self._quota(name, requester)) is None:
            return 0
        (rate, bound), now_s = quota, trio.current_time()
        rate.record(value, now_s)
        excess_s = min(rate.excess_s(bound, now_s), self._window_s if name == REQUEST_TIME else math.inf)
        return round(min(excess_s * 1000, _THROTTLE_MS_MAX))

    def _quota(self, name: str, requester: Requester) -> tuple[Rate, float] | None:
        """Return the measured rate and the limit of the client's most specific quota, or None if it has no quota.

        Clients that share a quota share the rate.
        """
        user, client_id = requester.principal.partition(":")[2], requester.client_id or ""
        quotas = self._services.image.client_quotas
        for entity in quota_entities(user, client_id):
            kinds = dict(entity)
            if (bound := quotas.get(entity, {}).get(name)) and (client_id or CLIENT_ID not in kinds):
                key = name, user if USER in kinds else "", client_id if CLIENT_ID in kinds else ""
                if key not in self._rates:
                    self._sweep()
                    self._rates[key] = Rate(self._windows, self._window_s)
                return self._rates[key], bound
        return None

    def _sweep(self) -> None:
        if len(self._rates) + len(self._muted_until_s) >= self._sweep_at:
            now_s = trio.current_time()
            self._rates = {key: each for key, each in self._rates.items() if each.measure(now_s)[0]}
            self._muted_until_s = {peer: each for peer, each in self._muted_until_s.items() if each > now_s}
            self._sweep_at = max(SWEEP_FROM_ENTRIES, 2 * (len(self._rates) + len(self._muted_until_s)))


def _is_exempt(key: ApiKey, request: Any) -> bool:
    """Return whether a request is exempt from request quotas: a follower's Fetch, WriteTxnMarkers, SASL or acks=0."""
    if key is ApiKey.FETCH:
        return bool(request.replica_id >= 0 or request.replica_state.replica_id >= 0)
    if key is ApiKey.PRODUCE:
        return bool(request.acks == 0)
    return key in (ApiKey.WRITE_TXN_MARKERS, ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE)


@types.coroutine
def _timed[T](coroutine: Coroutine[Any, Any, T], used_s: list[float]) -> Generator[Any, Any, T]:
    """Await a coroutine, and add the CPU time that it uses to `used_s[0]`.

    Exceptions need not be forwarded to the coroutine, because trio never calls `throw` on a task.
    """
    sent = None
    while True:
        begun_s = real_time.thread_time()
        try:
            yielded = coroutine.send(sent)
        except StopIteration as end:
            result: T = end.value
            return result
        finally:
            used_s[0] += real_time.thread_time() - begun_s
        sent = yield yielded
