"""Periodic work of the active controller: fencing, balancing, elections, expired tokens, NoOp records.

Source: metadata/.../controller/QuorumController.java (the deferred write events).
"""

import logging
from collections.abc import Callable
from typing import Any, Final

import trio

from pykraft.core.controller.activation import no_op_record
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.election import balance_partition_leaders, elect_unclean_leaders
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.fencing import fence_stale_broker, replace_silent_leaders
from pykraft.core.controller.migration_differences import OWN_WAY, Difference, DifferencePolicy
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.tokens import sweep_expired_tokens
from pykraft.core.image.model import ZkMigrationState
from pykraft.server.clock import monotonic_ms
from pykraft.server.writer import Writer

log = logging.getLogger(__name__)

FENCING_CHECK_INTERVAL_MS_MAX: Final = 1_000


async def run_maintenance(writer: Writer, config: ControllerConfig, differences: DifferencePolicy = OWN_WAY) -> None:
    """Run all periodic tasks until cancelled. They do nothing while the node is not the active controller."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_fence, writer, differences)
        nursery.start_soon(_write_no_ops, writer, config.metadata_max_idle_interval_ms)
        if config.auto_leader_rebalance_enable:
            interval_ms = config.leader_imbalance_check_interval_seconds * 1000
            nursery.start_soon(_every, interval_ms, writer, "maybeBalancePartitionLeaders", _balance)
        if config.zookeeper_metadata_migration_enable and not differences.as_kafka(Difference.SILENT_LEADER):
            nursery.start_soon(_replace_silent_leaders, writer, differences)
        interval_ms = config.unclean_leader_election_interval_ms
        nursery.start_soon(_every, interval_ms, writer, "maybeElectUncleanLeaders", _elect_unclean)
        if config.delegation_token_secret_key:
            interval_ms = config.delegation_token_expiry_check_interval_ms
            nursery.start_soon(_every, interval_ms, writer, "maybeExpireDelegationTokens", _sweep_tokens)


async def _fence(writer: Writer, differences: DifferencePolicy) -> None:
    """Fence each broker when its session expires.

    Sessions are only ever extended, so it is enough to check at the next expiry, and for new brokers every
    FENCING_CHECK_INTERVAL_MS_MAX.
    """
    while True:
        # A former active controller still has broker sessions, but must not expire them.
        expiry_ms = writer.heartbeats.next_expiry_ms() if writer.is_active else None
        now_ms = monotonic_ms()
        if expiry_ms is not None and expiry_ms <= now_ms:
            if differences.as_kafka(Difference.PRE_MIGRATION) and await _is_before_copy(writer):
                await trio.sleep(FENCING_CHECK_INTERVAL_MS_MAX / 1000)
                continue
            if await _write(writer, "maybeFenceReplicas", fence_stale_broker, runs_in_premigration=True) is not None:
                continue
            expiry_ms, now_ms = writer.heartbeats.next_expiry_ms(), monotonic_ms()
        wait_ms = FENCING_CHECK_INTERVAL_MS_MAX if expiry_ms is None else expiry_ms - now_ms
        await trio.sleep(max(1, min(wait_ms, FENCING_CHECK_INTERVAL_MS_MAX)) / 1000)


async def _is_before_copy(writer: Writer) -> bool:
    return await writer.read(lambda image: image.zk_migration_state is ZkMigrationState.PRE_MIGRATION)


async def _replace_silent_leaders(writer: Writer, differences: DifferencePolicy) -> None:
    while True:
        await trio.sleep(FENCING_CHECK_INTERVAL_MS_MAX / 1000)
        if await _write(writer, "maybeReplaceSilentLeaders", replace_silent_leaders, runs_in_premigration=True):
            differences.on_avoided(Difference.SILENT_LEADER, "the partitions of a fenced leader")


async def _write_no_ops(writer: Writer, idle_ms: int) -> None:
    """Write a NoOp record after each `idle_ms` without writes, so that observers see a live leader.

    An `idle_ms` of 0 disables NoOp records.
    """
    if idle_ms <= 0:
        return
    while True:
        due_s = writer.last_append_s + idle_ms / 1000
        if trio.current_time() >= due_s:
            await _write(writer, "writeNoOpRecord", no_op_record, runs_in_premigration=True)
            due_s = trio.current_time() + idle_ms / 1000
        await trio.sleep_until(due_s)


async def _every(
    interval_ms: int, writer: Writer, name: str, operation: Callable[[OperationContext], ControllerResult[Any]]
) -> None:
    """Run an operation at its interval, and again at once while it reports more work."""
    while True:
        await trio.sleep(interval_ms / 1000)
        while await _write(writer, name, operation):
            await trio.lowlevel.checkpoint()


async def _write(
    writer: Writer,
    name: str,
    operation: Callable[[OperationContext], ControllerResult[Any]],
    *,
    runs_in_premigration: bool = False,
) -> Any:
    try:
        return await writer.write(operation, name=name, runs_in_premigration=runs_in_premigration)
    except ApiError as error:
        log.debug("%s: %s", name, error)
        return None


def _balance(ctx: OperationContext) -> ControllerResult[bool]:
    return balance_partition_leaders(ctx)


def _elect_unclean(ctx: OperationContext) -> ControllerResult[bool]:
    return elect_unclean_leaders(ctx)


def _sweep_tokens(ctx: OperationContext) -> ControllerResult[bool]:
    return sweep_expired_tokens(ctx)
