"""Reads the inputs of a migration's status from the metadata log, the quorum, ZooKeeper and its brokers.

The offset in /migration does not prove that ZooKeeper is behind, because later records may need no write, such as a
config that is set to its present value. So the znodes are compared with the log before lag is reported as a blocker. If
only topics have changed, only their znodes are compared.

Nor does the offset prove that ZooKeeper is up to date: Kafka's controller drops a write that ZooKeeper rejects, and
still stores later offsets. So the verdict `on track` also needs `with_all_znodes_compared`.
"""

import logging
import math
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.client.zk_reader import state_from
from pykraft.common.polling import async_poll
from pykraft.common.terminal import one_line
from pykraft.common.wording import some
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.refused_logs import EpochStart
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.server.migration.jobs import check_copy
from pykraft.toolkit.migration.comparison.live_comparison import BusyZnodes, NoAuthTolerantClient
from pykraft.toolkit.migration.comparison.zk_comparison import Compare, UnknownSecrets, missing_operations
from pykraft.toolkit.migration.comparison.znode_differences import (
    harms_only_a_rollback,
    manual_repairs,
    missing_id,
    unaccepted,
)
from pykraft.toolkit.migration.findings import Acceptances, Finding
from pykraft.toolkit.migration.log_history.idle_writes import IDLE_WRITES_SINCE, RECORDS_IN_FLIGHT_MAX
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.log_history.unchecked_brokers import possibly_deleted_credentials, unchecked_brokers
from pykraft.toolkit.migration.progress.broker_releases import are_all_before_3_8, are_all_since_3_7
from pykraft.toolkit.migration.progress.hazards import (
    STALE_CONFIGS_SINCE,
    UNCHECKED_ID,
    kept_deletions,
    replay_hazards,
    stuck_replicas,
    unstorable_metadata,
)
from pykraft.toolkit.migration.progress.status import (
    DUAL_WRITE_LAG_MAX,
    STANDSTILL_S,
    StatusFacts,
    broker_ids,
    contradicts,
    has_claimed_zookeeper,
    has_taken_over,
    has_wrong_zookeeper,
    identifying_offsets,
    is_ahead_of_log,
    is_claim_unfinished,
    is_dual_write_working,
    is_of_another_log,
)
from pykraft.toolkit.migration.progress.zk_survey import ReadStored, stored_metadata, zookeeper_facts
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import RequestFailedError
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError

BROKER_TIMEOUT_S: Final = 5.0
READ_AGAIN_AFTER_S: Final = 0.5
"""The pause before the status is read again, so that a controller can finish a claim or a write in ZooKeeper."""
WATCH_INTERVAL_S: Final = 1.0
CLAIM_S: Final = 5.0
"""How long a controller may take from its claim of /controller to its next step, which normally follows at once."""
WRITE_IN_FLIGHT_S: Final = 3.0
"""How long to wait for a ZooKeeper write that may be in flight, before a difference blocks the migration."""


