"""Computes the delta between two metadata images of the same cluster."""

from pykraft.core.image.delta import KEYED, MetadataDelta, TopicDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicImage, ZkMigrationState

_VALUES_BY_NAME = ("configs", "client_quotas")
"""The image attributes in which a missing key compares equal to a key with an empty dict."""


def difference(before: MetadataImage, after: MetadataImage) -> MetadataDelta:
    """Return one delta with all changes from the image `before` to the image `after`."""
    delta = MetadataDelta()
    for name in KEYED:
        if name != "topics":
            old, new = getattr(before, name), getattr(after, name)
            absent: object = {} if name in _VALUES_BY_NAME else None
            keys = [key for key in {**old, **new} if old.get(key, absent) != new.get(key, absent)]
            setattr(delta, name, {key: old.get(key, absent) for key in keys})
    # A finalized migration stays so, although a snapshot of Kafka 4 has no migration state.
    is_forgotten = before.has_finalized_migration and after.zk_migration_state is ZkMigrationState.NONE
    if before.zk_migration_state is not after.zk_migration_state and not is_forgotten:
        delta.zk_migration_state = before.zk_migration_state
    if before.producer_ids != after.producer_ids:
        delta.producer_ids = before.producer_ids
    for key, topic in before.topics_by_id.items():
        if key not in after.topics_by_id:
            delta.topics[key] = TopicDelta(topic.name, existed=True, removed=topic)
    for key, topic in after.topics_by_id.items():
        change = _topic(before.topics_by_id.get(key), topic)
        if change is not None:
            delta.topics[key] = change
    return delta


def _topic(before: TopicImage | None, after: TopicImage) -> TopicDelta | None:
    old = {} if before is None else before.partitions
    if before is not None and old == after.partitions:
        return None
    changed = {number: old.get(number) for number, state in after.partitions.items() if old.get(number) != state}
    return TopicDelta(after.name, existed=before is not None, partitions=changed)
