"""How fencing, unfencing and shutting down brokers change partition leaders and ISRs."""

import pytest

from pykraft.core.controller import fencing
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.fencing import (
    fence_stale_broker,
    process_broker_heartbeat,
    renew_session,
    replace_silent_leaders,
)
from pykraft.core.controller.heartbeats import SessionRemoved, SessionRenewed, SessionStarted
from pykraft.core.controller.unregister import unregister_broker
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ZkMigrationState
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.unfence_broker_record import UnfenceBrokerRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.protocol.uuids import random_uuid
from tests.core.controller.cluster import SESSION_MS, Cluster, directory_of

V = MetadataVersion


def three_brokers(version: MetadataVersion = V.IBP_3_9_IV0) -> Cluster:
    cluster = Cluster(version)
    cluster.start(1, 2, 3)
    cluster.create("a", [1, 2, 3], [2, 3, 1], [3, 1, 2])
    cluster.create("single", [1])
    return cluster


def shape(cluster: Cluster, name: str = "a") -> list[tuple[int, tuple[int, ...]]]:
    partitions = cluster.image.topics_by_name[name].partitions
    return [(partitions[number].leader, partitions[number].isr) for number in sorted(partitions)]


@pytest.mark.parametrize(
    ("broker_id", "epoch"), [(9, 1), (1, 0)], ids=["never registered", "of an earlier registration"]
)
def test_a_heartbeat_with_a_stale_epoch_is_refused(broker_id: int, epoch: int) -> None:
    cluster = three_brokers()
    request = BrokerHeartbeatRequestData(broker_id=broker_id, broker_epoch=epoch)
    for operation in (process_broker_heartbeat, renew_session):
        with pytest.raises(ApiError) as caught:
            operation(cluster.ctx(), request)
        assert caught.value.code is ErrorCode.STALE_BROKER_EPOCH


def test_an_expired_session_fences_the_broker_moves_its_leaderships_and_shrinks_isrs() -> None:
    cluster = three_brokers()

    cluster.expire(1)

    assert cluster.image.brokers[1].fenced
    assert shape(cluster) == [(2, (2, 3)), (2, (2, 3)), (3, (3, 2))]
    assert shape(cluster, "single") == [(-1, (1,))], "the last in-sync replica stays in the ISR"


def test_a_migrated_partition_gets_a_new_leader_if_its_leader_dies_while_still_fenced() -> None:
    """Migrated brokers keep their leaderships from ZooKeeper, but are fenced until they have read the migrated log."""
    cluster = Cluster()
    for broker_id in (1, 2):
        cluster.register(broker_id)
    topic = TopicRecord(name="a", topic_id=random_uuid(cluster.rng))
    led = [
        PartitionRecord(partition_id=number, topic_id=topic.topic_id, replicas=[1, 2], isr=[1, 2], leader=leader)
        for number, leader in enumerate((1, 2))
    ]
    cluster.apply([ApiMessageAndVersion(record, 0) for record in (topic, *led)])
    cluster.heartbeat(2)
    assert not cluster.run(replace_silent_leaders), "both were heard of lately"
    cluster.monotonic_ms += SESSION_MS + 1
    cluster.heartbeat(2)
    assert cluster.run(fence_stale_broker) is None
    assert shape(cluster) == [(1, (1, 2)), (2, (1, 2))]
    assert cluster.run(replace_silent_leaders)
    assert shape(cluster) == [(2, (2,)), (2, (2,))]
    assert not cluster.run(replace_silent_leaders)


def test_partition_change_records_are_written_before_the_record_that_fences_the_broker() -> None:
    cluster = three_brokers()
    cluster.heartbeat(1, fence=True)
    assert [type(m) for m in cluster.messages] == [PartitionChangeRecord] * 4 + [BrokerRegistrationChangeRecord]
    assert cluster.messages[-1] == BrokerRegistrationChangeRecord(
        broker_id=1, broker_epoch=cluster.image.brokers[1].epoch, fenced=1
    )
    assert cluster.written[-1].version == 0


