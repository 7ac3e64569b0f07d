"""The group coordinator of a broker: a shard for each partition of `__consumer_offsets` that the broker leads."""

import trio

from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.coordinator.runtime import CoordinatorRuntime
from pykraft.broker.coordinator.state_partition import StatePartition
from pykraft.broker.groups.deletion import delete_topics, expire_offsets
from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC
from pykraft.broker.groups.shard import SETTINGS, AnyGroup, Shard
from pykraft.broker.registry import part
from pykraft.broker.settings import number
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.errors import ErrorCode


@part(settings=(*SETTINGS, "offsets.retention.minutes", "offsets.retention.check.interval.ms"))
class GroupCoordinator:
    """Coordinates the groups stored in the `__consumer_offsets` partitions that this broker leads."""

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self._retention_ms = number(services.config, "offsets.retention.minutes") * 60_000
        self._retention_check_s = number(services.config, "offsets.retention.check.interval.ms") / 1000
        self._shards = CoordinatorRuntime(services, OFFSETS_TOPIC, self._load)
        services.subscribe(self._on_metadata)

    def _load(self, partition: StatePartition) -> Shard:
        async def expire_regularly() -> None:
            while True:
                await trio.sleep(self._retention_check_s)
                expire_offsets(shard, self._services.replicas.wall_time_ms(), self._retention_ms)

        shard = Shard(self._services, partition)
        partition.start_soon(expire_regularly)
        return shard

    def shard(self, group_id: str) -> Shard:
        """Return the shard that has a group, whether the group exists or not. Raises ApiError NOT_COORDINATOR."""
        return self._shards.shard(group_id)

    def groups(self) -> list[AnyGroup]:
        """Return the groups that this broker coordinates and that are visible to ListGroups."""
        return [group for shard in self._shards for group in shard.visible_groups()]

    def expire_offsets(self, now_ms: int) -> None:
        """Delete the offsets that are past offsets.retention.minutes at `now_ms`, and empty groups left without any."""
        for shard in self._shards:
            expire_offsets(shard, now_ms, self._retention_ms)

    def _on_metadata(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        changed = None if delta is None else {each.name for each in delta.topics.values()}
        if changed or delta is None:
            for shard in self._shards:
                shard.on_topics_changed(changed)
        removed = set() if delta is None else {each.name for each in delta.topics.values() if each.removed is not None}
        is_whole = not self._services.broker.is_zk_broker  # A broker in ZooKeeper mode may have missed a topic.

        def is_deleted(name: str) -> bool:
            return name in removed or (is_whole and name not in image.topics_by_name)

        if removed or delta is None:
            for shard in self._shards:
                delete_topics(shard, is_deleted, is_certain=bool(removed))


def authorized_shard(context: ClientContext, operation: AclOperation, group_id: str, *, needs_id: bool = True) -> Shard:
    """Authorize an operation on a group, and return the group's shard. With `needs_id`, an empty id is invalid.

    Raises ApiError GROUP_AUTHORIZATION_FAILED, INVALID_GROUP_ID, NOT_COORDINATOR.
    """
    authorize_group(context, operation, group_id, needs_id=needs_id)
    return context.part(GroupCoordinator).shard(group_id)


def authorize_group(context: ClientContext, operation: AclOperation, group_id: str, *, needs_id: bool = True) -> None:
    """Raise ApiError GROUP_AUTHORIZATION_FAILED if denied, or INVALID_GROUP_ID if `needs_id` and the id is empty."""
    if not context.authorize(operation, AclResourceType.GROUP, group_id):
        raise default_error(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if needs_id and not group_id:
        raise ApiError(ErrorCode.INVALID_GROUP_ID, "The group id is empty.")
