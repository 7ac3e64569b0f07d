"""pykraft's way to write to ZooKeeper: all changes since the last write are one delta, and no failure loses one.

With `like_kafka`, this holds only the changes that precede DUAL_WRITE; later ones go to the `write_queue`.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from pykraft.image.delta import KEYED, MetadataDelta, TopicDelta
from pykraft.image.metadata_image import MetadataImage

PENDING_KEYS_MAX: Final = 100_000
"""Changed keys to remember while a write runs; with more than that, everything is compared instead."""


class MergedWrite(NamedTuple):
    """The changes of one write. If it `follows_reconcile`, ZooKeeper may have some of them already."""

    delta: MetadataDelta
    follows_reconcile: bool

    def may_leave_an_acl(self, image: MetadataImage) -> bool:
        """Whether the reconciliation may have written an ACL whose resource the image no longer knows."""
        came_and_went = (before is None and acl not in image.acls for acl, before in self.delta.acls.items())
        return self.follows_reconcile and any(came_and_went)


class MergedChanges:
    """The changes that ZooKeeper lacks after the running job: `delta`, or unknown changes if `needs_reconcile`."""

    def __init__(self) -> None:
        self.delta: MetadataDelta | None = None
        """None before the first reconciliation and after a failure, when the next reconciliation covers all changes."""
        self.needs_reconcile = False
        self._follows_reconcile = False

    @property
    def has_changes(self) -> bool:
        return self.delta is not None and not self.delta.is_empty

    @property
    def concerns_zookeeper(self) -> bool:
        """Whether a change is of a kind that ZooKeeper stores."""
        delta = self.delta
        if delta is None:
            return False
        changes = delta.topics, delta.configs, delta.client_quotas, delta.scram, delta.acls, delta.delegation_tokens
        return any(changes) or delta.producer_ids is not None

    def on_reconcile_started(self) -> None:
        """Start collecting changes, because the reconciliation may already have passed their znodes."""
        self.delta = MetadataDelta()
        self.needs_reconcile = False
        self._follows_reconcile = True

    def on_job_failed(self, *, in_dual_write: bool) -> None:
        """Rely on nothing that the job may have written. Before dual write, a reconciliation follows anyway."""
        self.delta = None
        self.needs_reconcile |= in_dual_write

    def add(self, change: MetadataDelta) -> None:
        """Add a change to those of the next write. The change itself stays as it is, since others use it too."""
        pending = self.delta
        if pending is None:
            return
        for topic_id, topic in change.topics.items():
            if topic_id not in pending.topics:
                pending.topics[topic_id] = TopicDelta(topic.name, topic.existed)
        pending.merge(change)
        if self._follows_reconcile:
            _keep_removed_topics(pending, change)
        if _size(pending) > PENDING_KEYS_MAX:
            self.delta = MetadataDelta()
            self.needs_reconcile = True

    def take(self) -> MergedWrite | None:
        """Remove the changes and return them, or None if there are none."""
        if self.delta is None or self.delta.is_empty:
            return None
        write = MergedWrite(self.delta, self._follows_reconcile)
        self.delta = MetadataDelta()
        self._follows_reconcile = False
        return write


def _keep_removed_topics(pending: MetadataDelta, change: MetadataDelta) -> None:
    """A merged delta forgets a topic that came and went, but the reconciliation may have created its znodes."""
    for topic_id, topic in change.topics.items():
        if topic.removed is not None and topic_id not in pending.topics:
            pending.topics[topic_id] = TopicDelta(topic.name, existed=True, removed=topic.removed)


def _size(delta: MetadataDelta) -> int:
    partitions = sum(len(topic.partitions) for topic in delta.topics.values())
    return partitions + sum(len(getattr(delta, name)) for name in KEYED)
