"""The records that make a recovered log fit the brokers' disks; no IO.

A producer id that is given out again makes brokers take new batches for retries and drop them. A leader epoch below one
on the disks keeps followers from ever catching up. A leader that lacks messages makes its followers truncate them, so
only a replica that has them all may win any election. Brokers keep no partition epoch on disk, and broker epochs are
offsets, so neither needs a large step.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from pykraft.controller.partition_change import UNCLEAN_ELECTION_CONFIG
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import (
    DIRECTORY_LOST,
    DIRECTORY_MIGRATING,
    DIRECTORY_UNASSIGNED,
    ConfigResource,
    PartitionRegistration,
    ResourceType,
    ZkMigrationState,
)
from pykraft.image.records import partition_record
from pykraft.log.epochs import LEADER_EPOCH_MAX
from pykraft.log_tools.formatting import brokers_text, some
from pykraft.log_tools.recovery.later_topics import restoring_records
from pykraft.log_tools.recovery.replicas import Disks, RecoveryError, Replica, best_replica, deleted_before, end_moves
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import Uuid

PRODUCER_ID_STEP: Final = 1_000_000_000
LEADER_EPOCH_STEP: Final = 100_000
NAMES_SHOWN_MAX: Final = 20
_PRODUCER_ID_MAX: Final = 2**63 - 1
_NO_DIRECTORY: Final = frozenset((DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, DIRECTORY_LOST))


class Partition(msgspec.Struct, frozen=True):
    """A partition of a topic."""

    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


class RepairedPartition(Partition, frozen=True):
    """A partition whose ISR was `old_isr` in the log, and is now only `leader`."""

    leader: int
    old_isr: tuple[int, ...]


class UncheckedPartition(Partition, frozen=True):
    """A partition of which no input has a message, and whose replicas on `brokers` are not among the inputs."""

    brokers: tuple[int, ...]


class StrayReplica(Partition, frozen=True):
    """A replica that its broker will set aside. The log assigns the partition to `replicas`, or lacks it."""

    broker: int
    directory: str
    replicas: tuple[int, ...]


class Deletion(Partition, frozen=True):
    """A partition whose new leader may still have the deleted messages before `offset`."""

    offset: int


class SuspendedConfig(msgspec.Struct, frozen=True):
    """An entity whose unclean.leader.election.enable was `value` and is now false. The name "" is the default."""

    entity_type: str
    entity_name: str
    value: str | None


class Report(msgspec.Struct):
    """What the brokers' directories have shown, and what the repairs do about it."""

    checked_replicas: int = 0
    lost_brokers: list[int] = []
    unnamed_brokers: list[int] = []
    repaired_partitions: list[RepairedPartition] = []
    unchecked_partitions: list[UncheckedPartition] = []
    lost_partitions: list[Partition] = []
    restored_partitions: list[Partition] = []
    restored_topics: list[str] = []
    replaced_topics: list[str] = []
    stray_replicas: list[StrayReplica] = []
    damaged_replicas: list[str] = []
    surplus_replicas: list[str] = []
    future_replicas: list[str] = []
    deletions: list[Deletion] = []
    suspended_configs: list[SuspendedConfig] = []


def repairs(
    image: MetadataImage, disks: Disks, lost: Collection[int], deleted: Collection[Uuid]
) -> tuple[list[bytes], Report]:
    """Return the encoded records to append to an image without an open transaction, which is changed on the way.

    `lost` are the brokers that have no data beyond the inputs, and `deleted` the ids of deleted topics. Raises
    RecoveryError.
    """
    if image.zk_migration_state is ZkMigrationState.PRE_MIGRATION or not image.features:
        if lost:
            raise RecoveryError("the partitions are still in ZooKeeper, where no ISR is repaired: omit --lost-broker")
        # The metadata is still to come, and Kafka does not replay a producer id below an earlier one.
        return [encode_record(NoOpRecord(), 0)], Report()
    plan = _Plan(image, disks, lost, deleted)
    plan.skip_producer_ids()
    plan.restore(deleted)
    plan.repair_partitions()
    plan.suspend_unclean_elections()
    plan.list_future_replicas()
    return plan.values, plan.report


