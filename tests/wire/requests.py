"""Makes a request of any API and version: each field gets a value that fits its name, or at times a wrong one.

Every request must get a response from Kafka, so some lists are never empty or never repeat an entry.
"""

from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.layout import layout
from pykraft.protocol.uuids import ZERO_UUID
from tests.wire import batches

K = ApiKey
TIMEOUT_MS = 600_000
TOPICS = {
    "plain": [{}],
    "strict": [{
        "cleanup.policy": policy, "max.message.bytes": "4000", "message.timestamp.before.max.ms": "500000000",
        "message.timestamp.after.max.ms": "60000",
    } for policy in ("compact", "compact,delete")],
    "stamped": [{"message.timestamp.type": "LogAppendTime", "compression.type": each} for each in ("producer", "gzip")],
    "packed": [{"compression.type": each} for each in ("uncompressed", "gzip", "snappy", "lz4", "zstd")],
}  # fmt: skip
"""The topics of an episode, and the configs that each may get. Only batches in `plain` have the same size at both."""
KEYS = (
    "name", "topic", "topic_name", "topic_id", "group_id", "key", "partition_index", "index", "partition",
    "partition_id", "resource_type", "resource_name", "api_key", "node_id", "broker_id", "replica_id", "member_id",
    "user", "batch_index", "producer_id",
)  # fmt: skip
"""The fields that identify an entry of a list."""
LEADERS = (1, 1, 2)
_TOPIC_CONFIGS = [
    ("delete.retention.ms", "5"), ("delete.retention.ms", "soon"), ("min.insync.replicas", "2"), ("unknown", "1"),
    ("cleanup.policy", "compact"), ("cleanup.policy", "shred"), ("max.message.bytes", "4000"), ("flush.ms", None),
]  # fmt: skip
_BROKER_CONFIGS = [
    ("log.cleaner.backoff.ms", "20000"), ("log.cleaner.backoff.ms", "soon"), ("broker.rack", "a"),
    ("compression.type", "rar"), ("log.cleaner.backoff.ms", None),
]  # fmt: skip
_CONFIG_RESOURCES = (2, 4, 8, 16)
"""The types that every release knows."""
_LOGGERS = [
    ("kafka.server.KafkaApis", "WARN"), ("kafka.server.KafkaApis", "LOUD"), ("kafka.server.KafkaApis", "warn"),
    ("kafka.server.KafkaApis", None), ("unknown", "INFO"), ("root", "INFO"),
]  # fmt: skip
_SUBSCRIPTION = "0000 00000001 {size:04x} {topic} ffffffff"


