"""How many partitions a client may create and delete: the controller mutation quotas of KIP-599.

Each user, client id or pair of both that has a `controller_mutation_rate` draws from a bucket of tokens, one for each
partition, that fills with that rate. When it is overdrawn, a request is refused (strict) or delayed (permissive).

Source: core/.../server/ControllerMutationQuotaManager.scala, ClientQuotaManager.scala,
clients/.../metrics/stats/TokenBucket.java; in KRaft's controllers since 3.5.
"""

import math
from typing import Final, Protocol

import msgspec

from pykraft.common.java.numbers import to_integer
from pykraft.core.controller.errors import default_error
from pykraft.core.controller.quotas import CLIENT_ID, USER
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import QuotaEntity
from pykraft.protocol.errors import ErrorCode

MUTATION_RATE: Final = "controller_mutation_rate"
"""The quota key for the number of partitions that a client may create or delete per second."""
UNUSED_MS_MAX: Final = 3_600_000
"""The idle time after which a token bucket is removed. The client's next request starts with a full one."""
SWEEP_FROM_BUCKETS: Final = 1_000
"""The smallest number of buckets at which unused buckets are removed."""

_NO_LIMIT: Final = float((1 << 63) - 1)
"""The mutation rate for a client without a quota when other clients have one (Kafka's Long.MAX_VALUE)."""
_Key = tuple[str, str]
"""The (user, client id) of a token bucket. A part is empty if the quota does not depend on it."""


class MutationQuota(Protocol):
    """The controller mutation quota (KIP-599) that one request is charged to."""

    def record(self, partitions: int, now_ms: int) -> None:
        """Charge the quota for `partitions` that are created or deleted.

        Raises ApiError THROTTLING_QUOTA_EXCEEDED if the quota is strict and already exceeded.
        """

    def throttle_time_ms(self, now_ms: int) -> int:
        """How long the client is to wait before its next request."""


class UnboundedQuota:
    """The quota of clients that have no limit."""

    def record(self, partitions: int, now_ms: int) -> None:
        """Record nothing: an unbounded quota has no token bucket."""

    def throttle_time_ms(self, now_ms: int) -> int:
        return 0


UNBOUNDED: Final = UnboundedQuota()


class _Bucket(msgspec.Struct):
    """A token bucket for a mutation quota. The first call of `measure` fills it. Times are in ms since 1970."""

    tokens: float = 0.0
    updated_ms: int = 0
    used_ms: int = 0

    def measure(self, rate: float, burst: float, now_ms: int) -> float:
        self.tokens = min(burst, self.tokens + rate * ((now_ms - self.updated_ms) / 1000))
        self.updated_ms = now_ms
        return self.tokens

    def draw(self, rate: float, burst: float, partitions: int, now_ms: int) -> None:
        self.tokens = min(burst, self.measure(rate, burst, now_ms) - partitions)
        self.used_ms = now_ms


