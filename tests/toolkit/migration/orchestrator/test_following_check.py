"""The rollback's check for stale brokers queries few topics, but finds the same as querying all of them."""

from collections import Counter
from random import Random

import pytest
from msgspec.structs import replace

from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.image.model import ZkMigrationState
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.migration.orchestrator import following_check
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState
from pykraft.toolkit.migration.orchestrator.following_check import FollowingCheck, LagLimits
from pykraft.toolkit.migration.orchestrator.observation import following
from pykraft.toolkit.migration.orchestrator.observation.broker_views import BrokerView, PartitionView
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.status import StatusFacts, ZooKeeperFacts
from pykraft.zookeeper.znodes import Controller
from tests.toolkit.migration.images import broker, image_of

BROKERS = range(10, 20)
TOPICS = 60


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(following, "SAMPLED_TOPICS_MAX", 3)
    monkeypatch.setattr(following_check, "SYMPTOMS_MAX", 4)


class Site:
    """A model cluster in dual write, for testing `FollowingCheck` with brokers that miss partition changes."""

    def __init__(self, seed=0):
        self.rng, self.asked = Random(seed), Counter()
        image = image_of(ZkMigrationState.PRE_MIGRATION, *(broker(each, zk=True) for each in BROKERS))
        holder = Controller(broker_id=1, kraft_controller_epoch=1)
        zookeeper = ZooKeeperFacts(brokers=dict.fromkeys(BROKERS, ""), controller=holder)
        self.status = StatusFacts(
            image=image, leader_id=1, voters={}, zookeeper=zookeeper, leader_epoch=1, observers=frozenset(BROKERS)
        )
        self.known = {each: {} for each in BROKERS}
        self.check = FollowingCheck(lambda _: self, LagLimits(in_flight_s=0, cut_off_s=10))
        for number in range(TOPICS):
            id_, replicas = bytes([1, number] * 8), self.rng.sample(BROKERS, 2)
            self.append(TopicRecord(f"t{number}", id_))
            self.append(PartitionRecord(0, id_, replicas, replicas, leader=replicas[0], leader_epoch=0))
            self.send(f"t{number}", ())
        self.append(ZkMigrationStateRecord(ZkMigrationState.MIGRATION))

    def append(self, record):
        image = self.status.image
        image.apply(record, image.offset + 1, 1)
        self.status.history.add(record, image.offset)

    def send(self, name, missed_by):
        state = self.partition(name)
        for each in set(BROKERS) - set(missed_by):
            self.known[each][name, 0] = PartitionView(state.leader_epoch, frozenset(state.isr), state.leader == each)

    def partition(self, name):
        return self.status.image.topics_by_name[name].partitions[0]

    def change(self, name, missed_by=(), **fields):
        self.append(PartitionChangeRecord(0, self.status.image.topics_by_name[name].id, **fields))
        self.send(name, missed_by)

    def move(self, name, missed_by=()):
        replicas = self.rng.sample(sorted(set(BROKERS) - {*self.partition(name).replicas}), 2)
        self.change(name, missed_by, replicas=replicas, isr=replicas, leader=replicas[0])

    def hide_history(self):
        history, offset = self.status.history, self.status.image.offset
        history.copy_offset = offset
        history.changes = dict.fromkeys(history.changes, offset)
        history.leader_changes = dict(history.changes)

    async def view(self, broker_id, topics):
        self.asked[broker_id] += len(topics)
        return BrokerView(True, True, {key: known for key, known in self.known[broker_id].items() if key[0] in topics})

    async def end_offsets(self, broker_id, leader_epochs):
        return {
            key: 7 for key in leader_epochs if self.known[broker_id][key].is_leader and self.is_wrong(broker_id, key)
        }

    def is_wrong(self, broker_id, key):
        return following.is_outdated(broker_id, self.known[broker_id][key], self.partition(key[0]))

    async def poll(self):
        self.asked.clear()
        nodes = [NodeState(each, Kind.BROKER, Mode.MIGRATION) for each in BROKERS]
        state = ClusterState(nodes=nodes, status=self.status, zookeeper=self.status.zookeeper)
        return (await self.check.added_to(state, None, [], KafkaConfig.of({}), forward=False)).following


@pytest.mark.parametrize("seed", range(20))
async def test_brokers_with_stale_metadata_and_deposed_partition_leaders_are_detected(seed, autojump_clock):
    site = Site(seed)
    rng = site.rng
    for _ in range(4):
        for name in rng.sample(sorted(site.status.image.topics_by_name), 8):
            missed_by = rng.choice([(), (), (), (), [rng.choice(BROKERS)], [site.partition(name).leader]])
            if rng.random() < 0.5:
                site.move(name, missed_by)
            else:
                site.change(name, missed_by, isr=[site.partition(name).leader])
        if rng.random() < 0.3:
            site.hide_history()
        wrong = {(each, key) for each in BROKERS for key in site.known[each] if site.is_wrong(each, key)}
        deposed = {
            f"{name}-0"
            for each, (name, _) in wrong
            if site.known[each][name, 0].is_leader and site.partition(name).leader != each
        }
        found = await site.poll()
        assert (found.lags.keys(), found.at_risk.keys()) == ({each for each, _ in wrong}, deposed)
        for _, (name, _) in wrong if rng.random() < 0.5 else ():
            site.send(name, ())


@pytest.mark.parametrize("has_snapshot", [False, True])
async def test_a_partition_is_reported_at_risk_if_its_former_leader_missed_the_reassignment(
    has_snapshot, autojump_clock
):
    site = Site()
    former = site.partition("t0").leader
    site.move("t0", missed_by=[former])
    for number in range(1, 10):
        site.move(f"t{number}")
    if has_snapshot:
        site.hide_history()
    assert (await site.poll()).at_risk == {"t0-0": former}


async def test_a_restarted_broker_that_never_received_full_metadata_is_detected(autojump_clock):
    site = Site()
    await site.poll()
    site.append(replace(broker(10, zk=True), broker_epoch=site.status.image.offset + 1))
    for name in following.hosted_topics(site.status.image)[10]:
        site.change(name, leader=site.partition(name).leader)
    unchanged = next(key for key in site.known[10] if 10 not in site.partition(key[0]).replicas)
    known = site.known[10].pop(unchanged)
    assert f"{unchanged[0]}-0" in (await site.poll()).lags[10].symptom.text
    site.known[10][unchanged] = known
    assert not (await site.poll()).lags
    await site.poll()
    assert site.asked[10] < TOPICS


async def test_brokers_are_queried_for_all_topics_once_if_a_snapshot_has_replaced_the_change_history():
    site = Site()
    await site.poll()
    assert site.asked.total() < 0.4 * TOPICS * len(BROKERS)
    site = Site()
    site.hide_history()
    await site.poll()
    assert min(site.asked.values()) >= TOPICS
    await site.poll()
    assert site.asked.total() < 0.4 * TOPICS * len(BROKERS)


async def test_a_persistently_stale_partition_is_detected_among_many_briefly_stale_partitions(autojump_clock):
    site, names = Site(), [f"t{number}" for number in range(TOPICS)]
    site.move("t59", missed_by=[10])
    for _ in range(3):
        for name in names[:-1]:
            site.send(name, ())
            site.move(name, missed_by=[10])
        found = await site.poll()
        autojump_clock.jump(6)
    assert (found.cut_off, "t59-0" in found.lags[10].symptom.text) == ({10}, True)
