"""Looks up the retention settings that apply to a replica; no IO. Source: LogConfig, DynamicBrokerConfig.

Kafka's default of seven days is never assumed, because a broker's properties file may say otherwise.
"""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Iterable
from typing import Final, NamedTuple

from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ConfigResource, ResourceType
from pykraft.log_tools.recovery.survey import Disk, Replica

_COARSER_TIMES: Final = {"log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}


class Retention(NamedTuple):
    """What a broker may remove from its disk by itself. With tiered storage, the limits are the local ones."""

    is_compacted: bool
    expired_before_ms: int | None = None
    size_bytes: int | None = None


def retentions(image: MetadataImage, disks: Iterable[Disk]) -> dict[Replica, Retention]:
    """Return the retention of each replica whose topic is in the image, at the time of its survey."""
    found = {}
    for disk in disks:
        dynamic = [image.configs.get(ConfigResource(ResourceType.BROKER, name), {}) for name in (str(disk.node_id), "")]
        of_broker = {**disk.settings, **dynamic[1], **dynamic[0]}
        defaults = {key.removeprefix("log."): value for key, value in of_broker.items()}
        for key, unit_ms in _COARSER_TIMES.items():
            if key in of_broker:
                defaults.setdefault("retention.ms", str(_number(of_broker[key]) * unit_ms))
        for replica in disk.replicas:
            if replica.topic_id is not None and (topic := image.topics_by_id.get(replica.topic_id)):
                configs = ChainMap({**image.topic_configs(topic.name)}, defaults)
                found[replica] = _retention(configs, replica, disk.surveyed_ms)
    return found


def _retention(configs: ChainMap[str, str], replica: Replica, now_ms: int) -> Retention:
    policy = configs.get("cleanup.policy", "compact" if replica.cleaner_offset else "delete")
    if "delete" not in policy:
        return Retention("compact" in policy)
    is_tiered = configs.get("remote.storage.enable", "").strip().lower() == "true"

    def limit(key: str) -> int:
        local = _number(configs.get(f"local.{key}", ""))
        return local if is_tiered and local >= 0 else _number(configs.get(key, ""))

    time_ms = limit("retention.ms")
    size_bytes = limit("retention.bytes")
    return Retention(
        is_compacted="compact" in policy,
        expired_before_ms=now_ms - time_ms if time_ms >= 0 else None,
        size_bytes=size_bytes if size_bytes >= 0 else None,
    )


def _number(text: str) -> int:
    """Return the value of a limit, or -1, which means unlimited, if it is not known."""
    try:
        return int(text)
    except ValueError:
        return -1
