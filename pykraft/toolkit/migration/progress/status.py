"""The status of a migration: each of its stages is done, waiting, blocked or unknown. Pure.

The state of a stage depends only on the metadata image, the quorum's leader and ZooKeeper, so it is also right for
Apache Kafka's controllers. Source: docs/ops.html (kraft_zk_migration), KRaftMigrationDriver.java (3.9).
"""

import sys
from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from functools import partial
from typing import Final, NamedTuple

import msgspec

from pykraft.common.terminal import one_line
from pykraft.common.wording import NAMED_MAX, some, some_lines
from pykraft.core.controller.kafka_bugs import Bug
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration import claim_record, preconditions, refused_logs
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blockers, finding_id
from pykraft.toolkit.migration.log_history.leader_history import LeaderHistory
from pykraft.toolkit.migration.progress import next_steps
from pykraft.toolkit.migration.progress.hazards import SYNC_STOPPERS
from pykraft.toolkit.migration.progress.links import Link
from pykraft.zookeeper.znodes import Controller

QUORUM_LAG_MAX: Final = 100
"""Records that a voter may lag behind and still count as caught up: some are always in flight."""

DUAL_WRITE_LAG_MAX: Final = 1_000
"""Records that ZooKeeper may lag behind the log before a poll of `migration run` or `wait` counts it as blocked."""

STANDSTILL_S: Final = 30.0
"""Dual write counts as stalled if ZooKeeper has lacked a change this long while /migration has not moved."""

CLOSED_ZNODES_ID: Final = finding_id(Code.NOT_COMPARED, "znodes")
"""The id with which an operator accepts a verdict that leaves out the znodes which the command may not read."""

UNKNOWN_EPOCH: Final = -1
_AFTER_EVERY_RECORD: Final = refused_logs.EpochStart(sys.maxsize, sys.maxsize, sys.maxsize)

_OLDER_LOG: Final = (
    "It writes nothing to ZooKeeper, and sends nothing to ZooKeeper-mode brokers. Move no broker to KRaft mode, and do"
    " not finalize: that would lose the later changes, new topics included. Either roll back"
    " (`pykraft migration rollback`), which keeps what ZooKeeper has, or return to the newest data directory. For that,"
    " stop all voters, and then save a copy of that directory. Start none until each has a copy of its"
    " __cluster_metadata-0. Either way, note beforehand what `pykraft zk diff` finds only in this log, and repeat the"
    " changes that you still need"
)
_NEEDS_ELECTION: Final = (
    "if the active controller logs 'Missing apiVersion from nodes' instead, trigger a controller election while all"
    " controllers run, as `pykraft migration run` does"
)


class StageName(StrEnum):
    """The stages of a migration, in order."""

    QUORUM = "quorum"
    CONTROLLERS = "controllers"
    BROKERS = "brokers"
    REASSIGNMENTS = "reassignments"
    COPY = "copy"
    DUAL_WRITE = "dual-write"
    KRAFT_BROKERS = "kraft-brokers"
    FINALIZED = "finalized"


class StageState(StrEnum):
    """The state of a migration stage.

    A WAITING stage needs an earlier stage or the operator's decision. A BLOCKED one needs the operator to fix a
    problem.
    """

    DONE = "done"
    WAITING = "waiting"
    BLOCKED = "blocked"
    UNKNOWN = "unknown"


class StageStatus(msgspec.Struct, frozen=True):
    """The status of one stage. `detail` gives the reason for its state, `steps` the operator's next actions."""

    stage: StageName
    state: StageState
    detail: str
    steps: next_steps.Steps = ()


class _Result(NamedTuple):
    state: StageState
    detail: str
    steps: next_steps.Steps = ()


_done, _waiting = partial(_Result, StageState.DONE), partial(_Result, StageState.WAITING)
_blocked, _unknown = partial(_Result, StageState.BLOCKED), partial(_Result, StageState.UNKNOWN)


class ZooKeeperFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The data from ZooKeeper and its brokers that a migration's status is based on.

    `brokers` maps registered brokers to their addresses. `ready` and `not_ready` split them by ZkMigrationReady in
    their ApiVersions response, and `silent` maps unreachable brokers to the error. `replicas` gives one example
    partition for each broker that has replicas.

    Topics and users are read only before the copy. `migration` and `cluster_id` are None if their znodes do not exist.
    `refusal` identifies the metadata logs that were rejected as older than ZooKeeper.
    """

    brokers: Mapping[int, str] = {}
    not_ready: Sequence[int] = ()
    ready: Sequence[int] = ()
    silent: Mapping[int, str] = {}
    replicas: Mapping[int, str] = {}
    topics_without_id: Sequence[str] = ()
    scram_users: Sequence[str] = ()
    tokens: Sequence[str] = ()
    reassigning: Sequence[str] = ()
    controller: Controller | None = None
    migration: ZkMigrationLeadershipState | None = None
    cluster_id: str | None = None
    refusal: refused_logs.Stored = None
    claim: claim_record.Stored = None
    """The content of the znode that identifies the metadata log whose controller last took over ZooKeeper."""
    written_after_claim_ms: int = 0
    """The time from the last write of /controller to that of /migration."""
    lacks_cluster_id: bool = False
    """Whether /cluster/id is missing, which suggests a wrong ZooKeeper address. False if it is only malformed."""
    is_written_by_pykraft: bool = False
    """Whether pykraft's controller wrote /migration, judging by the order of its JSON keys."""

    def is_written_beyond(self, image: MetadataImage) -> bool:
        """Return whether ZooKeeper was written from a record after the end of `image`."""
        if self.migration is None:
            return False
        return (
            preconditions.log_behind_zookeeper(image, claim_record.with_written(self.migration, self.claim)) is not None
        )

    @property
    def has_pykraft_claim(self) -> bool:
        """Whether the controller in /migration has also written pykraft's znode that identifies its metadata log.

        Only a pykraft controller without `like_kafka` does that.
        """
        claim, stored = self.claim, self.migration
        return isinstance(claim, claim_record.ClaimRecord) and stored is not None and claim.claimant.is_named_by(stored)


class StatusFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The facts from which a migration's status is computed.

    - `voters` has each voter's lag in records, and `silent_voters` the seconds since the last Fetch of those that seem
      dead. `observers` are the brokers that fetch the log from the leader.
    - `expected` are the broker ids that the operator expects.
    - `unwritten` counts the records after the offset in /migration that are still to be written to ZooKeeper.
      `is_lag_confirmed` means that the znodes really lack one, and `stands_still` that /migration has not moved for
      STANDSTILL_S despite one.
    - `formatted` has each broker's log directory ids that were formatted for KRaft. `maybe_formatted` are the brokers
      for which that is unknown.
    - `other_cluster_id` is the quorum's id if it differs from ZooKeeper's, or empty if it differs but is unknown.
    - `is_log_behind` means that ZooKeeper names an epoch or record that the log lacked when it was read afterwards.
    - `epoch_starts` has the first record read of each epoch. `before_snapshot` has the older records at the
      `identifying_offsets`, as far as the leader still has them.
    - `copy_failure` says why a copy that is due fails.
    - `allows_unready_voters` is for a test that runs a voter without the migration settings on purpose.
    """

    image: MetadataImage
    leader_id: int
    voters: Mapping[int, int]
    zookeeper: ZooKeeperFacts | None = None
    expected: frozenset[int] = frozenset()
    unwritten: int = 0
    lag_max: int = DUAL_WRITE_LAG_MAX
    formatted: Mapping[int, Sequence[str]] = {}
    maybe_formatted: Sequence[int] = ()
    leader_epoch: int = UNKNOWN_EPOCH
    observers: frozenset[int] = frozenset()
    history: LeaderHistory = msgspec.field(default_factory=LeaderHistory)
    other_cluster_id: str | None = None
    is_log_behind: bool = False
    epoch_starts: Sequence[refused_logs.EpochStart] = ()
    before_snapshot: Sequence[refused_logs.EpochStart] = ()
    copy_failure: str | None = None
    is_lag_confirmed: bool = True
    stands_still: bool = False
    silent_voters: Mapping[int, float] = {}
    allows_unready_voters: bool = False
    is_idle_write_due: bool = False
    """Whether /migration is behind the log although the controller writes it after every record."""
    have_idle_writes_stopped: bool = False
    """Whether /migration has not moved for STANDSTILL_S, although this controller updates it after every record."""
    differing_znodes: Sequence[str] = ()
    """The znodes that a comparison of all znodes has found to differ from the log."""
    closed_znodes: Sequence[str] = ()
    """The znodes that could not be compared with the log, because ZooKeeper denies reading them."""
    has_timed_out: bool = False
    """Whether the command's time ended before it had compared ZooKeeper with the log."""
    differences_id: str = Code.ZOOKEEPER_LACKS
    """The id with which the operator accepts `differing_znodes`."""
    znode_repairs: Sequence[str] = ()
    """The instructions for the differing znodes that a failover of Kafka's controller would not repair."""
    may_be_syncing: bool = False
    """Whether a controller that writes /migration after every record has not moved it since its copy or election."""
    hazards: Sequence[Finding] = ()
    """The findings about the changes that Kafka's nodes get wrong, as far as they were checked."""
    unchecked_brokers: Sequence[int] = ()
    """The brokers that must discard their metadata logs before KRaft mode; empty if the operator accepts the risk."""
    metadata_level_max: int = 0
    """The highest metadata.version that the active controller supports, which shows its release."""
    is_claim_stuck: bool = False
    """Whether `is_claim_unfinished` has held for longer than an ordinary claim takes."""
    not_following: str = ""
    """Which brokers were seen to lag behind the active controller, with the remedy, unless that is accepted."""
    following_doubt: str = ""
    """Which brokers are not known to follow the active controller, and how to find out."""
    accepts: Callable[[str], bool] = lambda _: False
    """Tells whether the operator has accepted an id."""

    @property
    def has_kafkas_problems(self) -> bool:
        """Whether ZooKeeper shows that the active controller is Kafka's, or pykraft's with `like_kafka`."""
        return self.zookeeper is not None and not self.zookeeper.has_pykraft_claim


def has_claimed_zookeeper(facts: StatusFacts) -> bool:
    """Whether the active controller has written /controller since its election."""
    holder = None if facts.zookeeper is None else facts.zookeeper.controller
    return holder is not None and holder.is_kraft and (holder.kraft_controller_epoch or 0) >= facts.leader_epoch


def is_claim_unfinished(facts: StatusFacts) -> bool:
    """Whether the active controller holds /controller, and has not taken the step that directly follows its claim.

    From 3.9 on, and under `like_kafka`, that step writes the controller's epoch to /migration. Older releases write the
    znode only after the copy or the sync, which can take long. But from 3.6 on they open the copy's transaction at
    once. Source: KRaftMigrationDriver.java, BecomeZkControllerEvent.
    """
    image, zookeeper = facts.image, facts.zookeeper
    if zookeeper is None or zookeeper.migration is None or facts.is_log_behind or not has_claimed_zookeeper(facts):
        return False
    if zookeeper.migration.kraft_controller_epoch >= facts.leader_epoch:
        return False
    is_imitation = zookeeper.is_written_by_pykraft and facts.has_kafkas_problems
    writes_at_once = facts.metadata_level_max >= MetadataVersion.IBP_3_9_IV0 or is_imitation
    if image.zk_migration_state is ZkMigrationState.PRE_MIGRATION:
        shows_copy = image.metadata_version.is_metadata_transaction_supported
        return (writes_at_once or shows_copy) and not image.in_transaction
    return writes_at_once and image.zk_migration_state is ZkMigrationState.MIGRATION


