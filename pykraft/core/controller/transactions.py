"""Aborting a metadata transaction without losing the brokers that registered while it was open."""

from pykraft.core.controller.result import OperationContext
from pykraft.core.image.records import register_broker_record, register_controller_record
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord


def abort_transaction(ctx: OperationContext, reason: str) -> list[ApiMessageAndVersion]:
    """Return records that abort the open metadata transaction but preserve the registrations made within it.

    The transaction also contains the records of heartbeats and registrations that were served while ZooKeeper was
    copied, so these changes are written again after the abort. A broker registers only once per start, and would
    otherwise get STALE_BROKER_EPOCH until it restarts. Raises ValueError if no transaction is open.
    """
    image = ctx.image
    changes = image.transaction_changes
    if changes is None:
        raise ValueError("no transaction is open to abort")
    records = [ApiMessageAndVersion(AbortTransactionRecord(reason=reason), 0)]
    version = image.metadata_version.register_broker_record_version
    for broker_id, before in changes.brokers.items():
        broker = image.brokers.get(broker_id)
        if broker is not None:
            records.append(ApiMessageAndVersion(register_broker_record(broker), version))
        elif before is not None:
            unregister = UnregisterBrokerRecord(broker_id=broker_id, broker_epoch=before.epoch)
            records.append(ApiMessageAndVersion(unregister, 0))
    for controller_id in changes.controllers:
        record = register_controller_record(image.controllers[controller_id])
        records.append(ApiMessageAndVersion(record, 0))
    return records
