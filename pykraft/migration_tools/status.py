"""The status of a migration: each of its stages is done, waiting, blocked or unknown. Pure.

The state of a stage depends only on the metadata image, the quorum's leader and ZooKeeper, so it is also right for
Apache Kafka's controllers. Source: docs/ops.html (kraft_zk_migration), KRaftMigrationDriver.java (3.9).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from functools import partial
from typing import Final, NamedTuple

import msgspec

from pykraft.common.wording import some
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import NO_LEADER_CHANGE, ResourceType, ZkMigrationState
from pykraft.migration import preconditions
from pykraft.migration.states import ZkMigrationLeadershipState
from pykraft.migration_tools import next_steps
from pykraft.migration_tools.leader_history import LeaderHistory
from pykraft.migration_tools.links import Link
from pykraft.protocol.message import Message
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_delegation_token_record import RemoveDelegationTokenRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.zookeeper.znodes import Controller

QUORUM_LAG_MAX: Final = 100
"""Records that a voter may lag behind and still count as caught up: some are always in flight."""

DUAL_WRITE_LAG_MAX: Final = 1_000
"""Records that ZooKeeper may lag behind the log before dual writes count as blocked."""

_NEEDS_ELECTION: Final = (
    "if the active controller logs 'Missing apiVersion from nodes' instead, trigger a controller election while all"
    " controllers run, as `pykraft migration run` does"
)

_WRITTEN_TO_ZOOKEEPER: Final = (
    TopicRecord,
    RemoveTopicRecord,
    PartitionRecord,
    ClientQuotaRecord,
    ProducerIdsRecord,
    UserScramCredentialRecord,
    RemoveUserScramCredentialRecord,
    AccessControlEntryRecord,
    RemoveAccessControlEntryRecord,
    DelegationTokenRecord,
    RemoveDelegationTokenRecord,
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
    """WAITING: for an earlier stage or for the operator's decision. BLOCKED: until the operator fixes a problem."""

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
    """The state of ZooKeeper. `brokers` maps registered brokers to their addresses. `not_ready` lists brokers whose
    ApiVersions response lacks ZkMigrationReady, `silent` the unreachable brokers with the reason. `replicas` names one
    partition for each broker that has replicas. Only `brokers`, `controller` and `migration` are read after the copy.
    `migration` is None if that znode does not exist."""

    brokers: Mapping[int, str] = {}
    not_ready: Sequence[int] = ()
    silent: Mapping[int, str] = {}
    replicas: Mapping[int, str] = {}
    topics_without_id: Sequence[str] = ()
    scram_users: Sequence[str] = ()
    tokens: Sequence[str] = ()
    reassigning: Sequence[str] = ()
    controller: Controller | None = None
    migration: ZkMigrationLeadershipState | None = None


class StatusFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The input of a status. `voters` has each voter's lag in records; `unwritten` counts the records after the offset
    in `/migration` that are still to be written to ZooKeeper; `expected` are broker ids that the operator expects.
    `formatted` has the ids of each broker's log directories that were formatted for KRaft, and `maybe_formatted` the
    brokers of which that is not known. `observers` are the brokers that fetch the log from the leader."""

    image: MetadataImage
    leader_id: int
    voters: Mapping[int, int]
    zookeeper: ZooKeeperFacts | None = None
    expected: frozenset[int] = frozenset()
    unwritten: int = 0
    lag_max: int = DUAL_WRITE_LAG_MAX
    formatted: Mapping[int, Sequence[str]] = {}
    maybe_formatted: Sequence[int] = ()
    leader_epoch: int = -1
    observers: frozenset[int] = frozenset()
    history: LeaderHistory = msgspec.field(default_factory=LeaderHistory)


def has_claimed_zookeeper(facts: StatusFacts) -> bool:
    """Whether the active controller has written /controller since its election."""
    holder = None if facts.zookeeper is None else facts.zookeeper.controller
    return holder is not None and holder.is_kraft and (holder.kraft_controller_epoch or 0) >= facts.leader_epoch


def contradicts(image: MetadataImage, zookeeper: ZooKeeperFacts) -> bool:
    """Whether only one of the log and ZooKeeper shows a copy. A status then advises to delete a znode or a log."""
    is_copied = zookeeper.migration is not None and zookeeper.migration.initial_migration_complete
    if image.zk_migration_state is ZkMigrationState.PRE_MIGRATION:
        return is_copied
    is_claimed = zookeeper.controller is not None and zookeeper.controller.is_kraft
    return image.zk_migration_state is ZkMigrationState.MIGRATION and not (is_copied and is_claimed)


def is_written_to_zookeeper(record: Message) -> bool:
    """Whether a record changes something that ZooKeeper holds too."""
    if isinstance(record, ConfigRecord):
        return record.resource_type in (ResourceType.TOPIC, ResourceType.BROKER)
    if isinstance(record, PartitionChangeRecord):
        changed = (record.isr, record.replicas, record.adding_replicas, record.removing_replicas)
        return any(field is not None for field in changed) or record.leader != NO_LEADER_CHANGE
    return isinstance(record, _WRITTEN_TO_ZOOKEEPER)


def stages(facts: StatusFacts, if_unknown: str = "") -> list[StageStatus]:
    """Return every stage, in order. `if_unknown` is appended to the detail of a stage whose state is unknown."""
    checks = (_quorum, _controllers, _brokers, _reassignments, _copy, _dual_write, _kraft_brokers, _finalized)
    return [
        StageStatus(name, state, detail + if_unknown if state is StageState.UNKNOWN else detail, steps)
        for name, (state, detail, steps) in zip(StageName, (check(facts) for check in checks), strict=True)
    ]


def verdict(found: Sequence[StageStatus]) -> str:
    """`complete`, `blocked`, `unknown` or `on track`: the first of them that applies."""
    states = {stage.state for stage in found}
    if found[-1].state is StageState.DONE:
        return "complete"
    if StageState.BLOCKED in states:
        return "blocked"
    return "unknown" if StageState.UNKNOWN in states else "on track"


def metrics(facts: StatusFacts) -> dict[str, int | None]:
    """Kafka's gauges of the migration, as on the active controller; None where ZooKeeper would be needed.

    Source: QuorumControllerMetrics.java, ControllerMetadataMetrics.java (kafka.controller:type=KafkaController).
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


def finalize_gates(image: MetadataImage) -> list[str]:
    """Return the unmet preconditions for finalizing the migration, each with its fix."""
    found = []
    if image.zk_migration_state is not ZkMigrationState.MIGRATION:
        found.append(
            f"ZkMigrationState is {image.zk_migration_state.name}, only a migration in MIGRATION can be finalized: see"
            " `pykraft migration status` for the reason"
        )
    if zk_brokers := broker_ids(image, zk=True):
        found.append(
            f"{_named(zk_brokers)} still registered in ZooKeeper mode and would be cut off permanently: restart each"
            " in KRaft mode, or unregister it if it is decommissioned"
        )
    if image.in_transaction:
        found.append(f"the transaction {image.transaction_name!r} is open: wait until the controller ends it")
    if image.reassigning:
        found.append("partitions are being reassigned: wait until `kafka-reassign-partitions --list` is empty")
    return found


def _quorum(facts: StatusFacts) -> _Result:
    behind = {voter: lag for voter, lag in facts.voters.items() if lag > QUORUM_LAG_MAX}
    if not behind:
        return _done(f"controller {facts.leader_id} is the leader, voters {_listed(facts.voters)} have caught up")
    texts = ", ".join(f"{voter} is {lag} records behind" for voter, lag in sorted(behind.items()))
    return _blocked(f"controller {texts}: start it, or {Link.CONTROLLER_TO_CONTROLLER.advice}")


def _controllers(facts: StatusFacts) -> _Result:
    image = facts.image
    in_zookeeper = {} if facts.zookeeper is None else facts.zookeeper.brokers
    if clash := sorted(facts.voters.keys() & (image.brokers.keys() | in_zookeeper.keys())):
        return _blocked(
            f"{_listed(clash)} is the id of a controller and of a broker: give the controller an id that no broker has,"
            " and an empty data directory"
        )
    if image.zk_migration_state is ZkMigrationState.NONE:
        return _blocked(preconditions.no_migration_possible(image) or "")
    if image.zk_migration_state is not ZkMigrationState.PRE_MIGRATION:
        return _done(f"ZkMigrationState is {image.zk_migration_state.name}")
    reason = preconditions.quorum_not_ready(image, facts.voters)
    if reason is not None:
        return _blocked(reason)
    return _done(f"controllers {_listed(facts.voters)} are ready to migrate")


