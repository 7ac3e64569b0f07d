"""The transactions of one partition of `__transaction_state`: their writes, their markers and their timers."""

import logging
import math
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from pykraft.broker.context import BrokerServices
from pykraft.broker.coordinator.state_partition import StatePartition
from pykraft.broker.settings import number
from pykraft.broker.transactions.markers import MarkerSender
from pykraft.broker.transactions.producer_ids import ProducerIds
from pykraft.broker.transactions.transaction import PartitionName, Producer, State, Transaction
from pykraft.broker.transactions.transaction_table import TransactionTable
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.image.metadata_version import TRANSACTION_VERSION
from pykraft.protocol.errors import ErrorCode

RETRY_S: Final = 0.1
"""The backoff before the coordinator retries a failed write that no client request waits for."""
WRITE_TIMEOUT_S_MIN: Final = 1.0
"""The minimum timeout for replicating a write to `__transaction_state`.

Writes normally use the transaction's timeout, which may be too short for any write to succeed.
"""
_WRITE_ERRORS: Final = {
    ErrorCode.NOT_ENOUGH_REPLICAS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_LEADER_OR_FOLLOWER: ErrorCode.NOT_COORDINATOR,
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
    ErrorCode.RECORD_LIST_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
}
"""Maps errors from writing the transaction log to the errors that clients get."""

log = logging.getLogger(__name__)


