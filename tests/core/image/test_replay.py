"""Replay of records: what each changes, what is refused, and what the delta holds."""

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import (
    DIRECTORY_LOST,
    DIRECTORY_MIGRATING,
    DIRECTORY_UNASSIGNED,
    ConfigResource,
    PartitionRegistration,
    ResourceType,
    TopicPartition,
    ZkMigrationState,
)
from pykraft.core.log.batch import iter_batches
from pykraft.protocol.record_frame import ApiMessageAndVersion, decode_record
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.clear_elr_record import ClearElrRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.unfence_broker_record import UnfenceBrokerRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.records.unregister_controller_record import UnregisterControllerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from tests.core.image.contents import contents, recounted
from tests.core.image.samples import sundry_records
from tests.support.situations import reached

REAL_LOG = Path(__file__).parents[2] / "data/log/controller-3.9.1/__cluster_metadata-0/00000000000000000000.log"
T1, T2 = bytes([1]) * 16, bytes([2]) * 16
D1, D2 = bytes([11]) * 16, bytes([12]) * 16


def apply(image: MetadataImage, *records: Any) -> None:
    for record in records:
        image.apply(record, image.offset + 1, 3)


def broker(broker_id: int = 1, epoch: int = 5, **changes: Any) -> RegisterBrokerRecord:
    return RegisterBrokerRecord(broker_id=broker_id, broker_epoch=epoch, **changes)


def partition(number: int = 0, topic_id: bytes = T1, **changes: Any) -> PartitionRecord:
    fields: dict[str, Any] = {"replicas": [1, 2], "isr": [1, 2], "leader": 1}
    return PartitionRecord(partition_id=number, topic_id=topic_id, **(fields | changes))


def image_with(*records: Any) -> MetadataImage:
    """Return an image with these records applied and no pending delta."""
    image = MetadataImage()
    apply(image, *records)
    image.take_delta()
    return image


def with_topic(*more: Any) -> MetadataImage:
    return image_with(TopicRecord(name="a", topic_id=T1), partition(0), partition(1), *more)


def test_applying_a_record_advances_the_images_offset_and_epoch() -> None:
    image = MetadataImage()
    assert (image.offset, image.epoch, image.is_blank) == (-1, 0, True)
    apply(image, FeatureLevelRecord(name=FEATURE_NAME, feature_level=21))
    assert (image.offset, image.epoch, image.is_blank) == (0, 3, False)
    assert image.metadata_version is MetadataVersion.IBP_3_9_IV0


TOPIC = TopicRecord(name="a", topic_id=T1)
REFUSED: list[tuple[list[Any], Any, str]] = [
    ([], UnregisterBrokerRecord(broker_id=1), "broker 1 is not registered"),
    ([broker()], UnregisterBrokerRecord(broker_id=1, broker_epoch=4), "has epoch 5, not 4"),
    ([], FenceBrokerRecord(id=1), "not registered"),
    ([broker()], UnfenceBrokerRecord(id=1, epoch=6), "has epoch 5, not 6"),
    ([broker()], BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=5, fenced=2), "cannot change by fenced=2"),
    ([], RemoveTopicRecord(topic_id=T1), "no topic has the id"),
    ([], partition(), "no topic has the id"),
    ([TOPIC], TopicRecord(name="a", topic_id=T2), "exists already"),
    ([TOPIC], TopicRecord(name="b", topic_id=T1), "exists already"),
    ([TOPIC], partition(replicas=[], isr=[]), "has 0 replicas"),
    ([TOPIC], partition(directories=[D1]), "2 replicas and 1 directories"),
    ([TOPIC], PartitionChangeRecord(0, T1), "has no partition 0"),
    ([TOPIC, partition()], PartitionChangeRecord(0, T1, replicas=[]), "leaves 0 replicas"),
    ([TOPIC, partition()], PartitionChangeRecord(0, T1, directories=[D1]), "1 directories"),
    ([], RemoveAccessControlEntryRecord(id=T1), "no ACL has the id"),
    ([], RemoveUserScramCredentialRecord(name="u", mechanism=1), "user u has no credential"),
    ([], FeatureLevelRecord(name=FEATURE_NAME, feature_level=0), "metadata.version 0 is unknown"),
    ([], FeatureLevelRecord(name=FEATURE_NAME, feature_level=99), "pykraft knows 1 to"),
    ([], ZkMigrationStateRecord(zk_migration_state=4), "no migration state has the value 4"),
    ([], EndTransactionRecord(), "no transaction is open to end"),
    ([], AbortTransactionRecord(), "no transaction is open to abort"),
    ([BeginTransactionRecord()], BeginTransactionRecord(), "a transaction is open since 0"),
    ([], object(), "no replay for object"),
]


