"""Merges all metadata changes since the last ZooKeeper write into one delta, so that a failed write loses none.

This is pykraft's default. With `like_kafka`, only the changes that precede DUAL_WRITE are merged, and later ones go to
the `write_queue`.
"""

from typing import Final, NamedTuple

from pykraft.core.image.delta import KEYED, MetadataDelta, TopicDelta
from pykraft.core.image.metadata_image import MetadataImage

PENDING_KEYS_MAX: Final = 100_000
"""The maximum number of changed keys that await a ZooKeeper write. Beyond it, a full reconciliation runs instead."""


class MergedWrite(NamedTuple):
    """The metadata changes to write to ZooKeeper together.

    `follows_reconcile` means that a full reconciliation may have written some of them already.
    """

    delta: MetadataDelta
    follows_reconcile: bool

    def may_leave_an_acl(self, image: MetadataImage) -> bool:
        """Return whether an ACL was created and deleted during a reconciliation, which may have
        left it in ZooKeeper.
        """
        came_and_went = (before is None and acl not in image.acls for acl, before in self.delta.acls.items())
        return self.follows_reconcile and any(came_and_went)


class MergedChanges:
    """Collects the metadata changes for the next ZooKeeper write.

    With `needs_reconcile`, a full sync is due instead.
    """

    def __init__(self) -> None:
        self.delta: MetadataDelta | None = None
        """The merged changes for the next ZooKeeper write.

        It is None before the first reconciliation and after a failure, because the next reconciliation covers
        everything.
        """
        self.needs_reconcile = False
        self._follows_reconcile = False

    @property
    def has_changes(self) -> bool:
        return self.delta is not None and not self.delta.is_empty

    @property
    def concerns_zookeeper(self) -> bool:
        """Whether the pending changes include metadata that ZooKeeper stores, such as topics, configs or ACLs."""
        delta = self.delta
        if delta is None:
            return False
        changes = delta.topics, delta.configs, delta.client_quotas, delta.scram, delta.acls, delta.delegation_tokens
        return any(changes) or delta.producer_ids is not None

    def on_reconcile_started(self) -> None:
        """Start a new delta when a reconciliation begins, since it can miss changes that are committed meanwhile."""
        self.delta = MetadataDelta()
        self.needs_reconcile = False
        self._follows_reconcile = True

    def on_job_failed(self, *, in_dual_write: bool) -> None:
        """Drop the pending changes after a failed ZooKeeper job, because a full reconciliation will cover them.

        In dual write, this requests the reconciliation. In earlier states the driver runs one anyway.
        """
        self.delta = None
        self.needs_reconcile |= in_dual_write

    def add(self, change: MetadataDelta | None) -> None:
        """Merge a delta into the pending ZooKeeper write. The delta is not modified, because other code uses it too.

        None means that anything may have changed, even znodes that a running reconciliation has passed.
        """
        if change is None:
            self.needs_reconcile = True
            return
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
        """Return the pending changes as one ZooKeeper write and clear them. Return None if there are none."""
        if self.delta is None or self.delta.is_empty:
            return None
        write = MergedWrite(self.delta, self._follows_reconcile)
        self.delta = MetadataDelta()
        self._follows_reconcile = False
        return write


def _keep_removed_topics(pending: MetadataDelta, change: MetadataDelta) -> None:
    """Restore the topic deletions of `change` that cancelled out against a creation when merged into `pending`.

    They must still be written, because a concurrent reconciliation may have created the topics' znodes.
    """
    for topic_id, topic in change.topics.items():
        if topic.removed is not None and topic_id not in pending.topics:
            pending.topics[topic_id] = TopicDelta(topic.name, existed=True, removed=topic.removed)


def _size(delta: MetadataDelta) -> int:
    partitions = sum(len(topic.partitions) for topic in delta.topics.values())
    return partitions + sum(len(getattr(delta, name)) for name in KEYED)