class ControllerMutationQuotas:
    """Holds the active controller's mutation quotas (KIP-599) and the clients' token buckets.

    A bucket's capacity is its rate times the duration of `samples` windows of `window_ms` each
    (`controller.quota.window.num`, `controller.quota.window.size.seconds`).
    """

    def __init__(self, samples: int, window_ms: int) -> None:
        self._burst_s = samples * window_ms / 1000
        self._rates: dict[QuotaEntity, float] = {}
        self._levels: set[tuple[str, ...]] = set()
        self._buckets: dict[_Key, _Bucket] = {}
        self._sweep_at = SWEEP_FROM_BUCKETS

    def load(self, image: MetadataImage) -> None:
        """Replace all quotas by those of an image."""
        self._rates, self._levels = {}, set()
        for entity, quotas in image.client_quotas.items():
            self._set(entity, quotas.get(MUTATION_RATE))

    def update(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Apply the mutation quota changes of a committed metadata delta."""
        for entity, before in delta.client_quotas.items():
            now = image.client_quotas.get(entity, {}).get(MUTATION_RATE)
            if now != before.get(MUTATION_RATE):
                self._set(entity, now)

    def _set(self, entity: QuotaEntity, rate: float | None) -> None:
        level = tuple(sorted(entity_type for entity_type, _ in entity))
        if rate is None:
            if self._rates.pop(entity, None) is None:
                return
        else:
            self._rates[entity] = rate
        # As in Kafka a level that once had a quota counts until the controller starts again.
        self._levels.add(level)

    def quota_for(self, principal: str, client_id: str | None, *, strict: bool) -> MutationQuota:
        """Return the quota for one request. Only the name part of `principal` (`Type:name`) is used."""
        if not self._levels:
            return UNBOUNDED
        key = self._key(principal.partition(":")[2], client_id or "")
        return _BucketQuota(self, key, strict=strict)

    def draw(self, key: _Key, partitions: int, now_ms: int, *, strict: bool) -> int | None:
        """Take tokens from a bucket, and return the throttle time in ms if the quota is exceeded, else None.

        A strict quota is checked first, and is not charged if it is exceeded. A permissive quota is checked after
        charging.
        """
        rate = self._rate(*key)
        burst = self._burst_s * rate
        bucket = self._bucket(key, now_ms)
        if strict and bucket.measure(rate, burst, now_ms) < 0:
            return _wait_ms(bucket.tokens, rate)
        bucket.draw(rate, burst, partitions, now_ms)
        is_overdrawn = bucket.tokens < 0  # Never with a rate of NaN.
        return _wait_ms(bucket.tokens, rate) if is_overdrawn and not strict else None

    def _bucket(self, key: _Key, now_ms: int) -> _Bucket:
        found = self._buckets.get(key)
        if found is not None and found.used_ms > now_ms - UNUSED_MS_MAX:
            return found
        if len(self._buckets) >= self._sweep_at:
            self._buckets = {
                each: bucket for each, bucket in self._buckets.items() if bucket.used_ms > now_ms - UNUSED_MS_MAX
            }
            self._sweep_at = max(SWEEP_FROM_BUCKETS, 2 * len(self._buckets))
        bucket = self._buckets[key] = _Bucket(used_ms=now_ms)
        return bucket

    def _key(self, user: str, client_id: str) -> _Key:
        """Return the key of a client's token bucket, according to the most specific entity that has a quota."""
        if self._levels == {(CLIENT_ID,)}:
            return "", client_id
        if self._levels == {(USER,)}:
            return user, ""
        if self._levels == {(CLIENT_ID, USER)}:
            return user, client_id
        for entity in quota_entities(user, client_id):
            if entity in self._rates:
                types = {entity_type for entity_type, _ in entity}
                return user if USER in types else "", client_id if CLIENT_ID in types else ""
        return "", client_id

    def _rate(self, user: str, client_id: str) -> float:
        wanted = tuple(entity_type for entity_type, name in ((CLIENT_ID, client_id), (USER, user)) if name)
        for entity in quota_entities(user, client_id):
            if tuple(entity_type for entity_type, _ in entity) == wanted and entity in self._rates:
                return self._rates[entity]
        return _NO_LIMIT


def quota_entities(user: str, client_id: str) -> list[QuotaEntity]:
    """Return the quota entities that match a client, in order of precedence."""
    return [
        ((CLIENT_ID, client_id), (USER, user)),
        ((CLIENT_ID, None), (USER, user)),
        ((USER, user),),
        ((CLIENT_ID, client_id), (USER, None)),
        ((CLIENT_ID, None), (USER, None)),
        ((USER, None),),
        ((CLIENT_ID, client_id),),
        ((CLIENT_ID, None),),
    ]


def _wait_ms(tokens: float, rate: float) -> int:
    """Return the ms until a negative token balance is back at zero, rounded and limited to an int32.

    The rate can be 0, because a migration copies any number from ZooKeeper.
    """
    return to_integer(-tokens / rate * 1000 + 0.5 if rate else math.inf, 32)


class _BucketQuota:
    """One request's use of a token bucket, with its latest throttle time."""

    def __init__(self, quotas: ControllerMutationQuotas, key: _Key, *, strict: bool) -> None:
        self._quotas, self._key, self._strict = quotas, key, strict
        self._wait_ms = self._throttled_at_ms = 0

    def record(self, partitions: int, now_ms: int) -> None:
        wait_ms = self._quotas.draw(self._key, partitions, now_ms, strict=self._strict)
        if wait_ms is None:
            return
        self._wait_ms, self._throttled_at_ms = wait_ms, now_ms
        if self._strict:
            raise default_error(
                ErrorCode.THROTTLING_QUOTA_EXCEEDED, f"{MUTATION_RATE} allows nothing for another {wait_ms} ms."
            )

    def throttle_time_ms(self, now_ms: int) -> int:
        return max(0, self._wait_ms - (now_ms - self._throttled_at_ms))
