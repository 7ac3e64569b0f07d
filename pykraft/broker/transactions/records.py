"""The records of `__transaction_state`; no IO. Source: TransactionLog.scala."""

from pykraft.broker.coordinator.records import KeyAndValue, decode_versioned, encode_versioned
from pykraft.broker.transactions.transaction import State, Transaction
from pykraft.common.partitions import by_topic
from pykraft.protocol.messages.transaction_log_key import TransactionLogKey
from pykraft.protocol.messages.transaction_log_value import PartitionsSchema, TransactionLogValue


def encode_record(transactional_id: str, transaction: Transaction, feature_level: int) -> KeyAndValue:
    """Encode a transaction's state for a transaction.version level. The state Dead becomes a tombstone."""
    key = encode_versioned(TransactionLogKey(transactional_id), 0)
    if transaction.state is State.Dead:
        return key, None
    partitions = [PartitionsSchema(*each) for each in by_topic(transaction.partitions).items()]
    value = TransactionLogValue(
        producer_id=transaction.producer_id,
        producer_epoch=transaction.epoch,
        transaction_timeout_ms=transaction.timeout_ms,
        transaction_status=transaction.state,
        transaction_partitions=None if transaction.state is State.Empty else partitions,
        transaction_last_update_timestamp_ms=transaction.update_ms,
        transaction_start_timestamp_ms=-1 if transaction.state is State.Empty else transaction.start_ms,
    )
    if feature_level:
        value.previous_producer_id = transaction.previous_producer_id
        value.next_producer_id = transaction.next_producer_id
        value.client_transaction_version = transaction.version
    return key, encode_versioned(value, min(feature_level, 1))


def decode_record(key: bytes, data: bytes | None) -> tuple[str, Transaction | None]:
    """Return the transactional id and its state, which is None for a deletion."""
    transactional_id = decode_versioned(TransactionLogKey, key).transactional_id
    if data is None:
        return transactional_id, None
    value = decode_versioned(TransactionLogValue, data)
    return transactional_id, Transaction(
        value.producer_id,
        value.producer_epoch,
        value.transaction_timeout_ms,
        State(value.transaction_status),
        frozenset((each.topic, index) for each in value.transaction_partitions or () for index in each.partition_ids),
        value.transaction_start_timestamp_ms,
        value.transaction_last_update_timestamp_ms,
        previous_producer_id=value.previous_producer_id,
        next_producer_id=value.next_producer_id,
        version=value.client_transaction_version,
    )
