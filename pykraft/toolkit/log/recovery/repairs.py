"""Plans a recovery: the records that reconcile the log with the brokers' disks, and the disk changes; no IO.

The plan prevents three failures. A reused producer id makes brokers mistake new batches for retries and drop them. A
leader epoch lower than one on disk keeps followers from ever catching up. A leader that lacks messages makes its
followers truncate them, so only complete replicas may be electable.

Partition epochs and broker epochs need no large increase: the former are not stored on disk, and the latter are
offsets.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from pykraft.common.java.text import is_true
from pykraft.common.wording import some
from pykraft.core.controller.partition_change import UNCLEAN_ELECTION_CONFIG
from pykraft.core.image.detached import detached
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import (
    DIRECTORY_LOST,
    DIRECTORY_MIGRATING,
    DIRECTORY_UNASSIGNED,
    ConfigResource,
    PartitionRegistration,
    ResourceType,
    ZkMigrationState,
)
from pykraft.core.image.records import partition_record
from pykraft.core.log.epochs import LEADER_EPOCH_MAX
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.log.records.formatting import brokers_text
from pykraft.toolkit.log.recovery.disk_changes import DiskChanges
from pykraft.toolkit.log.recovery.errors import RecoveryError
from pykraft.toolkit.log.recovery.later_topics import restoring_records
from pykraft.toolkit.log.recovery.leaders import choose_leader
from pykraft.toolkit.log.recovery.placement import Placement, place
from pykraft.toolkit.log.recovery.plan import Plan
from pykraft.toolkit.log.recovery.report import (
    NAMES_SHOWN_MAX,
    Deletion,
    Partition,
    RepairedPartition,
    Report,
    SuspendedConfig,
    UncheckedPartition,
)
from pykraft.toolkit.log.recovery.retention import Retention, Retentions, retentions
from pykraft.toolkit.log.recovery.survey import Disk, Replica
from pykraft.toolkit.log.timeline.changes import RECOVERY_EPOCH_STEP

PRODUCER_ID_STEP: Final = 1_000_000_000
_PRODUCER_ID_MAX: Final = 2**63 - 1
_NO_DIRECTORY: Final = frozenset((DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, DIRECTORY_LOST))


def has_partitions(image: MetadataImage) -> bool:
    """Return whether the log has the cluster's partitions. Early in a migration, only ZooKeeper has them."""
    return image.zk_migration_state is not ZkMigrationState.PRE_MIGRATION


def decide(
    image: MetadataImage, disks: Sequence[Disk], lost: Collection[int], deleted: Collection[Uuid]
) -> tuple[Plan, Report]:
    """Plan a recovery, and return the plan and its report. No argument is modified.

    The image must have no open transaction. `lost` are the brokers that have no data beyond `disks`, and `deleted` the
    ids of deleted topics. Raises RecoveryError.
    """
    if not has_partitions(image):
        if lost:
            raise RecoveryError("the partitions are still in ZooKeeper, where no ISR is repaired: omit --lost-broker")
        # The metadata is still to come, and Kafka does not replay a producer id below an earlier one.
        return Plan([encode_record(NoOpRecord(), 0)]), Report()
    planner = _Planner(detached(image), disks, lost)
    planner.skip_producer_ids()
    planner.restore(deleted)
    planner.repair_partitions()
    planner.suspend_unclean_elections()
    return planner.plan, planner.report


def require_surveys(report: Report, waived: Collection[int]) -> None:
    """Raise RecoveryError if a partition is unchecked because of a broker that the user has not `waived`."""
    partitions = [each for each in report.unchecked_partitions if not {*each.brokers}.issubset(waived)]
    if brokers := sorted({broker for each in partitions for broker in each.brokers}.difference(waived)):
        raise RecoveryError(
            f"no message of {some([*map(str, partitions)], NAMES_SHOWN_MAX)} was checked, so a replica that lacks"
            " acknowledged messages could lead, and the others would truncate them. Run `pykraft log survey DIR… --to"
            f" FILE` with all log.dirs of {brokers_text(brokers)}, and name the files here. If a broker has no further"
            " data, give --lost-broker ID. Only if you cannot survey them, accept that risk with"
            f" {' '.join(f'--unchecked-broker {each}' for each in brokers)}"
        )


