"""Tests how `like_kafka` changes the ZooKeeper writes, the broker requests and their order.

The package `tests.core.migration.stories` compares both modes with real Kafka.
"""

import pytest
from msgspec.structs import replace

from pykraft.client.zk_reader import read_contents
from pykraft.core.controller.migration_differences import Difference, DifferencePolicy, ReproducedError
from pykraft.core.image.model import DIRECTORY_MIGRATING
from pykraft.core.migration import effects, events, write_queue
from pykraft.core.migration.operations import count_by_type, repair
from pykraft.core.migration.propagator import Propagator, RequestType
from pykraft.core.migration.states import EMPTY, MigrationDriverState
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.zookeeper import paths
from pykraft.zookeeper.port import Create, Delete, SetData
from tests.core.migration.driver_harness import DriverHarness, only
from tests.core.migration.migrating_controller import make
from tests.core.migration.zk_sides import (
    BROKER,
    CLIENT_METRICS,
    EPOCH,
    TOPIC,
    acl,
    config,
    partition,
    quota,
    scram,
    topic,
    topic_id,
)

KAFKA = DifferencePolicy(like_kafka=True)
TOKEN = DelegationTokenRecord(owner="User:u", requester="User:u", token_id="x")
DIRECTORIES = [topic_id(8), topic_id(9)]
DELETE = RemoveTopicRecord(topic_id=topic_id(1))
FRESH = {"partition_epoch": 0}


def change(**fields):
    return PartitionChangeRecord(topic_id=topic_id(1), partition_id=0, **fields)


def counted(plan):
    """Call `plan` and return its number of ZooKeeper writes by type, or "fails" if it raises ReproducedError."""
    try:
        return dict(count_by_type(plan()))
    except ReproducedError:
        return "fails"


@pytest.mark.parametrize(
    ("written", "unwritten", "own", "kafkas", "avoided"),
    [
        (topic(1, "t", **FRESH), [], {}, {}, []),
        (topic(1, "t", directories=DIRECTORIES), [], {}, {"UpdateTopic": 1, "UpdatePartition": 1}, []),
        (topic(1, "t"), [partition(1, 0, partition_epoch=3)], {}, {"UpdatePartition": 1}, []),
        (topic(1, "t"), [partition(1, 1, **FRESH)], {"UpdateTopic": 1, "UpdatePartition": 1}, {"UpdateTopic": 1}, []),
        *(
            (
                topic(1, "t"),
                [partition(1, 1, **FRESH | each)],
                {"UpdateTopic": 1, "UpdatePartition": 1},
                "fails",
                ["MISSING_PARTITION"],
            )
            for each in ({"partition_epoch": 1}, {"isr": [0]}, {"isr": [1, 0]}, {"directories": DIRECTORIES})
        ),
        (
            topic(1, "t"),
            [DELETE, *topic(2, "t")],
            {"DeleteTopic": 1, "CreateTopic": 1},
            {"DeleteTopic": 1},
            ["TOPIC_LOST_IN_SYNC"],
        ),
        (topic(1, "t"), [DELETE], {"DeleteTopic": 1}, {"DeleteTopic": 1}, []),
        ([config(CLIENT_METRICS, "m", "k", "v")], [], {}, "fails", ["CLIENT_METRICS"]),
        ([acl(1, "a/b")], [], {}, "fails", ["ACL_WITH_SLASH"]),
        ([acl(1, "a"), config(BROKER, "0", "k", "v")], [], {}, {}, []),
        ([scram("u"), TOKEN], [], {}, {"UpdateClientQuota": 1, "UpdateDelegationToken": 1}, []),
        ([ProducerIdsRecord(next_producer_id=5000)], [], {}, {"UpdateProducerId": 1}, []),
    ],
)
async def test_reconciling_yields_the_expected_zookeeper_operations_in_default_and_like_kafka_mode(
    sides, written, unwritten, own, kafkas, avoided
):
    await sides.follow(*written)
    sides.apply(*unwritten)
    contents, reported = await read_contents(sides.port, PlainPasswords(), strict=False), []
    for like_kafka, expected in (False, own), (True, kafkas):
        planner = ZkPlanner(EPOCH, differences=DifferencePolicy(like_kafka, lambda kind, _: reported.append(kind.name)))
        assert counted(lambda: planner.reconcile(sides.image, contents)) == expected  # noqa: B023 - called at once
    assert reported == avoided


