"""Makes a request of an API and version: each field gets a value that fits its name, or at times a wrong one."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from random import Random
from typing import Any, ClassVar, Final

from pykraft.conformance.endpoint.generator import batches
from pykraft.conformance.endpoint.messages import KEYS, TOPIC_RESOURCE, UNKNOWN_TOPIC_ID, fields_of
from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.layout import Field
from pykraft.protocol.uuids import ZERO_UUID

K = ApiKey
TIMEOUT_MS: Final = 120_000
"""The timeout of sessions, rebalances and transactions. None ends during an episode."""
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
"""The topics of an episode, and the configs that each may get. Only in `plain` do batches keep their size."""
CONFIGS: Final = (("delete.retention.ms", "5"), ("cleanup.policy", "compact"), ("max.message.bytes", "4000"))
WRONG_CONFIGS: Final = (("delete.retention.ms", "soon"), ("unknown", "1"), ("cleanup.policy", "shred"))
ZSTD_SINCE: Final = 7
_OF_SPARE_TOPICS: Final = (K.CREATE_TOPICS, K.DELETE_TOPICS, K.CREATE_PARTITIONS)
_SUBSCRIPTION: Final = "0000 00000001 {size:04x} {topic} ffffffff"


class Requests:
    """Makes the requests of one episode, which keeps `topic_ids`, `ends`, `producers` and `sequences` up to date.

    The method `API__FIELD` or `any__FIELD` chooses the value of a field; `...` leaves it to the general rules.
    """

    mistakes_max: ClassVar[float] = 1
    """With two mistakes in a request, either error would be right."""
    timeout_ms: ClassVar[int] = TIMEOUT_MS
    values: ClassVar[Mapping[str, tuple[Any, ...]]] = {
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
    """The usual values of a field, and then the wrong ones."""

    def __init__(self, rng: Random, prefix: str, now_ms: int, topics: Sequence[str]) -> None:
        self.rng, self.prefix, self.now_ms, self.topics = rng, prefix, now_ms, topics
        self.topic_ids: dict[str, bytes] = {}
        self.ends: dict[tuple[str, int], int] = {}
        self.producers: list[int] = []
        self.sequences: dict[tuple[str, int, int], tuple[int, int, int]] = {}
        """The epoch, and the last and the next sequence number, by topic, partition and producer id."""
        self.groups = [f"{prefix}group-{each}" for each in (0, 0, 0, 1)]
        self.notes: list[str] = []
        self.mistakes = 0
        self.is_before_3_8 = False
        self.current: dict[str, Any] = {}
        self.chosen_topic, self.chosen_partition, self.chosen_value = "", 0, ""

    def vary(self, usual: Sequence[Any], *rare: Any, rate: float = 0.1) -> Any:
        """Return one of the `usual` values, or at times one of the `rare` ones."""
        return self.rng.choice(rare if rare and self.rng.random() < rate else usual)

    def pick(self, usual: Sequence[Any], *wrong: Any, rate: float = 0.1) -> Any:
        """Return one of the `usual` values, or at times one of the `wrong` ones if the request may have a mistake."""
        value = self.vary(usual, *(wrong if self.mistakes < self.mistakes_max else ()), rate=rate)
        self.mistakes += value not in usual
        return value

    def topic(self, *, spare: bool = False) -> str:
        names = ["spare", "other"] if spare else [*self.topics, "plain"]
        if self.key is K.METADATA and self.version < 4:  # These versions may create a topic.
            return f"{self.prefix}plain"
        return f"{self.prefix}{self.pick(names, 'no name!' if self.key is K.CREATE_TOPICS else 'absent')}"

    def group(self) -> str:
        return str(self.pick(self.groups, self.prefix + "absent", rate=0.06))

    def make(self, key: ApiKey, version: int, /, **given: Any) -> Any:
        """Return a request; `given` has values for fields of these names, wherever they are."""
        self.key, self.version, self.notes, self.current = key, version, [], {}
        self.is_limited = key is K.FETCH and self.rng.random() < 0.4
        """Whether the request is a Fetch with small limits."""
        return self.struct(request_class(key), given)

    def struct(self, cls: Any, given: Mapping[str, Any]) -> Any:
        fields, values = fields_of(cls, self.version), {}
        if self.is_topic(cls, {each.attr for each in fields}):
            self.chosen_topic = self.choose_topic()
        for field in fields:
            value = given[field.attr] if field.attr in given else self._field(cls, field, given)
            if value is not NotImplemented and (value is not None or self.version in field.nullable):
                values[field.attr] = self.current[field.attr] = value
        return cls(**values)

    def is_topic(self, cls: type, names: Collection[str]) -> bool:
        has_name = any(each in names for each in ("name", "topic", "topic_id", "topic_name"))
        return has_name and not cls.__name__.endswith(("Config", "Protocol"))

    def choose_topic(self) -> str:
        return self.prefix + "plain" if self.is_limited else self.topic(spare=self.key in _OF_SPARE_TOPICS)

    def _field(self, cls: type, field: Field, given: Mapping[str, Any]) -> Any:
        for name in (f"{self.key.name.lower()}__{field.attr}", f"any__{field.attr}"):
            if (method := getattr(self, name, None)) is not None and (value := method(cls)) is not ...:
                return value
        if field.attr in self.values:
            return self.pick(*self.values[field.attr])
        if field.struct is not None and field.is_array:
            return self.entries(field, given)
        return self.rng.random() < 0.3 if field.kind == "bool" else NotImplemented

    def entries(self, field: Field, given: Mapping[str, Any]) -> list[Any] | None:
        """Return a list of structs. A Fetch with limits has one partition, and so has a Produce without a response."""
        is_single = self.is_limited or self.current.get("acks") == 0
        return distinct([self.struct(field.struct, given) for _ in range(1 if is_single else self.size())])

    def size(self) -> int:
        return self.rng.choice([1, 1, 1, 2])

    def several(self, make: Callable[[], Any]) -> list[Any]:
        return list(dict.fromkeys(make() for _ in range(self.size())))

    # -- fields of many APIs -------------------------------------------------------------------------------------

    def any__name(self, cls: type) -> Any:
        if not cls.__name__.endswith("Config"):
            return self.chosen_topic
        name, self.chosen_value = self.pick(CONFIGS, *WRONG_CONFIGS, rate=0.15)
        return name

    def any__value(self, _: type) -> Any:
        return self.chosen_value

    def any__topic(self, _: type) -> Any:
        return self.chosen_topic

    any__topic_name = any__topic

    def any__topic_id(self, _: type) -> Any:
        is_named = self.key is K.METADATA or (self.key is K.DELETE_TOPICS and self.current["name"])
        return ZERO_UUID if is_named else self.topic_ids.get(self.chosen_topic, UNKNOWN_TOPIC_ID)

    def partition(self) -> int:
        return int(self.pick([0, 0, 0, 1], 99, rate=0.05))

    def any__partition(self, _: type) -> Any:
        self.chosen_partition = self.partition()
        return self.chosen_partition

    any__partition_index = any__index = any__partition

    def any__partition_indexes(self, _: type) -> Any:
        return self.several(self.partition)

    def any__group_id(self, _: type) -> Any:
        return self.group()

    def any__resource_name(self, _: type) -> Any:
        return self.topic(spare=self.rng.random() < 0.3)

    # -- records -------------------------------------------------------------------------------------------------

    def produce__records(self, _: type) -> Any:
        producer: Sequence[int] = batches.NO_PRODUCER
        if self.current["acks"] == 0:  # No response would tell which mistake the broker has missed.
            self.mistakes += 1
        elif self.producers and self.rng.random() < 0.4:
            producer_id = self.rng.choice(self.producers)
            known = self.sequences.get((self.chosen_topic, self.chosen_partition, producer_id))
            producer = (producer_id, *self.sequence(producer_id, known))
        return self.batch(producer)

    def sequence(self, producer_id: int, known: tuple[int, int, int] | None) -> Any:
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
        return int(self.pick([0, end, self.rng.randint(0, end), self.rng.randint(0, end)], end + 100))

    def fetch__fetch_offset(self, _: type) -> Any:
        return self.offset()

    def delete_records__offset(self, _: type) -> Any:
        return self.vary([self.offset()], -1)

    def fetch__partition_max_bytes(self, _: type) -> Any:
        return self.vary([1 << 20, 1, 100, 300]) if self.is_limited else 1 << 20

    def fetch__max_bytes(self, _: type) -> Any:
        return self.vary([1 << 24, 1 << 24, 150]) if self.is_limited else 1 << 24

    def fetch__forgotten_topics_data(self, _: type) -> Any:
        return []

    def list_offsets__timestamp(self, _: type) -> Any:
        """For the largest timestamp, older releases name the last record of a compressed batch."""
        has_largest = self.version >= 7 and not self.is_before_3_8 and not self.chosen_topic.endswith("stamped")
        special = [-1, -2, -3] if has_largest else [-1, -2]
        return self.vary([*special, 0, self.now_ms + self.rng.randrange(1400), self.now_ms + 10**8])

    # -- groups --------------------------------------------------------------------------------------------------

    def protocols(self) -> list[dict[str, Any]]:
        topic = (self.prefix + self.rng.choice(["plain", "plain", "strict"])).encode()
        metadata = bytes.fromhex(_SUBSCRIPTION.format(size=len(topic), topic=topic.hex()))
        names = self.pick([["range"], ["range", "sticky"]], ["other"], [])
        return [{"name": each, "metadata": metadata} for each in names]

    def describe_groups__groups(self, _: type) -> Any:
        return self.several(self.group)

    delete_groups__groups_names = find_coordinator__coordinator_keys = describe_groups__groups
    find_coordinator__key = any__group_id

    def offset_commit__committed_metadata(self, _: type) -> Any:
        """Before 3.7.1, Kafka leaves a commit pending that it has rejected for its size. The reference does not."""
        return self.vary(self.values["committed_metadata"][0]) if self.is_before_3_8 else ...

    def offset_fetch__member_id(self, _: type) -> Any:
        return None

    def offset_fetch__topics(self, _: type) -> Any:
        return None if self.version >= 2 and self.rng.random() < 0.3 else ...

    # -- topics --------------------------------------------------------------------------------------------------

    def create_topics__assignments(self, _: type) -> Any:
        return []

    def create_partitions__assignments(self, _: type) -> Any:
        return None

    def delete_topics__name(self, _: type) -> Any:
        return self.vary([self.chosen_topic, None])

    def delete_topics__topic_names(self, _: type) -> Any:
        return self.several(lambda: self.topic(spare=True))


def distinct(entries: Sequence[Any]) -> list[Any]:
    """Return the entries of a list without those that name the same thing as a later one."""
    return list({tuple(getattr(each, name, None) for name in KEYS): each for each in entries}.values())