def is_past_migration(facts: StatusFacts) -> bool:
    """Whether Kafka 4 serves this cluster from a log without a migration state, which its snapshots leave out.

    That does not hold if ZooKeeper was read and its metadata was never copied: such controllers cannot migrate it.
    """
    image, zookeeper = facts.image, facts.zookeeper
    is_kafka_4 = facts.metadata_level_max >= MetadataVersion.IBP_4_0_IV0
    if not (is_kafka_4 and image.zk_migration_state is ZkMigrationState.NONE and preconditions.is_in_use(image)):
        return False
    if zookeeper is None:
        return True
    is_copied = zookeeper.migration is not None and zookeeper.migration.initial_migration_complete
    return not is_of_other_cluster(facts) and (is_copied or not zookeeper.brokers)


def is_ahead_of_log(zookeeper: ZooKeeperFacts, image: MetadataImage, leader_id: int, leader_epoch: int) -> bool:
    """Whether ZooKeeper is ahead of the metadata log.

    That is so if /controller names a later epoch or another leader of this epoch, or if /migration is past the log's
    end.
    """
    holder = zookeeper.controller
    if holder is not None and holder.is_kraft:
        claimed_epoch = holder.kraft_controller_epoch or 0
        if claimed_epoch > leader_epoch or (claimed_epoch == leader_epoch and holder.broker_id != leader_id):
            return True
    return image.zk_migration_state is ZkMigrationState.MIGRATION and zookeeper.is_written_beyond(image)


def is_of_another_log(zookeeper: ZooKeeperFacts, image: MetadataImage, log: Sequence[refused_logs.EpochStart]) -> bool:
    """Return whether a controller with a different metadata log has written /controller or /migration.

    `log` has the start of each leader epoch; a snapshot may hide the start of the first. After the copy from ZooKeeper,
    this makes the same checks as a controller. Before the copy, it checks whether /controller was written before its
    epoch began in this log, by the leader's clock.
    """
    holder, stored = zookeeper.controller, zookeeper.migration
    if image.zk_migration_state is ZkMigrationState.MIGRATION and stored is not None:
        epochs = [(each.epoch, each.offset) for each in log]
        return bool(
            preconditions.log_lacks_written(epochs, stored, zookeeper.claim, image.epoch + 1)
            or preconditions.log_has_other_identity(
                log, stored, zookeeper.claim, holder, zookeeper.written_after_claim_ms
            )
        )
    is_created_later = stored is not None and stored.kraft_controller_epoch < 0 < zookeeper.written_after_claim_ms
    if is_created_later and holder is not None and holder.kraft_controller_epoch == image.epoch:
        return True  # A controller creates /migration before it claims.
    beginnings = log if log and log[0].offset == 0 else log[1:]
    return holder is not None and any(
        each.epoch == holder.kraft_controller_epoch and 0 < holder.timestamp_ms < each.timestamp_ms
        for each in beginnings
    )


def is_of_other_cluster(facts: StatusFacts) -> bool:
    """Whether the quorum and ZooKeeper have different cluster ids, so that the quorum rejects the brokers."""
    return facts.other_cluster_id is not None


def has_wrong_zookeeper(facts: StatusFacts) -> bool:
    """Return whether the ZooKeeper address seems wrong: it holds no Kafka cluster, or one with a different id."""
    if facts.zookeeper is None or facts.image.zk_migration_state is ZkMigrationState.POST_MIGRATION:
        return False
    holder = facts.zookeeper.controller
    is_claimed_by_voter = holder is not None and holder.is_kraft and holder.broker_id in facts.voters
    # A test's own znodes may lack the id. The claim of a voter shows that the address is right nonetheless.
    return (facts.zookeeper.lacks_cluster_id and not is_claimed_by_voter) or is_of_other_cluster(facts)


def identifying_offsets(zookeeper: ZooKeeperFacts) -> set[int]:
    """Return the log offsets that pykraft stores in ZooKeeper as fingerprints of metadata logs.

    They identify the last active controller's log, and the logs that were rejected as outdated.
    """
    stored, claim, refusal = zookeeper.migration, zookeeper.claim, zookeeper.refusal
    if stored is None or not stored.guards_against_older_logs:
        return set()
    offsets = {each.offset for each in refusal.logs} if isinstance(refusal, refused_logs.RefusedLogs) else set()
    if isinstance(claim, claim_record.ClaimRecord) and (claimant := claim.claimant_of(stored)) is not None:
        offsets.add(claimant.first_record.offset)
    return offsets


def has_older_log(facts: StatusFacts) -> bool:
    """Whether the quorum's log lacks changes that dual write has already made in ZooKeeper, as after a restore."""
    image, zookeeper = facts.image, facts.zookeeper
    if zookeeper is None or zookeeper.migration is None or image.zk_migration_state is not ZkMigrationState.MIGRATION:
        return False
    stored, refusal = zookeeper.migration, zookeeper.refusal
    if facts.is_log_behind and stored.guards_against_older_logs:
        return True
    known = [*facts.before_snapshot, *facts.epoch_starts]
    # These need not be the beginnings of epochs, so only the claim's record is compared, and no time of /controller.
    if facts.before_snapshot and preconditions.log_has_other_identity(known, stored, zookeeper.claim, None, 0):
        return True
    # Without any record after a snapshot, only the numbers in /migration tell whether the refusal still holds.
    log = known or [_AFTER_EVERY_RECORD]
    return isinstance(refusal, refused_logs.RefusedLogs) and refused_logs.is_refused(log, refusal, stored)


def is_copy_due(facts: StatusFacts) -> bool:
    """Whether the copy from ZooKeeper is the next stage, is not blocked, and has not begun."""
    first = next((each for each in stages(facts) if each.state is not StageState.DONE), None)
    is_next = first is not None and (first.stage, first.state) == (StageName.COPY, StageState.WAITING)
    return is_next and not has_claimed_zookeeper(facts)