@pytest.mark.parametrize(("before", "record", "reason"), REFUSED)
def test_a_record_that_conflicts_with_the_image_raises_and_leaves_the_image_unchanged(
    before: list[Any], record: Any, reason: str
) -> None:
    image = MetadataImage()
    apply(image, *before)
    held, offset = contents(image), image.offset

    with pytest.raises(ReplayError, match=reason):
        apply(image, record)

    assert contents(image) == held
    assert image.offset == offset


def test_a_broker_registration_change_updates_only_the_fields_that_it_sets() -> None:
    image = image_with(broker(log_dirs=[D1, D2]))
    assert image.brokers[1].registration_offset == 0

    def change(**fields: Any) -> tuple[bool, bool, tuple[bytes, ...]]:
        apply(image, BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=5, **fields))
        now = image.brokers[1]
        return now.fenced, now.in_controlled_shutdown, now.directories

    assert change(fenced=-1) == (False, False, (D1, D2))
    assert change(in_controlled_shutdown=1) == (False, True, (D1, D2))
    assert change(log_dirs=[D2]) == (False, True, (D2,))
    assert change(fenced=1) == (True, True, (D2,))
    for record, fenced in ((UnfenceBrokerRecord(id=1, epoch=5), False), (FenceBrokerRecord(id=1, epoch=5), True)):
        apply(image, record)
        assert image.brokers[1].fenced is fenced
    assert image.brokers[1].registration_offset == 0


@pytest.mark.parametrize(
    ("directories", "change", "expected"),
    [
        ([], PartitionChangeRecord(0, T1, replicas=[2, 3]), ()),
        ([D1, D2], PartitionChangeRecord(0, T1, replicas=[2, 3]), (D2, DIRECTORY_MIGRATING)),
        ([D1, D2], PartitionChangeRecord(0, T1, isr=[1]), (D1, D2)),
        ([D1, D2], PartitionChangeRecord(0, T1, directories=[D2, D1]), (D2, D1)),
        ([], PartitionChangeRecord(0, T1, replicas=[3], directories=[DIRECTORY_UNASSIGNED]), (DIRECTORY_UNASSIGNED,)),
    ],
)
def test_a_partition_change_keeps_each_replicas_directory(
    directories: list[bytes], change: PartitionChangeRecord, expected: tuple[bytes, ...]
) -> None:
    image = image_with(TopicRecord(name="a", topic_id=T1), partition(directories=directories), change)
    assert image.topics_by_name["a"].partitions[0].directories == expected


def test_replay_tracks_partitions_with_no_leader_a_non_preferred_leader_or_a_reassignment() -> None:
    image = with_topic()
    key = TopicPartition(T1, 0)
    apply(image, PartitionChangeRecord(0, T1, leader=-1, isr=[2]))
    assert (image.leaderless, image.not_preferred, image.isr_counts) == ({key}, {key}, {1: 1, 2: 2})
    apply(image, PartitionChangeRecord(0, T1, leader=2, adding_replicas=[2]))
    assert (image.leaderless, image.not_preferred, image.reassigning) == (set(), {key}, {key})
    apply(image, PartitionChangeRecord(0, T1, leader=1, adding_replicas=[]))
    assert (image.leaderless, image.not_preferred, image.reassigning) == (set(), set(), set())
    apply(image, RemoveTopicRecord(topic_id=T1))
    assert image.partition_count == 0
    assert recounted(image)["leader_counts"] == {}


def test_removing_a_topic_removes_its_configs() -> None:
    image = with_topic(ConfigRecord(2, "a", "retention.ms", "1"), ConfigRecord(4, "a", "x", "1"))
    delta = delta_of(image, RemoveTopicRecord(topic_id=T1))
    assert image.configs == {ConfigResource(ResourceType.BROKER, "a"): {"x": "1"}}
    assert delta.configs == {ConfigResource(ResourceType.TOPIC, "a"): {"retention.ms": "1"}}


# -- deltas ------------------------------------------------------------------------------------------------------


def delta_of(image: MetadataImage, *records: Any) -> MetadataDelta:
    apply(image, *records)
    delta = image.take_delta()
    assert delta is not None
    return delta


