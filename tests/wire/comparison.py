"""Replays requests that were recorded on Kafka against pykraft, and compares each response with Kafka's."""

import re
from typing import Any, NamedTuple

from pykraft.broker.storage.record_batch import decode_records, split_batches
from pykraft.conformance.endpoint.generator.episodes import AGE_MS
from pykraft.conformance.endpoint.messages import mapped
from pykraft.conformance.endpoint.trees import compare, merged
from pykraft.core.log.batch import read_header
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import error_name
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct, Message
from tests.wire.episodes import CHANGE_METADATA, end
from tests.wire.sides import MARKER

K = ApiKey
CHOSEN = ("topic_id", "member_id", "leader", "session_id")
"""The fields whose values a cluster chooses at random, and that later requests repeat."""
OF_THE_RUN = {
    "port",
    "error_message",
    "batch_index_error_message",
    "log_dir",
    "finalized_features_epoch",
    "last_fetch_timestamp",
    "last_caught_up_timestamp",
    "replica_directory_id",
    "log_end_offset",
}
"""The fields that are not compared: addresses, paths, positions in the metadata log, and error messages."""
SETTINGS_OF_THE_LAB = {
    "advertised.listeners",
    "listeners",
    "listener.security.protocol.map",
    "inter.broker.listener.name",
    "log.dirs",
    "controller.listener.names",
    "controller.quorum.voters",
    "controller.quorum.append.linger.ms",
    "broker.rack",
    "log.cleaner.dedupe.buffer.size",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
    "transaction.state.log.num.partitions",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms",
}
"""Broker configs that are not compared, because the test set-up gives Kafka values that pykraft does not share."""
CHANGE_STATE = CHANGE_METADATA | {
    K.PRODUCE,
    K.DELETE_RECORDS,
    K.JOIN_GROUP,
    K.SYNC_GROUP,
    K.LEAVE_GROUP,
    K.OFFSET_COMMIT,
    K.OFFSET_DELETE,
    K.DELETE_GROUPS,
}
_MEMBER_ID = re.compile(r"\w+-[0-9a-f-]{36}")


class Difference(NamedTuple):
    """A response field, such as `topics.partitions.offset`, in which Kafka and pykraft differ.

    `where` has the keys of the list entries on the path to the field.
    """

    api: str
    version: int
    field: str
    kafka: Any
    pykraft: Any
    where: str = ""
    step: Any = None

    @property
    def is_false_pass(self):
        """Whether pykraft accepts what Kafka rejects."""
        if self.field.endswith("error_code"):
            return self.pykraft == "NONE"
        if isinstance(self.kafka, list):  # An entry that pykraft lacks, or has a different number of times.
            return _has_error(self.kafka) and not _has_error(self.pykraft)
        return not self.field and isinstance(self.kafka, str) and not isinstance(self.pykraft, str)

    @property
    def splits_states(self):
        """Whether the difference may leave the two clusters in different states.

        Logger levels do not count as state.
        """
        is_of_loggers = self.api == "IncrementalAlterConfigs" and self.where.startswith("/8 ")
        return not self.field or ("NONE" in (self.kafka, self.pykraft) and not is_of_loggers)

    def __str__(self):
        step = self.step and f"\n    {str(self.step.request)[:600]} {self.step.note}"
        found = f"Kafka {str(self.kafka)[:300]}, pykraft {str(self.pykraft)[:300]}"
        return f"{self.api} v{self.version} {self.field} at {self.where}: {found}{step or ''}"


def _has_error(value):
    if isinstance(value, dict):
        return value.get("error_code", "NONE") != "NONE" or _has_error(list(value.values()))
    return isinstance(value, list) and any(map(_has_error, value))


class Replay:
    """Replays one recorded request sequence on pykraft. Subclasses extend it for other kinds of requests."""

    chosen = CHOSEN
    change_state = CHANGE_STATE

    def __init__(self, side, episode):
        self.side, self.episode = side, episode
        self.ids = {}
        """Maps each random id that Kafka has chosen, such as a topic id, to pykraft's corresponding id."""

    def __iter__(self):
        """Send each recorded request to pykraft, and yield its step with the differences from Kafka's response.

        Stop early after a difference that may have left the two clusters in different states.
        """
        deleted = set()
        try:
            for step in self.episode.steps:
                response, key = self.send(step), step.request.API_KEY
                if isinstance(step.response, Message) and isinstance(response, Message):
                    self.learn(step.response, response)
                if key == K.DELETE_RECORDS:
                    deleted |= {each.name for each in step.request.topics}
                elif key == K.LIST_OFFSETS and deleted.intersection(each.name for each in step.request.topics):
                    step = step._replace(note="after a deletion")
                kafkas = self.normal(step, step.response, {})
                own = self.normal(step, response, {value: name for name, value in self.ids.items()})
                found = [Difference(api_name(key), step.version, *each, step) for each in compare(kafkas, own)]
                yield step, found
                if key in self.change_state and any(each.splits_states for each in found):
                    return
        finally:
            end(self.side, self.episode.clean_up)

    def send(self, step):
        """Send a recorded request to pykraft, with Kafka's ids translated to pykraft's, and return the response."""
        side, ids = self.side, self.ids
        if waiting := _new_members(step.request, ids):  # A pending member is known only from DescribeGroups.
            ids |= zip(waiting, _new_members(side.describe(step.request.group_id), ids.values()), strict=False)
        request = self.translated(step.request)
        return step.sending(side, request, step.version)

    def translated(self, struct):
        """Return a copy of a request, or of a struct in it, with pykraft's ids."""
        return mapped(struct, lambda _, field, old: self.ids.get(old, old) if field.attr in self.chosen else old)

    def learn(self, kafkas, own):
        """Record in `ids` which random ids in Kafka's response correspond to which in pykraft's."""
        ids = self.ids
        if kafkas.API_KEY == K.DESCRIBE_GROUPS:
            for group in kafkas.groups:
                same = [each for each in own.groups if each.group_id == group.group_id]
                ids |= zip(_new_members(group, ids), _new_members(same, ids.values()), strict=False)
        elif kafkas.API_KEY == K.JOIN_GROUP:
            ids |= zip(_new_members(kafkas, ids), _new_members(own, ids.values()), strict=False)
        elif kafkas.API_KEY == K.FETCH and kafkas.session_id and own.session_id:
            ids.setdefault(kafkas.session_id, own.session_id)
        elif kafkas.API_KEY in (K.CREATE_TOPICS, K.METADATA):
            by_name = {each.name: each.topic_id for each in own.topics if any(each.topic_id)}
            ids |= {
                each.topic_id: by_name[each.name]
                for each in kafkas.topics
                if each.name and any(each.topic_id) and each.name in by_name
            }

    def normal(self, step, response, ids):
        """Return a response normalized for comparison; `ids` maps its random ids to Kafka's."""
        return Normal(self.episode, step, ids, self.chosen).of(response)