def contradicts(image: MetadataImage, zookeeper: ZooKeeperFacts) -> bool:
    """Whether the metadata log and ZooKeeper disagree on whether the metadata has been copied.

    This is also true if the log is in dual write but no KRaft controller holds /controller. The status report's advice
    for such a conflict is to delete a znode or a log.
    """
    is_copied = zookeeper.migration is not None and zookeeper.migration.initial_migration_complete
    if image.zk_migration_state is ZkMigrationState.PRE_MIGRATION:
        return is_copied
    is_claimed = zookeeper.controller is not None and zookeeper.controller.is_kraft
    return image.zk_migration_state is ZkMigrationState.MIGRATION and not (is_copied and is_claimed)


def is_dual_write_working(facts: StatusFacts) -> bool:
    """Whether the `dual-write` stage has the state DONE, and the ZooKeeper address does not seem wrong."""
    return not has_wrong_zookeeper(facts) and _dual_write(facts).state is StageState.DONE


def has_taken_over(facts: StatusFacts) -> bool:
    """Whether the active controller has claimed this cluster's ZooKeeper for dual write, with the right log."""
    return not has_wrong_zookeeper(facts) and _without_takeover(facts) is None


def stages(facts: StatusFacts, if_unknown: str = "") -> list[StageStatus]:
    """Return the status of every migration stage, in order.

    `if_unknown` is appended to the detail of a stage that is unknown because ZooKeeper was not read. Stages after a
    blocked stage list no operator steps, since the blocker must be fixed first.
    """
    checks = (_quorum, _controllers, _brokers, _reassignments, _copy, _dual_write, _kraft_brokers, _finalized)
    found: list[StageStatus] = []
    for name, check in zip(StageName, checks, strict=True):
        if facts.image.zk_migration_state is ZkMigrationState.NONE and (result := _without_migration(facts, name)):
            state, detail, steps = result
        elif has_wrong_zookeeper(facts):
            state, detail, steps = _with_wrong_zookeeper(facts, name, check)
        else:
            state, detail, steps = check(facts)
        if state is StageState.UNKNOWN and facts.zookeeper is None:
            detail += if_unknown
        follows_blocked = any(each.state is StageState.BLOCKED for each in found)
        found.append(StageStatus(name, state, detail, () if follows_blocked else steps))
    return found


def _without_migration(facts: StatusFacts, name: StageName) -> _Result | None:
    """Evaluate a stage for a log that has no migration state, or return None if the usual check applies."""
    image = facts.image
    if not is_past_migration(facts):
        is_usual = name in (StageName.QUORUM, StageName.CONTROLLERS, StageName.BROKERS, StageName.REASSIGNMENTS)
        return None if is_usual else _waiting("this metadata log cannot migrate")
    if name is StageName.KRAFT_BROKERS:
        return _brokers_after_finalizing(image, broker_ids(image, zk=True), broker_ids(image, zk=False))
    if name is StageName.CONTROLLERS:
        return _done("the controllers run Kafka 4, which has no ZooKeeper mode and keeps no record of a migration")
    return None if name is StageName.QUORUM else _done("there is nothing left to migrate")


def _with_wrong_zookeeper(facts: StatusFacts, name: StageName, check: Callable[[StatusFacts], _Result]) -> _Result:
    """Evaluate a migration stage when the given ZooKeeper does not belong to this cluster.

    The first three stages are checked as usual, which reports the mismatch. Later stages count as done only if the
    metadata log alone proves it.
    """
    if name in (StageName.QUORUM, StageName.CONTROLLERS, StageName.BROKERS):
        return check(facts)
    from_log = check(msgspec.structs.replace(facts, zookeeper=None))
    return from_log if from_log.state is StageState.DONE else _waiting("not checked without this cluster's ZooKeeper")


def verdict(found: Sequence[StageStatus]) -> str:
    """Sum up the stages as `complete`, `blocked`, `unknown` or `on track`, whichever applies first.

    A finalized migration is complete unless a broker still runs in ZooKeeper mode.
    """
    states = {stage.state for stage in found}
    done = {stage.stage for stage in found if stage.state is StageState.DONE}
    if done >= {StageName.KRAFT_BROKERS, StageName.FINALIZED}:
        return "complete"
    if StageState.BLOCKED in states:
        return "blocked"
    return "unknown" if StageState.UNKNOWN in states else "on track"


def metrics(facts: StatusFacts) -> dict[str, int | None]:
    """Compute the migration gauges of Kafka's active controller.

    A gauge is None if it needs missing ZooKeeper data. Source: QuorumControllerMetrics.java,
    ControllerMetadataMetrics.java (kafka.controller:type=KafkaController).
    """
    brokers, zookeeper = facts.image.brokers.values(), facts.zookeeper
    writes = facts.image.zk_migration_state is ZkMigrationState.MIGRATION
    unwritten = None if zookeeper is None or zookeeper.migration is None else facts.unwritten
    return {
        "ZkMigrationState": int(facts.image.zk_migration_state),
        "MigratingZkBrokerCount": sum(broker.is_migrating_zk_broker for broker in brokers),
        "ActiveBrokerCount": sum(not broker.fenced for broker in brokers),
        "FencedBrokerCount": sum(broker.fenced for broker in brokers),
        "ZkWriteBehindLag": unwritten if writes else 0,
    }


def finalize_gates(image: MetadataImage, *, with_brokers: bool = True, with_reassignments: bool = True) -> list[str]:
    """Return the unmet preconditions for finalizing the migration, each with its fix."""
    found = []
    if image.zk_migration_state is not ZkMigrationState.MIGRATION:
        found.append(
            f"ZkMigrationState is {image.zk_migration_state.name}, only a migration in MIGRATION can be finalized: see"
            " `pykraft migration status` for the reason"
        )
    if with_brokers and (zk_brokers := broker_ids(image, zk=True)):
        found.append(
            f"{_named(zk_brokers)} still registered in ZooKeeper mode and would be cut off permanently: restart each"
            " in KRaft mode, or unregister it if it is decommissioned"
        )
    if image.in_transaction:
        found.append(f"the transaction {image.transaction_name!r} is open: wait until the controller ends it")
    if with_reassignments and image.reassigning:
        found.append(
            "partitions are being reassigned: wait until `kafka-reassign-partitions --list` is empty"
            f" (id: {Code.REASSIGNMENT})"
        )
    return found