async def test_in_like_kafka_mode_a_reconcile_keeps_empty_config_znodes(sides):
    make(
        sides.server,
        dict.fromkeys([paths.topic_config("gone"), "/config/brokers/0", "/config/users/u"], '{"config":{}}'),
    )
    contents = await read_contents(sides.port, PlainPasswords(), strict=False)
    assert ZkPlanner(EPOCH, differences=KAFKA).reconcile(sides.image, contents) == []
    assert await sides.reconcile() == {"DeleteTopicConfig": 1, "DeleteBrokerConfig": 1}


def written_paths(sides, planner, delta):
    """Return the last path component of each write planned for `delta`, cut at `_` to drop sequence numbers."""
    return [op.path.rpartition("/")[2].split("_")[0] for each in planner.delta(sides.image, delta) for op in each.ops]


@pytest.mark.parametrize(
    ("before", "records", "own", "kafkas"),
    [
        (topic(1, "t"), [change(isr=[0]), change(isr=[0, 1])], ["state"] * 2, ["state"]),
        (topic(1, "t"), [change(directories=DIRECTORIES)], ["state"], ["t", "state"]),
        (topic(1, "t", directories=DIRECTORIES), [change(directories=DIRECTORIES[::-1])], ["state"], ["t", "state"]),
        (topic(1, "t", directories=DIRECTORIES[::-1]), [change(directories=DIRECTORIES)], ["state"], ["t", "state"]),
        (topic(1, "t", directories=DIRECTORIES), [change(isr=[0])], ["state"], ["state"]),
        (topic(1, "t"), [partition(1, 1, partition_epoch=1)], ["t", "1", "state", "state"], ["t", "1", "state"]),
        ([config(BROKER, "0", "k", "v")], [config(BROKER, "0", "k", "v")], [], ["0", "config"]),
        ([scram("u")], [scram("u")], [], ["u", "config"]),
        ([quota("k", 1, {"user": "u"})], [quota("k", 1, {"user": "u"})], [], ["u", "config"]),
        ([quota("k", 1, {"user": "u"})], [quota("k", 0, {"user": "u"}, remove=True)], ["u", "config"], ["u", "config"]),
        ([quota("k", 1, {"ip": "1"})], [quota("k", 0, {"ip": "1"}, remove=True)], ["1", "config"], []),
        ([scram("u")], [quota("k", 1, {"ip": "::1"})], ["::1", "config"], ["%3A%3A1", "config"]),
        ([scram("u")], [quota("k", 1, {"user": "a b"})], ["a%20b", "config"], ["a%20b", "config"]),
        ([TOKEN], [TOKEN], [], ["x"]),
        ([TOKEN], [replace(TOKEN, expiration_timestamp=5)], ["x", "token"], ["x"]),
        (
            topic(1, "t"),
            [config(TOPIC, "gone", "k", "v"), config(TOPIC, "t", "k", "v")],
            ["t", "config"],
            ["t", "config"],
        ),
    ],
)
def test_a_delta_is_written_to_the_expected_znodes_in_default_and_like_kafka_mode(sides, before, records, own, kafkas):
    sides.apply(*before), sides.image.take_delta(), sides.apply(*records)
    delta = sides.image.take_delta()
    assert [
        written_paths(sides, ZkPlanner(EPOCH, differences=each), delta) for each in (DifferencePolicy(), KAFKA)
    ] == [
        own,
        kafkas,
    ]


