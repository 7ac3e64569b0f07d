"""The group coordinator of a broker: a shard for each partition of `__consumer_offsets` that the broker leads."""

from __future__ import annotations

from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.groups.group import Group, GroupSettings
from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC, partition_for
from pykraft.broker.groups.shard import Shard
from pykraft.broker.registry import part
from pykraft.broker.settings import number
from pykraft.controller.authorizer import AclOperation, AclResourceType
from pykraft.controller.errors import ApiError, default_error
from pykraft.image.delta import MetadataDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.protocol.errors import ErrorCode


@part(settings=("group.initial.rebalance.delay.ms", "group.max.size", "offsets.commit.timeout.ms"))
class GroupCoordinator:
    """Loads and unloads shards as the leaders change. A load takes no time, so no client sees one in progress."""

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self._shards: dict[int, Shard] = {}
        services.replicas.watch_leadership(self._on_leadership)
        services.subscribe(self._on_metadata)

    def shard(self, group_id: str) -> Shard:
        """Return the shard that has a group, whether the group exists or not. Raises ApiError NOT_COORDINATOR."""
        topic = self._services.image.topics_by_name.get(OFFSETS_TOPIC)
        shard = None if topic is None else self._shards.get(partition_for(group_id, len(topic.partitions)))
        if shard is None:
            raise ApiError(ErrorCode.NOT_COORDINATOR, "This is not the correct coordinator.")
        return shard

    def groups(self) -> list[Group]:
        """Return the groups that this broker coordinates."""
        return [group for shard in self._shards.values() for group in shard.groups()]

    def _on_leadership(self, topic: str, partition: int, leader_epoch: int | None) -> None:
        if topic != OFFSETS_TOPIC:
            return
        if leader_epoch is None and partition in self._shards:
            self._shards.pop(partition).unload()
        elif leader_epoch is not None and partition not in self._shards:
            config = self._services.config
            settings = GroupSettings(
                number(config, "group.max.size"), number(config, "group.initial.rebalance.delay.ms")
            )
            timeout_s = number(config, "offsets.commit.timeout.ms") / 1000
            self._shards[partition] = Shard(self._services, partition, settings, timeout_s)

    def _on_metadata(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        removed = set() if delta is None else {each.name for each in delta.topics.values() if each.removed is not None}
        for shard in self._shards.values() if removed or delta is None else ():
            shard.delete_topics(lambda name: name in removed or name not in image.topics_by_name)


def authorized_shard(context: ClientContext, operation: AclOperation, group_id: str, *, needs_id: bool = True) -> Shard:
    """Return the shard for a request about a group. The APIs that do not `need` an id take "" for a group's name.

    Raises ApiError GROUP_AUTHORIZATION_FAILED, INVALID_GROUP_ID, NOT_COORDINATOR.
    """
    authorize_group(context, operation, group_id, needs_id=needs_id)
    return context.part(GroupCoordinator).shard(group_id)


def authorize_group(context: ClientContext, operation: AclOperation, group_id: str, *, needs_id: bool = True) -> None:
    """Raise ApiError GROUP_AUTHORIZATION_FAILED or INVALID_GROUP_ID, as `authorized_shard` does."""
    if not context.authorize(operation, AclResourceType.GROUP, group_id):
        raise default_error(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if needs_id and not group_id:
        raise ApiError(ErrorCode.INVALID_GROUP_ID, "The group id is empty.")
