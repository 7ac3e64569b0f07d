"""Repairs the metadata that the controllers of Kafka 3.4 and 3.5 copied wrongly from ZooKeeper.

Quotas: 3.4 used the znode names `users`, `clients` and `ips` as entity types, and left entity names escaped. Brokers
ignore such quotas, and dual write would delete the correct ones in ZooKeeper.

Producer ids: before 3.5.2, the last allocated block was recorded as the next free block (KAFKA-15552).

Source: core/.../kafka/zk/ZkMigrationClient.scala and core/.../kafka/zk/migration/ (Kafka 3.4, 3.5).
"""

from typing import Final

from pykraft.common.java.encodings import url_decode
from pykraft.core.controller.producer_ids import PRODUCER_IDS_PER_BLOCK
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import QuotaEntity
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord

_NEXT_MAX: Final = 2**63 - 1 - PRODUCER_IDS_PER_BLOCK
_TYPES: Final = {"users": "user", "clients": "client-id", "ips": "ip"}
_DEFAULT: Final = "<default>"


def repair_records(image: MetadataImage, release: Release) -> list[ApiMessageAndVersion]:
    """Return the records that repair the quotas and producer ids which `release` migrated wrongly; usually none."""
    return [*_quotas(image), *(_producer_ids(image) if release.migrates_producer_ids_in_use else ())]


def _producer_ids(image: MetadataImage) -> list[ApiMessageAndVersion]:
    """Return a record that skips one producer id block, unless a block was allocated since the migration.

    Snapshots do not show such an allocation, so another block may be skipped after a restart. That is harmless, whereas
    reusing producer ids loses messages.
    """
    held = image.producer_ids
    if held.broker_epoch != -1 or not 0 <= held.next_producer_id < _NEXT_MAX:
        return []
    next_id = held.next_producer_id + PRODUCER_IDS_PER_BLOCK
    record = ProducerIdsRecord(broker_id=-1, broker_epoch=-1, next_producer_id=next_id)
    return [ApiMessageAndVersion(record, 0)]


def _quotas(image: MetadataImage) -> list[ApiMessageAndVersion]:
    """Return records that move the quotas that Kafka 3.4 migrated under znode names to the correct entities.

    A quota that the correct entity already has is kept.
    """
    records: list[ApiMessageAndVersion] = []
    for entity, quotas in image.client_quotas.items():
        if not any(kind in _TYPES for kind, _ in entity):
            continue
        right: QuotaEntity = tuple(sorted((_TYPES.get(kind, kind), _name(kind, name)) for kind, name in entity))
        given = image.client_quotas.get(right, {})
        for key, value in quotas.items():
            if key not in given:
                records.append(_record(right, key, value))
            records.append(_record(entity, key, None))
    return records


def _name(kind: str, name: str | None) -> str | None:
    if kind not in _TYPES or name is None:
        return name
    try:
        return None if name == _DEFAULT else url_decode(name)
    except ValueError:
        return name  # It was not escaped.


def _record(entity: QuotaEntity, key: str, value: float | None) -> ApiMessageAndVersion:
    named = [EntityData(entity_type=kind, entity_name=name) for kind, name in entity]
    record = ClientQuotaRecord(entity=named, key=key, value=0.0 if value is None else value, remove=value is None)
    return ApiMessageAndVersion(record, 0)