@pytest.mark.parametrize("op", [Create("/kafka-acl/Topic/t", b""), SetData(paths.topic("t"), b"", -1)])
def test_in_like_kafka_mode_missing_acl_parent_and_topic_znodes_are_not_created(op):
    existing = {"/brokers", "/brokers/topics", "/kafka-acl"}
    assert repair([op], existing)[-1] == Create(op.path, b"")
    with pytest.raises(ReproducedError, match="no-acl-paths" if isinstance(op, Create) else "lost-write"):
        repair([op], existing, KAFKA)


@pytest.mark.parametrize("parent", ["users", "brokers", "topics"])
def test_a_new_secret_znode_is_world_readable_only_in_like_kafka_mode_with_set_acl(parent):
    ops = [SetData(f"/config/{parent}/0", b"", -1)]
    created = [repair(ops, (), KAFKA, set_acl=True), repair(ops, (), KAFKA), repair(ops, (), set_acl=True)]
    assert [each[-1].acls is not None for each in created] == [parent != "topics", False, False]


def test_in_like_kafka_mode_deleting_a_missing_config_sends_no_change_notification():
    note, existing = Create(paths.CONFIG_CHANGE_PREFIX, b"", sequential=True), {"/config", "/config/changes", "/there"}
    ops = [Delete("/there", -1), note, Create("/new"), Delete("/gone", -1), note, Delete("/gone", -1), Create("/z")]
    assert repair(ops, existing, KAFKA) == [*ops[:3], ops[-1]]
    assert repair(ops, existing) == [*ops[:3], note, ops[-1]]


def test_like_kafka_mode_does_not_reproduce_kafkas_race_on_merged_changes():
    assert (KAFKA.as_kafka(Difference.MERGED_CHANGES), KAFKA.as_kafka(Difference.REWRITES)) == (False, True)


def register(broker_id, fenced=False):
    return RegisterBrokerRecord(broker_id=broker_id, is_migrating_zk_broker=True, fenced=fenced)


def summary(requests):
    """Summarize each request as (initials, partition indexes), where "UF" means an UpdateMetadata of type FULL."""
    return [
        (
            type(each).__name__[0] + (RequestType(each.type).name[0] if hasattr(each, "type") else ""),
            [state.partition_index for one in each.topic_states for state in one.partition_states],
        )
        for each in requests
    ]


@pytest.fixture
def requests_of(sides):
    """Return a function that applies records and returns the resulting broker requests in `like_kafka` mode.

    Partition 0 is on brokers 0 and 1, partition 1 on broker 0, and partition 2 on broker 1.
    """

    def build(*records):
        sides.apply(*records)
        return Propagator(3000, "PLAINTEXT", KAFKA).delta(sides.image, sides.image.take_delta(), range(3), 6)

    alone = [partition(1, each + 1, replicas=[each], isr=[each], leader=each) for each in range(2)]
    build(*map(register, range(3)), register(3, fenced=True), *topic(1, "t"), *alone)
    return build


@pytest.mark.usefixtures("requests_of")
def test_in_like_kafka_mode_a_full_update_lists_fenced_brokers_and_omits_an_empty_leader_and_isr(sides):
    requests, everything = Propagator(3000, "PLAINTEXT", KAFKA).full(sides.image, [0, 2], 6), [0, 1, 2]
    assert summary(requests[0]) == [("UU", everything), ("LF", [0, 1]), ("UF", everything)]
    assert summary(requests[2]) == [("UU", everything), ("UF", everything)]
    assert ([each.id for each in requests[0][0].live_brokers], [each.type for each in requests[0]]) == (
        [0, 1, 2, 3],
        [0, 2, 2],
    )


@pytest.mark.parametrize("changes", [[], [change(isr=[0])]])
def test_in_like_kafka_mode_a_reregistered_broker_gets_an_incremental_leader_and_isr(requests_of, changes):
    requests = requests_of(register(1), *changes)
    assert summary(requests[1]) == [("UU", [0, 1, 2]), ("LI", [0, 2]), ("UI", [0, 2])]
    assert summary(requests[2]) == [("UU", [0, 1, 2]), ("UI", [0, 2])]
    assert (requests[2][1].type, summary(requests_of(register(3, fenced=True))[0])) == (1, [("UU", [])])


