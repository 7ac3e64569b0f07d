"""Gives consumer groups access to their broker's metadata, its clock and each group's settings."""

from collections.abc import Iterable

from pykraft.broker.consumer_group_settings import PROTOCOLS, Settings, group_settings
from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.groups.consumer.group import ConsumerGroup
from pykraft.broker.groups.consumer.records import load
from pykraft.broker.groups.group import GroupSettings
from pykraft.broker.groups.settings import classic_settings
from pykraft.core.controller.configs.effective import broker_configs
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import GROUP_VERSION
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.errors import ErrorCode


class BrokerEnvironment:
    """Implements `Environment` for a broker's consumer groups, and caches their settings."""

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self.release = services.config.release
        self.classic: GroupSettings = classic_settings(services.config)
        self.new_topics_offset = services.image.offset
        self._settings: dict[str | None, Settings] = {}
        services.subscribe(self._on_metadata)

    @property
    def image(self) -> MetadataImage:
        return self._services.image

    def wall_time_ms(self) -> int:
        return self._services.replicas.wall_time_ms()

    def settings(self, group_id: str | None) -> Settings:
        """Return a group's settings, with its configs overriding the broker's. None gives the broker's defaults."""
        own = None if group_id is None else self.image.configs.get(ConfigResource(ResourceType.GROUP, group_id))
        key = group_id if own else None
        if key not in self._settings:
            broker = broker_configs(self.image, self._services.config).merged()
            self._settings[key] = group_settings(self.release, broker, own or {})
        return self._settings[key]

    def load(self, records: Iterable[tuple[bytes, bytes]], now_s: float) -> list[ConsumerGroup]:
        """Rebuild consumer groups from `records`, which has the latest value of each key and no tombstones."""
        return [ConsumerGroup.load(group_id, self, state, now_s) for group_id, state in load(records).items()]

    def _on_metadata(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        if delta is None or delta.configs:
            self._settings.clear()
        if delta is None or not all(each.existed for each in delta.topics.values()):
            self.new_topics_offset = image.offset


def enabled_environment(context: ClientContext) -> BrokerEnvironment:
    """Return the broker's `BrokerEnvironment`, which supplies KIP-848 consumer groups with settings and metadata.

    Raises ApiError UNSUPPORTED_VERSION if the cluster supports only classic groups.
    """
    if not (release := context.services.config.release).has_new_group_coordinator:
        reason = f"it behaves like Kafka {release}; start it with release 4.0 or later"
    elif not context.part(BrokerEnvironment).settings(None).is_enabled:
        reason = f"{PROTOCOLS} lacks consumer"
    elif context.image.features.get(GROUP_VERSION, 0) < 1:
        reason = f"the feature {GROUP_VERSION} is 0"
    else:
        return context.part(BrokerEnvironment)
    message = f"The cluster has only the classic protocol: {reason}. Or set group.protocol=classic."
    raise ApiError(ErrorCode.UNSUPPORTED_VERSION, message)
