"""The simulated producers, consumers and admin client that scripted request sequences (workflows) use."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import count
from typing import ClassVar, Final

from pykraft.conformance.endpoint.allow_list import RefusedError
from pykraft.conformance.endpoint.apis import APIS, TRANSACTIONS_V2_SINCE
from pykraft.conformance.endpoint.generator import batches
from pykraft.conformance.endpoint.generator.defaults import JAVA, subscription
from pykraft.conformance.endpoint.generator.episodes import (
    DELAYED,
    PARTITIONS,
    STATE,
    Recorder,
    Sending,
    begin_join,
    end_join,
    exchange,
)
from pykraft.conformance.endpoint.generator.requests import TIMEOUT_MS
from pykraft.conformance.endpoint.messages import (
    TOPIC_RESOURCE,
    UNKNOWN_TOPIC_ID,
    ApiMessage,
    FieldValue,
    FieldValues,
    message_with,
)
from pykraft.conformance.endpoint.outcomes import WAITS, Outcome, is_response
from pykraft.core.log.batch import TRANSACTIONAL_ATTRIBUTE
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import ZERO_UUID

K = ApiKey
LATEST: Final = -1
EARLIEST: Final = -2
SEQUENCES: Final = 1 << 31
"""The value at which producer sequence numbers wrap around to 0."""
_VALUES: Final = {
    **JAVA.values,
    "allow_auto_topic_creation": False,
    "current_leader_epoch": -1,
    "max_wait_ms": 0,
    "rack_id": "pykraft-rack",
    "resource_type": TOPIC_RESOURCE,
    "session_epoch": -1,
    "session_timeout_ms": TIMEOUT_MS,
    "transaction_timeout_ms": TIMEOUT_MS,
    **{name: [{}] for name in ("topics", "topic_data", "partitions", "partition_data", "resources")},
}
_INSTANCE_IDS_SINCE: Final = {K.JOIN_GROUP: 5, K.SYNC_GROUP: 3, K.HEARTBEAT: 3, K.LEAVE_GROUP: 3, K.OFFSET_COMMIT: 7}
_MEMBERS_IN_TRANSACTIONS_SINCE: Final = 3


def successful(outcome: Outcome | None) -> ApiMessage:
    """Return the outcome if it is a response without errors. Otherwise raise RefusedError to end the workflow.

    Even a valid request can fail because of the cluster's configs.
    """
    if not is_response(outcome) or error_names(outcome):
        raise RefusedError("the workflow cannot go on")
    return outcome


class Application(Recorder):
    """Sends and records the requests of one scripted sequence (a workflow), as a Kafka application would send them.

    By default, requests use partition 0 of the topic `plain`, and one shared group. Methods take topic names without
    the run's prefix, and further request fields as keyword arguments.
    """

    topic_names: ClassVar[Sequence[str]] = ("plain",)

    def run(self, workflow: Callable[[Application], None], replication_factor: int, *, draws_versions: bool) -> None:
        """Run a workflow as far as the offered APIs allow, with the latest versions or with random ones."""
        self.prefix = self.builder.prefix
        self.group = f"{self.prefix}group"
        self._replication_factor = replication_factor
        self._draws_versions = draws_versions
        self._record_numbers = count()
        self.uses_transactions_v2 = self.keep_to_one_transaction_protocol(lambda: not draws_versions)
        with suppress(RefusedError):
            workflow(self)

    def offers(self, key: ApiKey, since: int = 0) -> bool:
        return key in self.versions and self.versions[key][-1] >= since

    def call(
        self, key: ApiKey, /, *, since: int = 0, note: str = "", sending: Sending = exchange, **fields: FieldValue
    ) -> Outcome | None:
        """Send a request in version `since` or later. `fields` sets fields by name, at any nesting depth.

        If no such version is offered, a read-only request returns None, and any other ends the workflow with
        RefusedError.
        """
        if not self.offers(key, since):
            if APIS[key].changes:
                raise RefusedError("the workflow needs a version that is not offered")
            return None
        versions = [version for version in self.versions[key] if version >= since]
        version = self.rng.choice(versions) if self._draws_versions else versions[-1]
        subjects = self.topic(fields.pop("topic", "plain")) | {"group_id": self.group}
        self.builder.notes = [note]
        return self.send(message_with(key, version, _VALUES | subjects | fields), version, sending)

    def topic(self, name: str) -> FieldValues:
        """Return a topic's full name and id as request fields, under each field name that the APIs use for them."""
        name = self.prefix + name
        return {"name": name, "topic": name, "topic_id": self.builder.topic_ids.get(name, UNKNOWN_TOPIC_ID)}

    # -- topics --------------------------------------------------------------------------------------------------

    def create_topic(self, topic: str = "plain", **fields: FieldValue) -> None:
        fields = {"num_partitions": PARTITIONS, "replication_factor": self._replication_factor} | fields
        self.call(K.CREATE_TOPICS, since=self.versions.get(K.CREATE_TOPICS, [0])[-1], topic=topic, **fields)

    def delete_topic(self, topic: str = "plain") -> None:
        """Delete a topic, by its id if the version allows that."""
        successful(self.call(K.DELETE_TOPICS, note=DELAYED, topic=topic, name=None, topic_names=[self.prefix + topic]))

    def add_partitions(self, total: int, **fields: FieldValue) -> None:
        fields.setdefault("assignments", None)
        self.call(K.CREATE_PARTITIONS, count=total, **fields)

    def describe_topic(self, topic: str = "plain") -> None:
        self.call(K.METADATA, since=4, note=STATE, topic=topic, topic_id=ZERO_UUID)

    def alter_configs(
        self, configs: Mapping[str, str | None], key: ApiKey = K.INCREMENTAL_ALTER_CONFIGS, **fields: FieldValue
    ) -> None:
        entries = [{"name": name, "value": value} for name, value in configs.items()]
        self.call(key, note=DELAYED, resource_name=f"{self.prefix}plain", configs=entries, **fields)
        self.describe_configs()

    def describe_configs(self) -> None:
        name = f"{self.prefix}plain"
        self.call(K.DESCRIBE_CONFIGS, note=STATE, resource_name=name, configuration_keys=None, include_synonyms=True)

    # -- records -------------------------------------------------------------------------------------------------

    def batch(
        self,
        times_ms: Sequence[int] = (0, 0),
        producer: Sequence[int] = batches.NO_PRODUCER,
        *,
        attributes: int = 0,
        codec: str = "none",
        value_bytes: int = 0,
    ) -> bytes:
        """Encode a batch with a distinct record for each of `times_ms`, which are relative to the base timestamp."""
        values = [(b"v%d" % next(self._record_numbers)).ljust(value_bytes, b"x") for _ in times_ms]
        body = b"".join(batches.record(at, values[at], b"k", ms - times_ms[0]) for at, ms in enumerate(times_ms))
        codec_attribute, compress = batches.CODECS[codec]
        return batches.batch_of(
            compress(body),
            len(values),
            self.builder.now_ms + times_ms[0],
            attributes=attributes | codec_attribute,
            producer=producer,
            largest_ms=self.builder.now_ms + max(times_ms),
        )

    def produce(self, records: bytes | None = None, **fields: FieldValue) -> Outcome | None:
        return self.call(K.PRODUCE, records=records or self.batch(), **fields)

    def fetch(self, offset: int = 0, **fields: FieldValue) -> None:
        self.call(K.FETCH, fetch_offset=offset, **fields)

    def list_offsets(self, *timestamps: int, **fields: FieldValue) -> None:
        for timestamp in timestamps:
            self.call(K.LIST_OFFSETS, timestamp=timestamp, **fields)

    def read_committed(self, indexes: Iterable[int] = (0,), **fields: FieldValue) -> None:
        """Fetch partitions and look up their ends, as a consumer with `isolation.level=read_committed` does."""
        partitions = [{"partition": index, "partition_index": index} for index in indexes]
        self.fetch(isolation_level=1, partitions=partitions, **fields)
        self.list_offsets(LATEST, since=2, isolation_level=1, partitions=partitions, **fields)

    def describe_producers(self) -> None:
        self.call(K.DESCRIBE_PRODUCERS, partition_indexes=[0, 1])

    # -- groups --------------------------------------------------------------------------------------------------

    def commit(self, offset: int, since: int = 1, **fields: FieldValue) -> None:
        self.call(K.OFFSET_COMMIT, since=since, committed_offset=offset, **fields)

    def fetch_offsets(self, since: int = 1, **fields: FieldValue) -> None:
        self.call(K.OFFSET_FETCH, since=since, **{"groups": [{}], "partition_indexes": [0, 1], **fields})

    def fetch_all_offsets(self, **fields: FieldValue) -> None:
        self.fetch_offsets(since=2, topics=None, **fields)

    def keep_group(self, topic: str = "plain") -> None:
        """Commit an offset to keep the group: on any topic deletion, Kafka 3 removes all empty
        groups without offsets.
        """
        if self.offers(K.OFFSET_COMMIT) or not self.hides_new_groups:
            self.commit(0, topic=topic, partition_index=PARTITIONS - 1)

    def describe_group(self) -> None:
        self.call(K.DESCRIBE_GROUPS, note=STATE, groups=[self.group])