def _quorum(facts: StatusFacts) -> _Result:
    behind = {voter: f"is {lag} records behind" for voter, lag in facts.voters.items() if lag > QUORUM_LAG_MAX}
    silent = {voter: f"has not fetched for {seconds:.0f} s" for voter, seconds in facts.silent_voters.items()}
    if not (behind or silent):
        return _done(f"controller {facts.leader_id} is the leader, voters {_listed(facts.voters)} have caught up")
    texts = ", ".join(f"{voter} {text}" for voter, text in sorted((silent | behind).items()))
    return _blocked(f"controller {texts}: start it, or {Link.CONTROLLER_TO_CONTROLLER.advice}")


def _controllers(facts: StatusFacts) -> _Result:
    image, state = facts.image, facts.image.zk_migration_state
    in_zookeeper = {} if facts.zookeeper is None else facts.zookeeper.brokers
    if facts.zookeeper is not None and is_of_other_cluster(facts):
        own = f"the cluster id {facts.other_cluster_id}" if facts.other_cluster_id else "another cluster id"
        return _blocked(
            f"the controllers have {own}, and reject the brokers of this ZooKeeper, whose /cluster/id is"
            f" {facts.zookeeper.cluster_id}: {_other_cluster_remedy(facts.image, facts.zookeeper)}"
        )
    if state is ZkMigrationState.NONE:
        return _blocked(_created_in_kraft_mode(image))
    if state is ZkMigrationState.POST_MIGRATION:
        return _done(f"ZkMigrationState is {state.name}")
    if clash := sorted(facts.voters.keys() & (image.brokers.keys() | in_zookeeper.keys())):
        remedy = "give the controller an id that no broker has, and an empty data directory"
        if state is ZkMigrationState.MIGRATION:
            remedy = "stop that broker, and keep the controller's data directory, which has the cluster's metadata"
        return _blocked(f"{_listed(clash)} is the id of a controller and of a broker: {remedy}")
    if state is ZkMigrationState.MIGRATION:
        return _controllers_in_dual_write(facts)
    reason = preconditions.quorum_not_ready(image, facts.voters)
    if reason is not None:
        is_unregistered = image.metadata_version.is_controller_registration_supported and not (
            facts.voters.keys() <= image.controllers.keys()
        )
        restart = f". If it runs, restart it: Kafka does not repeat a registration ({Bug.LOST_REGISTRATION.value})"
        return _blocked(reason + restart * is_unregistered)
    return _done(f"controllers {_listed(facts.voters)} are ready to migrate")


def _created_in_kraft_mode(image: MetadataImage) -> str:
    fact = "the metadata log belongs to a cluster that was created in KRaft mode (ZkMigrationState NONE)"
    if preconditions.is_in_use(image):
        return f"{fact}: there is nothing to migrate. If you meant other controllers, check --bootstrap-controller"
    return (
        f"{fact}, and has no broker and no topic. To migrate with these controllers, stop them, set"
        " zookeeper.metadata.migration.enable=true and zookeeper.connect, and format an empty data directory for each"
    )


def _controllers_in_dual_write(facts: StatusFacts) -> _Result:
    unready, zk = _voters_with(facts, migration_settings=False), broker_ids(facts.image, zk=True)
    if unready and zk and not facts.allows_unready_voters:
        return _blocked(
            f"controller {_listed(unready)} runs without the migration settings while {_named(zk)} in ZooKeeper mode."
            " Its election can finalize the migration, which cannot be rolled back: stop it now, and start it with"
            " zookeeper.metadata.migration.enable=true and zookeeper.connect"
        )
    return _done(f"ZkMigrationState is {facts.image.zk_migration_state.name}")


def _voters_with(facts: StatusFacts, *, migration_settings: bool) -> list[int]:
    """Return the voters that have registered with, or without, migration enabled. Before Kafka 3.7 none registers."""
    registered = facts.image.controllers
    return [
        id_ for id_ in facts.voters if id_ in registered and registered[id_].zk_migration_ready == migration_settings
    ]


def _other_cluster_remedy(image: MetadataImage, zookeeper: ZooKeeperFacts) -> str:
    check = "check the addresses of the controllers and of ZooKeeper, with its chroot"
    if preconditions.is_in_use(image):
        return f"{check}. These controllers serve another cluster, so keep their data directories"
    return (
        f"{check}. If they are right, stop the controllers, and format an empty data directory for each with"
        f" --cluster-id={zookeeper.cluster_id}"
    )


def _no_cluster_id(image: MetadataImage) -> str:
    check = "ZooKeeper has no /cluster/id: check that its address is the brokers' zookeeper.connect, with the chroot"
    if image.zk_migration_state is not ZkMigrationState.MIGRATION:
        return f"{check}. If it is, no broker has started yet, or ZooKeeper has lost its data"
    return (
        f"{check}. If it is, ZooKeeper has lost data, and only the controllers may have the metadata: keep their data"
        " directories, and restart no broker"
    )


