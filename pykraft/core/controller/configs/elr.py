"""Eligible leader replicas (KIP-966) and min.insync.replicas, which then has one default for the whole cluster.

Source: metadata/.../controller/ConfigurationControlManager.java (Kafka 4.1).
"""

from collections.abc import Iterable, Mapping

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import (
    CLUSTER_DEFAULT,
    MIN_INSYNC_REPLICAS,
    cluster_configs,
    static_min_insync_replicas,
)
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.clear_elr_record import ClearElrRecord
from pykraft.protocol.records.config_record import ConfigRecord


def elr_safety_records(image: MetadataImage, config: ControllerConfig) -> list[ApiMessageAndVersion]:
    """Return the records that enabling ELR requires: min.insync.replicas is set for the cluster, and for no broker."""
    records = []
    if MIN_INSYNC_REPLICAS not in cluster_configs(image):
        records.append(_min_insync_replicas(CLUSTER_DEFAULT, str(static_min_insync_replicas(config))))
    for resource, configs in image.configs.items():
        if _is_broker(resource) and MIN_INSYNC_REPLICAS in configs:
            records.append(_min_insync_replicas(resource, None))
    return records


def check_min_insync_replicas(
    image: MetadataImage, resource: ConfigResource, changes: Mapping[str, str | None]
) -> None:
    """Reject a per-broker min.insync.replicas, or the removal of the cluster default, while ELR is enabled.

    Raises ApiError INVALID_CONFIG.
    """
    if not image.is_elr_enabled or MIN_INSYNC_REPLICAS not in changes:
        return
    if _is_broker(resource):
        raise ApiError(
            ErrorCode.INVALID_CONFIG, f"Broker-level {MIN_INSYNC_REPLICAS} cannot be altered while ELR is enabled."
        )
    if resource == CLUSTER_DEFAULT and changes[MIN_INSYNC_REPLICAS] is None:
        raise ApiError(
            ErrorCode.INVALID_CONFIG, f"Cluster-level {MIN_INSYNC_REPLICAS} cannot be removed while ELR is enabled."
        )


def clear_elr_records(image: MetadataImage, records: Iterable[ApiMessageAndVersion]) -> list[ApiMessageAndVersion]:
    """Return a ClearElrRecord for each min.insync.replicas change in `records`, since it invalidates the ELRs."""
    if not image.is_elr_enabled:
        return []
    cleared = []
    for message, _ in records:
        if isinstance(message, ConfigRecord) and message.name == MIN_INSYNC_REPLICAS:
            name = message.resource_name if message.resource_type == ResourceType.TOPIC else ""
            cleared.append(ApiMessageAndVersion(ClearElrRecord(topic_name=name), 0))
    return cleared


def _is_broker(resource: ConfigResource) -> bool:
    return resource.type == ResourceType.BROKER and resource != CLUSTER_DEFAULT


def _min_insync_replicas(resource: ConfigResource, value: str | None) -> ApiMessageAndVersion:
    record = ConfigRecord(
        resource_type=resource.type, resource_name=resource.name, name=MIN_INSYNC_REPLICAS, value=value
    )
    return ApiMessageAndVersion(record, 0)