def test_expired_brokers_are_fenced_one_per_operation() -> None:
    cluster = three_brokers()
    cluster.monotonic_ms += SESSION_MS + 1
    cluster.heartbeat(3)
    assert [cluster.run(fence_stale_broker) for _ in range(3)] == [1, 2, None]
    assert shape(cluster) == [(3, (3,))] * 3


def test_a_session_left_over_from_aborted_records_expires_without_writing_records() -> None:
    cluster = three_brokers()
    cluster.heartbeats.apply(SessionStarted(9, fenced=False), 0)
    cluster.heartbeat(3, fence=True)
    cluster.heartbeats.apply(SessionRenewed(3, fenced=False, metadata_offset=1), 1)
    cluster.monotonic_ms += SESSION_MS + 1
    written = {}
    while (ended := cluster.run(fence_stale_broker)) is not None:
        written[ended] = len(cluster.written)
    assert written[9] == written[3] == 0
    assert written[1] > 0 < written[2]
    cluster.heartbeats.apply(SessionRemoved(3), 0)
    assert not cluster.heartbeat(3).is_fenced, "and one that is gone is started anew"


def test_unfencing_a_broker_elects_it_only_for_leaderless_partitions_with_it_in_the_isr() -> None:
    cluster = three_brokers()
    cluster.create("other", [2])
    cluster.expire(1, 2)
    assert (shape(cluster, "single"), shape(cluster, "other")) == ([(-1, (1,))], [(-1, (2,))])

    assert not cluster.heartbeat(1).is_fenced

    assert [type(m) for m in cluster.messages] == [BrokerRegistrationChangeRecord, PartitionChangeRecord]
    assert (shape(cluster, "single"), shape(cluster, "other")) == ([(1, (1,))], [(-1, (2,))])
    assert shape(cluster)[0] == (3, (3,)), "the ISR grows only when the leader says so"


def test_unclean_election_picks_the_first_replica_that_is_unfenced() -> None:
    cluster = three_brokers()
    cluster.create("unclean", [1, 2], configs={"unclean.leader.election.enable": "true"})
    cluster.expire(1)
    cluster.expire(2)
    assert shape(cluster, "unclean") == [(-1, (2,))]

    cluster.heartbeat(1)

    assert shape(cluster, "unclean") == [(1, (1,))]
    assert cluster.partition("unclean").leader_recovery_state == 1


def test_release_3_8_does_not_elect_an_unclean_leader_when_a_broker_is_unfenced() -> None:
    cluster = three_brokers(V.IBP_3_8_IV0)
    cluster.stand_for("3.8")
    cluster.create("unclean", [1, 2], configs={"unclean.leader.election.enable": "true"})
    cluster.expire(1)
    cluster.expire(2)

    cluster.heartbeat(1)

    assert shape(cluster, "unclean") == [(-1, (2,))]


def test_fencing_applies_each_topics_unclean_election_config_to_otherwise_identical_partitions() -> None:
    cluster = three_brokers()
    unclean = "unclean.leader.election.enable"
    for name, configs in (("a1", {}), ("unclean", {unclean: "true"}), ("a2", {}), ("kept", {"retention.ms": "1"})):
        cluster.create(name, [1, 2], [1, 3], [1, 2], configs={**configs})
    cluster.expire(2)
    cluster.expire(3)
    cluster.heartbeat(2)
    written = len(cluster.log)

    cluster.expire(1)

    for name in ("a1", "a2", "kept"):
        assert shape(cluster, name) == [(-1, (1,))] * 3
    assert shape(cluster, "unclean") == [(2, (2,)), (-1, (1,)), (2, (2,))]
    messages = [record.message for record in cluster.log[written:]]
    changed = [(m.topic_id, m.partition_id) for m in messages if isinstance(m, PartitionChangeRecord)]
    assert len(set(changed)) == len(changed) == 3 * 4 + 4
    assert [partition.leader_epoch for partition in cluster.image.topics_by_name["a2"].partitions.values()] == [1] * 3