def test_in_like_kafka_mode_stop_replica_is_sent_last_unless_the_topic_is_recreated(requests_of):
    metadata, _ = requests = requests_of(DELETE)[0]
    assert (summary(requests), metadata.topic_states[0].topic_id) == ([("UI", [0, 1, 2]), ("S", [0, 1])], bytes(16))
    state = metadata.topic_states[0].partition_states[0]
    assert (state.leader, state.leader_epoch, state.zk_version, state.controller_epoch) == (-2, 0, 0, 6)
    assert state.offline_replicas == [0, 1]
    requests_of(*topic(1, "t"))
    assert [kind for kind, _ in summary(requests_of(DELETE, *topic(2, "t"))[0])] == ["S", "LI", "UI"]


@pytest.fixture
def harness():
    made = DriverHarness()
    made.driver._differences = KAFKA
    made.reach(MigrationDriverState.DUAL_WRITE)
    return made


def test_in_like_kafka_mode_each_change_is_written_to_zookeeper_separately_before_brokers_get_it(harness):
    first, second = harness.create_topic("a"), harness.create_topic("b")
    assert [list(map(type, each)) for each in (first, second)] == [
        [effects.HoldDeltaRpcs, effects.WriteZk],
        [effects.HoldDeltaRpcs],
    ]
    assert (only(effects.WriteZk, first).state.kraft_metadata_offset, harness.facts()["lag"]) == (
        harness.image.offset - 2,
        4,
    )
    found = harness.done()
    assert not only(effects.ReleaseRpcs, found).is_lost
    assert [each.subject for each in only(effects.WriteZk, found).operations] == ["b"]
    assert not only(effects.ReleaseRpcs, harness.done()).is_lost
    assert not harness.driver.is_writing


@pytest.mark.parametrize("failure", ["AUTH", "REFUSED", "REPRODUCED", "CONNECTION", "ZNODE"])
def test_in_like_kafka_mode_a_rejected_write_is_dropped_and_an_unanswered_one_is_retried(harness, failure):
    harness.create_topic("a"), harness.create_topic("b")
    harness.failed(events.ZkFailure[failure], "why")
    is_lost = failure not in ("CONNECTION", "ZNODE")
    assert [each.subject for each in only(effects.WriteZk, harness.wait()).operations] == ([] if is_lost else ["a"])
    assert [only(effects.ReleaseRpcs, harness.done()).is_lost for _ in "ab"] == [is_lost, False]


def test_an_overflowing_zookeeper_write_queue_is_replaced_by_a_reconcile(harness, monkeypatch):
    monkeypatch.setattr(write_queue, "QUEUED_WRITES_MAX", 2)
    kinds = [type(harness.create_topic(name)[0]) for name in "abc"]
    assert kinds == [effects.HoldDeltaRpcs, effects.HoldDeltaRpcs, effects.SendFullRpcs]
    assert list(map(type, harness.done())) == [effects.ReportWrites, effects.Reconcile]


@pytest.mark.parametrize("like_kafka", [False, True])
def test_a_kafka_problem_is_reported_as_avoided_only_outside_like_kafka_mode(like_kafka):
    reported = []
    differences = DifferencePolicy(like_kafka, lambda *each: reported.append(each))
    differences.as_kafka(Difference.REWRITES), differences.as_kafka(Difference.LOST_WRITE, "t")
    assert reported == [(Difference.LOST_WRITE, "t")] * (not like_kafka)


def test_in_like_kafka_mode_skipping_the_deletion_of_a_missing_znode_keeps_the_preceding_writes():
    note, existing = Create(paths.CONFIG_CHANGE_PREFIX, b"", sequential=True), {"/config", "/config/changes"}
    assert repair([Create("/new"), note, Delete("/gone", -1)], existing, KAFKA) == [Create("/new"), note]


