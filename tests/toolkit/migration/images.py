"""Metadata images of a migrating cluster."""

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.register_controller_record import ControllerEndpoint, RegisterControllerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord


def image_of(state: ZkMigrationState, *brokers: RegisterBrokerRecord) -> MetadataImage:
    """Return an image in this migration state, with metadata.version 3.9-IV0, controllers 1 and 2, and `brokers`."""
    image = MetadataImage()
    records = [
        FeatureLevelRecord(name="metadata.version", feature_level=21),
        ZkMigrationStateRecord(zk_migration_state=state),
        *(
            RegisterControllerRecord(
                controller_id=id_, zk_migration_ready=True, end_points=[ControllerEndpoint("C", "c", 9090 + id_)]
            )
            for id_ in (1, 2)
        ),
        *brokers,
    ]
    for offset, record in enumerate(records):
        image.apply(record, offset, 1)
    return image


def broker(broker_id: int, *, zk: bool, fenced: bool = False) -> RegisterBrokerRecord:
    return RegisterBrokerRecord(broker_id=broker_id, is_migrating_zk_broker=zk, fenced=fenced)