def _new_members(value, known):
    """Return the distinct group member ids in the message `value` that are not in `known`, in order of appearance."""
    if isinstance(value, list):
        return [*dict.fromkeys(each for entry in value for each in _new_members(entry, known))]
    if isinstance(value, AnyStruct):
        return _new_members(
            [
                getattr(value, each)
                for each in ("member_id", "members", "groups", "assignments")
                if hasattr(value, each)
            ],
            known,
        )
    return [value] if isinstance(value, str) and _MEMBER_ID.fullmatch(value) and value not in known else []


class Normal:
    """Normalizes a response for comparison: converts it to dicts, maps ids to Kafka's, and drops volatile fields."""

    def __init__(self, episode, step, ids, chosen):
        self._episode, self._step, self._ids, self._key = episode, step, ids, step.request.API_KEY
        self._chosen = chosen

    def of(self, struct):
        if not isinstance(struct, AnyStruct):
            return struct
        fields = (each for each in layout(type(struct)) if self._step.version in each.versions)
        return {
            each.attr: self._value(each, getattr(struct, each.attr)) for each in fields if each.attr not in OF_THE_RUN
        }

    def _value(self, field, value):
        name = field.attr
        if value is None:
            return None
        if field.struct is not None:
            if not field.is_array:
                return self.of(value)
            return merged([self.of(each) for each in value if self._is_compared(each)])
        if name.endswith("error_code"):
            return error_name(value)
        if field.kind == "records":
            return self._batches(value)
        if name in self._chosen:
            return self._ids.get(value, value)
        if name in ("log_append_time_ms", "timestamp", "last_timestamp"):
            return self._time(value)
        if name in ("total_bytes", "usable_bytes", "partition_size") or (self._key, name) in _ONLY_SIGNS:
            return value >= 0
        if name == "documentation":
            return bool(value)
        return bytes(value) if field.kind == "bytes" else value

    def _is_compared(self, entry):
        """Return whether an entry of a list in the response should be compared between Kafka and pykraft.

        Resources from other request sequences are ignored, as are the configs and the quota set by the test harness.
        """
        if self._key == K.LIST_GROUPS:
            return entry.group_id.startswith(self._episode.prefix)
        if self._key in (K.LIST_CLIENT_METRICS_RESOURCES, K.METADATA) and re.match(
            r"e\d+-", getattr(entry, "name", "") or ""
        ):
            return entry.name.startswith(self._episode.prefix)
        if self._key == K.DESCRIBE_CONFIGS and hasattr(entry, "read_only"):
            return entry.name not in SETTINGS_OF_THE_LAB
        return not any(each.entity_name == MARKER for each in getattr(entry, "entity", ()))

    def _time(self, time_ms):
        return "(the log append time)" if AGE_MS / 2 < time_ms - self._episode.now_ms < 10**8 else time_ms

    def _batches(self, data):
        """Return the number of whole batches in `data`, the number of bytes after them, and their headers and records.

        The raw bytes are not compared, because those of a rebuilt batch may differ.
        """
        batches = list(split_batches(data))
        found = [
            (
                header._replace(
                    batch_length=0, crc=0, base_timestamp_ms=0, max_timestamp_ms=self._time(header.max_timestamp_ms)
                )[:],
                [record._replace(timestamp_ms=self._time(record.timestamp_ms))[:] for record in decode_records(batch)],
            )
            for batch, header in zip(batches, map(read_header, batches), strict=True)
        ]
        return len(found), len(data) - sum(map(len, batches)), found


_ONLY_SIGNS = {
    (K.INIT_PRODUCER_ID, "producer_id"),
    (K.METADATA, "controller_id"),
    (K.DESCRIBE_CLUSTER, "controller_id"),
    (K.DESCRIBE_QUORUM, "high_watermark"),
    (K.DESCRIBE_QUORUM, "leader_epoch"),
}