@pytest.mark.parametrize(
    ("version", "fence", "unfence"),
    [
        (V.IBP_3_3_IV1, FenceBrokerRecord, UnfenceBrokerRecord),
        (V.IBP_3_3_IV2, BrokerRegistrationChangeRecord, BrokerRegistrationChangeRecord),
    ],
)
def test_the_record_type_for_fencing_depends_on_the_metadata_version(
    version: MetadataVersion, fence: type, unfence: type
) -> None:
    cluster = Cluster(version)
    cluster.register(1)
    cluster.heartbeat(1)
    assert [type(m) for m in cluster.messages] == [unfence]
    cluster.heartbeat(1, fence=True)
    assert [type(m) for m in cluster.messages] == [fence]


def test_a_controlled_shutdown_moves_leaders_and_ends_when_other_brokers_have_caught_up() -> None:
    cluster = three_brokers()

    entered = cluster.heartbeat(1, shut_down=True)

    assert not entered.is_fenced
    assert not entered.should_shut_down
    assert isinstance(cluster.messages[0], BrokerRegistrationChangeRecord)
    assert cluster.written[0].version == 1
    assert cluster.messages[0].in_controlled_shutdown == 1
    assert shape(cluster) == [(2, (2, 3)), (2, (2, 3)), (3, (3, 2))]
    assert shape(cluster, "single") == [(-1, (1,))]
    session = cluster.heartbeats.session(1)
    assert session is not None
    assert session.controlled_shutdown_offset == cluster.image.offset

    assert not cluster.heartbeat(1, shut_down=True).should_shut_down, "brokers 2 and 3 have not read so far"
    assert cluster.messages == []
    cluster.heartbeat(2)
    assert not cluster.heartbeat(1, shut_down=True).should_shut_down
    cluster.heartbeat(3)
    done = cluster.heartbeat(1, shut_down=True)
    assert (done.is_fenced, done.should_shut_down) == (True, True)
    assert cluster.image.brokers[1].fenced


def test_a_broker_that_leads_nothing_shuts_down_at_once() -> None:
    cluster = three_brokers()
    cluster.start(4)
    assert cluster.heartbeat(4, shut_down=True).should_shut_down


def test_before_3_3_iv3_a_controlled_shutdown_writes_only_partition_change_records() -> None:
    cluster = three_brokers(V.IBP_3_3_IV2)
    cluster.heartbeat(1, shut_down=True)
    assert {type(m) for m in cluster.messages} == {PartitionChangeRecord}
    assert cluster.heartbeats.is_shutting_down(1)


def test_a_new_active_controller_gives_every_broker_a_fresh_session() -> None:
    cluster = three_brokers()
    cluster.heartbeat(1, fence=True)
    cluster.heartbeat(2, shut_down=True)
    cluster.monotonic_ms += 2 * SESSION_MS
    cluster.heartbeats.apply(SessionStarted(9, fenced=False), cluster.monotonic_ms)

    cluster.heartbeats.activate(cluster.image, cluster.monotonic_ms)

    assert cluster.heartbeats.session(9) is None, "it is not registered in the log"

    assert cluster.run(fence_stale_broker) is None
    assert cluster.heartbeats.next_expiry_ms() == cluster.monotonic_ms + SESSION_MS + 1
    assert not cluster.heartbeats.is_shutting_down(2)
    assert cluster.heartbeat(2, shut_down=True).should_shut_down, "it leads nothing any more"