def test_a_delta_stores_the_original_value_of_each_changed_entry() -> None:
    image = with_topic(ConfigRecord(2, "a", "k", "1"))
    was = image.topics_by_name["a"].partitions[0]
    delta = delta_of(
        image,
        PartitionChangeRecord(0, T1, isr=[1]),
        PartitionChangeRecord(0, T1, leader=2),
        partition(2),
        ConfigRecord(2, "a", "k", "2"),
        ConfigRecord(2, "a", "l", "3"),
        broker(),
        ZkMigrationStateRecord(zk_migration_state=2),
    )
    change = delta.topics[T1]
    assert change.existed
    assert change.partitions == {0: was, 2: None}
    assert delta.configs == {ConfigResource(ResourceType.TOPIC, "a"): {"k": "1"}}
    assert delta.brokers == {1: None}
    assert delta.zk_migration_state is ZkMigrationState.NONE
    assert image.take_delta() is None


def test_creating_and_then_deleting_a_topic_produces_no_delta() -> None:
    image = MetadataImage()
    apply(image, TopicRecord(name="a", topic_id=T1), partition(), RemoveTopicRecord(topic_id=T1))
    assert image.take_delta() is None


def test_the_delta_of_a_topic_deletion_contains_the_topics_original_partitions() -> None:
    image = with_topic()
    before = dict(image.topics_by_name["a"].partitions)
    delta = delta_of(
        image,
        PartitionChangeRecord(0, T1, isr=[1]),
        partition(2),
        RemoveTopicRecord(topic_id=T1),
        TopicRecord(name="a", topic_id=T2),
        partition(0, T2),
    )
    assert delta.topics[T1].partitions_before() == before
    assert not delta.topics[T2].existed


def test_recreating_a_topic_with_the_same_id_appears_in_the_delta_as_a_partition_change() -> None:
    image = with_topic()
    before = contents(image)
    was = dict(image.topics_by_name["a"].partitions)
    delta = delta_of(
        image,
        RemoveTopicRecord(topic_id=T1),
        TopicRecord(name="a", topic_id=T1),
        partition(0, replicas=[3], isr=[3], leader=3),
    )
    change = delta.topics[T1]
    assert (change.existed, change.removed, change.partitions) == (True, None, was)
    image.revert(delta)
    assert contents(image) == before
    with pytest.raises(ReplayError, match="which was just deleted"):
        apply(image, RemoveTopicRecord(topic_id=T1), TopicRecord(name="b", topic_id=T1))


def test_reverting_merged_deltas_restores_the_image_from_before_the_first_delta() -> None:
    image = with_topic()
    before = contents(image)
    first = delta_of(image, PartitionChangeRecord(0, T1, isr=[1]), TopicRecord(name="b", topic_id=T2), broker())
    second = delta_of(
        image,
        PartitionChangeRecord(0, T1, isr=[2]),
        PartitionChangeRecord(1, T1, isr=[2]),
        RemoveTopicRecord(topic_id=T2),
        RemoveTopicRecord(topic_id=T1),
        broker(epoch=9),
    )
    third = delta_of(image, TopicRecord(name="a", topic_id=T1), partition(5))
    first.merge(second)
    first.merge(third)
    assert set(first.topics) == {T1}
    assert first.brokers == {1: None}
    assert set(first.topics[T1].partitions) == {0, 1, 5}
    image.revert(first)
    assert contents(image) == before


def test_a_transactions_changes_appear_in_the_delta_only_when_it_ends() -> None:
    image = with_topic()
    apply(image, broker(1), BeginTransactionRecord(name="t"), broker(2))
    assert (image.in_transaction, image.transaction_name, image.last_stable_offset) == (True, "t", image.offset - 2)
    held_back = image.take_delta()
    assert held_back is not None
    assert set(held_back.brokers) == {1}
    assert image.take_delta() is None
    apply(image, broker(3), EndTransactionRecord())
    assert image.last_stable_offset == image.offset
    delta = image.take_delta()
    assert delta is not None
    assert set(delta.brokers) == {2, 3}


def test_a_delta_includes_changes_made_before_during_and_after_a_metadata_transaction() -> None:
    image = with_topic()
    delta = delta_of(image, broker(1), BeginTransactionRecord(), broker(2), EndTransactionRecord(), broker(3))
    assert set(delta.brokers) == {1, 2, 3}


def test_an_aborted_transaction_is_undone() -> None:
    image = with_topic(ZkMigrationStateRecord(zk_migration_state=2))
    apply(image, broker(1))
    before = contents(image)
    apply(
        image,
        BeginTransactionRecord(),
        broker(1, 9),
        RemoveTopicRecord(topic_id=T1),
        TopicRecord(name="a", topic_id=T2),
        partition(0, T2),
        ConfigRecord(2, "a", "k", "v"),
        ZkMigrationStateRecord(zk_migration_state=1),
    )
    assert image.stable_zk_migration_state is ZkMigrationState.PRE_MIGRATION
    apply(image, AbortTransactionRecord(reason="no"))
    assert contents(image) == before
    delta = image.take_delta()
    assert delta is not None
    assert delta.brokers == {1: None}
    assert delta.topics == {}


