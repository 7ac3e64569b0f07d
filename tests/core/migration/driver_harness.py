"""Runs a migration driver in isolation, with a simulated ZooKeeper and log, for unit tests and scenario files.

The scenario files are `scenarios/*.txt`, and `tests/support/trace_files/runner.py` explains their format. The driver
belongs to controller 3000. Its clock starts at 1000 ms and advances only with `wait`. Optional arguments are in
brackets.

General commands:

    start [voters=3000,3001] [metadata_version=21] [zk_migration_state=MIGRATION] [empty=true]
                                start a controller, by default with a log in PRE_MIGRATION
    reach STATE                 advance a new driver to this state, without printing its effects
    poll                        poll the driver, as at startup or after reconnecting to ZooKeeper
    wait [MS]                   advance the clock, by default until the driver's timer is due
    leader ID                   make this node the quorum leader in the next epoch

Commands that set ZooKeeper's contents or complete the driver's latest job:

    zookeeper [brokers=0,1] [replicas_on=0,1] [topics_without_id=t] [scram_users=u] [tokens=t]
    migration_znode [epoch=4] [offset=9]
                                set the leader epoch and the metadata offset in /migration
    done                        deliver the job's result
    repeat                      deliver the last result again
    failed FAILURE REASON       fail the job with a member of events.ZkFailure
    refused REASON              refuse the driver's attempt to become the controller in ZooKeeper
    responded                   report a ZooKeeper response to a read outside any job

Commands that change the metadata and notify the driver, normally with a delta:

    register_brokers 0,1 [kraft=true] [listener=EXTERNAL] [security_protocol=3]
    register_controller ID [ready=false]
    create_topic NAME [configured=true]
                                create a topic with one partition on brokers 0 and 1
    change_isr NAME 0,1
    delete_topic NAME
    set_config VALUE            set a broker config
    commit_copy                 commit the end of the metadata copy from ZooKeeper
    load_image                  report that a snapshot has replaced the whole image
"""

import logging
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Final

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration import effects, events
from pykraft.core.migration.driver import MigrationDriver
from pykraft.core.migration.operations import count_by_type
from pykraft.core.migration.states import EMPTY, ZkMigrationLeadershipState
from pykraft.core.migration.states import MigrationDriverState as S
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.protocol.records.register_controller_record import RegisterControllerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.protocol.uuids import ZERO_UUID, Uuid

NODE: Final = 3000


