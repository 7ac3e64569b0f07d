"""Verifies a transaction with its coordinator before a partition leader appends its first batch (KIP-890).

Otherwise a late batch would open a transaction that no marker ends. In transaction version 2, the verification request
also adds the partition to the transaction.

Sources: ReplicaManager.handleProduceAppend, AddPartitionsToTxnManager.scala.
"""

from collections.abc import Collection, Mapping
from typing import Final

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.coordinator.records import partition_for
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.storage.producer_state import Verification
from pykraft.broker.transactions.coordinator import TRANSACTIONS_TOPIC
from pykraft.broker.transactions.peer_pool import PeerPool
from pykraft.broker.transactions.transaction import PartitionName
from pykraft.common.partitions import by_topic
from pykraft.config.values import is_enabled
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import NO_LEADER
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import add_partitions_to_txn_request as m

OF_BROKERS_SINCE: Final = 4
"""The first AddPartitionsToTxn version that is sent by brokers instead of clients."""
CONCURRENT_BACKOFF_S: Final = 0.02
CONCURRENT_WAIT_S: Final = 0.1
"""How long a leader retries adding a partition while the previous transaction is ending (Kafka's default)."""
_ERRORS: Final = {
    ErrorCode.PRODUCER_FENCED: ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: ErrorCode.INVALID_TXN_STATE,
}


class Verifier:
    """Verifies the transactions of the partitions that this broker leads."""

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self._peers = PeerPool(services, "txn-verifier")

    async def verify(
        self,
        transactional_id: str,
        producer: tuple[int, int],
        sequences: Mapping[SimulatedPartition, int],
        *,
        adds: bool,
        knows_abortable: bool,
    ) -> dict[SimulatedPartition, ApiError]:
        """Verify a transaction with its coordinator, and return an error for each replica that must reject its batch.

        `sequences` has each batch's first sequence number. A successful verification is valid only until the caller's
        next `await`. `knows_abortable` says whether the client supports TRANSACTION_ABORTABLE. With `adds`, as in
        transaction version 2, the partitions are also added to the transaction.
        """
        errors: dict[SimulatedPartition, ApiError] = {}
        if not (adds or self._is_enabled):
            return errors
        waiting: dict[SimulatedPartition, Verification | None] = {}
        for replica, sequence in sequences.items():
            try:
                waiting[replica] = self._begin(replica, producer, sequence, adds=adds)
            except ApiError as error:
                errors[replica] = error
        names = [(replica.topic, replica.index) for replica, each in waiting.items() if each is not None]
        codes = await self._send_with_retries(transactional_id, producer, names, adds=adds) if names else {}
        for replica, verification in waiting.items():
            code = codes.get((replica.topic, replica.index), ErrorCode.NONE)
            if code is ErrorCode.TRANSACTION_ABORTABLE and not knows_abortable:
                code = ErrorCode.INVALID_TXN_STATE
            is_current = verification is not None and replica.log.producers.is_current(producer[0], verification)
            if code is ErrorCode.INVALID_TXN_STATE:
                errors[replica] = ApiError(code, "Partition was not added to the transaction")
            elif code:
                errors[replica] = ApiError(_ERRORS.get(code, code), f"The transaction coordinator says {code.name}.")
            elif not (is_current or self._is_open(replica, producer)):
                errors[replica] = ApiError(ErrorCode.INVALID_TXN_STATE, "Record was not part of an ongoing transaction")
        return errors

    @property
    def _is_enabled(self) -> bool:
        setting = self._services.setting("transaction.partition.verification.enable") or ""
        return self._services.config.release.verifies_transactions and is_enabled(setting)

    def _is_open(self, replica: SimulatedPartition, producer: tuple[int, int]) -> bool:
        epoch = producer[1] if self._services.config.release.verifies_each_producer_epoch else None
        return replica.log.producers.is_in_transaction(producer[0], epoch)

    def _begin(
        self, replica: SimulatedPartition, producer: tuple[int, int], sequence: int, *, adds: bool
    ) -> Verification | None:
        """Start a verification on a leader, or return None if the transaction is open there already.

        Raises ApiError.
        """
        replica.check_leader()
        release = self._services.config.release
        if adds or release.fences_before_every_verification:
            replica.log.producers.check_epoch(*producer, str(replica))
        if self._is_open(replica, producer):
            return None
        begins_at_0 = adds and release.requires_sequence_0_in_version_2
        return replica.log.producers.begin_verification(*producer, sequence, bumps_epoch=adds, begins_at_0=begins_at_0)

    async def _send_with_retries(
        self, transactional_id: str, producer: tuple[int, int], names: Collection[PartitionName], *, adds: bool
    ) -> dict[PartitionName, ErrorCode]:
        topics = [m.AddPartitionsToTxnTopic(*each) for each in by_topic(names).items()]
        transaction = m.AddPartitionsToTxnTransaction(transactional_id, *producer, not adds, topics)
        deadline_s = trio.current_time() + CONCURRENT_WAIT_S
        while True:
            codes = await self._send_to_coordinator(transaction, names)
            if not adds or ErrorCode.CONCURRENT_TRANSACTIONS not in codes.values() or trio.current_time() >= deadline_s:
                return codes
            await trio.sleep(CONCURRENT_BACKOFF_S)

    async def _send_to_coordinator(
        self, transaction: m.AddPartitionsToTxnTransaction, names: Collection[PartitionName]
    ) -> dict[PartitionName, ErrorCode]:
        transactional_id = transaction.transactional_id
        if (coordinator := self._coordinator(transactional_id)) == NO_LEADER:
            return dict.fromkeys(names, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        request = m.AddPartitionsToTxnRequestData([transaction])
        try:
            response = await self._peers.send(
                coordinator, request, lambda: self._coordinator(transactional_id) == coordinator, OF_BROKERS_SINCE
            )
        except ApiError as error:  # As in Kafka, a coordinator that cannot verify counts as having done so.
            return {} if error.code is ErrorCode.UNSUPPORTED_VERSION else dict.fromkeys(names, error.code)
        if response.error_code:
            return dict.fromkeys(names, ErrorCode(response.error_code))
        return dict.fromkeys(names, ErrorCode.NETWORK_EXCEPTION) | {
            (topic.name, each.partition_index): ErrorCode(each.partition_error_code)
            for result in response.results_by_transaction
            for topic in result.topic_results
            for each in topic.results_by_partition
        }

    def _coordinator(self, transactional_id: str) -> int:
        topic = self._services.image.topics_by_name.get(TRANSACTIONS_TOPIC)
        if topic is None:
            return NO_LEADER
        return topic.partitions[partition_for(transactional_id, len(topic.partitions))].leader
