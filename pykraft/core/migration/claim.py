"""Claims the role of ZooKeeper's controller: builds the transaction and interprets its results. Pure.

Source: core kafka.zk.KafkaZkClient.tryRegisterKRaftControllerAsActiveController (Kafka 3.9). Differences, which
are entries of the table in `pykraft.core.controller.migration_differences`:

* A claim that this controller already made in the same epoch is recognised. So after a lost response, a read
  shows whether the claim was made.
* A claim starts a ZooKeeper epoch that is also above the KRaft epoch. Partition states in ZooKeeper have the KRaft
  epoch, and a ZooKeeper controller elected after a rollback refuses to elect leaders of partitions whose state has a
  higher epoch than its own.
* A migration that was rolled back is not claimed again: see `refuse_if_rolled_back`.
* Once the operator has accepted a loss, a restored log replaces the claim of the lost one, whatever its epoch.
* The transaction also records which log has made the claim: see `claim_record`.
"""

from collections.abc import Sequence

import msgspec

from pykraft.core.controller.migration_differences import OWN_WAY, Difference, DifferencePolicy
from pykraft.core.migration import claim_record
from pykraft.core.migration.claim_record import Claimant, ClaimRecord, LogPosition
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import RequestFailedError, ZkCode
from pykraft.zookeeper.port import ANY_VERSION, Check, Create, DataResult, Delete, Op, OpResult, SetData, failed_index


class ClaimRefusal(msgspec.Struct, frozen=True):
    """This node cannot become ZooKeeper's controller now. `reason` names the problem and its fix."""

    reason: str


class AlreadyClaimed(msgspec.Struct, frozen=True):
    """`/controller` already names this controller and its epoch; `state` has ZooKeeper's epoch and version."""

    state: ZkMigrationLeadershipState


class ClaimRecordUpdate(msgspec.Struct, frozen=True):
    """The write to `/pykraft-claiming-log` that records which metadata log's leader takes over `/controller`.

    `stored` is the znode's current content, and `previous` is the leader that `/migration` still names. `written` is
    taken over from the previous claim.
    """

    claimant: Claimant
    previous: Claimant | None
    stored: claim_record.Stored
    written: LogPosition | None = None

    def ops(self, timestamp_ms: int, zk_controller_epoch: int) -> list[Op]:
        """Return the operations that delete and recreate `/pykraft-claiming-log`.

        Unlike setData, this needs no permission on a znode that another controller created.
        """
        content = ClaimRecord(
            self.claimant, timestamp_ms, zk_controller_epoch, self.previous, written=self.written
        ).encode()
        deletion = [] if self.stored is None else [Delete(claim_record.PATH, ANY_VERSION)]
        return [*deletion, Create(claim_record.PATH, content)]


class ClaimAttempt(msgspec.Struct, frozen=True):
    """The ZooKeeper transaction that takes over `/controller`, and the controller epoch that it starts."""

    ops: list[Op]
    zk_controller_epoch: int


def plan_claim(
    epoch_before: DataResult | None,
    controller: DataResult | None,
    epoch_after: DataResult | None,
    state: ZkMigrationLeadershipState,
    now_ms: int,
    differences: DifferencePolicy = OWN_WAY,
    accepted_version: int | None = None,
    recording: ClaimRecordUpdate | None = None,
) -> ClaimAttempt | AlreadyClaimed | ClaimRefusal:
    """Plan the transaction that makes this node ZooKeeper's controller, unless it already is or must not be.

    The inputs are `/controller_epoch`, `/controller` and `/controller_epoch` again, read in this order to detect a
    concurrent election. `accepted_version` is the znode version of a `/migration` in which the operator has accepted
    data loss. The claim then overwrites a later epoch there and in `/controller`. Raises ZnodeError for unreadable
    content.
    """
    if epoch_before is None or epoch_after is None:
        return ClaimRefusal(
            "ZooKeeper has no /controller_epoch, so no ZooKeeper controller was ever elected there: start the"
            " ZooKeeper-mode brokers first, and check that zookeeper.connect names the chroot that they use"
        )
    epoch = znodes.decode_controller_epoch(epoch_before.data)
    version = epoch_before.stat.version
    kraft_epoch = -1
    if controller is not None:
        holder = znodes.decode_controller(controller.data)
        kraft_epoch = -1 if holder.kraft_controller_epoch is None else holder.kraft_controller_epoch
        if holder.broker_id == state.kraft_controller_id and kraft_epoch == state.kraft_controller_epoch:
            if epoch_after.stat.version == version:
                return AlreadyClaimed(state.with_zk_controller(epoch, version))
            return ClaimRefusal("/controller_epoch changed while it was read: trying again")
        if kraft_epoch >= state.kraft_controller_epoch and accepted_version is None:
            return ClaimRefusal(
                f"/controller is held by KRaft controller {holder.broker_id} of epoch {kraft_epoch}, and this"
                f" controller, {state.kraft_controller_id}, is only in epoch {state.kraft_controller_epoch}: two"
                " quorums are migrating the same ZooKeeper, so stop the wrong quorum; after a rollback delete"
                " /controller and /migration"
            )
    new_epoch = _claimed_epoch(epoch, state.kraft_controller_epoch, kraft_epoch, differences)
    ops: list[Op] = [SetData(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(new_epoch), version)]
    if controller is not None:
        ops.append(Delete(paths.CONTROLLER, controller.stat.version))
    claim = znodes.Controller(
        broker_id=state.kraft_controller_id, timestamp_ms=now_ms, kraft_controller_epoch=state.kraft_controller_epoch
    )
    ops.append(Create(paths.CONTROLLER, znodes.encode_controller(claim)))
    if accepted_version is not None:
        ops.append(SetData(paths.MIGRATION, state.encode(), accepted_version))
    if recording is not None:
        ops += recording.ops(now_ms, new_epoch)
    return ClaimAttempt(ops, new_epoch)