def test_c25_a_timed_out_heartbeat_only_renews_the_session() -> None:
    cluster = three_brokers()
    broker = cluster.image.brokers[1]
    cluster.monotonic_ms += SESSION_MS
    request = BrokerHeartbeatRequestData(broker_id=1, broker_epoch=broker.epoch, want_fence=True)
    cluster.heartbeats.apply(renew_session(cluster.ctx(), request), cluster.monotonic_ms)
    assert cluster.heartbeats.has_valid_session(1, cluster.monotonic_ms + SESSION_MS)
    assert not cluster.heartbeats.has_valid_session(2, cluster.monotonic_ms + SESSION_MS)
    cluster.heartbeat(1, fence=True)
    assert cluster.image.brokers[1].fenced


def test_a_broker_unfenced_after_a_controlled_shutdown_leads_its_offline_partitions() -> None:
    cluster = three_brokers()
    cluster.heartbeat(1, shut_down=True)
    cluster.expire(1)
    cluster.heartbeat(1)
    assert not cluster.image.brokers[1].fenced
    assert cluster.image.brokers[1].in_controlled_shutdown
    assert shape(cluster, "single") == [(1, (1,))]

    cluster.heartbeat(1, shut_down=True)

    assert shape(cluster, "single") == [(-1, (1,))]
    assert [type(message) for message in cluster.messages] == [PartitionChangeRecord]


def test_unregistering_a_live_broker_removes_its_leaderships_isr_entries_and_session() -> None:
    cluster = three_brokers()
    epoch = cluster.image.brokers[1].epoch
    request = UnregisterBrokerRequestData(broker_id=1)

    assert cluster.run(lambda ctx: unregister_broker(ctx, request)).error_code == 0

    assert cluster.messages[-1] == UnregisterBrokerRecord(broker_id=1, broker_epoch=epoch)
    assert 1 not in cluster.image.brokers
    assert shape(cluster) == [(2, (2, 3)), (2, (2, 3)), (3, (3, 2))]
    with pytest.raises(ApiError) as caught:
        cluster.run(lambda ctx: unregister_broker(ctx, request))
    assert caught.value.code is ErrorCode.BROKER_ID_NOT_REGISTERED
    assert cluster.heartbeats.session(1) is None


def two_directories(version: MetadataVersion = V.IBP_3_9_IV0) -> Cluster:
    """Broker 1 has two directories: partition 0 of `a` is in the first, partition 1 in the second."""
    cluster = Cluster(version)
    both = [directory_of(1), directory_of(1, 1)]
    cluster.register(1, log_dirs=both)
    cluster.heartbeat(1)
    cluster.start(2)
    cluster.create("a", [1, 2], [1, 2])
    for number, directory in enumerate(both):
        cluster.apply([_placed(cluster, number, directory)])
    return cluster


def _placed(cluster: Cluster, number: int, directory: bytes) -> ApiMessageAndVersion:
    topic = cluster.image.topics_by_name["a"]
    record = PartitionChangeRecord(
        partition_id=number, topic_id=topic.id, directories=[directory, topic.partitions[number].directories[1]]
    )
    return ApiMessageAndVersion(record, 1)


def test_an_offline_log_directory_removes_its_replicas_from_the_isr() -> None:
    cluster = two_directories()

    cluster.heartbeat(1, offline=[directory_of(1), directory_of(7)])

    assert shape(cluster) == [(2, (2,)), (1, (1, 2))]
    assert [type(m) for m in cluster.messages] == [PartitionChangeRecord, BrokerRegistrationChangeRecord]
    assert cluster.written[-1].version == 2
    assert cluster.image.brokers[1].directories == (directory_of(1, 1),)
    assert not cluster.image.brokers[1].fenced

    cluster.heartbeat(1, offline=[directory_of(1), directory_of(7)])
    assert cluster.messages == [], "what is known to be lost is not lost again"