def _brokers(facts: StatusFacts) -> _Result:
    image, zookeeper = facts.image, facts.zookeeper
    if is_of_other_cluster(facts):
        return _waiting("comes after controllers: restart no broker until then")
    if has_wrong_zookeeper(facts):
        return _blocked(_no_cluster_id(image))
    if _other_attempt(facts) is not None:
        return _waiting("restart no broker while copy is blocked: Kafka's controller would take over without a copy")
    missing = sorted(facts.expected - image.brokers.keys())
    if missing:
        return _blocked(
            f"{_named(missing)} not registered with the controllers: start each, in migration mode until the copy is"
            " done"
        )
    if image.zk_migration_state is not ZkMigrationState.PRE_MIGRATION:
        return _done(f"{_named(image.brokers)} registered")
    if zookeeper is None:
        kraft = broker_ids(image, zk=False)
        if facts.expected and not kraft:
            return _done(f"{_named(image.brokers)} registered in migration mode")
        detail = f"{_named(kraft)} in KRaft mode already" if kraft else "the broker list is in ZooKeeper"
        return _unknown(detail)
    not_ready = [id_ for id_ in zookeeper.not_ready if not _runs_migrating(image, id_)]
    if not_ready:
        return _blocked(
            f"{_named(not_ready)} running without zookeeper.metadata.migration.enable=true",
            _into_migration_mode(facts, zookeeper, not_ready),
        )
    if unconnected := [id_ for id_ in zookeeper.ready if id_ not in image.brokers]:
        return _blocked(
            f"{_named(unconnected)} running with zookeeper.metadata.migration.enable=true, but not registered with the"
            f" controllers. Unless it is still starting, read its log, and {Link.BROKER_TO_CONTROLLER.advice}. A broker"
            " that had registered before the controllers were formatted again needs a restart"
        )
    reason = preconditions.brokers_not_registered(image, zookeeper.brokers) or preconditions.replicas_not_registered(
        image, zookeeper.replicas
    )
    if reason is not None:
        missing = [id_ for id_ in zookeeper.brokers if id_ not in image.brokers]
        return _blocked(reason, _into_migration_mode(facts, zookeeper, missing) if missing else ())
    note = "".join(f"; broker {id_} could not be queried: {why}" for id_, why in sorted(zookeeper.silent.items()))
    return _done(f"{_named(zookeeper.brokers)} registered in migration mode{note}")


def _into_migration_mode(facts: StatusFacts, zookeeper: ZooKeeperFacts, brokers: Sequence[int]) -> next_steps.Steps:
    holder = zookeeper.controller
    last = None if holder is None else holder.broker_id
    return next_steps.into_migration_mode(facts.image, facts.voters, brokers, last)


def _runs_migrating(image: MetadataImage, broker_id: int) -> bool:
    """Whether a broker is registered as migrating and is unfenced: in 3.4, the only sign of migration mode."""
    broker = image.brokers.get(broker_id)
    return broker is not None and broker.is_migrating_zk_broker and not broker.fenced


def reassigning(facts: StatusFacts) -> list[str]:
    """Return the partitions that are known to be in a reassignment."""
    image = facts.image
    found = [
        f"{image.topics_by_id[topic_id].name}-{number}"
        for topic_id, number in image.reassigning
        if topic_id in image.topics_by_id
    ]
    if image.zk_migration_state is ZkMigrationState.PRE_MIGRATION and facts.zookeeper is not None:
        found += facts.zookeeper.reassigning
    return found


def _reassignments(facts: StatusFacts) -> _Result:
    if facts.image.zk_migration_state is ZkMigrationState.PRE_MIGRATION and facts.zookeeper is None:
        return _unknown("reassignments are in ZooKeeper until the copy")
    if not (found := reassigning(facts)):
        return _done("no reassignment is in progress")
    if facts.accepts(finding_id(Code.REASSIGNMENT, *found)):
        return _done(f"the reassignment of {some(sorted(found))} is accepted")
    return _blocked(
        f"{some(sorted(found))} being reassigned: wait for the reassignment, or cancel it"
        " (kafka-reassign-partitions --cancel)"
    )


def _copy(facts: StatusFacts) -> _Result:
    image = facts.image
    if image.zk_migration_state in (ZkMigrationState.MIGRATION, ZkMigrationState.POST_MIGRATION):
        return _done(
            f"{len(image.topics_by_name)} topics and {image.partition_count} partitions are in the metadata log"
        )
    zookeeper = facts.zookeeper
    if zookeeper is not None:
        reason = (
            _other_attempt(facts)
            or _stuck_claim(facts)
            or preconditions.topics_without_id(zookeeper.topics_without_id)
            or preconditions.contents_without_record(image.metadata_version, zookeeper.scram_users, zookeeper.tokens)
            or facts.copy_failure
        )
        if reason is not None:
            return _blocked(reason)
    advice = _NEEDS_ELECTION if may_miss_a_voter(facts) else "nothing to do"
    if image.brokers:
        advice += (
            ". If it has not begun a minute after them, the active controller's log says why, and"
            " `pykraft migration preflight` checks the znodes against the controllers' settings"
        )
    return _waiting(f"starts automatically after the earlier stages: {advice}")


def _other_attempt(facts: StatusFacts) -> str | None:
    """Return an error message with advice if znodes from an earlier migration attempt block the copy, else None.

    The advice includes stopping the controllers, because Kafka reads /migration only at startup.
    """
    if facts.zookeeper is None or facts.image.zk_migration_state is not ZkMigrationState.PRE_MIGRATION:
        return None
    holder, stored = facts.zookeeper.controller, facts.zookeeper.migration
    if stored is not None and (reason := preconditions.left_from_another_attempt(facts.image, stored)):
        return f"{reason}. Stop the controllers before you delete the znode: Kafka's remember it, and skip the copy"
    if holder is not None and facts.is_log_behind:
        return (
            f"/controller has the claim of KRaft controller {holder.broker_id} in epoch"
            f" {holder.kraft_controller_epoch}, which is not from this metadata log: return to the data directories of"
            " that migration. Only if they are lost or rolled back, and no broker is in KRaft mode, delete /controller"
        )
    if stored is None and has_claimed_zookeeper(facts):
        return "/migration was deleted while the controllers ran: stop them all, and start them again"
    return None


def _stuck_claim(facts: StatusFacts) -> str | None:
    if not facts.is_claim_stuck:
        return None
    is_copied = facts.image.zk_migration_state is ZkMigrationState.MIGRATION
    return (
        f"controller {facts.leader_id} has claimed /controller in epoch {facts.leader_epoch} and has not gone on, so"
        " the brokers have no working controller. Kafka's controller gets stuck if the response to its claim is lost,"
        f" and logs 'Cannot register KRaft controller' ({Bug.LOST_CLAIM_RESPONSE.value}). Restart no broker. An"
        " election repairs it, and `pykraft migration run` causes one."
        f" {next_steps.FAILOVER if is_copied else 'By hand, restart the active controller'}"
    )


