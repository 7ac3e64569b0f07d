"""Claims the controller role in ZooKeeper for a migration, and writes `/migration` and other znodes with fencing.

Every transaction starts with two fencing operations. The first checks that `/controller_epoch` is unchanged since the
claim, so a deposed controller writes nothing. The second checks or increments the version of `/migration`, so a delayed
transaction of this controller cannot undo a later one. The calls to `imitation` are not part of the fencing: they
change the outcome only when this controller imitates Kafka's.

A write is not retried after a lost connection, because its outcome is unknown. The error is raised, and the next
attempt first gets the version of `/migration` again. Source: core kafka.zk.KafkaZkClient, kafka.zk.ZkMigrationClient
(Kafka 3.9).
"""

import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import chain
from typing import Final

from msgspec.structs import replace

from pykraft.client.zk_reader import state_from
from pykraft.core.controller.migration_differences import OWN_WAY, DifferencePolicy
from pykraft.core.migration import claim_record
from pykraft.core.migration.claim import (
    AlreadyClaimed,
    ClaimRefusal,
    claim_result,
    plan_claim,
    plan_recording,
    plan_renewal,
    refuse_if_rolled_back,
)
from pykraft.core.migration.claim_record import ClaimRecord, LogPosition
from pykraft.core.migration.operations import (
    Applied,
    LostClaim,
    MigrationChanged,
    Rejected,
    ZkOperation,
    fenced,
    paths_to_check,
    repair,
    repair_deletes,
    split,
    transaction_result,
)
from pykraft.core.migration.rejected_entities import RejectedEntities
from pykraft.core.migration.states import EMPTY, ZkMigrationLeadershipState
from pykraft.core.migration.zk_contents import PasswordEncoder
from pykraft.server.migration.kafka_imitation import KafkaImitation
from pykraft.server.migration.older_log_znodes import stored_claim_record
from pykraft.server.migration.skipped_znodes import without_closed_znodes
from pykraft.server.migration.stored_secrets import with_stored_secrets
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import RequestFailedError, RequestTooLargeError, ZkCode, ZooKeeperError
from pykraft.zookeeper.ops import (
    data_or_none,
    ensure_paths,
    get_children_many,
    get_data,
    get_data_many,
    make_path,
    require_applied,
)
from pykraft.zookeeper.port import (
    ANY_VERSION,
    UNKNOWN_VERSION,
    ChildrenResult,
    Create,
    DataResult,
    Delete,
    Op,
    ReadError,
    SetData,
    ZooKeeperPort,
)
from pykraft.zookeeper.znodes import ZnodeError

log = logging.getLogger(__name__)

ATTEMPTS_MAX: Final = 10
"""How often in a row to retry a conflicting transaction, or to try to get the version of `/migration`.

After that the call fails, and the migration driver tries again at its next poll.
"""
_REPAIRABLE: Final = (ZkCode.NODE_EXISTS, ZkCode.NO_NODE, ZkCode.NOT_EMPTY)


class FencedError(ZooKeeperError):
    """Another controller has taken over in ZooKeeper. The transaction was not applied, and later ones fail too."""


class MigrationChangedError(ZooKeeperError):
    """Another client has written `/migration`, although this node is still the controller in ZooKeeper."""