def test_a_heartbeat_that_fences_a_broker_and_fails_a_directory_bumps_the_partition_epoch_twice() -> None:
    cluster = two_directories()
    before = cluster.partition("a").partition_epoch
    cluster.heartbeat(1, fence=True, offline=[directory_of(1)])
    assert shape(cluster) == [(2, (2,)), (2, (2,))]
    assert cluster.partition("a").partition_epoch == before + 2, "as Kafka's controller writes it"
    assert cluster.image.brokers[1].directories == (directory_of(1, 1),)


def test_an_offline_log_directory_writes_no_record_before_metadata_version_3_7_iv2() -> None:
    cluster = Cluster(V.IBP_3_7_IV1)
    cluster.start(1)
    cluster.heartbeat(1, offline=[directory_of(1)])
    assert cluster.messages == []


@pytest.mark.parametrize("change", ["expiry", "fence", "shut down"])
def test_time_sliced_fencing_gives_the_same_result_as_a_single_step(
    monkeypatch: pytest.MonkeyPatch, change: str
) -> None:

    def changed(at_once: int) -> Cluster:
        monkeypatch.setattr(fencing, "PARTITIONS_AT_ONCE", at_once)
        cluster = three_brokers()
        cluster.create("many", *[[1, 2, 3], [2, 1, 3]] * 5)
        cluster.create("alone", *[[1]] * 5)
        if change == "expiry":
            cluster.monotonic_ms += SESSION_MS + 1
            assert cluster.run(fence_stale_broker) == 1
        else:
            assert cluster.heartbeat(1, fence=change == "fence", shut_down=True).should_shut_down is (change == "fence")
        return cluster

    together, apart = changed(100), changed(4)
    assert [len(part) for part in together.parts] == [20]
    assert sum(len(part) for part in apart.parts) == 20
    assert max(len(part) for part in apart.parts) <= 5
    for name in ("a", "single", "many", "alone"):
        assert shape(together, name) == shape(apart, name)
    assert together.image.brokers[1] == apart.image.brokers[1]


def test_unfencing_elects_leaders_for_many_partitions_in_time_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fencing, "PARTITIONS_AT_ONCE", 4)
    cluster = three_brokers()
    cluster.create("many", *[[1], [2]] * 9)
    cluster.expire(1, 2)
    assert not cluster.heartbeat(1).is_fenced
    assert len(cluster.parts) == 5
    assert shape(cluster, "many") == [(1, (1,)), (-1, (2,))] * 9


def test_is_renewal_is_false_if_the_broker_has_uncommitted_changes_or_requests_a_state_change() -> None:
    cluster = three_brokers()

    def is_renewal(*, want_fence: bool = False, want_shut_down: bool = False) -> bool:
        request = BrokerHeartbeatRequestData(2, epoch, cluster.image.offset, want_fence, want_shut_down)
        return fencing.is_renewal(cluster.ctx(), request)

    epoch = cluster.image.brokers[2].epoch
    assert not is_renewal(), "what the broker was before may come back"
    cluster.image.take_delta()
    assert is_renewal()
    assert not is_renewal(want_fence=True)
    cluster.heartbeat(2, shut_down=True)
    cluster.image.take_delta()
    assert not is_renewal(want_shut_down=True), "which partitions it leads can still change"
    cluster.run(lambda ctx: unregister_broker(ctx, UnregisterBrokerRequestData(2)))
    assert not is_renewal()
    cluster.image.take_delta()
    with pytest.raises(ApiError, match="STALE_BROKER_EPOCH"):
        is_renewal()