class DriverHarness:
    """A migration driver with its image and a manual clock. Each command returns the driver's effects."""

    hidden = frozenset({"ops"})  # The planner's tests cover the individual ZooKeeper operations.

    def __init__(self) -> None:
        self.start()

    def facts(self) -> Mapping[str, object]:
        return {
            "zk_controller_epoch": self.driver.leadership.zk_controller_epoch,
            "lag": self.driver.lag(self.image),
        }

    def start(
        self,
        voters: Sequence[int] = (NODE,),
        metadata_version: int = 21,
        zk_migration_state: ZkMigrationState = ZkMigrationState.PRE_MIGRATION,
        empty: bool = False,
    ) -> None:
        self.image = MetadataImage()
        self.driver = MigrationDriver(NODE, voters, Random(7))
        self.now_ms = 1_000
        self._epoch = 4
        self._timer_ms: int | None = None
        self._job: effects.Job | None = None
        self.migration_znode()
        self.zookeeper()
        if not empty:
            self.commit(
                FeatureLevelRecord(name="metadata.version", feature_level=metadata_version),
                ZkMigrationStateRecord(zk_migration_state=zk_migration_state),
                RegisterControllerRecord(controller_id=NODE, zk_migration_ready=True),
            )

    def reach(self, state: S) -> None:
        self.poll()
        self.done()
        if state is not S.INACTIVE:
            self.leader(NODE)
            self.done()
        if state not in (S.INACTIVE, S.WAIT_FOR_CONTROLLER_QUORUM, S.WAIT_FOR_BROKERS):
            self.register_brokers([0, 1])
        for _ in S:
            if self.driver.state is not state:
                self.done()
        assert self.driver.state is state

    def poll(self) -> list[effects.Effect]:
        return self.step(events.Poll())

    def wait(self, ms: int | None = None) -> list[effects.Effect]:
        timer_ms = self._timer_ms
        if ms is None:
            assert timer_ms is not None, "there is no timer to wait for"
            self.now_ms = timer_ms
        else:
            self.now_ms += ms
        if timer_ms is None or timer_ms > self.now_ms:
            return []
        self._timer_ms = None
        return self.poll()

    def leader(self, node_id: int) -> list[effects.Effect]:
        self._epoch += 1
        return self.step(events.LeaderChanged(node_id, self._epoch))

    # ZooKeeper, and the job that was started last

    def zookeeper(
        self,
        brokers: Sequence[int] = (0, 1),
        replicas_on: Sequence[int] = (0, 1),
        topics_without_id: Sequence[str] = (),
        scram_users: Sequence[str] = (),
        tokens: Sequence[str] = (),
    ) -> None:
        self._brokers = {id_: f"host{id_}:9092" for id_ in brokers}
        self._assigned = (dict.fromkeys(replicas_on, "t-0"), topics_without_id, scram_users, tokens)

    def migration_znode(self, epoch: int = -1, offset: int = -1) -> None:
        leader_id = -1 if epoch < 0 else NODE
        offset_epoch = -1 if offset < 0 else epoch
        self._migration = (
            EMPTY.with_leader(leader_id, epoch).with_offset(offset, offset_epoch).with_migration_version(0)
        )

    def done(self) -> list[effects.Effect]:
        committed = self.commit_copy() if isinstance(self._job, effects.CopyMetadata) else []
        self._result = self._result_of(self._job)
        return committed + self.step(self._result)

    def responded(self) -> list[effects.Effect]:
        return self.step(events.ZooKeeperResponded(self.image.offset))

    def repeat(self) -> list[effects.Effect]:
        return self.step(self._result)

    def _result_of(self, job: effects.Job | None) -> events.Event:
        match job:
            case effects.ReadMigrationState(number):
                return events.MigrationStateRead(number, self._migration)
            case effects.ReadBrokerIds(number):
                return events.BrokerIdsRead(number, self._brokers)
            case effects.ReadAssignedBrokers(number):
                return events.AssignedBrokersRead(number, *self._assigned)
            case effects.Claim(number, state):
                return events.Claimed(
                    number, self._store(state.with_zk_controller(state.kraft_controller_epoch + 1, 0))
                )
            case effects.CopyMetadata(number):
                return events.Copied(number, self.image.offset, self.image.epoch)
            case effects.Reconcile(number, state, offset, epoch):
                return events.Written(number, self._store(state.with_offset(offset, epoch)), {})
            case effects.WriteZk(number, state, operations):
                return events.Written(number, self._store(state), count_by_type(operations))
        raise AssertionError("no job was started")

    def _store(self, state: ZkMigrationLeadershipState) -> ZkMigrationLeadershipState:
        """Simulate a job's write to `/migration`, and return `state` with the znode's new version."""
        state = state.with_migration_version(self._migration.migration_zk_version + 1)
        self._migration = state.with_leader(state.kraft_controller_id, state.kraft_controller_epoch)
        return state

    def failed(self, failure: events.ZkFailure, reason: str) -> list[effects.Effect]:
        assert self._job is not None
        return self.step(events.JobFailed(self._job.job, failure, reason))

    def refused(self, reason: str) -> list[effects.Effect]:
        assert self._job is not None
        return self.step(events.ClaimRefused(self._job.job, reason))

    # The log

    def register_brokers(
        self, ids: Sequence[int], kraft: bool = False, listener: str = "PLAINTEXT", security_protocol: int = 0
    ) -> list[effects.Effect]:
        records = []
        for id_ in ids:
            end = BrokerEndpoint(name=listener, host=f"host{id_}", port=9092, security_protocol=security_protocol)
            records.append(RegisterBrokerRecord(broker_id=id_, is_migrating_zk_broker=not kraft, end_points=[end]))
        return self.change(*records)

    def register_controller(self, node_id: int, ready: bool = True) -> list[effects.Effect]:
        return self.change(RegisterControllerRecord(controller_id=node_id, zk_migration_ready=ready))

    def create_topic(self, name: str, configured: bool = False) -> list[effects.Effect]:
        config = ConfigRecord(resource_type=2, resource_name=name, name="retention.ms", value="1")
        id_ = topic_id(name)
        return self.change(
            TopicRecord(name=name, topic_id=id_),
            *([config] if configured else []),
            PartitionRecord(
                topic_id=id_, partition_id=0, replicas=[0, 1], isr=[0, 1], leader=0, leader_epoch=0, partition_epoch=0
            ),
        )

    def change_isr(self, name: str, isr: Sequence[int]) -> list[effects.Effect]:
        return self.change(PartitionChangeRecord(topic_id=topic_id(name), partition_id=0, isr=list(isr)))

    def delete_topic(self, name: str) -> list[effects.Effect]:
        return self.change(RemoveTopicRecord(topic_id=topic_id(name)))

    def set_config(self, value: str) -> list[effects.Effect]:
        return self.change(ConfigRecord(resource_type=4, resource_name="0", name="log.cleaner.threads", value=value))

    def commit_copy(self) -> list[effects.Effect]:
        if self.image.zk_migration_state is ZkMigrationState.MIGRATION:
            return []
        return self.change(ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.MIGRATION))

    def load_image(self) -> list[effects.Effect]:
        return self.step(events.MetadataChanged(None))

    def change(self, *records: Any) -> list[effects.Effect]:
        """Commit records, notify the driver and return its effects."""
        return self.step(events.MetadataChanged(self.commit(*records)))

    def commit(self, *records: Any) -> MetadataDelta:
        for record in records:
            self.image.apply(record, self.image.offset + 1, self._epoch)
        delta = self.image.take_delta()
        assert delta is not None
        return delta

    def step(self, event: events.Event) -> list[effects.Effect]:
        found = self.driver.step(event, self.image, self.now_ms)
        for effect in found:
            if isinstance(effect, effects.SetTimer):
                self._timer_ms = effect.at_ms
            elif isinstance(effect, effects.Job):
                self._job = effect
            elif isinstance(effect, effects.ReportWaiting) and effect.defect is not None:
                logging.getLogger("pykraft.core.migration").warning("%s", effect.reason, exc_info=effect.defect)
        return found


def only[E: effects.Effect](kind: type[E], found: Sequence[effects.Effect]) -> E:
    """Return the only effect of type `kind` in `found`."""
    (effect,) = (effect for effect in found if isinstance(effect, kind))
    return effect


def topic_id(name: str) -> Uuid:
    """Return the id that `DriverHarness.create_topic` assigns to a topic of this name."""
    return name.encode().rjust(len(ZERO_UUID), b"\0")
