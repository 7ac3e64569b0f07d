"""How a partition changes: leader choice, ISR, reassignment, epochs, directories, as one minimal record.

Source: metadata/.../controller/PartitionChangeBuilder.java, PartitionReassignmentReplicas.java and
ReplicationControlManager.generateLeaderAndIsrUpdates (Kafka 3.9, and 4.1 for eligible leader replicas, KIP-966).
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from enum import Enum, auto
from operator import attrgetter

from msgspec.structs import replace

from pykraft.core.controller.configs.effective import min_insync_replicas, unclean_leader_election_enabled
from pykraft.core.controller.result import OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import (
    DIRECTORY_MIGRATING,
    DIRECTORY_UNASSIGNED,
    NO_LEADER,
    NO_LEADER_CHANGE,
    LeaderRecoveryState,
    PartitionRegistration,
    TopicImage,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.uuids import Uuid

RECOVERY_STATE_NO_CHANGE = -1
"""The leaderRecoveryState of a PartitionChangeRecord that leaves the state as it is."""

UNCLEAN_ELECTION_CONFIG = "unclean.leader.election.enable"
NO_TOPIC = ""
"""A placeholder topic name for looking up the default value of a topic config. No real topic has this name."""

_WITHOUT_EPOCHS = attrgetter(*(name for name in PartitionRegistration.__struct_fields__ if not name.endswith("_epoch")))


class Election(Enum):
    """The kind of leader election, which decides the replicas that may become leader."""

    ONLINE = auto()
    """Keep the leader if it is available, else elect the first available ISR member.

    With ELR enabled and an empty ISR, elect the first available ELR member. If the ELR is empty too, elect the last
    known leader uncleanly.
    """
    PREFERRED = auto()
    """Elect the preferred (first) replica if it is in sync and available, or else proceed as for ONLINE."""
    UNCLEAN = auto()
    """Proceed as for ONLINE, but fall back to the first available out-of-sync replica, which may lose records."""


def active_brokers(image: MetadataImage) -> frozenset[int]:
    """The brokers that may lead: registered, unfenced, not in controlled shutdown."""
    return frozenset(
        broker.id for broker in image.brokers.values() if not broker.fenced and not broker.in_controlled_shutdown
    )


def default_directory(image: MetadataImage, broker_id: int) -> Uuid:
    """Return the log directory id to assign to a broker's new replica (ClusterControlManager.defaultDir)."""
    broker = image.brokers.get(broker_id)
    if broker is None:
        return DIRECTORY_UNASSIGNED
    if not broker.directories:
        return DIRECTORY_MIGRATING
    return broker.directories[0] if len(broker.directories) == 1 else DIRECTORY_UNASSIGNED


def zk_registration_allowed(ctx: OperationContext) -> bool:
    """Whether brokers in ZooKeeper mode may register: migration is enabled and supported by the metadata.version."""
    return ctx.migration_enabled and ctx.image.metadata_version.is_migration_supported


def has_brokers_that_ignore_equal_epochs(ctx: OperationContext) -> bool:
    """Return whether a registered broker may ignore LeaderAndIsr requests that do not bump the leader epoch.

    Brokers before 3.6.2 have that bug (KAFKA-16121). A ZooKeeper-mode broker reports only its
    inter.broker.protocol.version, not its release, so any broker below 3.7-IV0 is assumed to have it.
    """
    return zk_registration_allowed(ctx) and any(
        feature.max_version < MetadataVersion.IBP_3_7_IV0
        for broker in ctx.image.brokers.values()
        if broker.is_migrating_zk_broker
        for feature in broker.features
        if feature.name == FEATURE_NAME
    )


def completed_reassignment(
    replicas: tuple[int, ...], removing: tuple[int, ...], isr: tuple[int, ...], needed: tuple[int, ...] | None = None
) -> tuple[tuple[int, ...], tuple[int, ...]] | None:
    """Return the final (replicas, ISR) of a reassignment, or None if it cannot complete yet.

    It completes when the `needed` replicas are in sync. By default these are all target replicas.
    """
    new_isr = tuple(replica for replica in isr if replica not in removing)
    new_replicas = tuple(replica for replica in replicas if replica not in removing)
    if not new_replicas or not new_isr or not set(new_replicas if needed is None else needed) <= set(new_isr):
        return None
    return new_replicas, new_isr


