"""Fixed request sequences: what a client with default settings sends to list, produce, consume, join and commit.

Each activity is a separate sequence, so that a fault in one does not hide the others. The `seed` argument of these
classes is the name of the client library to imitate.
"""

from collections.abc import Sequence
from typing import ClassVar, Final

from pykraft.conformance.endpoint import abilities
from pykraft.conformance.endpoint.generator import batches
from pykraft.conformance.endpoint.generator.defaults import (
    CLIENTS,
    KAFKA_GO,
    KAFKA_GO_WRITER_METADATA,
    UNUSUAL,
    subscription,
)
from pykraft.conformance.endpoint.generator.episodes import DEFAULT_REPLICAS_SINCE, Need, Recorder, Side, Versions
from pykraft.conformance.endpoint.generator.requests import ZSTD_SINCE
from pykraft.conformance.endpoint.messages import message_with
from pykraft.conformance.endpoint.outcomes import Outcome, is_response, response_of
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.consumer_protocol_assignment import ConsumerProtocolAssignment, TopicPartition
from pykraft.protocol.uuids import ZERO_UUID

K = ApiKey
_LARGE_BYTES: Final = 100_000
_EARLIEST: Final = -2
_LATEST: Final = -1
_VERSION_0: Final = bytes(2)
_PARTITIONS: Final = (0, 1)


class Activity(Recorder):
    """Imitates a client library with default settings, on one topic and one group.

    `ability` names the feature, such as storing records, that is reported as broken if the next request fails.
    """

    topic_names: ClassVar[Sequence[str]] = ("plain",)

    def __init__(self, side: Side, offered: Versions, seed: int | str, prefix: str) -> None:
        super().__init__(side, offered, seed, prefix)
        self.avoided = set(UNUSUAL)
        self.client = str(seed)
        self.defaults = CLIENTS[self.client]
        self.topic = f"{prefix}plain"
        self.group = f"{prefix}group"
        self.ability: str | None = None
        self.compression: str | None = None

    def call(self, key: ApiKey, /, version: int | None = None, **values: object) -> Outcome | None:
        """Send a request with the imitated client library's defaults; return its outcome, or None if unsupported."""
        if key not in self.versions:
            return None
        if version is None or version not in self.versions[key]:
            version = self.defaults.version(key, self.versions[key])
        names = {"name": self.topic, "topic": self.topic, "topic_id": self.builder.topic_ids[self.topic]}
        partitions = [{"partition": index, "partition_index": index} for index in _PARTITIONS]
        subjects = {**names, "group_id": self.group, "topics": [{}], "partitions": partitions}
        response = self.send(message_with(key, version, {**self.defaults.values, **subjects, **values}), version)
        is_of_producer = key is K.PRODUCE or self.ability == abilities.STORE_RECORDS
        client_id = self.defaults.producer_client_id if is_of_producer else self.defaults.consumer_client_id
        self.steps[-1] = self.steps[-1]._replace(need=Need(self.client, self.ability, client_id, self.compression))
        return response

    def find_leaders(self) -> None:
        self.call(K.METADATA, topics=[])
        self.call(K.METADATA, topic_id=ZERO_UUID)

    def find_coordinator(self) -> None:
        self.call(K.FIND_COORDINATOR, key=self.group, coordinator_keys=[self.group])

    def produce(self, index: int, values: Sequence[bytes], producer: Sequence[int] = batches.NO_PRODUCER) -> None:
        records = self.defaults.encoding.batch(values, self.builder.now_ms, producer, self.compression)
        self.call(K.PRODUCE, topic_data=[{}], partition_data=[{}], index=index, records=records)

    def fetch_offsets(self) -> None:
        self.call(K.OFFSET_FETCH, groups=[{}], partition_indexes=list(_PARTITIONS))


class Listing(Activity):
    """Requests Metadata for the brokers, one topic and all topics, then creates a topic with default replication."""

    def generate(self) -> None:
        self.ability = abilities.DESCRIBE_TOPICS
        self.find_leaders()
        self.call(K.METADATA, topics=None)
        if (version := self.versions.get(K.CREATE_TOPICS, [0])[-1]) >= DEFAULT_REPLICAS_SINCE:
            topic = {"name": f"{self.builder.prefix}spare", "num_partitions": 1, "replication_factor": -1}
            self.send_fields(K.CREATE_TOPICS, version, topics=[topic], timeout_ms=30_000)