class Requests:
    """Makes the requests of one episode, which keeps `topic_ids`, `ends` and `sequences` up to date."""

    def __init__(self, rng, prefix, now_ms):
        self.rng, self.prefix, self.now_ms = rng, prefix, now_ms
        self.topic_ids, self.ends, self.sequences = {}, {}, {}
        self.groups = [f"{prefix}group-{each}" for each in range(4)]
        self.notes = []
        self.sessions = {}
        """The open fetch sessions by id: the next epoch, whether it has topic ids, and whether only `plain`."""

    def pick(self, usual, *wrong, rate=0.1):
        """Return one of the `usual` values, or at times one of the `wrong` ones."""
        return self.rng.choice(wrong if wrong and self.rng.random() < rate else usual)

    def topic(self, *, spare=False):
        names = ["spare", "other"] if spare else [*TOPICS, "plain"]
        return self.pick([self.prefix + each for each in names], self.prefix + "spare", "absent", "no name!", "")

    def group(self):
        return self.pick(self.groups, "", self.prefix + "absent", rate=0.06)

    def make(self, key, version, /, **given):
        """Return a request; `given` has values for fields of these names, wherever they are."""
        self.key, self.version, self.notes = key, version, []
        self._current, self._is_plain = {}, self.rng.random() < 0.5
        if key is K.FETCH:
            self._choose_session()
        request = self._struct(request_class(key), given)
        if key is K.ALTER_USER_SCRAM_CREDENTIALS:  # Kafka loses one that is set while its mechanism's last one goes.
            deleted = {each.mechanism for each in request.deletions}
            request.upsertions = [each for each in request.upsertions if each.mechanism not in deleted]
        return request

    def fetched(self, request, session_id):
        """Keep track of the session that a Fetch has opened, continued or closed."""
        self.sessions.pop(request.session_id, None)
        if session_id:
            self.sessions[session_id] = request.session_epoch + 1, self.version >= 13, self._is_plain

    def _struct(self, cls, given):
        fields = [each for each in layout(cls) if self.version in each.versions]
        names, values = {each.attr for each in fields}, {}
        if self._is_topic(cls, names):
            self._choose_topic()
        for field in fields:
            value = given[field.attr] if field.attr in given else self._field(cls, field, given)
            if value is not NotImplemented and (value is not None or self.version in field.nullable):
                values[field.attr] = self._current[field.attr] = value
        return cls(**values)

    def _is_topic(self, cls, names):
        if cls.__name__.endswith(("Config", "Protocol")) or "SCRAM" in self.key.name:
            return False
        return bool(names & {"name", "topic", "topic_id", "topic_name"})

    def _choose_topic(self):
        name = self.topic(spare=self.key in (K.CREATE_TOPICS, K.DELETE_TOPICS, K.CREATE_PARTITIONS))
        if self.key is K.FETCH and self._is_plain:
            name = self.prefix + "plain"
        elif self.key is K.DESCRIBE_QUORUM:
            name = self.pick(["__cluster_metadata"], name)
        elif self.key in (K.PRODUCE, K.DELETE_RECORDS, K.METADATA):
            name = self.pick([name], "__consumer_offsets", rate=0.02)
        self._topic = name

    def _field(self, cls, field, given):
        for name in (f"_{self.key.name.lower()}__{field.attr}", f"_any__{field.attr}"):
            if (method := getattr(self, name, None)) is not None and (value := method(cls)) is not ...:
                return value
        if field.attr in _VALUES:
            return self.pick(*_VALUES[field.attr])
        if field.struct is not None and field.is_array:
            size = self.pick([1, 1, 1, 2, 3], 0, None, rate=0.08)
            if self.key is K.OFFSET_FETCH and field.attr == "groups":
                size = size or 1
            entries = [self._struct(field.struct, given) for _ in range(size or 0)]
            distinct = {tuple(getattr(each, name, None) for name in KEYS): each for each in entries}
            if self.key is K.ALTER_CONFIGS and field.attr == "resources":
                kinds = [each.resource_type if each.resource_type in _CONFIG_RESOURCES else 0 for each in entries]
                distinct = {(kind, each.resource_name): each for kind, each in zip(kinds, entries, strict=True)}
            may_repeat = self.key is not K.ALTER_CONFIGS and self.rng.random() < 0.15
            return None if size is None else entries if may_repeat else list(distinct.values())
        return self.rng.random() < 0.3 if field.kind == "bool" else NotImplemented

    def _several(self, make):
        return [make() for _ in range(self.pick([1, 1, 2, 3], 0))]

    # -- fields of many APIs; `...` leaves a field to the general rules ------------------------------------------

    def _any__name(self, cls):
        if cls.__name__.endswith("Config"):
            configs = {4: _BROKER_CONFIGS, 8: _LOGGERS}.get(self._current.get("resource_type"), _TOPIC_CONFIGS)
            name, self._value = self.rng.choice(configs)
            return name
        return self.pick(["alice", "bob"], "") if "SCRAM" in self.key.name else self._topic

    def _any__value(self, cls):
        return self._value if cls.__name__.endswith("Config") else self.pick([1e9, 2e9], -1.0, 0.5)

    def _any__topic(self, _):
        return self._topic

    _any__topic_name = _any__topic

    def _any__topic_id(self, _):
        known = self.topic_ids.get(self._topic, b"\7" * 16)
        return self.pick([ZERO_UUID, known]) if self.key in (K.METADATA, K.DELETE_TOPICS) else known

    def _any__partition(self, _):
        self._partition = self.pick([0, 0, 1], 2, 2, 3, -1)
        return self._partition

    _any__partition_index = _any__index = _any__partition

    def _any__partition_indexes(self, cls):
        return self._several(lambda: self._any__partition(cls))

    def _any__partitions(self, cls):
        is_of_numbers = next(each for each in layout(cls) if each.attr == "partitions").struct is None
        return self._any__partition_indexes(cls) if is_of_numbers else ...

    def _any__group_id(self, _):
        return self.group()

    def _any__resource_type(self, _):
        return self.pick([2, 3], 1, 0) if "ACL" in self.key.name else self.pick([2, 2, 2, 2, 4, 8], 0, 3, 16, 32)

    def _any__resource_name(self, _):
        kind = self._current["resource_type"]
        if "ACL" in self.key.name:
            return self.pick([self.prefix + ("packed" if kind == 2 else "group-3")], "")
        if kind == 2:
            return self.topic(spare=self.key is not K.DESCRIBE_CONFIGS)
        return self.pick(["1", ""], "2", "x", rate=0.2) if kind in (4, 8) else self.pick([self.prefix + "named"], "")

    def _any__resource_name_filter(self, _):
        return self.pick([None, self.prefix + "packed", self.prefix + "group-3"])

    def _offset(self):
        end = self.ends.get((self._topic, self._partition), 0)
        return self.pick([0, end, self.rng.randint(0, end)], -1, end + 1, -5)

    # -- records -------------------------------------------------------------------------------------------------

    def _produce__records(self, _):
        producer = (-1, -1, -1)
        if self.rng.random() < 0.4:
            producer_id = self.rng.randrange(2)
            epoch, last, following = self.sequences.get((self._topic, self._partition, producer_id), (0, 0, 0))
            wrong = (epoch, last), (epoch, following + 1), (epoch + 1, 0), (epoch + 1, 3), (epoch - 1, 0), (epoch, -1)
            producer = (producer_id, *self.pick([(epoch, following)], *wrong, rate=0.3))
        data, note = batches.generate(self.rng, self.now_ms, producer)
        self.notes.append(note)
        return data

    def _fetch__fetch_offset(self, _):
        return self._offset()

    def _delete_records__offset(self, _):
        return self.pick([min(self._offset(), 3)], -1, 10**6)

    def _fetch__partition_max_bytes(self, _):
        return self.pick([1 << 20, 0, 1, 100, 300, 1000], -1) if self._topic.endswith("plain") else 1 << 20

    def _fetch__max_bytes(self, _):
        return self.pick([1 << 24, 0, 150, 2000]) if self._is_plain else 1 << 24

    def _choose_session(self):
        self._session = self.pick([(0, -1), (0, 0)], (0, 5), (77, 1), (77, -1), rate=0.05)
        fitting = [key for key, (_, has_ids, _) in self.sessions.items() if has_ids == (self.version >= 13)]
        if fitting and self.rng.random() < 0.7:
            session_id = self.pick(fitting[-2:], *self.sessions, rate=0.05)
            epoch, _, self._is_plain = self.sessions[session_id]
            self._session = session_id, self.pick([epoch], epoch + 1, epoch - 1, 0, -1)

    def _fetch__session_id(self, _):
        return self._session[0]

    def _fetch__session_epoch(self, _):
        return self._session[1]

    def _fetch__forgotten_topics_data(self, _):
        return ... if self.rng.random() < 0.2 else []

    def _fetch__topics(self, _):
        return [] if self._current.get("session_epoch", 0) > 0 and self.rng.random() < 0.3 else ...

    def _list_offsets__timestamp(self, _):
        special = [-1, -2] if self._topic.endswith("stamped") else [-1, -2, -3]
        return self.pick([*special, 0, self.now_ms + self.rng.randrange(1400), self.now_ms + 10**8], -4, -5, -6, -9)

    # -- groups --------------------------------------------------------------------------------------------------

    def protocols(self):
        topic = (self.prefix + self.rng.choice(["plain", "plain", "strict"])).encode()
        metadata = bytes.fromhex(_SUBSCRIPTION.format(size=len(topic), topic=topic.hex()))
        names = self.pick([["range"], ["range", "sticky"]], ["other"], [])
        return [{"name": each, "metadata": metadata} for each in names]

    def _describe_groups__groups(self, _):
        return self._several(self.group)

    _delete_groups__groups_names = _find_coordinator__coordinator_keys = _describe_groups__groups

    def _find_coordinator__key(self, _):
        return self.group()

    def _offset_fetch__member_id(self, _):
        return None

    # -- administration ------------------------------------------------------------------------------------------

    def _create_topics__num_partitions(self, _):
        return self.pick([-1], 0, 1)

    def _create_topics__assignments(self, cls):
        """Without assignments the controller would place the replicas at random."""
        assignment = next(each for each in layout(cls) if each.attr == "assignments").struct
        return [assignment(0, self.pick([[1]], [9], [1, 1], []))]

    def _create_partitions__assignments(self, cls):
        assignment = next(each for each in layout(cls) if each.attr == "assignments").struct
        return [assignment(self.pick([[1]], [9], []))]

    def _delete_topics__name(self, _):
        return self.pick([self._topic, None])

    def _delete_topics__topic_names(self, _):
        return self._several(lambda: self.topic(spare=True))

    def _describe_topic_partitions__cursor(self, cls):
        cursor = next(each for each in layout(cls) if each.attr == "cursor").struct
        return self.pick([None, cursor(self._current.get("name", "a"), self.pick([0, 1, 2], -1, 7))])

    def _alter_partition_reassignments__replicas(self, _):
        """Never other brokers: Kafka's broker 2 does not replicate."""
        return self.pick([None, [9], [], [1, 1]])

    def _alter_client_quotas__key(self, _):
        return self.pick(["producer_byte_rate", "consumer_byte_rate"], "unknown")

    def _alter_user_scram_credentials__salt(self, _):
        return b"salt"

    def _alter_user_scram_credentials__salted_password(self, _):
        return bytes(32)

    def _sasl_handshake__mechanism(self, _):
        return self.pick(["PLAIN", "SCRAM-SHA-256"], "")

    def _sasl_authenticate__auth_bytes(self, _):
        return self.pick([b"\0alice\0secret", b""])

    def _update_features__validate_only(self, _):
        return True

    def _api_versions__cluster_id(self, _):
        return None

    _api_versions__node_id = lambda *_: -1  # noqa: E731


