"""A seeded random test run (a story): a controller in dual write, three brokers, a non-blocking client and faults.

The controller consists of pykraft's real writer, migration runner and broker channels. ZooKeeper and the clock are
simulated.
"""

import logging
import math
from functools import partial
from random import Random

import trio
from msgspec.structs import replace

from pykraft.core.controller.alter_configs import incremental_alter_configs
from pykraft.core.controller.alter_partition import alter_partition
from pykraft.core.controller.election import elect_leaders
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.fencing import process_broker_heartbeat
from pykraft.core.controller.migration_differences import DifferencePolicy
from pykraft.core.controller.partitions import create_partitions
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.core.controller.registration import register_broker
from pykraft.core.controller.result import ControllerResult
from pykraft.core.controller.topics import create_topics, delete_topics
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.migration.propagator import Propagator
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData, PartitionData, TopicData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.server.migration.broker_channels import BrokerChannels
from pykraft.testing.controllers import admin
from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On
from tests.core.migration.migrating_controller import NODE_ID, Log, make, migrating_controller
from tests.server.channels import is_sending
from tests.support.situations import reached
from tests.with_kafka.oracle.zk_brokers.at_rest import ChecksAtRest
from tests.with_kafka.oracle.zk_brokers.broker import Broker
from tests.with_kafka.oracle.zk_brokers.zookeeper_order import ZooKeeperOrder

BROKER_IDS = 1, 2, 3
NAMES = "a", "b", "c"
PARTITIONS_MAX = 4
STEPS = 80
REST_S = 2
PAUSES_S = 0, 0, 0, 0, 0.001, 0.01, 0.1, REST_S
LEVEL = MetadataVersion.IBP_3_9_IV0.value