def _brokers(facts: StatusFacts) -> _Result:
    image, zookeeper = facts.image, facts.zookeeper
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
    """Whether a broker's heartbeats show that it is in migration mode; brokers of 3.4 do not show it otherwise."""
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
        stored = zookeeper.migration
        reason = (
            (None if stored is None else preconditions.left_from_another_attempt(image, stored))
            or preconditions.topics_without_id(zookeeper.topics_without_id)
            or preconditions.contents_without_record(image.metadata_version, zookeeper.scram_users, zookeeper.tokens)
        )
        if reason is not None:
            return _blocked(reason)
    advice = _NEEDS_ELECTION if may_miss_a_voter(facts) else "nothing to do"
    return _waiting(f"starts automatically after the earlier stages: {advice}")


def may_miss_a_voter(facts: StatusFacts) -> bool:
    """Whether the leader may wait for ever for a controller that is ready to migrate.

    Before 3.7 controllers do not register. Kafka's leader then knows those that it has connected to, which it does in
    an election: not one that has started later. Seen with 3.6.2; source: QuorumFeatures.java (3.6).
    """
    image = facts.image
    is_before_copy = image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
    return is_before_copy and len(facts.voters) > 1 and not image.metadata_version.is_controller_registration_supported


def _dual_write(facts: StatusFacts) -> _Result:
    image, zookeeper = facts.image, facts.zookeeper
    if image.zk_migration_state is ZkMigrationState.POST_MIGRATION:
        return _done("ended: ZooKeeper is no longer updated")
    if image.zk_migration_state is not ZkMigrationState.MIGRATION:
        return _waiting("starts automatically after the copy: nothing to do")
    if zookeeper is None:
        return _unknown("the last written offset is in ZooKeeper")
    holder, stored = zookeeper.controller, zookeeper.migration
    if holder is None or not holder.is_kraft:
        who = "nobody" if holder is None else f"ZooKeeper-mode broker {holder.broker_id}"
        return _blocked(
            f"{who} is in /controller, not a KRaft controller: was the migration rolled back? If so, and no broker"
            " is in KRaft mode, stop the controllers and start again with /migration deleted and an empty data"
            " directory; otherwise check the leader's log"
        )
    if stored is None or not stored.initial_migration_complete:
        return _blocked(
            "/migration has no offset although the copy is committed: if that lasts, restart the active controller, or"
            f" after a completed rollback start with an empty data directory. {next_steps.BEFORE_FAILOVER}"
        )
    if facts.unwritten > facts.lag_max:
        return _blocked(
            f"ZooKeeper is {facts.unwritten} records behind (/migration is at offset {stored.kraft_metadata_offset},"
            f" the log at {image.offset}): check that ZooKeeper is up, and check the active controller's log"
        )
    return _done(f"controller {holder.broker_id} writes to ZooKeeper, {facts.unwritten} records behind")


def _kraft_brokers(facts: StatusFacts) -> _Result:
    image = facts.image
    zk, kraft = broker_ids(image, zk=True), broker_ids(image, zk=False)
    if image.zk_migration_state is ZkMigrationState.POST_MIGRATION:
        if not zk:
            return _done(f"{_named(kraft)} in KRaft mode")
        return _blocked(f"{_named(zk)} in ZooKeeper mode after the migration was finalized: restart each in KRaft mode")
    if image.zk_migration_state is not ZkMigrationState.MIGRATION:
        return _waiting("comes after dual-write: leave all brokers in ZooKeeper mode until then")
    if fenced := sorted(id_ for id_, broker in image.brokers.items() if broker.fenced):
        return _blocked(
            f"{_named(fenced)} fenced: start it; if it is running, the controller's log says why it was rejected, such"
            " as a wrong node.id or a wrong cluster.id in meta.properties. If it was removed for good, reassign its"
            f" replicas and unregister it (kafka-cluster unregister --id {fenced[0]}), as `pykraft migration run` does"
            " for a broker that is not in the plan"
        )
    if zk or not kraft:
        detail = f"{_named(zk)} in ZooKeeper mode, {_named(kraft)} in KRaft mode"
        return _waiting(detail, next_steps.into_kraft_mode(zk) if zk else ())
    return _done(f"{_named(kraft)} in KRaft mode, none in ZooKeeper mode")


def _finalized(facts: StatusFacts) -> _Result:
    if facts.image.zk_migration_state is ZkMigrationState.POST_MIGRATION:
        return _done("ZkMigrationState is POST_MIGRATION")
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
