"""Extends the request generator to every API, several invalid values per request, and shared resource names.

Some lists are kept non-empty or free of duplicates, because Kafka would otherwise send no response.
"""

import math

from pykraft.conformance.endpoint.generator.requests import CONFIGS, WRONG_CONFIGS, RequestBuilder, distinct
from pykraft.conformance.endpoint.messages import UNKNOWN_TOPIC_ID
from pykraft.protocol.api import ApiKey
from pykraft.protocol.layout import layout
from pykraft.protocol.uuids import ZERO_UUID
from tests.wire import batches

K = ApiKey
TIMEOUT_MS = 600_000
LEADERS = (1, 1, 2)
_TOPIC_CONFIGS = [*CONFIGS, *WRONG_CONFIGS, ("min.insync.replicas", "2"), ("flush.ms", None)]
_BROKER_CONFIGS = [
    ("log.cleaner.backoff.ms", "20000"),
    ("log.cleaner.backoff.ms", "soon"),
    ("broker.rack", "a"),
    ("compression.type", "rar"),
    ("log.cleaner.backoff.ms", None),
]
_CONFIG_RESOURCES = (2, 4, 8, 16)
"""The config resource types that every Kafka release knows."""
_LOGGERS = [
    ("kafka.server.KafkaApis", "WARN"),
    ("kafka.server.KafkaApis", "LOUD"),
    ("kafka.server.KafkaApis", "warn"),
    ("kafka.server.KafkaApis", None),
    ("unknown", "INFO"),
    ("root", "INFO"),
]


