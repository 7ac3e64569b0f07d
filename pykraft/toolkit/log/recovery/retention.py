"""Looks up the retention settings that apply to a replica; no IO. Source: LogConfig, DynamicBrokerConfig.

A broker's static settings are not in the metadata log. Even its own properties file does not prove that a default
applies, because `--override` can add settings. So each replica gets three estimates; see `Retentions`.

Without a properties file, Kafka's default retention counts only in the choice of the leader. A replica that lacks
expired segments then leads if no complete replica has the newest messages. Otherwise that replica is backed up entirely
and fetched again. If the properties file cannot be verified (`ConfigFile.UNCONFIRMED`), the choice of the leader allows
for both the file's settings and Kafka's default.
"""

from collections.abc import Container, Iterable, Mapping
from typing import Final, NamedTuple

from pykraft.config.values import is_enabled
from pykraft.core.controller.configs.topic_values import topic_integer
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.toolkit.log.recovery.survey import CLEANUP_POLICY, ConfigFile, Disk, Replica

_KAFKA_DEFAULTS: Final = {"log.retention.hours": "168"}
_TIERED_STORAGE_TOPIC: Final = "__remote_log_metadata"
_COARSER_TIMES: Final = {"log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}


class Retention(NamedTuple):
    """The retention and compaction settings of a replica. With tiered storage, the limits are the local ones."""

    is_compacted: bool
    expired_before_ms: int | None = None
    size_bytes: int | None = None
    has_benefit_of_doubt: bool = False
    """Whether an offset gap between segments is blamed on compaction, unless the disks show that to be impossible."""
    covers_unknown_ages: bool = False
    """Whether messages of unknown age count as expired.

    They never do if their segment's first message is too recent.
    """
    is_tiered: bool = False


class Retentions(NamedTuple):
    """Three estimates of a replica's retention settings, from the most certain to the most speculative.

    A message that counts as expired under one estimate also does under the later ones.
    """

    confirmed: Retention
    """The retention stated in the metadata log or in the node's verified properties file.

    Of the three estimates, only this one can justify not backing up messages that a replica lacks.
    """
    likely: Retention
    """The retention settings, assuming that the node's properties file is correct even if unverified.

    This estimate decides whether a replica is kept.
    """
    possible: Retention
    """The retention if Kafka's defaults are assumed for a missing properties file. Used only to choose the leader."""


def retentions(image: MetadataImage, disks: Iterable[Disk], restored: Container[str] = ()) -> dict[Replica, Retentions]:
    """Return the retention limits that applied to each replica when its disk was surveyed.

    Replicas of topics outside the image are skipped. The `restored` topics have lost their original configs, so their
    configs in the image did not apply to their replicas.
    """
    found = {}
    lost_configs = {"remote.storage.enable": "true"} if _TIERED_STORAGE_TOPIC in image.topics_by_name else {}
    for disk in disks:
        dynamic: dict[str, str] = {}
        for name in ("", str(disk.node_id)):
            dynamic |= image.configs.get(ConfigResource(ResourceType.BROKER, name), {})
        for replica in disk.replicas:
            if replica.topic_id is not None and (topic := image.topics_by_id.get(replica.topic_id)):
                own = _retentions(replica, disk, dynamic, image.topic_configs(topic.name))
                if topic.name in restored:
                    former = _retentions(replica, disk, dynamic, lost_configs)
                    own = own._replace(possible=_either(own.possible, former.possible))
                found[replica] = own
    return found


def _retentions(replica: Replica, disk: Disk, dynamic: dict[str, str], of_topic: Mapping[str, str]) -> Retentions:
    def with_static(settings: dict[str, str]) -> Retention:
        return _retention({**_topic_defaults(settings | dynamic), **of_topic}, replica, disk.surveyed_ms)

    stated = with_static(disk.settings)
    has_file = disk.config_file is not None or bool(disk.settings)
    likely = with_static(_KAFKA_DEFAULTS | disk.settings) if has_file else stated
    likely = likely._replace(covers_unknown_ages=replica.has_checkpointed_start)
    confirmed = stated if disk.config_file is ConfigFile.OWN else _agreed(stated, with_static({}))
    if disk.config_file in (ConfigFile.OWN, ConfigFile.SAME_ID):
        return Retentions(confirmed, likely, likely._replace(has_benefit_of_doubt=True, covers_unknown_ages=True))
    policy = "compact,delete" if replica.cleaner_offset else "delete"
    by_default = with_static(_KAFKA_DEFAULTS | {CLEANUP_POLICY: policy})
    return Retentions(confirmed, likely, _either(likely, by_default))


def _topic_defaults(of_broker: Mapping[str, str]) -> dict[str, str]:
    defaults = {key.removeprefix("log."): value for key, value in of_broker.items()}
    for key, unit_ms in _COARSER_TIMES.items():
        if key in of_broker:
            defaults.setdefault("retention.ms", str(_limit({"retention.ms": of_broker[key]}, "retention.ms") * unit_ms))
    return defaults


def _agreed(first: Retention, second: Retention) -> Retention:
    """Return a Retention with only the limits that are equal in `first` and `second`."""
    return Retention(
        first.is_compacted and second.is_compacted,
        first.expired_before_ms if first.expired_before_ms == second.expired_before_ms else None,
        first.size_bytes if first.size_bytes == second.size_bytes else None,
    )


def _either(first: Retention, second: Retention) -> Retention:
    """Combine two retentions into one that allows removing whatever either of them allows."""
    times_ms = [time_ms for time_ms in (first.expired_before_ms, second.expired_before_ms) if time_ms is not None]
    sizes = [size for size in (first.size_bytes, second.size_bytes) if size is not None]
    return Retention(
        first.is_compacted or second.is_compacted,
        max(times_ms, default=None),
        min(sizes, default=None),
        has_benefit_of_doubt=True,
        covers_unknown_ages=True,
        is_tiered=first.is_tiered or second.is_tiered,
    )


def _retention(configs: Mapping[str, str], replica: Replica, now_ms: int) -> Retention:
    policy = configs.get("cleanup.policy", "compact" if replica.cleaner_offset else "delete")
    if "delete" not in policy:
        return Retention("compact" in policy)
    is_tiered = is_enabled(configs.get("remote.storage.enable", ""))

    def limit(key: str) -> int:
        local = _limit(configs, f"local.{key}")
        return local if is_tiered and local >= 0 else _limit(configs, key)

    time_ms = limit("retention.ms")
    size_bytes = limit("retention.bytes")
    return Retention(
        is_compacted="compact" in policy,
        expired_before_ms=now_ms - time_ms if time_ms >= 0 else None,
        size_bytes=size_bytes if size_bytes >= 0 else None,
        is_tiered=is_tiered,
    )


def _limit(configs: Mapping[str, str], key: str) -> int:
    """Return the value of a limit, or -1, which means unlimited, if it is not known."""
    value = topic_integer(configs, key)
    return -1 if value is None else value