_VALUES = {
    "acks": ([-1, -1, 1], 0, 0, 2),
    "timeout_ms": ([60_000],),
    "max_wait_ms": ([0],),
    "min_bytes": ([0, 1],),
    "isolation_level": ([0, 1],),
    "current_leader_epoch": ([-1, 0], 1, -2),
    "last_fetched_epoch": ([-1], 0, 1),
    "leader_epoch": ([0], -1, 1),
    "max_num_offsets": ([1],),
    "replica_id": ([-1],),
    "transactional_id": ([None],),
    "transaction_timeout_ms": ([60_000], -1),
    "producer_id": ([-1], 5),
    "producer_epoch": ([-1], 0),
    "enable2_pc": ([False],),
    "keep_prepared_txn": ([False],),
    "key_type": ([0], 9),
    "session_timeout_ms": ([TIMEOUT_MS], 1, 10**8),
    "rebalance_timeout_ms": ([TIMEOUT_MS],),
    "protocol_type": (["consumer"], "connect", "", None),
    "protocol_name": (["range"], "other", None),
    "committed_offset": ([0, 1, 17], -1, -7),
    "committed_leader_epoch": ([-1, 0], 9),
    "committed_metadata": (["", "note", None], "x" * 5000),
    "states_filter": ([[], [], ["Stable"], ["empty", "PreparingRebalance"]], ["unknown"], [" Stable"]),
    "types_filter": ([[], ["classic"], ["Classic", "consumer"]], ["unknown"], ["consumer"]),
    "client_software_name": (["wire"], "", "no name"),
    "client_software_version": (["1.0"], "", "-1"),
    "replication_factor": ([-1], 0, 1),
    "count": ([2, 3], 1, 0),
    "configuration_keys": ([["cleanup.policy", "log.cleaner.backoff.ms", "unknown"]] * 6 + [None, []],),
    "config_operation": ([0, 0, 1], 2, 3, 9),
    "resource_type_filter": ([1, 2, 3], 0),
    "pattern_type_filter": ([1, 2, 3], 0),
    "resource_pattern_type": ([3], 0, 1, 2),
    "principal": (["User:ANONYMOUS", "User:alice"], "alice"),
    "principal_filter": ([None, "User:ANONYMOUS"],),
    "host": (["*"],),
    "host_filter": ([None, "*"],),
    "operation": ([2, 3, 4, 8, 1], 0),
    "permission_type": ([3, 3, 2, 1], 0),
    "path": (["/absent", "relative", ""],),
    "election_type": ([0, 1], 5),
    "entity_type": (["user", "client-id"], "ip", "", "unknown"),
    "entity_name": (["alice", "bob"], ""),
    "match_type": ([0, 1, 2], 7),
    "match": (["alice", None],),
    "mechanism": ([1, 2], 0),
    "iterations": ([4096], 1, 10**6),
    "feature": (["unknown", ""],),
    "max_version_level": ([0, 1], -1),
    "upgrade_type": ([1, 2], 0),
    "endpoint_type": ([1], 2, 0),
    "broker_id": ([99],),
    "controller_id": ([99],),
    "voter_id": ([99],),
    "cluster_id": ([None],),
    "resource_types": ([[], [2], [16, 32], [4, 8]], [3]),
    "response_partition_limit": ([2000, 1, 2, 4], 0, -1),
    "principal_type": (["User"],),
    "principal_name": (["alice"],),
}
"""The usual values of a field, and then the wrong ones."""