def test_in_like_kafka_mode_unchanged_directories_do_not_rewrite_the_topic_znode(sides):
    sides.apply(*topic(1, "t", directories=DIRECTORIES))
    sides.image.take_delta()
    sides.apply(change(directories=DIRECTORIES))
    planner = ZkPlanner(EPOCH, differences=KAFKA)
    assert counted(lambda: planner.delta(sides.image, sides.image.take_delta())) == {"UpdatePartition": 1}


@pytest.mark.parametrize(("epoch", "counts"), [(299, {"UpdatePartition": 1}), (300, {}), (301, {"UpdatePartition": 1})])
async def test_in_like_kafka_mode_a_state_znode_is_rewritten_if_its_version_is_not_the_partition_epoch(
    sides, epoch, counts
):
    await sides.follow(*topic(1, "t"))
    contents = await read_contents(sides.port, PlainPasswords(), strict=False)
    contents.topics["t"].partition_epochs[0] = int("300")
    sides.apply(partition(1, 0, partition_epoch=epoch))
    planner = ZkPlanner(EPOCH, with_versions=False, differences=KAFKA)
    assert counted(lambda: planner.reconcile(sides.image, contents)) == counts


@pytest.mark.usefixtures("requests_of")
def test_by_default_update_metadata_has_zero_epochs_for_a_deleted_partition(sides):
    sides.apply(DELETE)
    requests = Propagator(3000, "PLAINTEXT").delta(sides.image, sides.image.take_delta(), [0], 6)[0]
    [metadata] = [each for each in requests if hasattr(each, "live_brokers")]
    assert {
        (each.leader, each.leader_epoch, each.zk_version) for each in metadata.topic_states[0].partition_states
    } == {(-2, 0, 0)}


def test_the_write_queue_drops_a_rejected_change_even_if_updating_the_migration_znode_also_fails():
    queue = write_queue.WriteQueue()
    queue.add(["an operation"], 9, 1)
    assert queue.on_rejected() is None
    assert queue.start(1, EMPTY) == effects.WriteZk(1, EMPTY.with_offset(9, 1), [])
    assert (queue.on_rejected(), queue.has_changes) == (effects.ReleaseRpcs(is_lost=True), False)


def test_in_like_kafka_mode_one_partitions_directory_change_rewrites_the_topic_znode(sides):
    sides.apply(*topic(1, "t", 2))
    sides.image.take_delta()
    sides.apply(change(directories=DIRECTORIES), replace(change(isr=[0]), partition_id=1))
    operations = ZkPlanner(EPOCH, differences=KAFKA).delta(sides.image, sides.image.take_delta())
    assert count_by_type(operations)["UpdateTopic"] == 1


async def test_in_like_kafka_mode_a_reconcile_rewrites_the_topic_znode_if_a_replica_has_a_directory_id(sides):
    await sides.follow(*topic(1, "t", 2), change(directories=[DIRECTORY_MIGRATING, DIRECTORIES[0]]))
    contents = await read_contents(sides.port, PlainPasswords(), strict=False)
    operations = ZkPlanner(EPOCH, differences=KAFKA).reconcile(sides.image, contents)
    assert count_by_type(operations) == {"UpdateTopic": 1, "UpdatePartition": 1}


async def test_in_like_kafka_mode_a_reconcile_fails_on_a_changed_partition_without_a_znode(sides):
    await sides.follow(*topic(1, "t"))
    sides.apply(partition(1, 1, **FRESH), partition(1, 2, partition_epoch=1))
    contents = await read_contents(sides.port, PlainPasswords(), strict=False)
    with pytest.raises(ReproducedError, match="missing-partition"):
        ZkPlanner(EPOCH, differences=KAFKA).reconcile(sides.image, contents)


def test_in_like_kafka_mode_removing_an_entitys_last_quota_drops_all_quota_writes_of_the_delta(sides):
    sides.apply(quota("k", 1, {"ip": "1"}))
    sides.image.take_delta()
    sides.apply(quota("k", 0, {"ip": "1"}, remove=True), quota("k", 1, {"user": "u"}))
    assert ZkPlanner(EPOCH, differences=KAFKA).delta(sides.image, sides.image.take_delta()) == []