class MigrationZooKeeper:
    """Claims the controller role in ZooKeeper and writes znodes, fenced by that claim. `now_ms` is the wall clock."""

    def __init__(
        self,
        port: ZooKeeperPort,
        now_ms: Callable[[], int],
        differences: DifferencePolicy = OWN_WAY,
        *,
        set_acl: bool = False,
        passwords: PasswordEncoder | None = None,
    ) -> None:
        self._passwords = passwords
        self._repair = partial(repair, differences=differences, set_acl=set_acl)
        self._port = port
        self._now_ms = now_ms
        self._started_ms = now_ms()
        self._differences = differences
        self.imitation = KafkaImitation(differences)
        self._claimant: claim_record.Claimant | None = None
        self._announced: LogPosition | None = None
        """The position that this claim has last tried to store in `/pykraft-claiming-log`."""
        self._has_warned = False

    async def read_migration_state(self, initial: ZkMigrationLeadershipState = EMPTY) -> ZkMigrationLeadershipState:
        """Read `/migration`, creating it and Kafka's top-level paths if they are missing. Raises ZnodeError."""
        state, _ = await self.read_migration_state_with((), initial)
        return state

    async def read_migration_state_with(
        self, others: Sequence[str], initial: ZkMigrationLeadershipState
    ) -> tuple[ZkMigrationLeadershipState, list[DataResult | ReadError]]:
        """Like `read_migration_state`, but also read the paths `others` in the same round trip."""
        await ensure_paths(self._port, paths.PERSISTENT_PATHS)
        for _attempt in range(ATTEMPTS_MAX):
            found, *results = await get_data_many(self._port, [paths.MIGRATION, *others])
            if isinstance(found, DataResult):
                if found.data is not None or self.imitation.fails_on_empty_migration():
                    return state_from(found), results
                ops = [SetData(paths.MIGRATION, initial.encode(), found.stat.version)]
                require_applied("writing", ops, await self._port.multi(ops))
                continue
            if found.code is not ZkCode.NO_NODE:
                raise RequestFailedError(found.code, "reading", paths.MIGRATION)
            try:
                await make_path(self._port, paths.MIGRATION, initial.encode())
            except RequestFailedError as error:
                if error.code is not ZkCode.NODE_EXISTS:
                    raise
        raise RequestFailedError(ZkCode.NODE_EXISTS, "creating", paths.MIGRATION)

    async def claim(
        self,
        state: ZkMigrationLeadershipState,
        confirm_leadership: Callable[[], Awaitable[None]] | None = None,
        claimant: claim_record.Claimant | None = None,
        check_copy: Callable[[], Awaitable[None]] | None = None,
    ) -> ZkMigrationLeadershipState | ClaimRefusal:
        """Claim the controller role in ZooKeeper, then write `state` to `/migration` to get that znode's version.

        Returns the new state, or a `ClaimRefusal`. It is safe to retry after a lost connection, even if the first
        attempt succeeded. Raises ZooKeeperError, ZnodeError.

        If the operator has accepted a loss of metadata, this node takes over even from a controller with a later epoch.
        It first calls `confirm_leadership`, which must raise if this node is no longer the quorum leader.

        With `claimant`, ZooKeeper also records which metadata log this controller uses. `check_copy` is called before a
        claim that would depose a ZooKeeper-mode controller or keep one from being elected.
        """
        port = self._port
        self._claimant, self._announced, self._has_warned = claimant, None, False
        epoch_before, controller, epoch_after = [
            await get_data(port, path) for path in (paths.CONTROLLER_EPOCH, paths.CONTROLLER, paths.CONTROLLER_EPOCH)
        ]
        found, record = await get_data_many(port, [paths.MIGRATION, claim_record.PATH])
        migration = data_or_none(found, paths.MIGRATION)
        refusal = refuse_if_rolled_back(epoch_before, controller, migration, state)
        if refusal and not self.imitation.ignores_rollback():
            return refusal
        accepted_version = None
        if confirm_leadership and migration and state.is_loss_accepted and state_from(migration).is_loss_accepted:
            await confirm_leadership()
            accepted_version = migration.stat.version
        recording = None
        if claimant is not None:
            stored = state_from(migration) if migration else EMPTY
            recording = plan_recording(claimant, stored_claim_record(record), epoch_before, controller, stored)
        plan = plan_claim(
            epoch_before, controller, epoch_after, state, self._now_ms(), self._differences, accepted_version, recording
        )
        if isinstance(plan, ClaimRefusal):
            return plan
        if check_copy is not None and (controller is None or not znodes.decode_controller(controller.data).is_kraft):
            await check_copy()
        if isinstance(plan, AlreadyClaimed):
            self.imitation.on_claim_found(state.kraft_controller_epoch)
            claimed = plan.state
            assert controller is not None
            if renewal := plan_renewal(controller, claimed, self._started_ms, self._now_ms(), recording):
                require_applied("claiming", renewal, await port.multi(renewal))
        else:
            self.imitation.on_claim_sent(state.kraft_controller_epoch)
            outcome = claim_result(plan, await port.multi(plan.ops), state)
            self.imitation.on_response()
            if isinstance(outcome, ClaimRefusal):
                return outcome
            claimed = outcome
        return await self.learn_version(claimed)

    async def learn_version(self, state: ZkMigrationLeadershipState) -> ZkMigrationLeadershipState:
        """Overwrite `/migration` with `state`, and return the state with the znode's new version.

        Reading the version is not enough: a transaction sent before the connection was lost could still be applied.
        Incrementing the version makes that transaction fail. Raises FencedError.
        """
        for _attempt in range(ATTEMPTS_MAX):
            found = await get_data(self._port, paths.MIGRATION)
            if found is None:
                self.imitation.on_migration_changed()
                ops: list[Op] = [fenced([], state, store=False)[0], Create(paths.MIGRATION, state.encode())]
            else:
                stored = state_from(found)
                self.imitation.on_version_read(stored.migration_zk_version)
                is_later = stored.kraft_controller_epoch > state.kraft_controller_epoch
                if is_later and not self.imitation.ignores_later_epoch():
                    raise FencedError(
                        f"/migration was written by KRaft controller {stored.kraft_controller_id} of the later epoch"
                        f" {stored.kraft_controller_epoch}"
                    )
                ops = fenced([], state.with_migration_version(stored.migration_zk_version), store=True)
            outcome = transaction_result(await self._port.multi(ops))
            if isinstance(outcome, Applied):
                return state.with_migration_version(outcome.migration_zk_version or 0)
            if isinstance(outcome, LostClaim):
                raise await self._fenced()
            if isinstance(outcome, Rejected) and outcome.code is not ZkCode.NODE_EXISTS:
                raise RequestFailedError(outcome.code, "writing", paths.MIGRATION)
        raise MigrationChangedError("/migration keeps changing: another controller writes it")

    async def write(
        self,
        operations: Sequence[ZkOperation],
        state: ZkMigrationLeadershipState,
        *,
        store: bool,
        rejected: RejectedEntities | None = None,
        reflects: LogPosition | None = None,
    ) -> ZkMigrationLeadershipState:
        """Run operations in order, in fenced transactions. With `store`, the last one writes `state` to `/migration`.

        Returns the state with its new version. After an error, some transactions may have been applied, including one
        whose response was lost. It is safe to run them all again. Raises FencedError, MigrationChangedError,
        ReproducedError, UnrepairableError and the errors of the ZooKeeper port.

        With `rejected`, an entity whose znode ZooKeeper rejects is added there instead of raising. The entities in
        `rejected` are left out, and `/migration` is written only if there are none.

        `reflects` is the position of the image from which the operations were planned, if it is not that of `state`.
        """
        ops = list(chain.from_iterable(operation.ops for operation in operations))
        if self.imitation.skips_write(ops):
            return state
        self.imitation.require_version()
        if state.migration_zk_version == UNKNOWN_VERSION:
            state = await self.learn_version(state)
        if rejected is not None:
            rejected.expect(operations)
        ops = await with_stored_secrets(without_closed_znodes(self._port, rejected), self._passwords, ops)
        return await self._run(ops, state, store, ATTEMPTS_MAX, rejected, reflects or LogPosition.of(state))

    async def _run(
        self,
        ops: Sequence[Op],
        state: ZkMigrationLeadershipState,
        store: bool,
        repairs_max: int,
        rejected: RejectedEntities | None = None,
        reflects: LogPosition | None = None,
    ) -> ZkMigrationLeadershipState:
        """Run ops in one or more fenced transactions, and return the new state. See `write` for the arguments.

        A transaction that conflicts with the existing znodes is adjusted and retried up to `repairs_max` times in a
        row.
        """
        rejected = rejected or RejectedEntities(entities_max=0)
        pending = deque(self._split(ops, stores=store))
        repairs = 0
        while pending:
            batch = rejected.other_ops(pending.popleft())
            stores = store and not pending and not rejected.errors
            if not batch and not stores:
                continue
            if batch and reflects is not None and (not stores or reflects > LogPosition.of(state)):
                await self._announce(reflects, state)
            try:
                outcome = await self._send(batch, state, store=stores)
            except RequestTooLargeError as error:  # `split` gives an op that is too large its own transaction.
                rejected.add(rejected.owner_of(batch[0]) if len(batch) == 1 else None, error)
                continue
            if isinstance(outcome, ZkMigrationLeadershipState):
                state, repairs = outcome, 0
            elif outcome.code in _REPAIRABLE and repairs < repairs_max:
                repairs += 1
                repaired = await self._repaired(batch, outcome.code, state)
                pending.extendleft(reversed(self._split(repaired, stores=stores)))
            else:
                op, repairs = batch[outcome.index], 0
                rejected.add(rejected.owner_of(op), RequestFailedError(outcome.code, "writing", op.path))
                pending.appendleft(batch)
        return state

    async def _announce(self, position: LogPosition, state: ZkMigrationLeadershipState) -> None:
        """Store in `/pykraft-claiming-log` that ZooKeeper is about to reflect a position which `/migration` lacks.

        This is a transaction of its own, so that a missing or unwritable znode cannot stop dual write.
        """
        if self._claimant is None or position == self._announced:
            return
        (found,) = await get_data_many(self._port, [claim_record.PATH])
        record, problem = stored_claim_record(found), None
        if not isinstance(record, ClaimRecord) or record.claimant != self._claimant:
            problem = "it is missing, unreadable or not this controller's"
        elif record.written is None or record.written < position:
            update = SetData(claim_record.PATH, replace(record, written=position).encode(), ANY_VERSION)
            if isinstance(outcome := await self._send([update], state, store=False), Rejected):
                problem = f"ZooKeeper responds with {outcome.code.name}"
        self._announced = position
        if problem is not None and not self._has_warned:
            self._has_warned = True
            log.warning(
                "The znode %s cannot be updated: %s. Dual write goes on, but a backup of the metadata log from now on"
                " may not be recognised as outdated. A controller failover creates the znode anew.",
                claim_record.PATH,
                problem,
            )

    def _split(self, ops: Sequence[Op], *, stores: bool) -> list[list[Op]]:
        """Split `ops` into transactions that fit ZooKeeper's request size limit.

        `stores` means that `/migration` must be written, so there is one transaction even if `ops` is empty.
        """
        return list(split(ops, self._port.request_bytes_max, self._port.session.chroot)) or ([[]] if stores else [])

    async def _send(
        self, ops: Sequence[Op], state: ZkMigrationLeadershipState, *, store: bool
    ) -> ZkMigrationLeadershipState | Rejected:
        """Run one fenced transaction, and return the new state, or `Rejected` if one of `ops` fails.

        Raises if the version check of `/controller_epoch` or `/migration` fails.
        """
        self.imitation.on_transaction_sent(state.migration_zk_version, store=store)
        outcome = transaction_result(await self._port.multi(fenced(ops, state, store=store)))
        self.imitation.on_response()
        if isinstance(outcome, Applied):
            version = outcome.migration_zk_version
            return state if version is None else state.with_migration_version(version)
        if isinstance(outcome, LostClaim):
            raise await self._fenced()
        if isinstance(outcome, MigrationChanged):
            self.imitation.on_migration_changed()
            raise MigrationChangedError("/migration was written by another controller: getting its version again")
        if outcome.index < 0:
            raise RequestFailedError(outcome.code, "checking the claim", paths.CONTROLLER_EPOCH)
        return outcome

    async def _repaired(self, ops: Sequence[Op], code: ZkCode, state: ZkMigrationLeadershipState) -> list[Op]:
        """Return the ops of a transaction that failed with `code`, adjusted to the znodes that exist.

        All ops are checked, because ZooKeeper reports only the first failure.
        """
        if code is ZkCode.NOT_EMPTY:
            return repair_deletes(ops, await self._descendants([op.path for op in ops if isinstance(op, Delete)]))
        existing = await self._existing(paths_to_check(ops))
        await self.imitation.before_repair(ops, existing, partial(self._run, state=state, store=False, repairs_max=0))
        return self._repair(ops, existing)

    async def _existing(self, wanted: Sequence[str]) -> set[str]:
        results = await get_data_many(self._port, wanted)
        return {path for path, result in zip(wanted, results, strict=True) if isinstance(result, DataResult)}

    async def _descendants(self, roots: Sequence[str]) -> dict[str, list[str]]:
        """Return the paths of all descendants of each root. One root may be a descendant of another."""
        descendants: dict[str, list[str]] = {root: [] for root in roots}
        level = list(descendants)
        while level:
            results = await get_children_many(self._port, level)
            children = [
                f"{parent}/{name}"
                for parent, result in zip(level, results, strict=True)
                if isinstance(result, ChildrenResult)
                for name in result.children
            ]
            for child in children:
                for root in descendants.keys() & paths.ancestors(child):
                    descendants[root].append(child)
            level = [child for child in children if child not in descendants]
        return descendants

    async def _fenced(self) -> FencedError:
        """Return a FencedError that names the new controller, if `/controller` can be read."""
        holder = "nobody is in /controller now"
        try:
            found = await get_data(self._port, paths.CONTROLLER)
            if found is not None:
                controller = znodes.decode_controller(found.data)
                kind = "KRaft controller" if (controller.kraft_controller_epoch or -1) > 0 else "ZooKeeper broker"
                holder = f"{kind} {controller.broker_id} is in /controller now"
        except (ZooKeeperError, ZnodeError) as error:
            holder = f"/controller cannot be read ({error})"
        return FencedError(f"/controller_epoch changed after the claim, {holder}")