def may_miss_a_voter(facts: StatusFacts) -> bool:
    """Whether the leader may never learn that another voter is ready to migrate, and so never begin the copy.

    Before 3.7, controllers do not register. Kafka's leader knows only the voters that it connected to during its
    election, and misses one that started later. Seen with 3.6.2; source: QuorumFeatures.java (3.6).
    """
    image = facts.image
    is_before_copy = image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
    return is_before_copy and len(facts.voters) > 1 and not image.metadata_version.is_controller_registration_supported


def _dual_write(facts: StatusFacts) -> _Result:
    return _without_takeover(facts) or _progress_of_dual_write(facts)


def _without_takeover(facts: StatusFacts) -> _Result | None:
    """Evaluate the dual-write stage, or return None if the controller has taken over and only its progress counts."""
    image, zookeeper = facts.image, facts.zookeeper
    if image.zk_migration_state is ZkMigrationState.POST_MIGRATION:
        return _done("ended: ZooKeeper is no longer updated")
    if image.zk_migration_state is not ZkMigrationState.MIGRATION:
        return _waiting("starts automatically after the copy: nothing to do")
    if zookeeper is None:
        return _unknown("only ZooKeeper shows whether the controller's writes arrive")
    holder, stored = zookeeper.controller, zookeeper.migration
    if holder is None or not holder.is_kraft:
        who = "nobody" if holder is None else f"ZooKeeper-mode broker {holder.broker_id}"
        return _blocked(
            f"{who} is in /controller, not a KRaft controller: was the migration rolled back? If so, and no broker"
            " is in KRaft mode, note what `pykraft zk diff` finds only in the log, and stop the controllers. Then start"
            " again with /migration deleted and an empty data directory, and repeat those changes. Otherwise check the"
            " leader's log"
        )
    if has_older_log(facts):
        return _blocked(f"older-log: controller {facts.leader_id} has a log that is older than ZooKeeper. {_OLDER_LOG}")
    if stored is None or (stored.kraft_controller_epoch < 0 and not stored.initial_migration_complete):
        return _blocked(
            "/migration was deleted after the copy, and no newly elected controller resumes dual write without it. If"
            " the next change does not restore the znode, roll back (`pykraft migration rollback`), which names the"
            " changes that ZooKeeper lacks, and then start with an empty data directory"
        )
    if (reason := _stuck_claim(facts)) is not None:
        return _blocked(reason)
    if not stored.initial_migration_complete:
        return _blocked(
            "/migration has no offset although the copy is committed. After a completed rollback, start with an empty"
            f" data directory. Otherwise, if this lasts, a controller failover helps. {next_steps.FAILOVER}"
        )
    if not has_claimed_zookeeper(facts) or facts.is_log_behind:
        return _blocked(
            f"controller {facts.leader_id} has not taken over in ZooKeeper since its election in epoch"
            f" {facts.leader_epoch}. That is normal for a moment after a failover. If it lasts, read the controller's"
            f" log, and {Link.CONTROLLER_TO_ZOOKEEPER.advice}"
        )
    return None


def stopped_id(facts: StatusFacts) -> str:
    """Return the id with which an operator accepts that the active controller does not move /migration."""
    return finding_id(Code.DUAL_WRITE_STOPPED, str(facts.leader_id))


def sync_stoppers(hazards: Sequence[Finding]) -> str:
    """Return a sentence, with a leading full stop, that names what makes a sync fail; empty if nothing is known."""
    found = _in_one_line([each for each in hazards if each.code in SYNC_STOPPERS])
    return f". This stops a sync: {'; '.join(found)}" if found else ""


def _progress_of_dual_write(facts: StatusFacts) -> _Result:
    assert facts.zookeeper is not None
    holder, stored = facts.zookeeper.controller, facts.zookeeper.migration
    assert holder is not None
    assert stored is not None
    controller_id = holder.broker_id
    offsets = f"/migration is at offset {stored.kraft_metadata_offset}, the log at {facts.image.offset}"
    repairs = sync_stoppers(facts.hazards) + next_steps.repair_by_hand(facts.znode_repairs)
    is_lagging = facts.is_lag_confirmed and (facts.stands_still or facts.unwritten > facts.lag_max)
    has_stopped = facts.have_idle_writes_stopped and not facts.accepts(stopped_id(facts))
    if facts.may_be_syncing and (is_lagging or has_stopped):
        id_ = "" if is_lagging else f"; id: {stopped_id(facts)}"
        return _blocked(
            f"controller {controller_id} has not moved /migration since it took over, so it may still be in its sync,"
            f" during which brokers get no metadata ({offsets}{id_}). {next_steps.DURING_SYNC}{repairs}"
        )
    if is_lagging:
        still = f", and nothing was written for {STANDSTILL_S:g} s" if facts.stands_still else ""
        differs = f". It differs from the log in {_znodes(facts.differing_znodes)}" if facts.differing_znodes else ""
        return _blocked(
            f"ZooKeeper is {facts.unwritten} records behind{still} ({offsets}){differs}. Restart no broker. Read the"
            " active controller's log: it may still be catching up, as in the sync after a failover. If its writes"
            f" fail, check that ZooKeeper is up. {next_steps.IF_WRITES_ARE_REJECTED}{repairs}. If ZooKeeper still stays"
            f" behind, a controller failover helps. {next_steps.FAILOVER}"
        )
    if has_stopped:
        return _blocked(
            f"/migration has not moved for {STANDSTILL_S:g} s, although controller {controller_id} writes it even when"
            f" idle ({offsets}; id: {stopped_id(facts)}){repairs}. To test dual write,"
            f" {next_steps.AFTER_IDLE_STANDSTILL}"
        )
    not_compared = ""
    if facts.closed_znodes:
        not_compared = (
            f". Not compared: {_znodes(facts.closed_znodes)}, which this command may not read without the brokers'"
            " ZooKeeper login in --zk-tls-config-file"
        )
    if facts.differing_znodes:
        return _blocked(
            f"ZooKeeper differs from the metadata log in {_znodes(facts.differing_znodes)}: the controller has dropped"
            f" a write, or another program has changed the znodes (id: {facts.differences_id}). Restart no broker."
            f" {next_steps.IF_WRITES_ARE_REJECTED}. To keep a value that is only in ZooKeeper, set it through the Admin"
            f" API{repairs}. A controller failover removes any difference that is left."
            f" {next_steps.FAILOVER}{not_compared}"
        )
    if facts.not_following:
        return _blocked(facts.not_following)
    if facts.following_doubt:
        not_compared += f". Not checked: {facts.following_doubt}"
    lag = f"{facts.unwritten} records behind"
    if facts.has_timed_out:
        return _unknown(f"ZooKeeper is {lag}, and the time ended before its znodes were compared with the log")
    if facts.closed_znodes and not facts.accepts(CLOSED_ZNODES_ID):
        return _unknown(f"the znodes that could be read equal the log, {lag}{not_compared} (id: {CLOSED_ZNODES_ID})")
    return _done(f"controller {controller_id} writes to ZooKeeper, {lag}{not_compared}")