class PartitionChangeBuilder:
    """Builds the PartitionChangeRecords of one operation, computing the inputs common to all partitions only once."""

    def __init__(self, ctx: OperationContext, can_lead: AbstractSet[int] | None = None) -> None:
        """Create a builder that elects leaders among the brokers `can_lead`, by default all active brokers."""
        version = ctx.image.metadata_version
        self._ctx = ctx
        self._image = ctx.image
        self._can_lead = active_brokers(ctx.image) if can_lead is None else can_lead
        self._record_version = version.partition_change_record_version
        self._directories_supported = version.is_directory_assignment_supported
        self._recovery_supported = version.is_leader_recovery_supported
        self._bumps_epoch_on_isr_shrink = (
            version.is_leader_epoch_bump_required_on_isr_shrink or zk_registration_allowed(ctx)
        )
        self._keeps_epoch_when_last_isr_member_stays = ctx.config.release.keeps_epoch_when_last_isr_member_stays
        self._bumps_epoch_on_all = has_brokers_that_ignore_equal_epochs(ctx)
        self._elr_enabled = ctx.image.is_elr_enabled
        self._min_isrs: dict[Uuid, int] = {}
        self._release = ctx.config.release
        self._default_election = self._election_of(NO_TOPIC)

    def election(self, topic: str) -> Election:
        """Return UNCLEAN if the topic's effective unclean.leader.election.enable is true, else ONLINE.

        The result is always ONLINE for Kafka releases that ignore this config.
        """
        if UNCLEAN_ELECTION_CONFIG not in self._image.topic_configs(topic):
            return self._default_election
        return self._election_of(topic)

    def inputs_of(self, topic: TopicImage) -> Hashable:
        """Return a value that is equal for topics whose partitions, if in the same state, change in the same way.

        Topics without configs differ only in the replica count of partition 0, which caps min.insync.replicas.
        """
        if self._image.topic_configs(topic.name):
            return topic.id
        return len(topic.partitions[0].replicas) if self._elr_enabled else None

    def _election_of(self, topic: str) -> Election:
        unclean = self._release.elects_unclean_leaders and unclean_leader_election_enabled(
            self._image, self._ctx.config, topic
        )
        return Election.UNCLEAN if unclean else Election.ONLINE

    def build(
        self,
        topic_id: Uuid,
        number: int,
        partition: PartitionRegistration,
        election: Election,
        *,
        isr: tuple[int, ...] | None = None,
        replicas: tuple[int, ...] | None = None,
        removing: tuple[int, ...] | None = None,
        adding: tuple[int, ...] | None = None,
        leader_recovery_state: int | None = None,
        directories: Mapping[int, Uuid] | None = None,
        unclean_shutdown: int | None = None,
        min_isr: int | None = None,
    ) -> ApiMessageAndVersion | None:
        """Build the PartitionChangeRecord for the given target values, or return None if nothing changes.

        Omitted targets keep their values. A reassignment is completed if possible, and `election` chooses the leader
        from the target ISR. `directories` maps replicas to log directories. `unclean_shutdown` is a broker that may
        have lost records and is excluded from the ELR. `min_isr` defaults to the topic's effective min.insync.replicas.
        """
        isr = partition.isr if isr is None else isr
        replicas = partition.replicas if replicas is None else replicas
        removing = partition.removing_replicas if removing is None else removing
        adding = partition.adding_replicas if adding is None else adding
        if (removing or adding) and (completed := self._completed_reassignment(replicas, removing, adding, isr)):
            (replicas, isr), removing, adding = completed, (), ()

        record = PartitionChangeRecord(partition_id=number, topic_id=topic_id)
        elr = partition.elr
        if self._elr_enabled:
            elr = self._target_elr(topic_id, partition, isr, unclean_shutdown, min_isr)
        isr, elr = self._elect(record, partition, replicas, isr, elr, election)
        self._set_isr_and_elr(record, partition, isr, elr)
        _set_assignment(record, partition, replicas, removing, adding)
        self._bump_leader_epoch(record, partition, replicas, isr)
        if self._elr_enabled:
            _keep_last_leader(record, partition)
        if self._directories_supported:
            self._assign_directories(record, partition, replicas, directories)
        if leader_recovery_state is not None and leader_recovery_state != partition.leader_recovery_state:
            record.leader_recovery_state = leader_recovery_state
        return None if _changes_nothing(record) else ApiMessageAndVersion(record, self._record_version)

    def _completed_reassignment(
        self, replicas: tuple[int, ...], removing: tuple[int, ...], adding: tuple[int, ...], isr: tuple[int, ...]
    ) -> tuple[tuple[int, ...], tuple[int, ...]] | None:
        """Return the final (replicas, ISR) if this Kafka release would complete the reassignment now, else None."""
        needed: tuple[int, ...] | None = adding
        if self._release.completes_reassignment_with_all_in_sync:
            needed = None
        elif self._release.completes_smaller_set_with_all_in_sync and len(adding) < len(removing):
            # A replica may be marked as added and as removed, by two reassignments: then this one does not end.
            needed = (*adding, *(replica for replica in replicas if replica not in removing))
        return completed_reassignment(replicas, removing, isr, needed)

    def _target_elr(
        self,
        topic_id: Uuid,
        partition: PartitionRegistration,
        isr: tuple[int, ...],
        unclean_shutdown: int | None,
        min_isr: int | None,
    ) -> tuple[int, ...]:
        """Return the new eligible leader replicas, which are empty unless the ISR is below min.insync.replicas.

        They are the previous ISR and ELR members outside the new ISR, except a broker that shut down uncleanly.
        """
        if len(isr) >= (self.min_isr(topic_id) if min_isr is None else min_isr):
            return ()
        return tuple(sorted({*partition.elr, *partition.isr}.difference(isr, (unclean_shutdown,))))

    def _set_isr_and_elr(
        self,
        record: PartitionChangeRecord,
        partition: PartitionRegistration,
        isr: tuple[int, ...],
        elr: tuple[int, ...],
    ) -> None:
        """Set the record's ISR and ELR if they changed.

        An unclean election has already set the ISR, and clears the ELR.
        """
        is_unclean = record.isr is not None
        if is_unclean or not self._elr_enabled:
            elr = ()
        if elr != partition.elr:
            record.eligible_leader_replicas = list(elr)
        keeps_last_member = not isr and not self._elr_enabled
        if not (is_unclean or keeps_last_member) and isr != partition.isr:
            record.isr = list(isr)

    def _elect(
        self,
        record: PartitionChangeRecord,
        partition: PartitionRegistration,
        replicas: tuple[int, ...],
        isr: tuple[int, ...],
        elr: tuple[int, ...],
        election: Election,
    ) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """Elect a leader, set it in `record` if it changes, and return the resulting (ISR, ELR).

        A leader from the ELR moves to the ISR. An unclean election writes its ISR directly to the record.
        """
        leader, is_unclean = partition.leader, False
        candidates = isr or elr
        if election is Election.PREFERRED and self._is_valid_leader(partition, candidates, replicas[0]):
            leader = replicas[0]
        elif not self._is_valid_leader(partition, candidates, leader):
            leader = next((r for r in replicas if self._is_valid_leader(partition, candidates, r)), NO_LEADER)
            if leader == NO_LEADER:
                leader = self._elect_unclean(partition, replicas, candidates, election)
                is_unclean = leader != NO_LEADER
        if leader == partition.leader:
            return isr, elr
        record.leader = leader
        if leader in elr:
            isr, elr = (leader,), tuple(replica for replica in elr if replica != leader)
        if is_unclean:
            record.isr = [leader]
            if self._recovery_supported and partition.leader_recovery_state != LeaderRecoveryState.RECOVERING:
                record.leader_recovery_state = LeaderRecoveryState.RECOVERING.value
        return isr, elr

    def _elect_unclean(
        self,
        partition: PartitionRegistration,
        replicas: tuple[int, ...],
        candidates: tuple[int, ...],
        election: Election,
    ) -> int:
        if self._elr_enabled and not candidates and len(partition.last_known_elr) == 1:
            # Kafka 4.0 elects the last known leader even while it is fenced (KAFKA-19522), which is not emulated.
            last = partition.last_known_elr[0]
            if last in replicas and self._is_acceptable(partition, last):
                return last
        if election is Election.UNCLEAN:
            return next((replica for replica in replicas if self._is_acceptable(partition, replica)), NO_LEADER)
        return NO_LEADER

    def min_isr(self, topic_id: Uuid) -> int:
        """The effective min.insync.replicas of a topic that exists: at most its replication factor."""
        found = self._min_isrs.get(topic_id)
        if found is None:
            topic = self._image.topics_by_id[topic_id]
            wanted = min_insync_replicas(self._image, self._ctx.config, topic.name)
            found = self._min_isrs[topic_id] = min(wanted, len(topic.partitions[0].replicas))
        return found

    def _is_valid_leader(self, partition: PartitionRegistration, candidates: tuple[int, ...], replica: int) -> bool:
        return replica in candidates and self._is_acceptable(partition, replica)

    def _is_acceptable(self, partition: PartitionRegistration, replica: int) -> bool:
        if replica not in self._can_lead:
            return False
        if not partition.directories or replica not in partition.replicas:
            return True
        return self._image.brokers[replica].has_online_directory(partition.directory(replica))

    def _bump_leader_epoch(
        self,
        record: PartitionChangeRecord,
        partition: PartitionRegistration,
        replicas: tuple[int, ...],
        isr: tuple[int, ...],
    ) -> None:
        """Bump the leader epoch without changing the leader, if brokers need that to notice the change.

        Call this after the record's ISR and replicas are set. The epoch is bumped:

        - when a replica is removed;
        - when the ISR shrinks, below 3.6-IV0 (KAFKA-15021) or while ZooKeeper-mode brokers may register (KAFKA-15109);
        - on any change of the ISR, the replicas or a reassignment, if a broker ignores LeaderAndIsr with an unchanged
          epoch. Kafka omits this case, so an ISR whose change such a broker misses is never restored.
        """
        if record.leader != NO_LEADER_CHANGE:
            return
        in_sync = record.isr if self._keeps_epoch_when_last_isr_member_stays else isr
        left_replicas = replicas is not partition.replicas and not set(partition.replicas) <= set(replicas)
        left_isr = self._bumps_epoch_on_isr_shrink and in_sync is not None and not set(partition.isr) <= set(in_sync)
        would_be_ignored = self._bumps_epoch_on_all and any(
            each is not None for each in (record.isr, record.replicas, record.removing_replicas, record.adding_replicas)
        )
        if left_replicas or left_isr or would_be_ignored:
            record.leader = partition.leader

    def _assign_directories(
        self,
        record: PartitionChangeRecord,
        partition: PartitionRegistration,
        replicas: tuple[int, ...],
        directories: Mapping[int, Uuid] | None,
    ) -> None:
        if directories is None and replicas == partition.replicas:
            return
        before = partition.all_directories()
        known = {**dict(zip(partition.replicas, before, strict=True)), **(directories or {})}
        wanted = [
            known[replica] if replica in known else default_directory(self._image, replica) for replica in replicas
        ]
        if wanted != list(before):
            record.directories = wanted