@pytest.mark.reaches("configs", "client_quotas", "acls", "scram")
@pytest.mark.integration
@settings(max_examples=100)
@given(st.lists(sundry_records(), max_size=20), st.lists(sundry_records(), min_size=1, max_size=20))
def test_every_type_of_record_can_be_undone(
    first: list[ApiMessageAndVersion], second: list[ApiMessageAndVersion]
) -> None:
    image = image_with(*(record.message for record in first))
    before = contents(image)
    apply(image, *(record.message for record in second))
    delta = image.take_delta()
    if delta is None:
        assert contents(image) == before
    else:
        assert delta.is_empty is False
        for name, value in contents(image).items():
            reached(name, value != before[name])
        image.revert(delta)
        assert contents(image) == before


# -- the log of a real controller --------------------------------------------------------------------------------


def test_the_log_of_a_real_migration_replays() -> None:
    """The log is from a Kafka 3.9.1 controller: three ZooKeeper-mode brokers, one copy transaction, dual writes."""
    image = MetadataImage()
    deltas = []
    for batch in iter_batches(REAL_LOG.read_bytes()):
        if batch.control_types:
            continue
        for position, value in enumerate(batch.values):
            image.apply(decode_record(value).message, batch.header.base_offset + position, batch.header.leader_epoch)
            delta = image.take_delta()
            if delta is not None:
                deltas.append(delta)

    held = contents(image)
    for name, expected in recounted(image).items():
        assert held[name] == expected, name
    assert image.metadata_version is MetadataVersion.IBP_3_9_IV0
    assert image.zk_migration_state is ZkMigrationState.MIGRATION
    assert set(image.brokers) == {0, 1, 2}
    assert all(b.is_migrating_zk_broker for b in image.brokers.values())
    assert image.controllers[3000].zk_migration_ready
    assert "during-dual-write" in image.topics_by_name
    assert image.acls
    assert image.scram
    assert image.client_quotas
    assert image.delegation_tokens
    assert sum(len(delta.topics) > 1 for delta in deltas) == 1, "the copy is one change"
    for delta in reversed(deltas):
        image.revert(delta)
    assert contents(image) == contents(MetadataImage())


@pytest.mark.parametrize(
    ("directory", "of_a_broker_with_some", "of_one_with_none"),
    [
        (D1, True, True),
        (D2, False, True),
        (DIRECTORY_MIGRATING, True, True),
        (DIRECTORY_UNASSIGNED, True, True),
        (DIRECTORY_LOST, False, False),
    ],
)
def test_whether_a_directory_is_online_depends_on_the_brokers_registered_directories(
    directory: bytes, of_a_broker_with_some: bool, of_one_with_none: bool
) -> None:
    image = image_with(broker(1, log_dirs=[D1]), broker(2))
    assert image.brokers[1].has_online_directory(directory) is of_a_broker_with_some
    assert image.brokers[2].has_online_directory(directory) is of_one_with_none


def test_a_partition_without_directories_reports_them_as_migrating() -> None:
    placed = PartitionRegistration((1, 2), (1,), 1, 0, 0, directories=(D1, D2))
    bare = PartitionRegistration((1, 2), (1,), 1, 0, 0)
    assert (placed.directory(2), bare.directory(2)) == (D2, DIRECTORY_MIGRATING)
    assert (placed.all_directories(), bare.all_directories()) == ((D1, D2), (DIRECTORY_MIGRATING,) * 2)
    with pytest.raises(ValueError):
        bare.directory(3)


@pytest.mark.parametrize("record", [ClearElrRecord(topic_name="77"), UnregisterControllerRecord(controller_id=77)])
def test_a_record_for_an_unknown_topic_or_controller_changes_nothing(record) -> None:
    image = with_topic()
    before = contents(image)
    with pytest.raises(ReplayError, match="77"):
        apply(image, record)
    assert contents(image) == before


def test_clearing_one_topics_elr_does_not_affect_other_topics() -> None:
    image = with_topic(TopicRecord(name="other", topic_id=T2), partition(0, T2))
    apply(
        image, *(PartitionChangeRecord(partition_id=0, topic_id=key, eligible_leader_replicas=[2]) for key in (T1, T2))
    )
    apply(image, ClearElrRecord(topic_name="other"))
    assert (image.partition(T1, 0).elr, image.partition(T2, 0).elr) == ((2,), ())