class AnyRequests(RequestBuilder):
    mistakes_max, timeout_ms = math.inf, TIMEOUT_MS

    def __init__(self, rng, prefix, now_ms, topics):
        super().__init__(rng, prefix, now_ms, topics)
        self.values = RequestBuilder.values | _VALUES
        self.groups, self.producers = [f"{prefix}group-{each}" for each in range(4)], [0, 1]
        self.sessions = {}
        """For each open fetch session: its next epoch, whether it uses topic ids, and whether it reads only topic
        `plain`.
        """

    def topic(self, *, spare=False):
        names = ["spare", "other"] if spare else [*self.topics, "plain"]
        return self.pick([self.prefix + each for each in names], self.prefix + "spare", "absent", "no name!", "")

    def group(self):
        return self.pick(self.groups, "", self.prefix + "absent", rate=0.06)

    def build(self, key, version, /, **given):
        self.version, self._is_plain = version, self.rng.random() < 0.5
        if key is K.FETCH:
            self._choose_session()
        request = super().build(key, version, **given)
        if key is K.ALTER_USER_SCRAM_CREDENTIALS:  # Kafka loses one that is set while its mechanism's last one goes.
            deleted = {each.mechanism for each in request.deletions}
            request.upsertions = [each for each in request.upsertions if each.mechanism not in deleted]
        return request

    def fetched(self, request, session_id):
        """Keep track of the session that a Fetch has opened, continued or closed."""
        self.sessions.pop(request.session_id, None)
        if session_id:
            self.sessions[session_id] = request.session_epoch + 1, self.version >= 13, self._is_plain

    def is_topic(self, cls, names):
        return "SCRAM" not in self.key.name and super().is_topic(cls, names)

    def choose_topic(self):
        name = self.topic(spare=self.key in (K.CREATE_TOPICS, K.DELETE_TOPICS, K.CREATE_PARTITIONS))
        if self.key is K.FETCH and self._is_plain:
            name = self.prefix + "plain"
        elif self.key is K.DESCRIBE_QUORUM:
            name = self.pick(["__cluster_metadata"], name)
        elif self.key in (K.PRODUCE, K.DELETE_RECORDS, K.METADATA):
            name = self.pick([name], "__consumer_offsets", rate=0.02)
        return name

    def entries(self, field, given):
        size = self.pick([1, 1, 1, 2, 3], 0, None, rate=0.08)
        if self.key is K.OFFSET_FETCH and field.attr == "groups":
            size = size or 1
        entries = [self.struct(field.struct, given) for _ in range(size or 0)]
        if self.key is K.ALTER_CONFIGS and field.attr == "resources":
            kinds = [each.resource_type if each.resource_type in _CONFIG_RESOURCES else 0 for each in entries]
            entries = list(
                {(kind, each.resource_name): each for kind, each in zip(kinds, entries, strict=True)}.values()
            )
        may_repeat = self.key is not K.ALTER_CONFIGS and self.rng.random() < 0.15
        return None if size is None else entries if may_repeat else distinct(entries)

    def several(self, make):
        return [make() for _ in range(self.pick([1, 1, 2, 3], 0))]

    # -- fields of many APIs; `...` leaves a field to the general rules ------------------------------------------

    def value_in_api(self, cls, name):
        """Generate a value for the field `name` with the method `<api>__<name>` if it exists, or else with the base
        class.
        """
        own = getattr(self, f"{self.key.name.lower()}__{name}", None)
        return own(cls) if own else super().value_in_api(cls, name)

    def value_in_any_api(self, cls, name):
        own = getattr(self, f"any__{name}", None)
        return own(cls) if own else super().value_in_any_api(cls, name)

    def any__name(self, cls):
        if cls.__name__.endswith("Config"):
            configs = {4: _BROKER_CONFIGS, 8: _LOGGERS}.get(self.current.get("resource_type"), _TOPIC_CONFIGS)
            name, self.chosen_value = self.rng.choice(configs)
            return name
        return self.pick(["alice", "bob"], "") if "SCRAM" in self.key.name else self.chosen_topic

    def any__value(self, cls):
        return self.chosen_value if cls.__name__.endswith("Config") else self.pick([1e9, 2e9], -1.0, 0.5)

    def any__topic_id(self, _):
        known = self.topic_ids.get(self.chosen_topic, UNKNOWN_TOPIC_ID)
        return self.pick([ZERO_UUID, known]) if self.key in (K.METADATA, K.DELETE_TOPICS) else known

    def partition(self):
        return self.pick([0, 0, 1], 2, 2, 3, -1)

    def any__partitions(self, cls):
        is_of_numbers = next(each for each in layout(cls) if each.attr == "partitions").struct is None
        return self.several(self.partition) if is_of_numbers else ...

    def any__resource_type(self, _):
        return self.pick([2, 3], 1, 0) if "ACL" in self.key.name else self.pick([2, 2, 2, 2, 4, 8], 0, 3, 16, 32)

    def any__resource_name(self, _):
        kind = self.current["resource_type"]
        if "ACL" in self.key.name:
            return self.pick([self.prefix + ("packed" if kind == 2 else "group-3")], "")
        if kind == 2:
            return self.topic(spare=self.key is not K.DESCRIBE_CONFIGS)
        return self.pick(["1", ""], "2", "x", rate=0.2) if kind in (4, 8) else self.pick([self.prefix + "named"], "")

    def any__resource_name_filter(self, _):
        return self.pick([None, self.prefix + "packed", self.prefix + "group-3"])

    def offset(self):
        end = self.ends.get((self.chosen_topic, self.chosen_partition), 0)
        return self.pick([0, end, self.rng.randint(0, end)], -1, end + 1, -5)

    # -- records -------------------------------------------------------------------------------------------------

    def sequence(self, _producer_id, known):
        epoch, last, following = known or (0, 0, 0)
        wrong = (epoch, last), (epoch, following + 1), (epoch + 1, 0), (epoch + 1, 3), (epoch - 1, 0), (epoch, -1)
        return self.pick([(epoch, following)], *wrong, rate=0.3)

    def batch(self, producer):
        data, note = batches.generate(self.rng, self.now_ms, producer)
        self.notes.append(note)
        return data

    def delete_records__offset(self, _):
        return self.pick([min(self.offset(), 3)], -1, 10**6)

    def fetch__partition_max_bytes(self, _):
        return self.pick([1 << 20, 0, 1, 100, 300, 1000], -1) if self.chosen_topic.endswith("plain") else 1 << 20

    def fetch__max_bytes(self, _):
        return self.pick([1 << 24, 0, 150, 2000]) if self._is_plain else 1 << 24

    def _choose_session(self):
        self._session = self.pick([(0, -1), (0, 0)], (0, 5), (77, 1), (77, -1), rate=0.05)
        fitting = [key for key, (_, has_ids, _) in self.sessions.items() if has_ids == (self.version >= 13)]
        if fitting and self.rng.random() < 0.7:
            session_id = self.pick(fitting[-2:], *self.sessions, rate=0.05)
            epoch, _, self._is_plain = self.sessions[session_id]
            self._session = session_id, self.pick([epoch], epoch + 1, epoch - 1, 0, -1)

    def fetch__session_id(self, _):
        return self._session[0]

    def fetch__session_epoch(self, _):
        return self._session[1]

    def fetch__forgotten_topics_data(self, _):
        return ... if self.rng.random() < 0.2 else []

    def fetch__topics(self, _):
        return [] if self.current.get("session_epoch", 0) > 0 and self.rng.random() < 0.3 else ...

    def list_offsets__timestamp(self, _):
        if self.version == 0:  # Kafka compares other times with those of its files.
            return self.pick([-1, -2, self.now_ms + 10**8], -3, -9)
        special = [-1, -2] if self.chosen_topic.endswith("stamped") else [-1, -2, -3]
        return self.pick([*special, 0, self.now_ms + self.rng.randrange(1400), self.now_ms + 10**8], -4, -5, -6, -9)

    # -- administration ------------------------------------------------------------------------------------------

    def create_topics__num_partitions(self, _):
        return self.pick([-1], 0, 1)

    def create_topics__assignments(self, cls):
        """Return an explicit assignment, because the controller would otherwise place the replicas at random."""
        assignment = next(each for each in layout(cls) if each.attr == "assignments").struct
        return [assignment(0, self.pick([[1]], [9], [1, 1], []))]

    def create_partitions__assignments(self, cls):
        assignment = next(each for each in layout(cls) if each.attr == "assignments").struct
        return [assignment(self.pick([[1]], [9], []))]

    def describe_topic_partitions__cursor(self, cls):
        cursor = next(each for each in layout(cls) if each.attr == "cursor").struct
        return self.pick([None, cursor(self.current.get("name", "a"), self.pick([0, 1, 2], -1, 7))])

    def alter_partition_reassignments__replicas(self, _):
        """Return None or an invalid replica list, so that no reassignment starts.

        A reassignment would never finish, because broker 2 of the Kafka cluster is only simulated.
        """
        return self.pick([None, [9], [], [1, 1]])

    def alter_client_quotas__key(self, _):
        return self.pick(["producer_byte_rate", "consumer_byte_rate"], "unknown")

    def alter_user_scram_credentials__salt(self, _):
        return b"salt"

    def alter_user_scram_credentials__salted_password(self, _):
        return bytes(32)

    def sasl_handshake__mechanism(self, _):
        return self.pick(["PLAIN", "SCRAM-SHA-256"], "")

    def sasl_authenticate__auth_bytes(self, _):
        return self.pick([b"\0alice\0secret", b""])

    def update_features__validate_only(self, _):
        return True

    def api_versions__cluster_id(self, _):
        return None

    api_versions__node_id = lambda *_: -1  # noqa: E731


_VALUES = {
    "acks": ([-1, -1, 1], 0, 0, 2),
    "allow_auto_topic_creation": ([False, False, True],),
    "current_leader_epoch": ([-1, 0], 1, -2),
    "last_fetched_epoch": ([-1], 0, 1),
    "leader_epoch": ([0], -1, 1),
    "max_num_offsets": ([1],),
    "transaction_timeout_ms": ([60_000], -1),
    "producer_id": ([-1], 5),
    "producer_epoch": ([-1], 0),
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
"""For each field name, a list of its usual values, followed by its rare or invalid values."""
