"""What changed in a metadata image: for each changed key, the value it had before.

New values are in the current image, old ones here. So a delta can span any number of records, two deltas can be merged
into one, and an aborted transaction can be undone from its delta.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

import msgspec

from pykraft.core.image.model import (
    Acl,
    BrokerRegistration,
    ConfigResource,
    ControllerRegistration,
    DelegationToken,
    PartitionRegistration,
    ProducerIds,
    QuotaEntity,
    ScramCredential,
    ScramKey,
    TopicImage,
    ZkMigrationState,
)
from pykraft.protocol.uuids import Uuid


class TopicDelta(msgspec.Struct):
    """One topic's changes. `existed` says whether the topic existed before; `partitions` holds the old states
    (None: the partition is new). `removed` is the last TopicImage of a deleted topic."""

    name: str
    existed: bool
    partitions: dict[int, PartitionRegistration | None] = msgspec.field(default_factory=dict)
    removed: TopicImage | None = None

    def recreate(self, name: str) -> bool:
        """Record that the deleted topic was created again. Return False if it was not deleted or the name differs."""
        if self.removed is None or name != self.name:
            return False
        self.partitions = {**self.partitions_before()}
        self.removed = None
        return True

    def pieces(self, partitions_max: int) -> Iterator[TopicDelta]:
        """Split this topic's change into pieces of at most `partitions_max` partitions.

        A change of the partition count is never split: a producer that saw only a part would map keys to the wrong
        partitions.
        """
        if self.removed is not None or len(self.partitions) <= partitions_max or None in self.partitions.values():
            yield self
            return
        partitions = iter(self.partitions.items())
        while some := dict(islice(partitions, partitions_max)):
            yield TopicDelta(self.name, self.existed, some)

    def partitions_before(self) -> dict[int, PartitionRegistration]:
        """All partitions that a removed topic had before the delta."""
        assert self.removed is not None
        before = {**self.removed.partitions, **self.partitions}
        return {number: state for number, state in before.items() if state is not None}


class MetadataDelta(msgspec.Struct):
    """The changes to a metadata image: each changed key with its previous value.

    A new key has None, or an empty dict in `configs` and `client_quotas`. `zk_migration_state` and `producer_ids` are
    None if they have not changed.
    """

    features: dict[str, int | None] = msgspec.field(default_factory=dict)
    zk_migration_state: ZkMigrationState | None = None
    brokers: dict[int, BrokerRegistration | None] = msgspec.field(default_factory=dict)
    controllers: dict[int, ControllerRegistration | None] = msgspec.field(default_factory=dict)
    topics: dict[Uuid, TopicDelta] = msgspec.field(default_factory=dict)
    configs: dict[ConfigResource, dict[str, str]] = msgspec.field(default_factory=dict)
    client_quotas: dict[QuotaEntity, dict[str, float]] = msgspec.field(default_factory=dict)
    producer_ids: ProducerIds | None = None
    acls: dict[Uuid, Acl | None] = msgspec.field(default_factory=dict)
    scram: dict[ScramKey, ScramCredential | None] = msgspec.field(default_factory=dict)
    delegation_tokens: dict[str, DelegationToken | None] = msgspec.field(default_factory=dict)

    @property
    def is_empty(self) -> bool:
        return (
            self.zk_migration_state is None
            and self.producer_ids is None
            and not any(getattr(self, name) for name in KEYED)
        )

    def parts(self, partitions_max: int) -> Iterator[MetadataDelta]:
        """Split the delta, in order, into deltas of at most `partitions_max` partitions.

        A topic change that `TopicDelta.pieces` cannot split may exceed the limit. The first delta also has all changes
        that do not concern topics.
        """
        part, count = msgspec.structs.replace(self, topics={}), 0
        for topic_id, change in self.topics.items():
            for piece in change.pieces(partitions_max):
                size = len(piece.partitions if piece.removed is None else piece.removed.partitions)
                if count and count + size > partitions_max:
                    yield part
                    part, count = MetadataDelta(), 0
                part.topics[topic_id] = piece
                count += size
        yield part

    def merge(self, later: MetadataDelta) -> None:
        """Merge a later delta into this one. For a key that both have, the older previous value is kept."""
        for name in KEYED:
            if name != "topics":
                mine = getattr(self, name)
                for key, before in getattr(later, name).items():
                    mine.setdefault(key, before)
        if self.zk_migration_state is None:
            self.zk_migration_state = later.zk_migration_state
        if self.producer_ids is None:
            self.producer_ids = later.producer_ids
        for topic_id, change in later.topics.items():
            mine_topic = self.topics.get(topic_id)
            if mine_topic is None:
                self.topics[topic_id] = change
                continue
            mine_topic.recreate(change.name)
            for number, state in change.partitions.items():
                mine_topic.partitions.setdefault(number, state)
            if change.removed is not None:
                if mine_topic.existed:
                    mine_topic.removed = change.removed
                else:
                    del self.topics[topic_id]


KEYED: Final = (
    "features",
    "brokers",
    "controllers",
    "topics",
    "configs",
    "client_quotas",
    "acls",
    "scram",
    "delegation_tokens",
)