class Shard:
    """Coordinates the transactional ids in one `__transaction_state` partition that this broker leads.

    After loading the partition, it completes the transactions that were left prepared.
    """

    def __init__(self, services: BrokerServices, partition: StatePartition) -> None:
        self._services, self._partition = services, partition
        self._producer_ids, self._markers = services.part(ProducerIds), services.part(MarkerSender)
        self._now_ms, self._now_s = services.replicas.wall_time_ms, services.replicas.now_s
        self._setting = partial(number, services.config)
        self._deadlines_s: dict[str, float] = {}
        """The timeout deadline of each ongoing transaction, on a clock that stops while the cluster is stalled."""
        self._checks_timeouts = self._checks_expiry = False
        self.table = TransactionTable(partition.log.records(), partition.log.high_watermark)
        for transactional_id in sorted(self.table.by_id.keys() - self.table.loading):
            self._follow(transactional_id)
        if self.table.loading:
            partition.start_soon(partial(self._end_loading, partition.log.end_offset))

    def unload(self) -> None:
        """Do nothing: the requests that were waiting for a write have already failed with NOT_COORDINATOR."""

    async def _end_loading(self, end_offset: int) -> None:
        await self._wait_until_replicated(end_offset)
        for transactional_id in sorted(self.table.end_loading()):
            self._follow(transactional_id)

    async def _wait_until_replicated(self, end_offset: int) -> None:
        while True:
            with suppress(ApiError):
                return await self._partition.wait_replicated(end_offset, math.inf)
            await self._partition.sleep(RETRY_S)

    @property
    def _feature_level(self) -> int:
        return self._services.image.features.get(TRANSACTION_VERSION, 0)

    # -- requests, which raise ApiError --------------------------------------------------------------------------

    async def init_producer(self, transactional_id: str, timeout_ms: int, producer_id: int, epoch: int) -> Producer:
        """Fence the transactional id's earlier producers, and return the new producer id and epoch.

        A producer that recovers from an error passes its current id and epoch; a new one passes -1.
        """
        expected = None if producer_id == -1 else Producer(producer_id, epoch)
        take_id, known = self._producer_ids.take, self.table.by_id.get(transactional_id)
        if known is None or known.is_exhausted:
            await self._producer_ids.refill()
        known = self.table.find(transactional_id) or Transaction(take_id())
        changed = known.init(expected, timeout_ms, self._feature_level, self._now_ms(), take_id)
        if self._services.config.release.keeps_start_of_last_transaction:
            changed = replace(changed, start_ms=known.start_ms)
        await self._write(transactional_id, changed)
        if changed.is_prepared:
            raise ApiError(ErrorCode.CONCURRENT_TRANSACTIONS, "The previous transaction is being aborted.")
        return changed.next_producer

    async def add_partitions(
        self, transactional_id: str, producer: Producer, partitions: Collection[PartitionName], version: int
    ) -> None:
        """Add partitions to the producer's transaction. `version` is the transaction protocol's version."""
        known = self.table.current(transactional_id)
        if (changed := known.add(producer, partitions, version, self._now_ms())) is not known:
            await self._write(transactional_id, changed)

    async def end(self, transactional_id: str, producer: Producer, version: int, *, commits: bool) -> Producer:
        """Write PrepareCommit or PrepareAbort, and return the next producer id and epoch. The markers follow later."""
        if self.table.current(transactional_id).is_exhausted:
            await self._producer_ids.refill()
        known = self.table.current(transactional_id)
        changed = known.end(producer, version, self._now_ms(), self._producer_ids.take, commits=commits)
        if changed is not known:
            await self._write(transactional_id, changed)
        return changed.next_producer

    async def _write(self, transactional_id: str, transaction: Transaction) -> None:
        if not self._partition.is_loaded:
            raise default_error(ErrorCode.NOT_COORDINATOR)
        record, is_replicated = self.table.begin_write(transactional_id, transaction, self._feature_level), False
        timeout_s, end_offset = max(WRITE_TIMEOUT_S_MIN, transaction.timeout_ms / 1000), None
        try:
            end_offset = self._partition.append([record])
            await self._partition.wait_replicated(end_offset, timeout_s)
            is_replicated = True
        except ApiError as error:
            raise ApiError(_WRITE_ERRORS.get(error.code, error.code), error.message) from error
        finally:
            if is_replicated or end_offset is None or not self._partition.is_loaded:
                self.table.end_write(transactional_id, is_replicated=is_replicated)
            else:
                self.table.overdue.add(transactional_id)
                self._partition.start_soon(partial(self._end_write_later, transactional_id, end_offset))
        self._follow(transactional_id)

    async def _end_write_later(self, transactional_id: str, end_offset: int) -> None:
        """Keep waiting for an appended record to replicate after its request has failed, and then apply the record.

        Other writes for the transactional id stay blocked meanwhile, because the next coordinator may act on the
        record.
        """
        is_replicated = False
        try:
            await self._wait_until_replicated(end_offset)
            is_replicated = True
        finally:
            self.table.end_write(transactional_id, is_replicated=is_replicated)
        self._follow(transactional_id)

    # -- background tasks ----------------------------------------------------------------------------------------

    def _follow(self, transactional_id: str) -> None:
        """Start the background tasks that a transactional id needs after its state has been replicated.

        They time out an ongoing transaction, send the markers of a prepared one, and expire idle ids.
        """
        if (transaction := self.table.by_id.get(transactional_id)) is None:
            return
        if transaction.state is State.Ongoing:
            left_ms = transaction.start_ms + transaction.timeout_ms - self._now_ms()
            self._deadlines_s.setdefault(transactional_id, self._now_s() + left_ms / 1000)
            if not self._checks_timeouts:
                self._checks_timeouts = True
                self._partition.start_soon(self._check_timeouts)
        else:
            self._deadlines_s.pop(transactional_id, None)
        if transaction.is_prepared:
            self._partition.start_soon(partial(self._finish, transactional_id))
        if not self._checks_expiry:
            self._checks_expiry = True
            self._partition.start_soon(self._check_expiry)

    async def _finish(self, transactional_id: str) -> None:
        """Write the markers of a prepared transaction, and then its CompleteCommit or CompleteAbort record."""
        table, prepared = self.table, self.table.by_id[transactional_id]
        if prepared.state is State.PrepareCommit:
            for each in tuple(self._services.broker.before_markers):
                await each(transactional_id)
        await self._markers.write(
            lambda: table.marker(transactional_id, self._partition.coordinator_epoch),
            prepared.version,
            prepared.partitions,
            partial(table.on_markers_written, transactional_id),
        )
        marked = table.by_id[transactional_id]
        while table.by_id.get(transactional_id) is marked:
            with suppress(ApiError):
                await self._write(transactional_id, prepared.complete(self._now_ms()))
                return
            await self._partition.sleep(RETRY_S)

    async def _sleep_for(self, interval: str) -> None:
        await self._partition.sleep(max(1, self._setting(interval)) / 1000)

    async def _check_timeouts(self) -> None:
        while self._deadlines_s:
            await self._sleep_for("transaction.abort.timed.out.transaction.cleanup.interval.ms")
            for transactional_id, deadline_s in self._deadlines_s.items():
                if deadline_s < self._now_s() and self.table.is_at_rest(transactional_id):
                    self._partition.start_soon(partial(self._time_out, transactional_id))
        self._checks_timeouts = False

    async def _time_out(self, transactional_id: str) -> None:
        with suppress(ApiError):  # The next check tries again.
            if self.table.current(transactional_id).is_exhausted:
                await self._producer_ids.refill()
            if self._deadlines_s.get(transactional_id, math.inf) < self._now_s():
                ongoing = self.table.current(transactional_id)
                aborted = ongoing.time_out(self._feature_level, self._now_ms(), self._producer_ids.take)
                await self._write(transactional_id, aborted)
                log.info(
                    "Aborted the transaction of %r after its timeout of %d ms", transactional_id, ongoing.timeout_ms
                )

    async def _check_expiry(self) -> None:
        while self.table.by_id:
            await self._sleep_for("transaction.remove.expired.transaction.cleanup.interval.ms")
            self.expire_ids(self._now_ms())
        self._checks_expiry = False

    def expire_ids(self, now_ms: int) -> None:
        """Start deleting the transactional ids that have been idle for transactional.id.expiration.ms at `now_ms`."""

        async def delete(transactional_id: str, idle: Transaction) -> None:
            with suppress(ApiError):  # The next check tries again.
                if self.table.find(transactional_id) is idle:
                    await self._write(transactional_id, idle.expire())

        for each in self.table.expired(now_ms - self._setting("transactional.id.expiration.ms")):
            self._partition.start_soon(partial(delete, each, self.table.by_id[each]))