class _Planner:
    """Collects the plan and the report of one recovery."""

    def __init__(self, image: MetadataImage, disks: Sequence[Disk], lost: Collection[int]) -> None:
        self._image = image
        self._disks = disks
        self._lost = {*lost}
        self._replicas = [replica for disk in disks for replica in disk.replicas]
        self._directory_ids: dict[int, set[Uuid]] = {}
        for disk in disks:
            if disk.shows_replicas:
                self._directory_ids.setdefault(disk.node_id, set()).add(disk.directory_id)
        states = (state for topic in image.topics_by_id.values() for state in topic.partitions.values())
        brokers = {*image.brokers, *self._directory_ids, *(broker for state in states for broker in state.replicas)}
        if unknown := sorted(self._lost - brokers):
            known = brokers_text(sorted(brokers)) if brokers else "no broker"
            raise RecoveryError(f"--lost-broker {unknown[0]}: the log has {known}")
        self._unnamed = {broker for broker in brokers - self._lost if not self._is_named(broker)}
        self.plan = Plan()
        checked = [replica for replica in self._replicas if replica.segments]
        self.report = Report(len(checked), sorted(self._lost), sorted(self._unnamed))
        self._changes = DiskChanges(self.plan, self.report)
        self._retentions: dict[Replica, Retentions] = {}
        self._restored: set[Partition] = set()
        self._undecided: dict[Partition, set[int]] = {}
        """The partitions without a safe leader, each with the brokers that must still be surveyed."""
        self._endangered: set[str] = set()
        """The topics in which an unclean election could choose a replica that lacks messages."""

    def _add(self, record: Message, version: int = 0) -> None:
        self.plan.records.append(encode_record(record, version))

    def _registered_directories(self, broker: int) -> set[Uuid]:
        return {*self._image.brokers[broker].directories} if broker in self._image.brokers else set()

    def _is_named(self, broker: int) -> bool:
        named = self._directory_ids.get(broker)
        return named is not None and self._registered_directories(broker) <= named

    def _may_be_elsewhere(self, state: PartitionRegistration, broker: int) -> bool:
        """Return whether a broker's missing replica may be in a log directory that is not among the inputs."""
        if broker in self._lost:
            return False
        if broker in self._unnamed or not self._registered_directories(broker):
            return True  # Before metadata.version 3.7-IV2, the log does not list a broker's directories.
        return broker in state.replicas and state.directory(broker) not in self._directory_ids[broker] | _NO_DIRECTORY

    def skip_producer_ids(self) -> None:
        next_id = max(0, self._image.producer_ids.next_producer_id) + PRODUCER_ID_STEP
        if next_id > _PRODUCER_ID_MAX:
            raise RecoveryError("no producer id is left above those of the log: leave out the copy that has them")
        self._add(ProducerIdsRecord(broker_id=-1, broker_epoch=-1, next_producer_id=next_id))

    def restore(self, deleted: Collection[Uuid]) -> None:
        image, report = self._image, self.report
        replicas = [replica for replica in self._replicas if replica.segments and replica.topic_id not in deleted]
        for record, version in restoring_records(image, replicas):
            if isinstance(record, PartitionRecord):  # It is written once it has been repaired.
                report.restored_partitions.append(
                    Partition(image.topics_by_id[record.topic_id].name, record.partition_id)
                )
            else:
                self._add(record, version)
            if isinstance(record, TopicRecord):
                report.restored_topics.append(record.name)
            elif isinstance(record, RemoveTopicRecord):
                report.replaced_topics.append(image.topics_by_id[record.topic_id].name)
            image.apply(record, image.offset + 1, image.epoch)
        self._restored = {*report.restored_partitions}

    def repair_partitions(self) -> None:
        image = self._image
        version = image.metadata_version
        self._retentions = retentions(image, self._disks, {*self.report.restored_topics})
        by_id = defaultdict[tuple[Uuid, int], list[Replica]](list)
        unusable = defaultdict[Partition, list[Replica]](list)
        for replica in self._replicas:
            if replica.segments and replica.topic_id is not None and replica.topic_id in image.topics_by_id:
                by_id[replica.topic_id, replica.partition].append(replica)
            else:
                unusable[Partition(replica.topic, replica.partition)].append(replica)
        for name, topic in sorted(image.topics_by_name.items()):
            for number, state in sorted(topic.partitions.items()):
                key = Partition(name, number)
                copies = by_id[topic.id, number]
                epoch = max([state.leader_epoch, *(copy.leader_epoch for copy in copies)]) + RECOVERY_EPOCH_STEP
                if max(epoch, state.partition_epoch + 1) >= LEADER_EPOCH_MAX:
                    raise RecoveryError(f"no epoch is left above those of {key}: leave out that copy")
                new = self._repaired(key, state, copies, unusable.pop(key, []))
                new = replace(new, leader_epoch=epoch, partition_epoch=state.partition_epoch + 1)
                record = partition_record(topic.id, number, new, version.is_directory_assignment_supported)
                self._add(record, version.partition_record_version)
        for replicas in unusable.values():
            self._changes.add_unusable(replicas, {})
        if self._undecided:
            raise self._refusal()

    def _refusal(self) -> RecoveryError:
        brokers = sorted(set[int]().union(*self._undecided.values()))
        hints = "".join(
            f". {disk.path}/recovery-point-offset-checkpoint lists partitions that are not there: if the broker itself"
            " has none of them, empty that file"
            for disk in self._disks
            if disk.node_id in brokers and disk.checkpointed_partitions and not disk.shows_replicas
        )
        return RecoveryError(
            f"no leader is safe for {some([*map(str, self._undecided)], NAMES_SHOWN_MAX)}: a replica that is not"
            " among the inputs may have more or fewer messages than the others. Run `pykraft log survey DIR… --to FILE`"
            f" with all log.dirs of {brokers_text(brokers)}, and name the files here. Only if a broker has no further"
            f" data, confirm that with --lost-broker ID{hints}"
        )

    def _repaired(
        self, key: Partition, state: PartitionRegistration, copies: Sequence[Replica], unusable: Sequence[Replica]
    ) -> PartitionRegistration:
        """Return a partition's state after the recovery, and plan the changes to its directories.

        `unusable` directories have the partition's name, but lack its topic id or have no segment.
        """
        unidentified = [replica for replica in unusable if replica.topic_id is None and not replica.is_stray]
        in_use = [copy for copy in copies if not copy.is_stray or copy.broker in state.replicas]
        used = [copy for copy in (*in_use, *unidentified) if copy.size_bytes or copy.end_offset]
        expected = {*state.replicas, *(copy.broker for copy in used if copy.is_future)}
        absent = expected - {copy.broker for copy in copies if copy.is_current}
        unseen = {broker for broker in absent if self._may_be_elsewhere(state, broker)}
        if key in self._restored:
            unseen |= self._unnamed
        if unseen and (used or key in self._restored):
            self._undecided[key] = unseen
            return state
        if unseen or not copies:
            self._changes.add_leaderless(key, copies)
            self._changes.add_unusable(unusable, {})
            state = self._with_directories(state, {})
            return self._unchecked(key, state, unseen) if unseen else self._without_replicas(key, state)
        leader = choose_leader(state, copies, self._retentions)
        if leader.broker not in state.replicas and self._unnamed:
            # After a reassignment that the log lacks, any broker may have a replica.
            self._undecided[key] = self._unnamed
            return state
        placement = place(leader, copies, state.replicas, self._retentions)
        state = self._with_directories(state, placement.kept)
        self.plan.leaders[self._image.topics_by_name[key.topic].id, key.partition] = leader.broker
        self._changes.add_placement(key, leader, placement, state.replicas)
        self._changes.add_unusable(unusable, placement.kept)
        self._note_deletion(key, leader, copies, placement)
        if _shows_loss(leader, self._retentions[leader].likely):
            self.report.damaged_partitions.append(key)
        if not placement.complete >= {*state.replicas}:
            self._endangered.add(key.topic)
        if leader.broker in _electable(state) and _electable(state) <= placement.complete:
            return state
        self.report.repaired_partitions.append(RepairedPartition(key.topic, key.partition, leader.broker, state.isr))
        return _led_by(state, [leader.broker])

    def _with_directories(self, state: PartitionRegistration, kept: dict[int, Replica]) -> PartitionRegistration:
        """Return the partition state with its log directory assignments corrected to match the disks.

        A kept replica is assigned to the directory that holds it, or Kafka would replace it with a future replica in
        the assigned directory. A replica in a lost directory becomes unassigned, or Kafka would never elect it.
        """
        directories = dict(zip(state.replicas, state.all_directories(), strict=True))
        for broker in self._lost.intersection(directories) - kept.keys():
            if directories[broker] not in self._directory_ids.get(broker, ()):
                directories[broker] = DIRECTORY_UNASSIGNED
        for broker, copy in kept.items():
            if broker not in directories or copy.directory_id not in _NO_DIRECTORY:
                directories[broker] = copy.directory_id
        return replace(state, replicas=tuple(directories), directories=tuple(directories.values()))

    def _note_deletion(self, key: Partition, leader: Replica, copies: Sequence[Replica], placement: Placement) -> None:
        # The start offset of an outdated copy may be that of a history which was truncated.
        proven = max(copy.deleted_before for copy in copies if copy.leader_epoch >= leader.last_epoch)
        offset = min(proven, leader.end_offset)
        if any(placement.kept[broker].start_offset < offset for broker in placement.complete):
            self.report.deletions.append(Deletion(key.topic, key.partition, offset))

    def _without_replicas(self, key: Partition, state: PartitionRegistration) -> PartitionRegistration:
        """Report a partition's data as lost, and return a state in which one broker leads the empty partition.

        Prefers a broker that the user has not named with `--lost-broker`.
        """
        self.report.lost_partitions.append(key)
        preferred = (*state.isr, *state.elr, *state.replicas)
        return _led_by(state, [next((broker for broker in preferred if broker not in self._lost), preferred[0])])

    def _unchecked(self, key: Partition, state: PartitionRegistration, unseen: set[int]) -> PartitionRegistration:
        """Return the state of a partition with unsurveyed replicas: the log's ISR, minus replicas known to be empty."""
        brokers = tuple(each for each in state.replicas if each in unseen)
        self.report.unchecked_partitions.append(UncheckedPartition(key.topic, key.partition, brokers))
        if not unseen.intersection(state.isr) >= {*state.replicas}:
            self._endangered.add(key.topic)
        if _electable(state) <= unseen:
            return state
        for candidates in (state.isr, state.elr, brokers if len(brokers) == 1 else ()):
            if left := [each for each in candidates if each in unseen]:
                return _led_by(state, left)
        self._undecided[key] = unseen
        return state

    def suspend_unclean_elections(self) -> None:
        """Add records that disable unclean leader election if it could elect a replica that lacks messages.

        They override the controllers' static setting, which is not in the log, and the dynamic settings that are true.
        """
        if not self._endangered:
            return
        configs, default = self._image.configs, ConfigResource(ResourceType.BROKER, "")
        nodes = {default, *(each for each in configs if each.type == ResourceType.BROKER)}
        for resource in sorted(nodes | {ConfigResource(ResourceType.TOPIC, each) for each in self._endangered}):
            value = configs.get(resource, {}).get(UNCLEAN_ELECTION_CONFIG)
            if is_true(value or "") or (value is None and resource == default):
                self._add(ConfigRecord(int(resource.type), resource.name, UNCLEAN_ELECTION_CONFIG, "false"))
                kind = "brokers" if resource in nodes else "topics"
                self.report.suspended_configs.append(SuspendedConfig(kind, resource.name, value and "true"))


def _shows_loss(replica: Replica, retention: Retention) -> bool:
    """Return whether a replica has visibly lost messages, even if no other copy has them."""
    served = sum(run.end - run.first for run in replica.served)
    has_hole = served < replica.end_offset - replica.start_offset and not retention.is_compacted
    return has_hole or any(segment.has_unread_bytes or segment.has_wrong_index for segment in replica.segments)


def _electable(state: PartitionRegistration) -> set[int]:
    return {*state.isr, *state.elr, *state.last_known_elr}


def _led_by(state: PartitionRegistration, isr: list[int]) -> PartitionRegistration:
    """Return the partition state with this ISR, a leader from it, and no ELR.

    A leader is set although no broker runs, because with ELR only the last leader is elected after an unclean shutdown.
    """
    leader = state.leader if state.leader in isr else isr[0]
    return replace(state, leader=leader, isr=tuple(isr), elr=(), last_known_elr=())
