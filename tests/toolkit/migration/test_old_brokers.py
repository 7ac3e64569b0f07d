"""Tests the blocker for brokers before Kafka 3.7, whose logs keep a SCRAM deletion that the controller has trimmed."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from pykraft.client.quorum import NodeRequestError
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import ZkMigrationState
from pykraft.protocol.api import release_apis
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.migration.findings import Acceptances, blockers
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.progress import broker_releases
from pykraft.toolkit.migration.progress.status import StatusFacts
from pykraft.toolkit.migration.progress.status_facts import with_hazards
from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On
from pykraft.zookeeper.znodes import encode_config
from tests.toolkit.migration.histories import History

ID = "not-compared:replayed-log:users:SCRAM-SHA-256:bob@example"


class TrimmedCluster(History):
    """A cluster whose brokers have restarted since the controller trimmed the deletion of the user bob@example."""

    def __init__(self):
        super().__init__()
        self.releases = {"broker-1:9092": "3.9.1", "broker-2:9092": "3.6.2"}
        self.add(FeatureLevelRecord(FEATURE_NAME, MetadataVersion.IBP_3_6_IV2))
        self.add(ZkMigrationStateRecord(ZkMigrationState.MIGRATION))
        self.add_user("alice")
        self.delta.snapshot_offset, self.delta.lacks_records = self.image.offset, True
        self.register(1)
        self.register(2)
        self.zookeeper = FakeZooKeeper()
        self.zookeeper.create("/migration")
        for user in "alice", "bob%40example":  # Kafka's controller has erased alice's credential only from her znode.
            self.zookeeper.create(f"/config/users/{user}", encode_config({}))
        self._log = LeadersLog(["controller:9093"])
        self._log.delta, self._log.read_deletions = self.delta, self._read

    async def _read(self):
        return self.image

    def register(self, id_, *, is_zk=True):
        listeners, epoch = [BrokerEndpoint("PLAINTEXT", f"broker-{id_}", 9092, 0)], self.image.offset + 1
        self.add(RegisterBrokerRecord(id_, is_migrating_zk_broker=is_zk, broker_epoch=epoch, end_points=listeners))

    @asynccontextmanager
    async def connected(self, address, _timeout_s):
        if address not in self.releases:
            raise NodeRequestError("the broker is down")
        yield SimpleNamespace(version=lambda key: release_apis(self.releases[address])[key].max_version)

    async def blocking_ids(self, *accepted):
        facts = StatusFacts(image=self.image, leader_id=3000, voters={})
        facts = await with_hazards(
            facts, self._log, self.zookeeper.connect(), Acceptances(accepted), with_deletions=True
        )
        return [each.id for each in blockers(facts.hazards)]


@pytest.fixture
def cluster(monkeypatch):
    cluster = TrimmedCluster()
    monkeypatch.setattr(broker_releases, "connected", cluster.connected)
    return cluster


HARMLESS = {
    "no records are gone": lambda c: setattr(c.delta, "lacks_records", False),
    "the old broker is in KRaft mode": lambda c: c.register(2, is_zk=False),
    "metadata.version is 3.7": lambda c: c.add(FeatureLevelRecord(FEATURE_NAME, MetadataVersion.IBP_3_7_IV4)),
    "the user has a password again": lambda c: c.add_user("bob@example"),
    "the brokers are newer": lambda c: c.releases.update({"broker-2:9092": "3.7.2"}),
}


@pytest.mark.parametrize("change", HARMLESS)
async def test_a_restarted_old_broker_blocks_only_while_every_condition_holds(cluster, change):
    assert await cluster.blocking_ids() == [ID]
    HARMLESS[change](cluster)
    assert await cluster.blocking_ids() == []


async def test_a_silent_broker_counts_as_old_unless_it_has_responded_as_a_newer_one(cluster):
    del cluster.releases["broker-2:9092"]
    assert await cluster.blocking_ids() == [ID]
    cluster.releases["broker-2:9092"] = "3.9.1"
    assert await cluster.blocking_ids() == []
    cluster.releases.clear()
    assert await cluster.blocking_ids() == []


async def test_an_accepted_id_does_not_cover_another_user(cluster):
    assert await cluster.blocking_ids(ID) == []
    cluster.zookeeper.create("/config/users/carol", encode_config({}))
    assert await cluster.blocking_ids(ID) == [f"{ID},carol"]
    assert await cluster.blocking_ids("not-compared:replayed-log") == []


async def test_users_that_cannot_be_listed_block_with_an_id_of_their_own(cluster):
    cluster.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.READ, "/config/users"))
    assert await cluster.blocking_ids() == ["not-compared:replayed-log:users:unreadable"]