class _Plan:
    """Collects the records and the report of one recovery."""

    def __init__(self, image: MetadataImage, disks: Disks, lost: Collection[int], deleted: Collection[Uuid]) -> None:
        self._image, self._disks, self._lost = image, disks, {*lost}
        states = (state for topic in image.topics_by_id.values() for state in topic.partitions.values())
        brokers = {*image.brokers, *disks.directory_ids, *(each for state in states for each in state.replicas)}
        if unknown := sorted(self._lost - brokers):
            known = brokers_text(sorted(brokers)) if brokers else "no broker"
            raise RecoveryError(f"--lost-broker {unknown[0]}: the log has {known}")
        self._unnamed = {each for each in brokers - self._lost if not self._is_named(each)}
        self.values: list[bytes] = []
        self.report = Report(len(disks.replicas), sorted(self._lost), sorted(self._unnamed))
        named = {each for each in brokers - self._unnamed if self._registered_directories(each)}
        self._replicas, surplus, unmatched = end_moves(disks.replicas, named | self._lost, deleted)
        self._surplus = defaultdict[tuple[Uuid | None, int], list[Replica]](list)
        for each in surplus:
            self._surplus[each.topic_id, each.partition].append(each)
        self.report.surplus_replicas = [str(each.directory) for each in surplus]
        self._restored: set[Partition] = set()
        self._undecided: dict[Partition, set[int]] = {}
        """The partitions without a safe leader, each with the brokers whose replicas would decide."""
        for each in unmatched:
            self._undecided.setdefault(Partition(each.topic, each.partition), set()).add(each.broker)
        self._endangered: set[str] = set()
        """The topics in which an unclean election could choose a replica that lacks messages."""

    def _add(self, record: Message, version: int = 0) -> None:
        self.values.append(encode_record(record, version))

    def _registered_directories(self, broker: int) -> set[Uuid]:
        return {*self._image.brokers[broker].directories} if broker in self._image.brokers else set()

    def _is_named(self, broker: int) -> bool:
        named = self._disks.directory_ids.get(broker)
        return named is not None and self._registered_directories(broker) <= named

    def _may_be_elsewhere(self, state: PartitionRegistration, broker: int) -> bool:
        """Return whether a replica that no input has may be in a directory that is not named."""
        if broker in self._lost:
            return False
        if broker in self._unnamed or not self._registered_directories(broker):
            return True  # Before metadata.version 3.7-IV2, the log does not list a broker's directories.
        return state.directory(broker) not in self._disks.directory_ids[broker] | _NO_DIRECTORY

    def skip_producer_ids(self) -> None:
        next_id = max(0, self._image.producer_ids.next_producer_id) + PRODUCER_ID_STEP
        if next_id > _PRODUCER_ID_MAX:
            raise RecoveryError("no producer id is left above those of the log: leave out the copy that has them")
        self._add(ProducerIdsRecord(broker_id=-1, broker_epoch=-1, next_producer_id=next_id))

    def restore(self, deleted: Collection[Uuid]) -> None:
        image, report = self._image, self.report
        replicas = [each for each in self._replicas if each.topic_id not in deleted]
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
        version, by_partition = self._image.metadata_version, self._by_partition()
        for name, topic in sorted(self._image.topics_by_name.items()):
            for number, state in sorted(topic.partitions.items()):
                on_disk = by_partition.get((topic.id, number), {})
                epoch = max([state.leader_epoch, *(each.leader_epoch for each in on_disk.values())]) + LEADER_EPOCH_STEP
                if max(epoch, state.partition_epoch + 1) >= LEADER_EPOCH_MAX:
                    raise RecoveryError(f"no epoch is left above those of {name}-{number}: leave out that copy")
                new = self._repaired(Partition(name, number), state, on_disk)
                new = replace(new, leader_epoch=epoch, partition_epoch=state.partition_epoch + 1)
                for broker in sorted(on_disk.keys() - {*new.replicas}):
                    self._set_aside(on_disk[broker], new.replicas)
                record = partition_record(topic.id, number, new, version.is_directory_assignment_supported)
                self._add(record, version.partition_record_version)
        if self._undecided:
            brokers = sorted({each for wanted in self._undecided.values() for each in wanted})
            hints = "".join(
                f". {path} lists partitions that are not there: if the broker itself has none of them, empty that file"
                for path, broker in self._disks.emptied.items()
                if broker in brokers
            )
            raise RecoveryError(
                f"no leader is safe for {some([*map(str, self._undecided)], NAMES_SHOWN_MAX)}: a replica that is not"
                f" among the inputs may have more or fewer messages than the others. Name all log.dirs of"
                f" {brokers_text(brokers)}, or give up what is not named of a broker with --lost-broker ID{hints}"
            )

    def _by_partition(self) -> dict[tuple[Uuid, int], dict[int, Replica]]:
        found = defaultdict[tuple[Uuid, int], dict[int, Replica]](dict)
        for replica in self._replicas:
            if replica.topic_id is not None and replica.topic_id in self._image.topics_by_id:
                other = found[replica.topic_id, replica.partition].setdefault(replica.broker, replica)
                if other.end != replica.end:
                    raise RecoveryError(
                        f"{other.directory} and {replica.directory} are different states of broker {replica.broker}'s"
                        " replica: name only the directories that the broker will start with"
                    )
            elif replica.topic_id or replica.end_offset:
                self._set_aside(replica, ())
        return found

    def _set_aside(self, each: Replica, assigned: tuple[int, ...]) -> None:
        self.report.stray_replicas.append(
            StrayReplica(each.topic, each.partition, each.broker, str(each.directory), assigned)
        )

    def _repaired(
        self, key: Partition, state: PartitionRegistration, on_disk: Mapping[int, Replica]
    ) -> PartitionRegistration:
        if key in self._restored:
            unseen = {*self._unnamed}
        else:
            unseen = {each for each in state.replicas if each not in on_disk and self._may_be_elsewhere(state, each)}
        if not on_disk and not unseen:
            self.report.lost_partitions.append(key)
            return state
        if unseen and key not in self._restored and not any(each.end_offset for each in on_disk.values()):
            return self._unchecked(key, state, unseen)
        if not unseen:
            replicas = self._without_gaps(key, state, on_disk.values())
            best = best_replica(state, replicas)
            if best.broker in state.replicas or not self._unnamed:
                return self._checked(key, state, best, replicas, on_disk.values())
        # After a reassignment that the log lacks, any broker may have a replica.
        self._undecided[key] = (unseen or self._unnamed) - on_disk.keys() or self._unnamed
        return state

    def _without_gaps(
        self, key: Partition, state: PartitionRegistration, replicas: Collection[Replica]
    ) -> list[Replica]:
        """Leave out the replicas with a gap that another fills. Kafka would keep the gap, and let them lead later."""
        if "compact" in self._image.topic_configs(key.topic).get("cleanup.policy", ""):
            return [*replicas]
        found = [*replicas]
        for each in replicas:
            if (gap := each.gap) and (others := [one for one in found if one.fills(gap)]):
                if best_replica(state, [each, *others]).end != (other := best_replica(state, others)).end:
                    raise _none_is_whole(each, gap, f"{other.directory} ends before {other.end_offset}")
                found.remove(each)
                self.report.damaged_replicas.append(str(each.directory))
        for each in found:  # No step may remove the only copy of what a remaining replica lacks.
            for other in (*replicas, *self._surplus[each.topic_id, each.partition]):
                if each.gap and other.fills(each.gap):
                    raise _none_is_whole(each, each.gap, f"{other.directory} lacks others")
        return found

    def _checked(
        self,
        key: Partition,
        state: PartitionRegistration,
        best: Replica,
        replicas: Collection[Replica],
        on_disk: Collection[Replica],
    ) -> PartitionRegistration:
        """Let only replicas lead that are as good as the best. `on_disk` also has those that are given up."""
        complete = {each.broker: each for each in replicas if each.end == best.end}
        if not complete.keys() >= {*state.replicas}:
            self._endangered.add(key.topic)
        configs = self._image.topic_configs(key.topic)
        # With tiered storage, which a restored topic may have had, the messages before the first segment still exist.
        is_local = key not in self._restored and not _is_true(configs.get("remote.storage.enable"))
        start = deleted_before(state, best, on_disk, is_local=is_local)
        is_behind = any(each.start_offset < start for each in complete.values())
        if is_behind and "delete" in configs.get("cleanup.policy", "delete"):
            self.report.deletions.append(Deletion(key.topic, key.partition, start))
        directories = dict(zip(state.replicas, state.all_directories(), strict=True))
        # Kafka would replace a checked replica by a future copy in the directory that the log names.
        moved = {
            each.broker: each.directory_id
            for each in replicas
            if each.directory_id not in _NO_DIRECTORY
            and directories.get(each.broker, DIRECTORY_UNASSIGNED) not in (each.directory_id, *_NO_DIRECTORY)
        }
        directories |= moved
        if (electable := _electable(state)) and electable <= complete.keys():
            return replace(state, directories=tuple(directories.values())) if moved else state
        if best.broker not in directories or best.directory_id not in _NO_DIRECTORY:
            directories[best.broker] = best.directory_id
        self.report.repaired_partitions.append(RepairedPartition(key.topic, key.partition, best.broker, state.isr))
        return _led_by(
            replace(state, replicas=tuple(directories), directories=tuple(directories.values())), [best.broker]
        )

    def _unchecked(self, key: Partition, state: PartitionRegistration, unseen: set[int]) -> PartitionRegistration:
        """Trust the log's ISR, without the replicas that are known to be empty."""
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
        """Override the controllers' static setting, which is not in the log, and each dynamic one that is true."""
        if not self._endangered:
            return
        configs, default = self._image.configs, ConfigResource(ResourceType.BROKER, "")
        nodes = {default, *(each for each in configs if each.type == ResourceType.BROKER)}
        for resource in sorted(nodes | {ConfigResource(ResourceType.TOPIC, each) for each in self._endangered}):
            value = configs.get(resource, {}).get(UNCLEAN_ELECTION_CONFIG)
            if _is_true(value) or (value is None and resource == default):
                self._add(ConfigRecord(int(resource.type), resource.name, UNCLEAN_ELECTION_CONFIG, "false"))
                kind = "brokers" if resource in nodes else "topics"
                self.report.suspended_configs.append(SuspendedConfig(kind, resource.name, value and "true"))

    def list_future_replicas(self) -> None:
        for each in self._replicas:
            if each.is_future and str(each.directory) not in self.report.damaged_replicas:
                self.report.future_replicas.append(str(each.directory))
                if namesake := self._disks.without_segments.get(each.place):
                    self.report.surplus_replicas.append(str(namesake))


def _none_is_whole(replica: Replica, gap: range, other: str) -> RecoveryError:
    return RecoveryError(
        f"no replica of {replica.topic}-{replica.partition} has all messages: {replica.directory} lacks the offsets"
        f" {gap.start} to {gap.stop - 1}, and {other}. Save the messages of one, and move its directory out of the"
        " log.dirs"
    )


def _is_true(value: str | None) -> bool:
    return value is not None and value.strip().lower() == "true"


def _electable(state: PartitionRegistration) -> set[int]:
    return {*state.isr, *state.elr, *state.last_known_elr}


def _led_by(state: PartitionRegistration, isr: list[int]) -> PartitionRegistration:
    """Name a leader although none runs: with ELR, only the last leader is elected after an unclean shutdown."""
    leader = state.leader if state.leader in isr else isr[0]
    return replace(state, leader=leader, isr=tuple(isr), elr=(), last_known_elr=())