async def status_facts(
    log: LeadersLog,
    port: ZooKeeperPort | None,
    *,
    expected: frozenset[int] = frozenset(),
    lag_max: int = DUAL_WRITE_LAG_MAX,
    with_history: bool = False,
    read_stored: ReadStored = stored_metadata,
    on_watch: Callable[[str], None] | None = None,
    acceptances: Acceptances | None = None,
    awaits_sync: bool = True,
) -> StatusFacts:
    """Read the state of the quorum from `log`, and the state of ZooKeeper if there is a `port`.

    `expected` and `lag_max` are copied to the result. `with_history` also searches the records before the newest
    snapshot for formatted directories. Without `awaits_sync`, a controller that may be in its sync counts as writing.
    Raises NodeRequestError, ZnodeError, ZooKeeperError.

    Stalled dual write is detected only after the same `log` has observed /migration for STANDSTILL_S, because the
    znode's modification time is from another clock than the log's. Passing `on_watch`, which receives progress
    messages, lets this call watch a /migration that should move for that long.
    """
    accepted = acceptances or Acceptances()

    async def read() -> StatusFacts:
        facts = await _read_once(log, port, read_stored, with_history=with_history)
        facts = await _with_idle_writes(_with_claim_watched(facts, log), log, awaits_sync=awaits_sync)
        return replace(facts, expected=expected, lag_max=lag_max, accepts=accepted.accepts)

    async def read_and_confirm() -> StatusFacts:
        facts = await read()
        if port is None or facts.zookeeper is None or has_wrong_zookeeper(facts):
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
        has_moved = _stored_offset(now) != stored_offset and not now.may_be_syncing
        should_move = now.is_lag_confirmed or (now.is_idle_write_due and not now.have_idle_writes_stopped)
        return has_moved or not should_move or not is_dual_write_working(now)

    facts = await read_and_confirm()
    if on_watch is None or port is None:
        return facts
    if is_claim_unfinished(facts):
        facts = await async_poll(
            read_and_confirm,
            CLAIM_S + WATCH_INTERVAL_S,
            until=lambda now: now.is_claim_stuck or not is_claim_unfinished(now),
            interval_s=READ_AGAIN_AFTER_S,
        )
    stored_offset = _stored_offset(facts)
    if facts.is_idle_write_due and not is_decided(facts):  # In a busy cluster this is normal, and needs no notice.
        await trio.sleep(READ_AGAIN_AFTER_S)
        facts = await read_and_confirm()
    if not is_decided(facts) and (facts.is_idle_write_due or log.oldest_change_age_s() >= STANDSTILL_S):
        sign = "ZooKeeper lacks a change" if facts.is_lag_confirmed else "/migration is behind the log"
        on_watch(f"{sign}: watching for up to {STANDSTILL_S:g} s whether dual write goes on")
        facts = await async_poll(read_and_confirm, math.inf, until=is_decided, interval_s=WATCH_INTERVAL_S)
    return facts


async def with_all_znodes_compared(
    facts: StatusFacts, log: LeadersLog, port: ZooKeeperPort, acceptances: Acceptances
) -> StatusFacts:
    """During dual write, return `facts` with the znodes that differ from the log, and those that cannot be read.

    This reads all of Kafka's metadata in ZooKeeper. If `facts` allows a lag, the znodes of the changes that the
    controller has yet to write are left to that limit. Raises NodeRequestError, ZnodeError, ZooKeeperError.
    """
    if not _is_copied(facts) or not has_taken_over(facts):
        return facts
    writes, closed = await missing_writes(log, port, facts, only_unwritten=False)
    writes = unaccepted(writes, acceptances)
    readable = NoAuthTolerantClient(port).port
    return replace(
        facts,
        differing_znodes=sorted({operation.ops[0].path for operation in writes}),
        closed_znodes=closed,
        differences_id=missing_id(operation.subject for operation in writes),
        znode_repairs=await manual_repairs(readable, facts.image, writes) if facts.has_kafkas_problems else (),
    )


async def with_hazards(
    facts: StatusFacts,
    log: LeadersLog,
    port: ZooKeeperPort | None,
    acceptances: Acceptances,
    *,
    with_deletions: bool,
    restarting: Collection[int] = (),
    report: Callable[[str], None] = lambda notice: None,
) -> StatusFacts:
    """During dual write, return `facts` with the findings about the changes that Kafka's nodes get wrong.

    `with_deletions` includes the checks that need all records since the copy. Without a `port`, no broker counts
    as unchecked. The `restarting` brokers may be outside the ISR. Raises NodeRequestError, ZooKeeperError.
    """
    if not _is_copied(facts) or has_wrong_zookeeper(facts):
        return facts
    found: list[Finding] = []
    unchecked: list[int] = []
    if with_deletions:
        if log.hides_deletions:
            report("reading the metadata log since the copy, to find deleted topics and users")
        image = await log.read_deletions()
        are_nodes_old = False
        if (
            log.metadata_level_max < STALE_CONFIGS_SINCE
            and log.delta.stale_configs.keys() & image.topics_by_name.keys()
        ):
            are_nodes_old = await are_all_before_3_8(image.brokers.values(), BROKER_TIMEOUT_S)
        if port is not None:
            unchecked = await unchecked_brokers(port, image, log.delta)
            found += await _hazards_of_old_brokers(log, port, image)
        found += replay_hazards(image, log.delta, are_nodes_old=are_nodes_old, unchecked=unchecked)
        if facts.has_kafkas_problems:
            found += stuck_replicas(image, log.delta, restarting)
    if facts.has_kafkas_problems:
        found += unstorable_metadata(facts.image, log.search.addresses)
    if unchecked and acceptances.accepts(UNCHECKED_ID):
        unchecked = []
    return replace(facts, hazards=acceptances.apply(found), unchecked_brokers=unchecked)


