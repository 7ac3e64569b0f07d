"""Makes a request of an API and version: each field gets a value that fits its name, or at times a wrong one."""

from collections.abc import Callable, Collection, Mapping, Sequence
from random import Random
from typing import ClassVar, Final, cast

from pykraft.conformance.endpoint.generator import batches
from pykraft.conformance.endpoint.messages import (
    KEYS,
    TOPIC_RESOURCE,
    UNKNOWN_TOPIC_ID,
    ApiMessage,
    ApiStruct,
    FieldValue,
    FieldValues,
    fields_of,
)
from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.layout import Field
from pykraft.protocol.uuids import ZERO_UUID

K = ApiKey
TIMEOUT_MS: Final = 120_000
"""The timeout of sessions, rebalances and transactions: long enough never to expire during a request sequence."""
TOPICS: Final[Mapping[str, Sequence[Mapping[str, str]]]] = {
    "plain": [{}],
    "strict": [
        {
            "cleanup.policy": policy,
            "max.message.bytes": "4000",
            "message.timestamp.before.max.ms": "500000000",
            "message.timestamp.after.max.ms": "60000",
        }
        for policy in ("compact", "compact,delete")
    ],
    "stamped": [{"message.timestamp.type": "LogAppendTime", "compression.type": each} for each in ("producer", "gzip")],
    "packed": [{"compression.type": each} for each in ("uncompressed", "gzip", "snappy", "lz4", "zstd")],
}
"""Maps each generated topic to the alternative configs that it may be created with.

Only in `plain` are batches sure to keep their size: the other topics may compact or recompress them.
"""
CONFIGS: Final = (("delete.retention.ms", "5"), ("cleanup.policy", "compact"), ("max.message.bytes", "4000"))
WRONG_CONFIGS: Final = (("delete.retention.ms", "soon"), ("unknown", "1"), ("cleanup.policy", "shred"))
ZSTD_SINCE: Final = 7
_OF_SPARE_TOPICS: Final = (K.CREATE_TOPICS, K.DELETE_TOPICS, K.CREATE_PARTITIONS)
_SUBSCRIPTION: Final = "0000 00000001 {size:04x} {topic} ffffffff"