def _changes_nothing(record: PartitionChangeRecord) -> bool:
    return (
        record.isr is None
        and record.leader == NO_LEADER_CHANGE
        and record.replicas is None
        and record.removing_replicas is None
        and record.adding_replicas is None
        and record.leader_recovery_state == RECOVERY_STATE_NO_CHANGE
        and record.directories is None
        and record.eligible_leader_replicas is None
        and record.last_known_elr is None
    )


def _set_assignment(
    record: PartitionChangeRecord,
    partition: PartitionRegistration,
    replicas: tuple[int, ...],
    removing: tuple[int, ...],
    adding: tuple[int, ...],
) -> None:
    if replicas != partition.replicas:
        record.replicas = list(replicas)
    if removing != partition.removing_replicas:
        record.removing_replicas = list(removing)
    if adding != partition.adding_replicas:
        record.adding_replicas = list(adding)


def _keep_last_leader(record: PartitionChangeRecord, partition: PartitionRegistration) -> None:
    """Store the last leader in `last_known_elr` when a partition loses its leader, and clear it when it gets one."""
    if record.leader == NO_LEADER and not partition.last_known_elr:
        record.last_known_elr = [partition.leader]
    elif record.leader >= 0 and partition.last_known_elr:
        record.last_known_elr = []


def partitions_with_isr_member(
    image: MetadataImage, broker_id: int
) -> Iterator[tuple[TopicImage, int, PartitionRegistration]]:
    """Yield the partitions whose ISR contains a broker. The scan stops as soon as it has found them all."""
    left = image.isr_counts.get(broker_id, 0)
    if not left:
        return
    for topic in image.topics_by_id.values():
        for number, partition in topic.partitions.items():
            if broker_id in partition.isr:
                yield topic, number, partition
                left -= 1
                if not left:
                    return