class Producing(Activity):
    """Writes small records and a large one, with idempotence if the client has that by default, and reads them."""

    def generate(self) -> None:
        self.ability = abilities.STORE_RECORDS
        self.find_leaders()
        if self.defaults is KAFKA_GO:
            self.call(K.METADATA, KAFKA_GO_WRITER_METADATA, topics=None, allow_auto_topic_creation=False)
        given = self.call(K.INIT_PRODUCER_ID) if K.INIT_PRODUCER_ID in self.defaults.versions else None
        for index, sequence, value in (0, 0, b"first"), (0, 1, b"second"), (1, 0, bytes(_LARGE_BYTES)):
            producer = (
                (given.producer_id, given.producer_epoch, sequence) if is_response(given) else batches.NO_PRODUCER
            )
            self.produce(index, [value], producer)
        self.ability = abilities.SERVE_RECORDS
        self.call(K.FETCH)


class Compressing(Activity):
    """Produces and fetches a batch for each compression type, compressed as the imitated client library does it."""

    def generate(self) -> None:
        knows_zstd = self.defaults.version(K.PRODUCE, self.versions[K.PRODUCE]) >= ZSTD_SINCE
        compressions = [name for name in self.defaults.encoding.framings if name != "zstd" or knows_zstd]
        for offset, compression in enumerate(compressions):
            self.compression = compression
            self.ability = abilities.STORE_RECORDS
            self.produce(0, [bytes(_LARGE_BYTES)])
            self.ability = abilities.SERVE_RECORDS
            self.call(K.FETCH, partitions=[{}], fetch_offset=offset)


class Consuming(Activity):
    """Lists the earliest and latest offsets of two partitions, then fetches at the start, mid-batch and at the end."""

    def generate(self) -> None:
        for index in _PARTITIONS:
            self.produce(index, [b"first", b"second", b"third"])
        self.ability = abilities.LOOK_UP_OFFSETS
        for timestamp in _EARLIEST, _LATEST:
            self.call(K.LIST_OFFSETS, timestamp=timestamp)
        self.ability = abilities.SERVE_RECORDS
        self.find_leaders()
        for offset in 0, 2, 3:
            self.call(K.FETCH, fetch_offset=offset)


class Committing(Activity):
    """Commits and fetches offsets as a consumer that assigns its partitions itself."""

    def generate(self) -> None:
        self.ability = abilities.KEEP_OFFSETS
        self.find_coordinator()
        self.fetch_offsets()
        self.call(K.OFFSET_COMMIT, committed_offset=2)
        self.fetch_offsets()


class Joining(Activity):
    """Joins a new group, assigns the partitions, commits and leaves."""

    def generate(self) -> None:
        if not self.hides_new_groups:
            # Whenever any topic is deleted, Kafka 3 removes all empty groups without offsets.
            self.call(K.OFFSET_COMMIT)
        self.ability = abilities.RUN_CLASSIC_GROUPS
        self.find_coordinator()
        protocols = [{"name": name, "metadata": subscription(self.topic)} for name in ("range", "roundrobin")]
        joined = response_of(self.call(K.JOIN_GROUP, protocols=protocols, reason=""))
        if joined.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            joined = response_of(
                self.call(K.JOIN_GROUP, protocols=protocols, reason="it has an id", member_id=joined.member_id)
            )
        if joined.error_code:  # The target's settings do not allow the client's session timeout.
            return
        member = dict.fromkeys(("generation_id", "generation_id_or_member_epoch"), joined.generation_id)
        member["member_id"] = joined.member_id
        assignment = _VERSION_0 + ConsumerProtocolAssignment([TopicPartition(self.topic, list(_PARTITIONS))]).encode(0)
        self.call(K.SYNC_GROUP, protocol_name="range", assignments=[{"assignment": assignment}], **member)
        self.call(K.HEARTBEAT, **member)
        self.ability = abilities.KEEP_OFFSETS
        self.call(K.OFFSET_COMMIT, committed_offset=2, **member)
        self.fetch_offsets()
        self.ability = None
        self.call(K.LEAVE_GROUP, members=[{}], reason="it is closed", **member)