class RequestBuilder:
    """Builds random requests. Its owner keeps `topic_ids`, `ends`, `producers` and `sequences` up to date.

    A field gets its value from `value_in_api`, else from `value_in_any_api`, else from `values` or by its type. The two
    methods return `...` for a field that they leave to the next rule.
    """

    mistakes_max: ClassVar[float] = 1
    """The maximum number of invalid values in a request. With more than one, the expected error is ambiguous."""
    timeout_ms: ClassVar[int] = TIMEOUT_MS
    values: ClassVar[Mapping[str, tuple[FieldValue, ...]]] = {
        "acks": ([-1, -1, -1, -1, 1, 1, 0], 2),
        "timeout_ms": ([60_000],),
        "max_wait_ms": ([0],),
        "min_bytes": ([0, 1],),
        "isolation_level": ([0, 1],),
        "current_leader_epoch": ([-1, 0], 1),
        "leader_epoch": ([0], 1),
        "replica_id": ([-1],),
        "transactional_id": ([None],),
        "transaction_timeout_ms": ([60_000],),
        "enable2_pc": ([False],),
        "keep_prepared_txn": ([False],),
        "allow_auto_topic_creation": ([False],),
        "session_timeout_ms": ([TIMEOUT_MS], 1, 10**8),
        "rebalance_timeout_ms": ([TIMEOUT_MS],),
        "protocol_type": (["consumer"],),
        "protocol_name": (["range"], "other"),
        "committed_offset": ([0, 1, 17],),
        "committed_leader_epoch": ([-1, 0],),
        "committed_metadata": (["", "note", None], "x" * 5000),
        "states_filter": ([[], [], ["Stable"], ["Empty", "PreparingRebalance"]],),
        "types_filter": ([[], ["classic"], ["consumer"]],),
        "num_partitions": ([1, 2], 0),
        "replication_factor": ([1], 0),
        "count": ([3, 4, 5], 1),
        "resource_type": ([TOPIC_RESOURCE],),
        "configuration_keys": ([[name for name, _ in CONFIGS], None],),
        "config_operation": ([0, 0, 1],),
        "response_partition_limit": ([2000, 2000, 1, 2, 4],),
    }
    """For each field name: a list of valid values, followed by any invalid values."""

    def __init__(self, rng: Random, prefix: str, now_ms: int, topics: Sequence[str]) -> None:
        self.rng, self.prefix, self.now_ms, self.topics = rng, prefix, now_ms, topics
        self.topic_ids: dict[str, bytes] = {}
        self.ends: dict[tuple[str, int], int] = {}
        self.producers: list[int] = []
        self.sequences: dict[tuple[str, int, int], tuple[int, int, int]] = {}
        """The epoch, the last batch's base sequence and the next sequence, by topic, partition and producer id."""
        self.groups = [f"{prefix}group-{each}" for each in (0, 0, 0, 1)]
        self.notes: list[str] = []
        self.mistakes = 0
        self.is_before_3_8 = False
        self.current: FieldValues = {}
        self.chosen_topic, self.chosen_partition, self.chosen_value = "", 0, ""

    def vary[T](self, usual: Sequence[T], *rare: T, rate: float = 0.1) -> T:
        """Return one of the `usual` values, or at times one of the `rare` ones."""
        return self.rng.choice(rare if rare and self.rng.random() < rate else usual)

    def pick[T](self, usual: Sequence[T], *wrong: T, rate: float = 0.1) -> T:
        """Choose a random `usual` value, or occasionally a `wrong` one, up to `mistakes_max` times in a request."""
        value = self.vary(usual, *(wrong if self.mistakes < self.mistakes_max else ()), rate=rate)
        self.mistakes += value not in usual
        return value

    def topic(self, *, spare: bool = False) -> str:
        names = ["spare", "other"] if spare else [*self.topics, "plain"]
        if self.key is K.METADATA and self.version < 4:  # These versions may create a topic.
            return f"{self.prefix}plain"
        return f"{self.prefix}{self.pick(names, 'no name!' if self.key is K.CREATE_TOPICS else 'absent')}"

    def group(self) -> str:
        return self.pick(self.groups, self.prefix + "absent", rate=0.06)

    def build(self, key: ApiKey, version: int, /, **given: object) -> ApiMessage:
        """Build a random request. `given` sets fields by name, at any nesting depth."""
        self.key, self.version, self.notes, self.current = key, version, [], {}
        self.is_limited = key is K.FETCH and self.rng.random() < 0.4
        """Whether the request is a Fetch with small limits."""
        return cast("ApiMessage", self.struct(request_class(key), given))

    def struct(self, cls: type, given: Mapping[str, object]) -> ApiStruct:
        fields, values = fields_of(cls, self.version), {}
        if self.is_topic(cls, {each.attr for each in fields}):
            self.chosen_topic = self.choose_topic()
        for field in fields:
            value = given[field.attr] if field.attr in given else self._field(cls, field, given)
            if value is not NotImplemented and (value is not None or self.version in field.nullable):
                values[field.attr] = self.current[field.attr] = value
        return cast("ApiStruct", cls(**values))

    def is_topic(self, cls: type, names: Collection[str]) -> bool:
        has_name = any(each in names for each in ("name", "topic", "topic_id", "topic_name"))
        return has_name and not cls.__name__.endswith(("Config", "Protocol"))

    def choose_topic(self) -> str:
        return self.prefix + "plain" if self.is_limited else self.topic(spare=self.key in _OF_SPARE_TOPICS)

    def _field(self, cls: type, field: Field, given: Mapping[str, object]) -> object:
        for rule in self.value_in_api, self.value_in_any_api:
            if (value := rule(cls, field.attr)) is not ...:
                return value
        if field.attr in self.values:
            return self.pick(*self.values[field.attr])
        if field.struct is not None and field.is_array:
            return self.entries(field, given)
        return self.rng.random() < 0.3 if field.kind == "bool" else NotImplemented

    def entries(self, field: Field, given: Mapping[str, object]) -> list[ApiStruct] | None:
        """Generate the structs of an array field: only one for a Fetch with small limits or a Produce with acks=0."""
        assert field.struct is not None
        is_single = self.is_limited or self.current.get("acks") == 0
        return distinct([self.struct(field.struct, given) for _ in range(1 if is_single else self.size())])

    def size(self) -> int:
        return self.rng.choice([1, 1, 1, 2])

    def several[T](self, draw: Callable[[], T]) -> list[T]:
        return list(dict.fromkeys(draw() for _ in range(self.size())))

    # -- the values of single fields -----------------------------------------------------------------------------

    def value_in_api(self, cls: type, name: str) -> object:
        """Return a value for a field that is specific to the current API, or `...` if there is no rule for it."""
        match self.key, name:
            case K.PRODUCE, "records":
                return self._records()
            case K.FETCH, "fetch_offset":
                return self.offset()
            case K.FETCH, "partition_max_bytes":
                return self.vary([1 << 20, 1, 100, 300]) if self.is_limited else 1 << 20
            case K.FETCH, "max_bytes":
                return self.vary([1 << 24, 1 << 24, 150]) if self.is_limited else 1 << 24
            case (K.FETCH, "forgotten_topics_data") | (K.CREATE_TOPICS, "assignments"):
                return []
            case K.DELETE_RECORDS, "offset":
                return self.vary([self.offset()], -1)
            case K.LIST_OFFSETS, "timestamp":
                return self._timestamp()
            case (
                (K.DESCRIBE_GROUPS, "groups")
                | (K.DELETE_GROUPS, "groups_names")
                | (K.FIND_COORDINATOR, "coordinator_keys")
            ):
                return self.several(self.group)
            case K.FIND_COORDINATOR, "key":
                return self.group()
            case K.OFFSET_COMMIT, "committed_metadata" if self.is_before_3_8:
                # Before 3.7.1, Kafka leaves a commit pending that it has rejected for its size. The reference does not.
                return self.vary(self.values[name][0])
            case (K.OFFSET_FETCH, "member_id") | (K.CREATE_PARTITIONS, "assignments"):
                return None
            case K.OFFSET_FETCH, "topics" if self.version >= 2 and self.rng.random() < 0.3:
                return None
            case K.DELETE_TOPICS, "name":
                return self.vary([self.chosen_topic, None])
            case K.DELETE_TOPICS, "topic_names":
                return self.several(lambda: self.topic(spare=True))
        return ...

    def value_in_any_api(self, cls: type, name: str) -> object:
        """Return a value for a field that means the same in many APIs, or `...` if there is no rule for it."""
        match name:
            case "name" if cls.__name__.endswith("Config"):
                key, self.chosen_value = self.pick(CONFIGS, *WRONG_CONFIGS, rate=0.15)
                return key
            case "value":
                return self.chosen_value
            case "name" | "topic" | "topic_name":
                return self.chosen_topic
            case "topic_id":
                is_named = self.key is K.METADATA or (self.key is K.DELETE_TOPICS and self.current["name"])
                return ZERO_UUID if is_named else self.topic_ids.get(self.chosen_topic, UNKNOWN_TOPIC_ID)
            case "partition" | "partition_index" | "index":
                self.chosen_partition = self.partition()
                return self.chosen_partition
            case "partition_indexes":
                return self.several(self.partition)
            case "group_id":
                return self.group()
            case "resource_name":
                return self.topic(spare=self.rng.random() < 0.3)
        return ...

    def partition(self) -> int:
        return self.pick([0, 0, 0, 1], 99, rate=0.05)

    # -- records -------------------------------------------------------------------------------------------------

    def _records(self) -> bytes:
        producer: Sequence[int] = batches.NO_PRODUCER
        if self.current["acks"] == 0:  # No response would tell which mistake the broker has missed.
            self.mistakes += 1
        elif self.producers and self.rng.random() < 0.4:
            producer_id = self.rng.choice(self.producers)
            known = self.sequences.get((self.chosen_topic, self.chosen_partition, producer_id))
            producer = (producer_id, *self.sequence(producer_id, known))
        return self.batch(producer)

    def sequence(self, producer_id: int, known: tuple[int, int, int] | None) -> tuple[int, int]:
        """Return the epoch and the sequence number of an idempotent producer's next batch."""
        latest = max((each[0] for key, each in self.sequences.items() if key[2] == producer_id), default=0)
        if known is None or known[0] < latest:
            return latest, 0
        epoch, last, following = known
        wrong = (epoch, following + 1), (epoch + 1, 0), (epoch, following + 9), (max(0, epoch - 1), 0), (epoch, last)
        return self.pick([(epoch, following)], *wrong, rate=0.5)

    def batch(self, producer: Sequence[int]) -> bytes:
        is_strict = self.chosen_topic.endswith("strict")
        flaw = self.pick([None], *batches.FLAWS, rate=0.5) if is_strict else self.vary([None], "no key", "large")
        codecs = ["none", "none", *(each for each in batches.CODECS if each != "zstd" or self.version >= ZSTD_SINCE)]
        attributes, compress = batches.CODECS[self.pick(codecs, "zstd", rate=0.05)]
        records, time_ms, largest_ms = batches.content(self.rng, self.now_ms, self.rng.choice([1, 2, 3, 5]), flaw)
        body = compress(b"".join(records))
        return batches.batch_of(
            body, len(records), time_ms, attributes=attributes, producer=producer, largest_ms=largest_ms
        )

    def offset(self) -> int:
        end = self.ends.get((self.chosen_topic, self.chosen_partition), 0)
        return self.pick([0, end, self.rng.randint(0, end), self.rng.randint(0, end)], end + 100)

    def _timestamp(self) -> int:
        """Choose a timestamp for ListOffsets.

        MAX_TIMESTAMP (-3) is left out before v7, for the topic with LogAppendTime, and before Kafka 3.8, which may
        return the last record of a compressed batch for it.
        """
        has_largest = self.version >= 7 and not self.is_before_3_8 and not self.chosen_topic.endswith("stamped")
        special = [-1, -2, -3] if has_largest else [-1, -2]
        return self.vary([*special, 0, self.now_ms + self.rng.randrange(1400), self.now_ms + 10**8])

    # -- groups --------------------------------------------------------------------------------------------------

    def protocols(self) -> list[FieldValues]:
        topic = (self.prefix + self.rng.choice(["plain", "plain", "strict"])).encode()
        metadata = bytes.fromhex(_SUBSCRIPTION.format(size=len(topic), topic=topic.hex()))
        names = self.pick([["range"], ["range", "sticky"]], ["other"], [])
        return [{"name": each, "metadata": metadata} for each in names]


def distinct(entries: Sequence[ApiStruct]) -> list[ApiStruct]:
    """Remove duplicates from a list of structs. Of entries with equal identifying fields (KEYS), the last is kept."""
    return list({tuple(getattr(each, name, None) for name in KEYS): each for each in entries}.values())