def partitions_with_elr_member(
    image: MetadataImage, broker_id: int
) -> Iterator[tuple[TopicImage, int, PartitionRegistration]]:
    """Yield the partitions whose eligible leader replicas (ELR) include the broker, in a fixed order.

    Kafka's index also keeps the partitions whose ELR a ClearElrRecord has emptied, and can so change one twice.
    """
    for topic_id, number in sorted(image.with_elr):
        topic = image.topics_by_id[topic_id]
        if broker_id in topic.partitions[number].elr:
            yield topic, number, topic.partitions[number]


def leaderless_partitions(image: MetadataImage) -> Iterator[tuple[TopicImage, int, PartitionRegistration]]:
    """The partitions without a leader, in a fixed order."""
    for topic_id, number in sorted(image.leaderless):
        topic = image.topics_by_id[topic_id]
        yield topic, number, topic.partitions[number]


def leader_and_isr_updates(
    ctx: OperationContext,
    partitions: Iterable[tuple[TopicImage, int, PartitionRegistration]],
    *,
    remove: int | None = None,
    add: int | None = None,
    unclean_shutdown: int | None = None,
) -> list[ApiMessageAndVersion]:
    """Build the leader and ISR changes for a broker that becomes unavailable (`remove`) or available (`add`).

    A broker given as `unclean_shutdown` may have lost records, and leaves both the ISR and the ELR. The image must
    still have the broker's previous state. Unless ELR is enabled, the last ISR member stays in the ISR, but not as
    leader.
    """
    can_lead = active_brokers(ctx.image)
    gone = {remove, unclean_shutdown} - {None}
    can_lead -= gone
    if add is not None:
        can_lead |= {add}
    builder = PartitionChangeBuilder(ctx, can_lead)
    records: list[ApiMessageAndVersion] = []
    # Many partitions have the same replicas in the same state, and change alike if their topics agree.
    templates: defaultdict[Hashable, dict[Hashable, ApiMessageAndVersion]] = defaultdict(dict)
    known, last_topic = templates[None], None
    for topic, number, partition in partitions:
        if topic is not last_topic:
            known, last_topic = templates[builder.inputs_of(topic)], topic
        state = _WITHOUT_EPOCHS(partition)
        template = known.get(state)
        if template is not None:
            same = replace(template.message, partition_id=number, topic_id=topic.id)
            records.append(ApiMessageAndVersion(same, template.version))
            continue
        isr = partition.isr
        if not gone.isdisjoint(isr):
            isr = tuple(replica for replica in isr if replica not in gone)
        election = builder.election(topic.name)
        record = builder.build(topic.id, number, partition, election, isr=isr, unclean_shutdown=unclean_shutdown)
        if record is not None:
            known[state] = record
            records.append(record)
    return records