@dataclass
class Member:
    """A member of the application's classic group, which is static if it has an `instance_id`."""

    app: Application
    instance_id: str | None = None
    protocols: Sequence[str] = ("range",)
    topic: str = "plain"
    id: str = ""
    generation: int = -1
    protocol: str | None = None

    @property
    def identity(self) -> FieldValues:
        """The member id, instance id and generation, as request fields for any group API."""
        generation = dict.fromkeys(("generation_id", "generation_id_or_member_epoch"), self.generation)
        return {"member_id": self.id, "group_instance_id": self.instance_id, **generation}

    def call(self, key: ApiKey, **fields: FieldValue) -> Outcome | None:
        since = _INSTANCE_IDS_SINCE[key] if self.instance_id else int(key is K.OFFSET_COMMIT)
        return self.app.call(key, since=since, **self.identity | fields)

    def join(self, **fields: FieldValue) -> Outcome | None:
        """Send JoinGroup, and again with the member id if the coordinator requires one."""
        protocols = [{"name": name, "metadata": subscription(self.app.prefix + self.topic)} for name in self.protocols]
        outcome = self.call(K.JOIN_GROUP, protocols=protocols, **fields)
        if is_response(outcome) and outcome.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.id = outcome.member_id
            outcome = self.call(K.JOIN_GROUP, protocols=protocols, **fields)
        self._note_join(outcome)
        return outcome

    def join_alone(self) -> None:
        """Become the only member of a stable group."""
        successful(self.join())
        self.sync(self)

    def rebalance_with(self, other: Member, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Join the group. If that starts a rebalance, `other` learns of it from a heartbeat and joins again."""
        outcome = self.join(sending=begin_join)
        if outcome is WAITS:
            waiting = self.app.steps[-1]
            other.heartbeat()
            meanwhile()
            successful(other.join())
            self._note_join(outcome := self.app.send(waiting.request, waiting.version, end_join))
        successful(outcome)
        leader, follower = (other, self) if self.app.leaders[self.app.group] == other.id else (self, other)
        leader.sync(leader, follower)
        follower.sync()
        self.app.describe_group()

    def _note_join(self, outcome: Outcome | None) -> None:
        if is_response(outcome) and not outcome.error_code:
            self.id, self.generation, self.protocol = outcome.member_id, outcome.generation_id, outcome.protocol_name

    def sync(self, *assigned: Member, **fields: FieldValue) -> None:
        """Send SyncGroup with an assignment for each `assigned` member. The assignments differ in every generation."""
        assignments = [
            {"member_id": member.id, "assignment": b"g%dm%d" % (self.generation, number)}
            for number, member in enumerate(assigned)
        ]
        self.call(K.SYNC_GROUP, protocol_name=self.protocol, assignments=assignments, **fields)

    def heartbeat(self) -> None:
        self.call(K.HEARTBEAT)

    def commit(self, offset: int, **fields: FieldValue) -> None:
        if self.app.offers(K.OFFSET_COMMIT):
            self.call(K.OFFSET_COMMIT, committed_offset=offset, **fields)

    def leave(self) -> None:
        self.call(K.LEAVE_GROUP, members=[{}])


@dataclass
class Producer:
    """An idempotent producer, which is transactional if it has a `name`."""

    app: Application
    name: str | None = None
    id: int = -1
    epoch: int = -1
    sequences: Counter[tuple[int, str, int]] = field(default_factory=Counter)
    """The next sequence number by epoch, topic and partition."""
    added: set[tuple[str, int]] = field(default_factory=set)
    """The partitions of the open transaction."""

    @property
    def identity(self) -> FieldValues:
        """The transactional id, producer id and producer epoch, as request fields for any API."""
        transactional_id = self.name and self.app.prefix + self.name
        return {"transactional_id": transactional_id, "producer_id": self.id, "producer_epoch": self.epoch}

    def copy(self) -> Producer:
        """Return a copy that keeps the current epoch and sequence numbers, to imitate a zombie producer or a retry."""
        return replace(self, sequences=self.sequences.copy(), added=set(self.added))

    def init(self, **fields: FieldValue) -> Producer:
        """Get a producer id, or the next epoch of the present one (KIP-360)."""
        since = 3 if self.id >= 0 else 0
        response = successful(self.app.call(K.INIT_PRODUCER_ID, since=since, **self.identity | fields))
        self.id, self.epoch, self.added = response.producer_id, response.producer_epoch, set()
        return self

    def add(self, index: int, topic: str = "plain") -> None:
        fields = self.identity | {"topics": [{"partitions": [index]}]}
        prefixed: FieldValues = {f"v3_and_below_{name}": value for name, value in fields.items()}
        self.app.call(K.ADD_PARTITIONS_TO_TXN, topic=topic, **prefixed)
        self.added.add((topic, index))

    def write(
        self, index: int = 0, topic: str = "plain", *, size: int = 2, value_bytes: int = 0, note: str = ""
    ) -> bytes:
        """Write the next batch of `size` records to a partition, and return the batch."""
        if self.name and not self.app.uses_transactions_v2 and (topic, index) not in self.added:
            self.add(index, topic)
        sequence = self.sequences[self.epoch, topic, index]
        attributes = TRANSACTIONAL_ATTRIBUTE if self.name else 0
        batch = self.app.batch(
            [0] * size, (self.id, self.epoch, sequence), attributes=attributes, value_bytes=value_bytes
        )
        if not error_names(self.send(batch, index=index, topic=topic, note=note)):
            self.sequences[self.epoch, topic, index] = (sequence + size) % SEQUENCES
        return batch

    def send(self, batch: bytes, **fields: FieldValue) -> Outcome | None:
        return self.app.produce(batch, **self.identity | fields)

    def send_offset(self, offset: int, **fields: FieldValue) -> None:
        """Add the group to the transaction, and commit an offset in it. `fields` may name a member (KIP-447)."""
        successful(self.app.call(K.ADD_OFFSETS_TO_TXN, **self.identity | fields))
        since = _MEMBERS_IN_TRANSACTIONS_SINCE if "member_id" in fields else 0
        self.app.call(K.TXN_OFFSET_COMMIT, since=since, committed_offset=offset, **self.identity | fields)

    def end(self, *, commits: bool) -> None:
        response = self.app.call(K.END_TXN, committed=commits, **self.identity)
        has_new_epoch = self.app.steps[-1].version >= TRANSACTIONS_V2_SINCE[K.END_TXN]
        if has_new_epoch and is_response(response) and not response.error_code:
            self.id, self.epoch = response.producer_id, response.producer_epoch
        self.added.clear()
        self.describe()

    def describe(self) -> None:
        self.app.call(K.DESCRIBE_TRANSACTIONS, note=STATE, transactional_ids=[self.identity["transactional_id"]])
