"""Reads the inputs of a migration's status from the metadata log, the quorum, ZooKeeper and its brokers."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.common.polling import async_poll
from pykraft.image.model import ZkMigrationState
from pykraft.migration.operations import ZkOperation
from pykraft.migration.refused_logs import EpochStart
from pykraft.migration.zk_contents import PlainPasswords
from pykraft.migration_tools.leaders_log import LeadersLog
from pykraft.migration_tools.status import (
    DUAL_WRITE_LAG_MAX,
    STANDSTILL_S,
    StatusFacts,
    contradicts,
    has_claimed_zookeeper,
    identifying_offsets,
    is_ahead_of_log,
    is_copy_due,
    is_dual_write_working,
    is_of_another_log,
)
from pykraft.migration_tools.zk_comparison import Compare, UnknownSecrets, missing_operations
from pykraft.migration_tools.zk_survey import ReadStored, stored_metadata, zookeeper_facts
from pykraft.server.migration.jobs import check_copy
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import RequestFailedError
from pykraft.zookeeper.ops import get_children
from pykraft.zookeeper.port import ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError

BROKER_TIMEOUT_S: Final = 5.0
READ_AGAIN_AFTER_S: Final = 0.5
"""The time that a controller gets to claim ZooKeeper after its election, to record a copy, or to end a write."""
WATCH_INTERVAL_S: Final = 1.0


async def status_facts(
    log: LeadersLog,
    port: ZooKeeperPort | None,
    *,
    expected: frozenset[int] = frozenset(),
    lag_max: int = DUAL_WRITE_LAG_MAX,
    with_history: bool = False,
    read_stored: ReadStored = stored_metadata,
    on_watch: Callable[[str], None] | None = None,
) -> StatusFacts:
    """Read the state of the quorum from `log`, and the state of ZooKeeper if there is a `port`.

    `expected` and `lag_max` are copied to the result. Only `with_history` are the records before the newest snapshot
    searched for formatted directories. Raises NodeRequestError, ZnodeError, ZooKeeperError.

    A standstill of dual write shows only to a `log` that has seen /migration for STANDSTILL_S: the time of that
    znode's last change is from another clock than the log's. With `on_watch`, which gets a notice, this call goes on
    until that is decided, if ZooKeeper lacks a change that is as old.
    """

    async def read() -> StatusFacts:
        facts = await _read_once(log, port, read_stored, with_history=with_history)
        return replace(facts, expected=expected, lag_max=lag_max)

    async def read_and_confirm() -> StatusFacts:
        facts = await read()
        if port is None or facts.zookeeper is None:
            return facts
        is_failing_over = _is_copied(facts) and not has_claimed_zookeeper(facts)
        if is_failing_over or facts.is_log_behind or contradicts(facts.image, facts.zookeeper):
            await trio.sleep(READ_AGAIN_AFTER_S)  # The migration may have gone on meanwhile.
            facts = await read()
        if facts.is_log_behind:  # A deposed leader finds a later claim too, and nothing is wrong with its log.
            await log.prove_leader()
            facts = await read()
        if not _needs_comparison(facts, log):
            return facts
        differences = await _compare_znodes(log, port, facts)
        return _with_differences(await read(), log, differences)

    def is_decided(now: StatusFacts) -> bool:
        has_moved = _stored_offset(now) != stored_offset
        return has_moved or not now.is_lag_confirmed or not is_dual_write_working(now)

    facts = await read_and_confirm()
    stored_offset = _stored_offset(facts)
    if on_watch is None or is_decided(facts) or log.oldest_change_age_s() < STANDSTILL_S:
        return facts
    on_watch(f"ZooKeeper lacks a change: watching for up to {STANDSTILL_S:g} s whether dual write goes on")
    return await async_poll(read_and_confirm, math.inf, until=is_decided, interval_s=WATCH_INTERVAL_S)


def _is_copied(facts: StatusFacts) -> bool:
    return facts.image.zk_migration_state is ZkMigrationState.MIGRATION


def _stored_offset(facts: StatusFacts) -> int:
    stored = None if facts.zookeeper is None else facts.zookeeper.migration
    return -1 if stored is None else stored.kraft_metadata_offset


def _needs_comparison(facts: StatusFacts, log: LeadersLog) -> bool:
    """Whether the lag may block dual write or cannot be counted, and no recent comparison has confirmed it."""
    unwritten = log.unwritten
    if not (unwritten.changes or unwritten.hidden) or not _is_copied(facts) or _stored_offset(facts) < 0:
        return False
    if facts.is_lag_confirmed and trio.current_time() - unwritten.compared_s < STANDSTILL_S:
        return False
    is_old = facts.stands_still or log.oldest_change_age_s() >= STANDSTILL_S
    return is_old or facts.unwritten > facts.lag_max or bool(unwritten.hidden)


async def _compare_znodes(log: LeadersLog, port: ZooKeeperPort, facts: StatusFacts) -> int:
    """Count the differences that the unwritten changes explain."""

    async def read(compare: Compare) -> list[ZkOperation]:
        image = await log.image()
        return log.unwritten.lacking(compare(image), image)

    async def count(topics: Collection[str] | None) -> int:
        return len(await missing_operations(port, read, UnknownSecrets(), READ_AGAIN_AFTER_S, topics=topics))

    offset, topics = facts.image.offset, log.unwritten.topics(facts.image)
    try:
        differences = await count(topics if log.unwritten.has_only_topics else None)
    except RequestFailedError as error:  # The znodes of users, tokens and brokers may be closed to this reader.
        differences = 0
        with suppress(RequestFailedError):
            deleted = set(await get_children(port, paths.BROKER_TOPICS) or ()) - facts.image.topics_by_name.keys()
            differences = await count(topics | deleted)
        if not differences and facts.unwritten <= facts.lag_max:
            if not log.has_warned_of_closed_znodes:
                logging.getLogger(__name__).warning("Not checked: whether dual write stands still. %s", error)
            log.has_warned_of_closed_znodes = True
            return 0
        differences = differences or facts.unwritten
    log.unwritten.note_comparison(differences, offset, trio.current_time())
    return differences


def _with_differences(facts: StatusFacts, log: LeadersLog, differences: int) -> StatusFacts:
    """Add the result of a comparison. Where a snapshot hides changes, each difference counts as one."""
    lag = max(len(log.unwritten.changes), differences if log.unwritten.hidden else 0)
    return replace(facts, unwritten=lag, is_lag_confirmed=lag > 0 and differences > 0)


async def with_copy_checked(facts: StatusFacts, port: ZooKeeperPort) -> StatusFacts:
    """Add the znode on which the copy fails, if the copy is due. That reads all metadata. Raises ZooKeeperError."""
    if is_copy_due(facts):
        try:
            with suppress(RequestFailedError):  # The controller may have other rights.
                await check_copy(port, PlainPasswords())
        except ZnodeError as error:
            return replace(facts, copy_failure=str(error))
    return facts


async def _read_once(
    log: LeadersLog, port: ZooKeeperPort | None, read_stored: ReadStored, *, with_history: bool
) -> StatusFacts:
    quorum, image = await log.read()
    zookeeper, other_cluster_id, is_log_behind = None, None, False
    before_snapshot: list[EpochStart] = []
    if port is not None:
        before_copy = image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
        zookeeper = await zookeeper_facts(
            port, before_copy=before_copy, ask_timeout_s=BROKER_TIMEOUT_S, read_stored=read_stored
        )
    # ZooKeeper was written while the log was read: what counts is the offset that it has afterwards.
    stored = None if zookeeper is None else zookeeper.migration
    log.unwritten.observe(-1 if stored is None else stored.kraft_metadata_offset, trio.current_time())
    is_dual_write = image.zk_migration_state is ZkMigrationState.MIGRATION
    if is_dual_write and stored is not None and stored.kraft_metadata_offset >= 0:
        await log.read_hidden_changes(image)
    if zookeeper is not None and image.zk_migration_state is not ZkMigrationState.POST_MIGRATION:
        if zookeeper.cluster_id is not None:
            other_cluster_id = await log.other_cluster_id(zookeeper.cluster_id, quorum)
        if is_ahead_of_log(zookeeper, image, quorum.leader_id, quorum.leader_epoch):
            quorum, image = await log.read()
            is_log_behind = is_ahead_of_log(zookeeper, image, quorum.leader_id, quorum.leader_epoch)
        is_log_behind |= is_of_another_log(zookeeper, image, log.epoch_starts)
        before_snapshot = await log.before_snapshot(identifying_offsets(zookeeper), image)
    if with_history:
        await log.read_history(image)
    facts = StatusFacts(
        image=image,
        leader_id=quorum.leader_id,
        voters={voter: max(0, quorum.high_watermark - end) for voter, end in quorum.voters.items()},
        zookeeper=zookeeper,
        silent_voters=log.silent_voters,
        stands_still=log.unwritten.is_unmoved_since(trio.current_time() - STANDSTILL_S),
        formatted=log.directories.formatted(image),
        maybe_formatted=log.directories.unknown(image),
        leader_epoch=quorum.leader_epoch,
        observers=frozenset(quorum.observers),
        history=log.leaders,
        other_cluster_id=other_cluster_id,
        is_log_behind=is_log_behind,
        epoch_starts=log.epoch_starts,
        before_snapshot=before_snapshot,
    )
    return _with_differences(facts, log, log.unwritten.differences)