class Story:
    """One seeded run of a controller in dual write, with three brokers and random operations and faults.

    `findings` lists the problems found, and `lines` is a trace of the run. `logged` returns the controller's log
    records. `java` runs commands in ZkBrokers.java, and `caches` maps each release to a function that runs commands in
    ZkCaches.java.
    """

    def __init__(self, seed, java, caches, directory, logged, *, like_kafka=False):
        self.rng = rng = Random(seed)
        self.java, self.caches, self.logged, self._like_kafka = java, caches, logged, like_kafka
        self.findings, self.lines = [], []
        self.fault_rate = rng.choice((0, 0.02, 0.1))
        self.rejection_rate = rng.choice((0, 0, 0, 0.05))
        self.limits = {
            "QUEUED_REQUESTS_MAX": rng.choice((6, 20, 1000)),
            "UNSENT_PARTS_MAX": rng.choice((3, 1000, 1000)),
            "PARTITIONS_PER_STEP_MAX": rng.choice((1, 1000)),
        }
        if like_kafka:  # Kafka's queues have no limit. After an overflow, the full metadata can be ahead of ZooKeeper.
            self.limits = {}
        self.topics = {}
        """The name and the number of partitions of each existing topic, by its id."""
        self.topics_as_created = {}
        self.lost_at = {}
        """By topic id, partition and broker: the partition epoch at which the broker last lost that replica."""
        self._replicas = set()
        self._brokers = {each: Broker(each, self, directory) for each in BROKER_IDS}
        self._terms = 1 if like_kafka else rng.choice((1, 1, 2, 4))
        self._log = Log(commit_s=rng.choice((0, 0.002)))
        self._zookeeper = FakeZooKeeper(latency_s=rng.choice((0, 0.002, 0.02)))
        self.zookeeper_order = ZooKeeperOrder(self._zookeeper, like_kafka=like_kafka)
        self._controller = self._checks = None
        make(self._zookeeper, {"/controller_epoch": "1", **{f"/brokers/ids/{each}": "{}" for each in BROKER_IDS}})

    def note(self, line):
        self.lines.append(f"{trio.current_time():9.3f} {line}")

    def has_warned(self, broker_id):
        names = f"Broker {broker_id} ", f"Broker {broker_id}:"
        warnings = [record.message for record in self.logged() if record.levelno > logging.INFO]
        return any(name in line and "INCONSISTENT_TOPIC_ID" in line for line in warnings for name in names)

    async def run(self):
        try:
            for epoch in range(1, self._terms + 1):
                await self._run_term(epoch)
        finally:
            for broker in self._brokers.values():
                if broker.is_running:
                    broker.kill()

    async def _run_term(self, epoch):
        self.note(f"controller of epoch {epoch}")
        reached("a failover", epoch > 1)
        port = self._zookeeper.connect()
        self.zookeeper_order.watch(port)
        channels = partial(_Channels, self._brokers, port.session, DifferencePolicy(self._like_kafka))
        async with (
            migrating_controller(
                port, log=self._log, epoch=epoch, channels=channels, like_kafka=self._like_kafka
            ) as self._controller,
            trio.open_nursery() as nursery,
        ):
            self._checks = ChecksAtRest(self, self._controller, self._brokers, self._zookeeper, is_failover=epoch > 1)
            self._follow(self._controller.image)
            self._controller.writer.subscribe(self._follow)
            await nursery.start(self._controller.channels.run)
            if epoch == 1:
                await self._bring_all_back()
                await self._controller.until_written()
            for _ in range(STEPS // self._terms):
                await self._step()
                if (pause_s := self.rng.choice(PAUSES_S)) == REST_S:
                    await self._rest()
                elif pause_s:
                    await trio.sleep(pause_s)
            if epoch == self._terms:
                await self._end()
            nursery.cancel_scope.cancel()
        port.close()

    async def _rest(self):
        await trio.sleep(REST_S)
        await self._checks.run()

    def _follow(self, image, _delta=None):
        """Record which replicas a committed change has added or removed, compared with the previous image."""
        epochs, replicas = {}, set()
        for topic in image.topics_by_id.values():
            for number, state in topic.partitions.items():
                epochs[uuid_to_text(topic.id), number] = state.partition_epoch
                replicas |= {(uuid_to_text(topic.id), number, each) for each in state.replicas}
        self.lost_at |= {each: epochs.get(each[:2], math.inf) for each in self._replicas - replicas}
        reached("a replica returns to a broker", not self.lost_at.keys().isdisjoint(replicas - self._replicas))
        self.zookeeper_order.on_change(image, replicas - self._replicas)
        self._replicas = replicas
        topics = image.topics_by_id.values()
        self.topics = {uuid_to_text(topic.id): (topic.name, len(topic.partitions)) for topic in topics}
        self.topics_as_created = self.topics | self.topics_as_created

    async def _end(self):
        """Stop injecting faults, let the brokers catch up, and compare their state with the controller's image.

        A broker that has rejected a request is restarted first.
        """
        self.note("the faults end")
        self.fault_rate = self.rejection_rate = 0
        self._zookeeper.faults.clear()
        if not self._zookeeper.is_running:
            self._zookeeper.start()
        for broker in self._brokers.values():
            broker.is_paused = broker.dies_in_creation = False
            if broker.has_rejected and broker.is_running:
                broker.kill()
        await self._bring_all_back()
        await self._controller.until_written()
        await self._controller.until(lambda: not is_sending(self._controller.channels), "brokers have all requests")
        for broker in self._brokers.values():
            broker.check_end(self._controller.image)

    async def _bring_all_back(self):
        for broker in self._brokers.values():
            await self._bring_back(broker)

    # -- steps -----------------------------------------------------------------------------------------------------

    async def _step(self):
        on_topics = {
            self._create: 5,
            self._grow: 2,
            self._delete: 2,
            self._recreate: 3,
            self._move: 5,
            self._move_and_delete: 2,
            self._move_and_return: 2,
            self._catch_up: 2,
            self._elect: 1,
            self._configure: 1,
            self._delay_write: 1,
            self._close_config: 0.2,
            self._configure_closed: 0.4,
        }
        on_brokers = {
            self._kill: 1,
            self._kill_in_creation: 1,
            self._pause: 1,
            self._fence: 1,
            self._bring_back: 6,
            self._return_in_outage: 0.7,
            self._flush: 3,
            self._use_other_disk: 1,
            self._toggle_zookeeper: 0.4 if self._zookeeper.is_running else 3,
        }
        weights = on_topics | on_brokers
        [step] = self.rng.choices(list(weights), list(weights.values()))
        subject = self.rng.choice(NAMES if step in on_topics else BROKER_IDS)
        self.note(f"{step.__name__[1:]} {subject}")
        await step(subject if step in on_topics else self._brokers[subject])

    async def _write(self, operation, request, *arguments):
        """Run a controller operation, and return None if it is rejected, which random operations often are."""
        try:
            return await self._controller.writer.write(
                lambda ctx: operation(replace(ctx, rng=self.rng), request, *arguments), runs_in_premigration=True
            )
        except ApiError:
            return None

    def _some_replicas(self, count=None):
        return self.rng.sample(BROKER_IDS, count or self.rng.choice((1, 2, 2, 3)))

    def _some_partition(self, name):
        topic = self._controller.image.topics_by_name.get(name)
        return 0 if topic is None else self.rng.randrange(len(topic.partitions))

    def _creation(self, name):
        count = self.rng.randint(1, 3)
        assignments = [self._some_replicas(count) for _ in range(self.rng.randint(1, PARTITIONS_MAX - 1))]
        configs = self._some_config() if self.rng.random() < 0.5 else None
        return admin.create_topic(name, None, None, configs, assignments)

    def _some_config(self):
        return {"retention.ms": self.rng.randrange(10**9)}

    async def _configure(self, name):
        await self._write(incremental_alter_configs, admin.alter_configs(self._some_config(), name, None))

    async def _delay_write(self, name):
        delay_s = self.rng.choice((0.05, 1, 5))
        self._zookeeper.inject(Fault(FaultKind.SLOW, On.WRITE, f"/brokers/topics/{name}", delay_s=delay_s))

    async def _close_config(self, name):
        times = self.rng.choice((1, 5, 8))
        self._zookeeper.inject(Fault(FaultKind.NO_AUTH, On.WRITE, f"/config/topics/{name}", times=times))

    async def _configure_closed(self, name):
        """Change a config that ZooKeeper rejects, and then the other topics."""
        await self._close_config(name)
        await self._configure(name)
        await trio.sleep(self.rng.choice(PAUSES_S))
        for other in NAMES:
            if other != name:
                await self.rng.choice((self._configure, self._recreate))(other)
        await self._rest()

    async def _create(self, name):
        await self._write(create_topics, self._creation(name), 7)

    async def _grow(self, name):
        topic = self._controller.image.topics_by_name.get(name)
        if topic is not None and len(topic.partitions) < PARTITIONS_MAX:
            replicas = self._some_replicas(len(topic.partitions[0].replicas))
            await self._write(create_partitions, admin.create_partitions(name, len(topic.partitions) + 1, [replicas]))

    async def _delete(self, name):
        await self._write(delete_topics, admin.delete_topic(name), 6)

    async def _recreate(self, name):
        if self.rng.random() < 0.7:
            await self._delete(name)
            await self._create(name)
            return
        async with trio.open_nursery() as clients:  # Both can be committed as one change.
            clients.start_soon(self._delete, name)
            clients.start_soon(self._create, name)

    async def _reassign(self, name, number, replicas):
        await self._write(alter_partition_reassignments, admin.reassign(name, number, replicas))

    async def _move(self, name):
        await self._reassign(name, self._some_partition(name), self._some_replicas())
        if self.rng.random() < 0.7:
            await self._catch_up(name)

    async def _move_and_delete(self, name):
        await self._reassign(name, self._some_partition(name), self._some_replicas(1))
        await self._delete(name)

    async def _move_and_return(self, name):
        number = self._some_partition(name)
        await self._reassign(name, number, self._some_replicas(1))
        await self._reassign(name, number, self._some_replicas(3))

    async def _catch_up(self, name):
        """Let the leaders of a topic add the unfenced replicas to the ISR, which completes reassignments."""
        for number in range(PARTITIONS_MAX):
            await self._write(_expand_isr, name, number)

    async def _elect(self, name):
        await self._write(elect_leaders, admin.elect_leader(name, self._some_partition(name), unclean=False))

    async def _kill(self, broker):
        if broker.is_running:
            broker.kill()
            if self.rng.random() < 0.15:
                broker.add_leftover()

    async def _kill_in_creation(self, broker):
        broker.dies_in_creation = broker.is_running

    async def _pause(self, broker):
        broker.is_paused = broker.is_running

    async def _fence(self, broker):
        await self._heartbeat(broker, want_fence=True)

    async def _heartbeat(self, broker, *, want_fence):
        image = self._controller.image
        if broker.id in image.brokers:
            request = BrokerHeartbeatRequestData(broker.id, image.brokers[broker.id].epoch, image.offset, want_fence)
            await self._write(process_broker_heartbeat, request)

    async def _bring_back(self, broker):
        broker.is_paused = False
        if not broker.is_running:
            await self._fence(broker)
            broker.start()
            request = BrokerRegistrationRequestData(
                broker_id=broker.id,
                cluster_id="cluster",
                incarnation_id=random_uuid(self.rng),
                listeners=[Listener("PLAINTEXT", "broker", broker.id, 0)],
                features=[Feature(FEATURE_NAME, LEVEL, LEVEL)],
                is_migrating_zk_broker=True,
                log_dirs=[bytes([0xD0, broker.id]) * 8],
            )
            assert await self._write(register_broker, request)
        await self._heartbeat(broker, want_fence=False)

    async def _return_in_outage(self, broker):
        """Fence a broker while ZooKeeper is down, and let it return behind a change that waits for ZooKeeper."""
        if self.rng.random() < 0.7:
            await self._make_replicated_leader(broker)
        if self._zookeeper.is_running:
            await self._toggle_zookeeper(broker)
        for _ in range(self.rng.choice((1, 1, 2))):
            if self.rng.random() < 0.5:
                await self._pause(broker)
            await self._elect(self.rng.choice(NAMES))
            await self._fence(broker)
            await self._recreate(self.rng.choice(NAMES))
            await self._bring_back(broker)
        await self._rest()
        if self.rng.random() < 0.7:
            await self._toggle_zookeeper(broker)

    async def _make_replicated_leader(self, broker):
        """Bring ZooKeeper and all brokers back, and create a topic that `broker` leads and the others can take over."""
        if not self._zookeeper.is_running:
            self._zookeeper.start()
        await self._bring_all_back()
        name, replicas = self.rng.choice(NAMES), [broker.id, *(each for each in BROKER_IDS if each != broker.id)]
        await self._delete(name)
        await self._write(create_topics, admin.create_topic(name, None, None, None, [replicas]), 7)
        await self._rest()

    async def _flush(self, broker):
        if broker.is_running:
            broker.flush()

    async def _use_other_disk(self, broker):
        if broker.is_running:
            broker.move_a_log_to_another_disk()

    async def _toggle_zookeeper(self, _broker):
        reached("ZooKeeper is away")
        (self._zookeeper.stop if self._zookeeper.is_running else self._zookeeper.start)()


class _Channels(BrokerChannels):
    """The controller's real broker channels, connected to the test's `Broker` objects instead of sockets."""

    def __init__(self, brokers, session, differences, writer):
        def connect(_host, port, *_):
            return brokers[port].connect()

        super().__init__(Propagator(NODE_ID, "PLAINTEXT", differences), writer, connect=connect, zookeeper=session)
        self._uninformed = list(brokers.values())

    def publish_full(self, image, zk_controller_epoch):
        while self._uninformed:
            self._uninformed.pop().note_failover(image)
        super().publish_full(image, zk_controller_epoch)


def _expand_isr(ctx, name, number):
    topic = ctx.image.topics_by_name.get(name)
    state = topic and topic.partitions.get(number)
    if state is None or state.leader < 0:
        return ControllerResult(None)
    isr = [
        *state.isr,
        *(each for each in state.replicas if each not in state.isr and not ctx.image.brokers[each].fenced),
    ]
    change = PartitionData(number, state.leader_epoch, isr, partition_epoch=state.partition_epoch)
    topics = [TopicData(name, topic.id, [change])]
    return alter_partition(
        ctx, AlterPartitionRequestData(state.leader, ctx.image.brokers[state.leader].epoch, topics), 2
    )