@pytest.fixture
def fenced_leader(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """A cluster as after a migration: fenced broker 1 leads more partitions than one time slice can change."""
    monkeypatch.setattr(fencing, "PARTITIONS_AT_ONCE", 4)
    cluster = Cluster()
    cluster.start(1, 2)
    cluster.create("many", *[[1, 2]] * 10)
    cluster.apply([ApiMessageAndVersion(FenceBrokerRecord(1, cluster.image.brokers[1].epoch), 0)])
    return cluster


def test_a_fenced_broker_that_sends_heartbeats_keeps_its_migrated_leaderships(fenced_leader: Cluster) -> None:
    assert fenced_leader.heartbeat(1, fence=True).is_fenced
    assert not fenced_leader.heartbeat(1).is_fenced
    assert shape(fenced_leader, "many") == [(1, (1, 2))] * 10


def test_a_fenced_leader_without_heartbeats_loses_its_partitions_in_time_slices(fenced_leader: Cluster) -> None:
    fenced_leader.monotonic_ms += SESSION_MS + 1
    assert fenced_leader.run(fencing.replace_silent_leaders)
    assert [len(part) for part in fenced_leader.parts] == [4, 4, 2]
    assert shape(fenced_leader, "many") == [(2, (2,))] * 10


def test_a_fenced_leader_without_heartbeats_is_not_replaced_in_pre_migration(fenced_leader: Cluster) -> None:
    fenced_leader.apply([ApiMessageAndVersion(ZkMigrationStateRecord(ZkMigrationState.PRE_MIGRATION.value), 0)])
    fenced_leader.monotonic_ms += SESSION_MS + 1
    assert (fenced_leader.run(fencing.replace_silent_leaders), fenced_leader.written) == (False, [])


def test_a_broker_fenced_between_time_slices_gets_no_more_leaderships(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fencing, "PARTITIONS_AT_ONCE", 4)
    cluster = three_brokers()
    cluster.create("many", *[[1]] * 10)
    cluster.expire(1)
    request = BrokerHeartbeatRequestData(1, cluster.image.brokers[1].epoch, cluster.image.offset)
    first = fencing.process_broker_heartbeat(cluster.ctx(), request)
    cluster.apply(first.records)
    cluster.heartbeat(1, fence=True)
    cluster.run(first.rest)
    assert shape(cluster, "many") == [(-1, (1,))] * 10


def test_a_fenced_follower_leaves_many_isrs_in_time_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fencing, "PARTITIONS_AT_ONCE", 4)
    cluster = Cluster()
    cluster.start(1, 2)
    cluster.create("offline", *[[1]] * 5)
    cluster.create("many", *[[2, 1]] * 6)
    offline = cluster.image.topics_by_name["offline"].id
    cluster.apply([ApiMessageAndVersion(PartitionChangeRecord(number, offline, leader=-1), 0) for number in range(5)])
    assert cluster.heartbeat(1, fence=True).is_fenced
    assert [len(part) for part in cluster.parts] == [4, 3]
    assert (shape(cluster, "many"), shape(cluster, "offline")) == ([(2, (2,))] * 6, [(-1, (1,))] * 5)


@pytest.mark.parametrize("at_once", [4, 100])
def test_fencing_terminates_even_if_corrupt_isrs_list_the_broker_twice(
    monkeypatch: pytest.MonkeyPatch, at_once: int
) -> None:
    monkeypatch.setattr(fencing, "PARTITIONS_AT_ONCE", at_once)
    cluster = Cluster()
    cluster.start(1, 2)
    damaged = cluster.create("damaged", *[[1]] * 5).topic_id
    cluster.create("a", [1, 2])
    changes = [PartitionChangeRecord(number, damaged, isr=[1, 1], leader=-1) for number in range(5)]
    cluster.apply([ApiMessageAndVersion(change, 0) for change in changes])
    assert cluster.heartbeat(1, fence=True).is_fenced
    assert (len(cluster.parts), shape(cluster)) == (1, [(2, (2,))])


def test_end_session_fences_a_broker_even_if_moving_its_leaderships_takes_several_time_slices(monkeypatch):
    monkeypatch.setattr(fencing, "PARTITIONS_AT_ONCE", 4)
    cluster = three_brokers()
    cluster.create("many", *[[1, 2]] * 10)
    cluster.run(lambda ctx: fencing.end_session(ctx, 1))
    assert cluster.image.brokers[1].fenced
    assert shape(cluster, "many") == [(2, (2,))] * 10