async def _hazards_of_old_brokers(log: LeadersLog, port: ZooKeeperPort, image: MetadataImage) -> list[Finding]:
    """Return blockers if a broker before Kafka 3.7 may have the trimmed deletion of a SCRAM user in its own log.

    Such a broker keeps its log at a restart, so its epoch proves nothing. So does 3.7.0, but that release cannot be
    told from 3.7.1. Topics need no blocker, since their stale configs begin with 3.8.
    """
    brokers = [broker for broker in image.brokers.values() if broker.is_migrating_zk_broker]
    admits_old_brokers = image.metadata_version < MetadataVersion.IBP_3_7_IV0
    if not (log.delta.lacks_records and brokers and admits_old_brokers):
        return []
    found = list(kept_deletions(await possibly_deleted_credentials(port, image)))
    return [] if found and await are_all_since_3_7(brokers, BROKER_TIMEOUT_S, log.produce_versions) else found


def _is_copied(facts: StatusFacts) -> bool:
    return facts.image.zk_migration_state is ZkMigrationState.MIGRATION


def _stored_offset(facts: StatusFacts) -> int:
    stored = None if facts.zookeeper is None else facts.zookeeper.migration
    return -1 if stored is None else stored.kraft_metadata_offset


def _needs_comparison(facts: StatusFacts, log: LeadersLog) -> bool:
    """Whether the znodes must be compared with the log, to confirm a dual-write lag that is large, old or unknown."""
    unwritten = log.unwritten
    if not (unwritten.changes or unwritten.hidden) or not _is_copied(facts) or _stored_offset(facts) < 0:
        return False
    if facts.is_lag_confirmed and trio.current_time() - unwritten.compared_s < STANDSTILL_S:
        return False
    is_old = facts.stands_still or log.oldest_change_age_s() >= STANDSTILL_S
    return is_old or facts.unwritten > facts.lag_max or bool(unwritten.hidden)


async def missing_writes(
    log: LeadersLog, port: ZooKeeperPort, facts: StatusFacts, *, only_unwritten: bool
) -> tuple[list[ZkOperation], list[str]]:
    """Compare ZooKeeper with the metadata log, and return (missing writes, paths of unreadable znodes).

    With `only_unwritten`, consider only the writes for records after the offset stored in /migration. Otherwise those
    writes are left out if `facts` allows a lag and the records are known.
    """
    closed, busy = NoAuthTolerantClient(port), BusyZnodes(port)

    async def read(compare: Compare) -> list[ZkOperation]:
        image = await log.image()
        writes = [each for each in closed.left_out_of(compare(image)) if each.ops and not harms_only_a_rollback(each)]
        if only_unwritten:
            writes = log.unwritten.lacking(writes, image)
        elif facts.lag_max and not log.unwritten.hidden:
            lagging = {id(each) for each in log.unwritten.lacking(writes, image)}
            writes = [each for each in writes if id(each) not in lagging]
        return await busy.left_out_of(writes, image.offset)

    topics = log.unwritten.topics(facts.image) if only_unwritten and log.unwritten.has_only_topics else None
    settle_s = READ_AGAIN_AFTER_S if only_unwritten and facts.lag_max else WRITE_IN_FLIGHT_S
    return await missing_operations(closed.port, read, UnknownSecrets(), settle_s, topics=topics), sorted(closed.paths)


