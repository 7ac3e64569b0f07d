"""The transaction coordinator of a broker: a shard for each partition of `__transaction_state` that it leads."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.coordinator.runtime import CoordinatorRuntime
from pykraft.broker.coordinator.state_partition import StatePartition
from pykraft.broker.registry import part
from pykraft.broker.transactions.shard import Shard
from pykraft.broker.transactions.transaction import Transaction
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.protocol.errors import ErrorCode

TRANSACTIONS_TOPIC: Final = "__transaction_state"
SETTINGS: Final = (
    "transaction.abort.timed.out.transaction.cleanup.interval.ms",
    "transaction.max.timeout.ms",
    "transaction.partition.verification.enable",
    "transaction.remove.expired.transaction.cleanup.interval.ms",
    "transactional.id.expiration.ms",
)


@part(settings=SETTINGS)
class TransactionCoordinator:
    """Coordinates the transactional ids stored in the `__transaction_state` partitions that this broker leads."""

    def __init__(self, services: BrokerServices) -> None:
        self._shards = CoordinatorRuntime(services, TRANSACTIONS_TOPIC, partial(_load, services))

    def shard(self, transactional_id: str) -> Shard:
        """Return the shard that owns a transactional id, even if the id is new.

        Raises ApiError INVALID_REQUEST, NOT_COORDINATOR.
        """
        if not transactional_id:
            raise ApiError(ErrorCode.INVALID_REQUEST, "The transactional id is empty.")
        return self._shards.shard(transactional_id)

    def transactions(self) -> Iterator[tuple[str, Transaction]]:
        """Yield each transactional id that this broker coordinates, with its state."""
        for shard in self._shards:
            yield from shard.table.by_id.items()

    def expire_ids(self, now_ms: int) -> None:
        """Delete the transactional ids that have been idle for transactional.id.expiration.ms at `now_ms`."""
        for shard in self._shards:
            shard.expire_ids(now_ms)


def _load(services: BrokerServices, partition: StatePartition) -> Shard:
    return Shard(services, partition)


def authorize_transactional_id(context: ClientContext, operation: AclOperation, transactional_id: str | None) -> None:
    """Raise ApiError TRANSACTIONAL_ID_AUTHORIZATION_FAILED unless the client may do the operation on an id."""
    if transactional_id is None or not context.authorize(operation, AclResourceType.TRANSACTIONAL_ID, transactional_id):
        raise default_error(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)


def for_version(code: ErrorCode, version: int, fenced_since: int) -> ErrorCode:
    """Replace PRODUCER_FENCED with INVALID_PRODUCER_EPOCH for API versions before `fenced_since` (KIP-588)."""
    return ErrorCode.INVALID_PRODUCER_EPOCH if code is ErrorCode.PRODUCER_FENCED and version < fenced_since else code
