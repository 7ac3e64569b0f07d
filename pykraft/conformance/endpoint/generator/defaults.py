"""What real clients send with their default settings, as recorded from them."""

from collections.abc import Collection, Mapping, Sequence
from enum import IntEnum, auto
from typing import Final, NamedTuple

from pykraft.conformance.endpoint.generator import encodings
from pykraft.conformance.endpoint.generator.batches import Encoding
from pykraft.conformance.endpoint.messages import ApiMessage, mapped, role, walk
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.consumer_protocol_subscription import ConsumerProtocolSubscription

K = ApiKey


class MetBy(IntEnum):
    """Which clients a fault affects, in the order in which a report lists faults."""

    DEFAULTS = auto()
    OTHER_USES = auto()
    OLD_VERSIONS = auto()


class Defaults(NamedTuple):
    """A client library's defaults: its highest version of each API, and the values that it sends in request fields."""

    name: str
    versions: Mapping[ApiKey, int]
    values: Mapping[str, object]
    encoding: Encoding
    producer_client_id: str
    consumer_client_id: str
    first_correlation_id: int = 1

    def version(self, key: ApiKey, offered: Sequence[int]) -> int:
        """Return the highest offered version of an API that this client supports, or else the lowest one offered."""
        latest = self.versions.get(key, offered[-1])
        return max((version for version in offered if version <= latest), default=offered[0])


_VERSIONS: Final = {
    #                    Java 4.1, librdkafka 2, kafka-go 0.4
    K.API_VERSIONS:      (4, 3, 0),
    K.METADATA:          (13, 13, 6),
    K.PRODUCE:           (13, 10, 8),
    K.FETCH:             (18, 16, 10),
    K.LIST_OFFSETS:      (10, 7, 1),
    K.FIND_COORDINATOR:  (6, 2, 0),
    K.JOIN_GROUP:        (9, 5, 1),
    K.SYNC_GROUP:        (5, 3, 0),
    K.HEARTBEAT:         (4, 3, 0),
    K.LEAVE_GROUP:       (5, 1, 0),
    K.OFFSET_COMMIT:     (9, 9, 2),
    K.OFFSET_FETCH:      (9, 9, 1),
}  # fmt: skip
_SHARED: Final = {
    "acks": -1,
    "allow_auto_topic_creation": True,
    "committed_leader_epoch": 0,
    "current_leader_epoch": 0,
    "max_bytes": 50 << 20,
    "max_wait_ms": 500,
    "min_bytes": 1,
    "partition_max_bytes": 1 << 20,
    "protocol_type": "consumer",
    "rebalance_timeout_ms": 300_000,
    "replica_id": -1,
    "require_stable": True,
    "session_timeout_ms": 45_000,
    "timeout_ms": 30_000,
    "transactional_id": None,
}
JAVA: Final = Defaults(
    "Java's client",
    {key: row[0] for key, row in _VERSIONS.items()} | {K.INIT_PRODUCER_ID: 5},
    _SHARED | {"session_epoch": 0, "transaction_timeout_ms": 2**31 - 1},
    encodings.JAVA,
    producer_client_id="producer-1",
    consumer_client_id="consumer-pykraft-1",
    first_correlation_id=0,
)
LIBRDKAFKA: Final = Defaults(
    "librdkafka",
    {key: row[1] for key, row in _VERSIONS.items()},
    _SHARED | {"allow_auto_topic_creation": False, "isolation_level": 1},
    encodings.LIBRDKAFKA,
    producer_client_id="rdkafka",
    consumer_client_id="rdkafka",
)
KAFKA_GO: Final = Defaults(
    "kafka-go",
    {key: row[2] for key, row in _VERSIONS.items()},
    {
        **_SHARED,
        "current_leader_epoch": -1,
        "log_start_offset": 0,
        "max_bytes": 1_000_064,
        "partition_max_bytes": 1_000_064,
        "rebalance_timeout_ms": 30_000,
        "session_timeout_ms": 30_000,
        "timeout_ms": 5000,
    },
    encodings.KAFKA_GO,
    producer_client_id="",
    consumer_client_id="pykraft@localhost (github.com/segmentio/kafka-go)",
)
KAFKA_GO_WAIT_MS: Final = 9000
"""kafka-go's default MaxWaitMs. Only cases in which the Fetch should complete early use such a long wait."""
KAFKA_GO_WRITER_METADATA: Final = 8
"""The Metadata version in which kafka-go's producer requests all topics, on a connection of its own."""
CLIENTS: Final = {client.name: client for client in (JAVA, LIBRDKAFKA, KAFKA_GO)}


def subscription(topic: str) -> bytes:
    """Return the metadata with which a member of a classic group subscribes to a topic, in version 0."""
    return bytes(2) + ConsumerProtocolSubscription([topic]).encode(0)


class Unusual(NamedTuple):
    """A valid field value that the generator sends, and the `usual` value that real clients send instead.

    The generator's values save time, or keep timeouts from expiring.
    """

    field: str
    value: int
    usual: int


UNUSUAL: Final = (
    Unusual("max_wait_ms", 0, 500),
    Unusual("min_bytes", 0, 1),
    Unusual("max_bytes", 1 << 24, 50 << 20),
    Unusual("timeout_ms", 60_000, 30_000),
    Unusual("session_timeout_ms", 120_000, 45_000),
    Unusual("rebalance_timeout_ms", 120_000, 300_000),
    Unusual("transaction_timeout_ms", 120_000, 60_000),
)


def unusual_in(request: ApiMessage, version: int) -> list[Unusual]:
    """Return the entries of UNUSUAL, the valid values that default clients do not send, that occur in a request."""
    sent = [(role(field), value) for _, field, value in walk(request, version)]
    return [unusual for unusual in UNUSUAL if (unusual.field, unusual.value) in sent]


def without(avoided: Collection[Unusual], request: ApiMessage, version: int) -> ApiMessage:
    """Return the request with each `avoided` field value replaced by the value that real clients send."""
    usual = {found.field: found.usual for found in unusual_in(request, version) if found in avoided} if avoided else {}
    return mapped(request, lambda _, field, value: usual.get(role(field), value)) if usual else request


def is_current(key: ApiKey, version: int, offered: Sequence[int]) -> bool:
    """Return whether a version is at least the one that Java's client or librdkafka would choose."""
    return version >= min(client.version(key, offered) for client in (JAVA, LIBRDKAFKA))