def _znodes(paths: Sequence[str]) -> str:
    return one_line(some(paths))


def _in_one_line(findings: Sequence[Finding]) -> list[str]:
    texts = [f"{each.subject} {each.problem}. Repair: {each.remedy} (id: {each.id})" for each in findings]
    return some_lines(texts, NAMED_MAX)


def _kraft_brokers(facts: StatusFacts) -> _Result:
    modes = _modes_of_brokers(facts)
    if not (found := blockers(facts.hazards)):
        return modes
    reasons = _in_one_line(found)
    if modes.state is StageState.BLOCKED:
        reasons.append(modes.detail)
    return _blocked(f"restart no broker in KRaft mode yet: {'; '.join(reasons)}")


def _modes_of_brokers(facts: StatusFacts) -> _Result:
    image = facts.image
    zk, kraft = broker_ids(image, zk=True), broker_ids(image, zk=False)
    if image.zk_migration_state is ZkMigrationState.POST_MIGRATION:
        return _brokers_after_finalizing(image, zk, kraft)
    if image.zk_migration_state is not ZkMigrationState.MIGRATION:
        return _waiting("comes after dual-write: leave all brokers in ZooKeeper mode until then")
    in_zookeeper = {} if facts.zookeeper is None else facts.zookeeper.brokers
    if outside := sorted(in_zookeeper.keys() - image.brokers.keys()):
        return _blocked(
            f"{_named(outside)} registered only in ZooKeeper, and gets no metadata: unless it is still starting,"
            f" {preconditions.RESTART_BROKERS}"
        )
    if fenced := sorted(id_ for id_, broker in image.brokers.items() if broker.fenced):
        return _blocked(
            f"{_named(fenced)} fenced: start it. If it is running, check that it is in migration mode or in KRaft mode;"
            " the controller's log says why it was rejected, such as a wrong node.id or a wrong cluster.id in"
            " meta.properties. If it was removed for good, reassign its"
            f" replicas and unregister it (kafka-cluster unregister --id {fenced[0]}), as `pykraft migration run` does"
            " for a broker that is not in the plan"
        )
    if zk or not kraft:
        detail = f"{_named(zk)} in ZooKeeper mode, {_named(kraft)} in KRaft mode"
        return _waiting(detail, next_steps.into_kraft_mode(facts.image, zk) if zk else ())
    return _done(f"{_named(kraft)} in KRaft mode, none in ZooKeeper mode")


def _brokers_after_finalizing(image: MetadataImage, zk: Sequence[int], kraft: Sequence[int]) -> _Result:
    """Evaluate the kraft-brokers stage after finalizing: it is blocked while a ZooKeeper-mode broker is unfenced.

    Such a broker's heartbeats keep it unfenced, so it gets leaderships that it never learns of.
    """
    if running := [id_ for id_ in zk if not image.brokers[id_].fenced]:
        return _blocked(
            f"{_named(running)} in ZooKeeper mode after the migration was finalized, and gets no metadata: restart each"
            " in KRaft mode"
        )
    note = f"; {_named(zk)} fenced, and can only return in KRaft mode" if zk else ""
    return _done(f"{_named(kraft)} in KRaft mode{note}")


def _finalized(facts: StatusFacts) -> _Result:
    if facts.image.zk_migration_state is ZkMigrationState.POST_MIGRATION:
        detail = "ZkMigrationState is POST_MIGRATION"
        if left := _voters_with(facts, migration_settings=True):
            detail += (
                f"; controller {_listed(left)} still has the migration settings, and may not start without ZooKeeper:"
                " remove zookeeper.* and restart it"
            )
        return _done(detail)
    detail = f"ZkMigrationState is {facts.image.zk_migration_state.name}"
    if finalize_gates(facts.image):
        detail += "; comes after kraft-brokers, and a rollback is possible until then"
        return _waiting(detail)
    return _waiting(detail, next_steps.finalize(facts.leader_id, facts.voters))


def broker_ids(image: MetadataImage, *, zk: bool) -> list[int]:
    """Return the ids of the brokers that are registered in ZooKeeper mode, or in KRaft mode."""
    return sorted(id_ for id_, broker in image.brokers.items() if broker.is_migrating_zk_broker is zk)


def replicas_of(image: MetadataImage, broker_id: int) -> list[str]:
    """Return the names of the partitions of which a broker has a replica."""
    return [
        f"{topic.name}-{number}"
        for topic in image.topics_by_name.values()
        for number, partition in topic.partitions.items()
        if broker_id in partition.replicas
    ]


def _listed(ids: Mapping[int, object] | Sequence[int]) -> str:
    return ", ".join(map(str, sorted(ids)))


def _named(ids: Mapping[int, object] | Sequence[int]) -> str:
    if not ids:
        return "no broker is"
    return f"broker {_listed(ids)} is" if len(ids) == 1 else f"brokers {_listed(ids)} are"