def plan_renewal(
    controller: DataResult,
    state: ZkMigrationLeadershipState,
    started_ms: int,
    now_ms: int,
    recording: ClaimRecordUpdate | None = None,
) -> list[Op]:
    """Return the transaction that refreshes `/controller` if an earlier process wrote it with the same id and epoch.

    That process used a metadata log that has since been lost. Its timestamp and its entry in `/pykraft-claiming-log`
    would make the next leader mistake the current log for a backup. The result is empty if this process wrote
    `/controller`.
    """
    holder = znodes.decode_controller(controller.data)
    if recording is None:
        is_own = not 0 < holder.timestamp_ms < started_ms
    else:
        record = recording.stored
        is_own = (
            isinstance(record, ClaimRecord)
            and record.claimant == recording.claimant
            and record.is_of_last_claim(holder, state.zk_controller_epoch)
        )
    if is_own:
        return []
    renewed = znodes.encode_controller(msgspec.structs.replace(holder, timestamp_ms=now_ms))
    return [
        Check(paths.CONTROLLER_EPOCH, state.controller_epoch_zk_version),
        SetData(paths.CONTROLLER, renewed, controller.stat.version),
        *(recording.ops(now_ms, state.zk_controller_epoch) if recording else ()),
    ]


def plan_recording(
    claimant: Claimant,
    stored: claim_record.Stored,
    epoch: DataResult | None,
    controller: DataResult | None,
    migration: ZkMigrationLeadershipState,
) -> ClaimRecordUpdate:
    """Plan the update of `/pykraft-claiming-log` for a new claim of `/controller`. Raises ZnodeError.

    `stored`, `epoch`, `controller` and `migration` are the contents of the znodes before the claim.
    """
    holder = None if controller is None else znodes.decode_controller(controller.data)
    zk_epoch = None if epoch is None else znodes.decode_controller_epoch(epoch.data)
    if isinstance(stored, ClaimRecord) and stored.is_of_last_claim(holder, zk_epoch):
        written = claim_record.written_beyond(migration, stored)
        return ClaimRecordUpdate(claimant, stored.claimant_of(migration), stored, written)
    return ClaimRecordUpdate(claimant, None, stored)


def _claimed_epoch(zk_epoch: int, kraft_epoch: int, holders_kraft_epoch: int, differences: DifferencePolicy) -> int:
    """Return the value to write to `/controller_epoch` when the KRaft controller takes over ZooKeeper.

    That is `max(zk_epoch, kraft_epoch) + 1`, or Kafka's `zk_epoch + 1` with `like_kafka`.

    Kafka's value is reported as a problem if `kraft_epoch` exceeds `zk_epoch + 2`, the epoch that ZooKeeper's
    controller would have after this takeover and a rollback. The threshold is `zk_epoch` if the previous takeover may
    already have raised the epoch past the KRaft epoch.
    """
    margin = 0 if zk_epoch == holders_kraft_epoch + 1 else 2
    subject = f"the quorum's epoch {kraft_epoch}" if kraft_epoch > zk_epoch + margin else None
    if differences.as_kafka(Difference.CONTROLLER_EPOCH, subject):
        return zk_epoch + 1
    return max(zk_epoch, kraft_epoch) + 1


def refuse_if_rolled_back(
    epoch: DataResult | None,
    controller: DataResult | None,
    migration: DataResult | None,
    state: ZkMigrationLeadershipState,
) -> ClaimRefusal | None:
    """Return a refusal if the znodes show that the migration was rolled back after its copy, or else None.

    A ZooKeeper controller that was elected after the last write of a KRaft controller changed `/controller_epoch`
    after `/migration`. Changes made under it are not in the log, and a reconcile would delete them. Raises ZnodeError.
    """
    if not state.initial_migration_complete or epoch is None or migration is None:
        return None
    holder = None if controller is None else znodes.decode_controller(controller.data)
    if holder is not None and (holder.kraft_controller_epoch or -1) >= 0:
        return None
    if epoch.stat.mzxid < migration.stat.mzxid:
        return None
    who = "a ZooKeeper controller" if holder is None else f"broker {holder.broker_id} as the ZooKeeper controller"
    return ClaimRefusal(
        f"the migration was rolled back: {who} has been active since /migration was last written, and continuing from"
        " this metadata log would undo all changes since then, new topics included. Only if no broker is in KRaft"
        " mode can you start a new migration: note what `pykraft zk diff` finds only in this log, stop this controller,"
        " delete /migration and start with an empty data directory. To continue anyway, rewrite"
        " /migration with its current content"
    )


_RACES = {
    ZkCode.BAD_VERSION: "another controller was elected in ZooKeeper at the same moment",
    ZkCode.NO_NODE: "/controller was deleted at the same moment",
    ZkCode.NODE_EXISTS: "another controller created /controller at the same moment",
}


def claim_result(
    attempt: ClaimAttempt, results: Sequence[OpResult], state: ZkMigrationLeadershipState
) -> ZkMigrationLeadershipState | ClaimRefusal:
    """Interpret the results of claiming `/controller`: the new state, or a ClaimRefusal after a lost race.

    Raises RequestFailedError for any other failure.
    """
    index = failed_index(results)
    if index is None:
        stat = results[0].stat
        assert stat is not None
        return state.with_zk_controller(attempt.zk_controller_epoch, stat.version)
    code = results[index].code
    if code in _RACES:
        return ClaimRefusal(f"the claim of /controller lost a race: {_RACES[code]}; trying again")
    raise RequestFailedError(code, "claiming", attempt.ops[index].path)