async def _compare_znodes(log: LeadersLog, port: ZooKeeperPort, facts: StatusFacts) -> int:
    """Count the writes that ZooKeeper lacks for the records after the offset in /migration.

    If znodes are unreadable, falls back to checking whether that offset catches up.
    """
    offset = facts.image.offset
    last_change = max((change.offset for change in log.unwritten.changes), default=offset)
    writes, closed = await missing_writes(log, port, facts, only_unwritten=True)
    differences = len(writes)
    if closed and not differences:
        if facts.unwritten <= facts.lag_max:
            if not log.has_warned_of_closed_znodes:
                logging.getLogger(__name__).warning(
                    "Not checked: whether dual write stands still. ZooKeeper does not let this command read %s",
                    one_line(some(closed)),
                )
            log.has_warned_of_closed_znodes = True
            return 0
        if not await async_poll(partial(_has_stored, port, last_change), WRITE_IN_FLIGHT_S):
            differences = facts.unwritten
    log.unwritten.note_comparison(differences, offset, trio.current_time())
    return differences


async def _has_stored(port: ZooKeeperPort, offset: int) -> bool:
    """Return whether /migration has reached an offset."""
    stored = await get_data(port, paths.MIGRATION)
    return stored is not None and state_from(stored).kraft_metadata_offset >= offset


def _with_claim_watched(facts: StatusFacts, log: LeadersLog) -> StatusFacts:
    """Add to `facts` whether the active controller has not got beyond its claim for CLAIM_S."""
    epoch = facts.leader_epoch if is_claim_unfinished(facts) else None
    unfinished_s = log.claim_watch.observe(epoch, trio.current_time())
    return replace(facts, is_claim_stuck=unfinished_s is not None and unfinished_s >= CLAIM_S)


async def _with_idle_writes(facts: StatusFacts, log: LeadersLog, *, awaits_sync: bool) -> StatusFacts:
    """Add to `facts` whether the controller should have advanced the offset in /migration, even in an idle cluster."""
    stored = None if facts.zookeeper is None else facts.zookeeper.migration
    may_be_syncing = is_due = False
    if stored is not None and _needs_idle_writes(facts, log):
        offset = stored.kraft_metadata_offset
        is_of_earlier_leader = stored.kraft_metadata_epoch != facts.leader_epoch
        may_be_syncing = is_of_earlier_leader or await log.is_end_of_copy(offset, facts.image)
        is_due = awaits_sync if may_be_syncing else facts.image.offset - offset > RECORDS_IN_FLIGHT_MAX
    unmoved_s = log.offset_watch.observe(_stored_offset(facts) if is_due else None, trio.current_time())
    has_stopped = unmoved_s is not None and unmoved_s >= STANDSTILL_S
    return replace(facts, may_be_syncing=may_be_syncing, is_idle_write_due=is_due, have_idle_writes_stopped=has_stopped)


def _needs_idle_writes(facts: StatusFacts, log: LeadersLog) -> bool:
    """Whether a ZooKeeper-mode broker depends on a controller that is known to update /migration after every record.

    See `log_history.idle_writes`.
    """
    zookeeper = facts.zookeeper
    if zookeeper is None or not has_taken_over(facts):
        return False
    is_kafka = not (zookeeper.is_written_by_pykraft or zookeeper.has_pykraft_claim)
    return is_kafka and log.metadata_level_max >= IDLE_WRITES_SINCE and bool(broker_ids(facts.image, zk=True))


def _with_differences(facts: StatusFacts, log: LeadersLog, differences: int) -> StatusFacts:
    """Return `facts` with the dual-write lag, given the number of `differences` found between znodes and log.

    If some pending records are known only from a snapshot, the lag is at least `differences`.
    """
    lag = max(len(log.unwritten.changes), differences if log.unwritten.hidden else 0)
    return replace(facts, unwritten=lag, is_lag_confirmed=lag > 0 and differences > 0)


async def copy_failure(port: ZooKeeperPort) -> str | None:
    """Simulate the copy from ZooKeeper, and return why it fails, or None. Reads all metadata. Raises ZooKeeperError."""
    try:
        with suppress(RequestFailedError):  # The controller may have other rights.
            await check_copy(port, PlainPasswords())
    except ZnodeError as error:
        return str(error)
    return None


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
        metadata_level_max=log.metadata_level_max,
        observers=frozenset(quorum.observers),
        history=log.leaders,
        other_cluster_id=other_cluster_id,
        is_log_behind=is_log_behind,
        epoch_starts=log.epoch_starts,
        before_snapshot=before_snapshot,
    )
    return _with_differences(facts, log, log.unwritten.differences)
