"""Writes a recorded cluster's metadata in bulk into the log of a cluster that has just started."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from msgspec.structs import replace

from pykraft.core.controller.authorizer import (
    CLUSTER_NAME,
    WILDCARD,
    AclOperation,
    AclPermission,
    AclResourceType,
    PatternType,
)
from pykraft.core.controller.configs.elr import elr_safety_records
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME
from pykraft.core.image.model import Acl, PartitionRegistration
from pykraft.core.image.snapshot import snapshot_records
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.protocol.uuids import random_uuid
from pykraft.security.settings import ANONYMOUS
from pykraft.testing.clusters.from_log.shape import Shape

BROKER_ACL: Final = Acl(
    AclResourceType.CLUSTER,
    CLUSTER_NAME,
    PatternType.LITERAL,
    ANONYMOUS,
    WILDCARD,
    AclOperation.CLUSTER_ACTION,
    AclPermission.ALLOW,
)


def load_shape(ctx: OperationContext, shape: Shape) -> ControllerResult[None]:
    """Return the records that load a recorded cluster's features, topics, configs, quotas and ACLs.

    The target cluster must be empty but for its first ACLs, with its brokers registered.
    """
    wanted = MetadataImage()
    wanted.features = dict(ctx.image.features)
    if shape.features is not None:
        wanted.features = {FEATURE_NAME: ctx.image.features[FEATURE_NAME], **shape.features}
    wanted.configs, wanted.client_quotas = shape.configs, shape.image.client_quotas
    # The brokers must have their permission before the first ACL of the cluster would take it away.
    acls = ({random_uuid(ctx.rng): BROKER_ACL} if shape.adds_broker_acl else {}) | shape.acls
    wanted.acls = {key: acl for key, acl in acls.items() if acl not in ctx.image.acls.values()}
    for topic in shape.image.topics_by_id.values():
        partitions = {number: _adapted(state, wanted) for number, state in topic.partitions.items()}
        wanted.topics_by_id[topic.id] = replace(topic, partitions=partitions)
    records = [*_bootstrap_undone(ctx.image, wanted)]
    # The first record is the metadata.version, which the cluster has.
    records += [
        each for each in islice(snapshot_records(wanted), 1, None) if type(each.message) is not ZkMigrationStateRecord
    ]
    if wanted.is_elr_enabled:
        records += elr_safety_records(wanted, ctx.config)
    return ControllerResult(None, records)


def _bootstrap_undone(image: MetadataImage, wanted: MetadataImage) -> Iterator[ApiMessageAndVersion]:
    """Yield records that remove the bootstrap features and configs that the recorded cluster did not have."""
    for name in image.features.keys() - wanted.features.keys():
        yield ApiMessageAndVersion(FeatureLevelRecord(name=name, feature_level=0), 0)
    if not wanted.features.get(ELR_VERSION):
        for resource, configs in image.configs.items():
            for name in configs:
                record = ConfigRecord(resource_type=resource.type, resource_name=resource.name, name=name, value=None)
                yield ApiMessageAndVersion(record, 0)


def _adapted(state: PartitionRegistration, wanted: MetadataImage) -> PartitionRegistration:
    """Return a recorded partition without the fields that the new cluster's feature levels do not support."""
    if (state.elr or state.last_known_elr) and not wanted.is_elr_enabled:
        # Without the feature, the last replicas that had all committed records stay in the ISR.
        state = replace(state, isr=state.isr or state.elr or state.last_known_elr, elr=(), last_known_elr=())
    if state.leader_epoch < 0:  # A partial log dump may lack the leader epoch.
        state = replace(state, leader_epoch=0)
    if state.directories and not wanted.metadata_version.is_directory_assignment_supported:
        state = replace(state, directories=())
    return state
