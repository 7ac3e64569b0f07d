"""The ZooKeeper-mode cluster that the controller under test migrates: its znodes and its five brokers."""

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import cycle
from typing import Any, Final

import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.broker.state import SimulatedBrokerError
from pykraft.common.address import HostPort
from pykraft.common.polling import async_poll
from pykraft.conformance.case import FailedError, SkippedError, expect_errors, if_possible, require, setting_up
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.configs import ConfigOperation, alter, change
from pykraft.conformance.controller.effects import fenced_since
from pykraft.conformance.controller.migration.broker_view import BrokerView
from pykraft.conformance.controller.migration.seeds import OPEN_CLUSTER, STATE_VERSIONS, common_topics, seeded_id
from pykraft.conformance.controller.migration.znodes import Znodes
from pykraft.conformance.controller.partitions import Partition, partition_with_twins
from pykraft.conformance.controller.target import BROKER_IDS, RETRY_S, Controller
from pykraft.conformance.controller.topics import delete_topics
from pykraft.core.image.model import ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.toolkit.migration.comparison.znode_check.facts import Aspect, Facts, acl_path
from pykraft.toolkit.migration.comparison.znode_check.zookeeper_facts import of_zookeeper
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import cluster_znodes
from pykraft.zookeeper.port import ZooKeeperPort

BROKERS: Final = 5
HOSTS: Final = 3
"""How many of the five brokers host the topics. The fourth broker has a single replica, and the fifth none."""
HEARTBEAT_INTERVAL_S: Final = 0.2
STEP_TIMEOUT_FACTOR: Final = 4
"""The longest wait in a migration step, as a multiple of the response timeout.

`MigrationRun.poll` waits only one response timeout in a step below level MUST, or after a required step has failed.
"""
QUIET_PERIODS: Final = 5
POLL_S: Final = 0.02
SENT_TO_BROKERS: Final = ("UpdateMetadata", "LeaderAndIsr", "StopReplica")

type Probe = Callable[[], Awaitable[Any]]
type Seed = Callable[["MigrationRun"], Mapping[str, object]]
"""A function that returns the znodes to create before the migration, as JSON values by path."""


class StuckError(FailedError):
    """A step has failed in such a way that the migration cannot continue."""


class MigrationRun:
    """A ZooKeeper-mode cluster, and the requests that its brokers receive from the migrating controller."""

    def __init__(
        self, controller: Controller, zookeeper: ZooKeeperPort, nursery: trio.Nursery, seeds: Sequence[Seed]
    ) -> None:
        self.controller = controller
        self.znodes = Znodes(zookeeper)

        self.brokers: list[SimulatedBroker] = []
        self.views: dict[int, BrokerView] = {}
        self.seeded: Facts = {}
        """The metadata that ZooKeeper held before the migration, as flat key-value pairs."""
        self.reported: set[Aspect] = set()
        """The kinds of metadata in which a failed step has already found a difference."""
        self.probes: dict[str, Any] = {}
        """The result or error of each background task that `meanwhile` has started, by name."""
        self.is_required = True
        """Whether the current migration step is of level MUST.

        Other steps get shorter timeouts, because Kafka itself fails some of them.
        """
        self.has_failed = False
        """Whether a required step has failed. Waits are then shorter, so that a run with many failures ends soon."""
        self.has_lost_claim = False
        """Whether a step has acted as another controller in ZooKeeper since the last election."""
        self.has_opened_cluster = False
        """Whether the suite may have created the allow-all cluster ACL, in ZooKeeper or with CreateAcls."""
        self._nursery = nursery
        self._seeds = seeds

    @property
    def ids(self) -> list[int]:
        """The ids of the ZooKeeper-mode brokers."""
        return [each.broker_id for each in self.brokers]

    # -- brokers -------------------------------------------------------------------------------------------------

    async def fill(self) -> None:
        """Write the znodes of a ZooKeeper-mode cluster whose last two brokers are down."""
        self.brokers = [await self._new_broker() for _ in range(BROKERS)]
        znodes = cluster_znodes(await self.controller.cluster_id(), self.ids[:HOSTS], {})
        values = {path: data and json.loads(data) for path, data in znodes.items()} | common_topics(self.ids)
        election = {path: values.pop(path) for path in (paths.CONTROLLER, paths.CONTROLLER_EPOCH)}
        for seed in self._seeds:
            values |= seed(self)
        self.has_opened_cluster = acl_path(OPEN_CLUSTER) in values
        present = {path for path, (content, _) in (await self.znodes.read_all(list(values))).items() if content}
        await self.znodes.write({path: content for path, content in values.items() if path not in present})
        versions = dict(zip([path for path in values if path.endswith("/state")], cycle(STATE_VERSIONS)))
        for written in range(max(STATE_VERSIONS)):
            await self.znodes.write({path: values[path] for path, version in versions.items() if version > written})
        self.seeded = await of_zookeeper(self.znodes, list(Aspect))
        await self.znodes.write(election)  # Last, because Kafka 3.4 begins its copy as soon as these exist.

    async def _new_broker(self) -> SimulatedBroker:
        """Create a simulated ZooKeeper-mode broker that records the controller's requests. Does not start it."""
        controller = self.controller
        broker_id = controller.random.choice(BROKER_IDS)
        view = self.views[broker_id] = BrokerView(broker_id)
        handlers: dict[str, Any] = dict.fromkeys(SENT_TO_BROKERS, view.receive)
        return SimulatedBroker(
            broker_id,
            await controller.cluster_id(),
            HostPort.parse(controller.address),
            release=str(controller.release),
            kind="zookeeper",
            fetches=False,
            answers=handlers,
            rack="east" if len(self.views) % 2 else None,
            heartbeat_interval_s=HEARTBEAT_INTERVAL_S,
        )

    async def start(self, *brokers: SimulatedBroker) -> None:
        """Start brokers with the migration enabled. Raises StuckError unless they can register."""
        earlier = {broker.broker_id: broker.epoch for broker in brokers}

        async def serve(broker: SimulatedBroker) -> None:
            with suppress(SimulatedBrokerError):  # The broker has counted the errors, which the check below reports.
                await broker.serve()

        for broker in brokers:
            self._nursery.start_soon(serve, broker)

        async def rejected() -> object:
            return [
                f"{each.broker_id}: {dict(each.refusals)}" for each in brokers if each.epoch <= earlier[each.broker_id]
            ]

        await self.until(rejected, lambda found: not found, f"{len(brokers)} registered brokers")

    async def restart(self, *brokers: SimulatedBroker) -> None:
        """Stop brokers with a controlled shutdown, and start them without any metadata. Raises StuckError."""

        async def state() -> str:
            return "running" if any(broker.running for broker in brokers) else "stopped"

        for broker in brokers:
            broker.begin_shutdown()
        await self.until(state, lambda found: found == "stopped", "the end of a controlled shutdown")
        for broker in brokers:
            self.views[broker.broker_id].clear()
            self.views[broker.broker_id].former_epochs.add(broker.epoch)
        await self.start(*brokers)
        await self.replicas()

    async def kraft_broker(self, *, is_fenced: bool = False) -> list[Broker]:
        """Register a KRaft broker and return it in a list. The list is empty if the controller rejects the broker."""
        brokers: list[Broker] = []
        with if_possible("a KRaft broker"):
            brokers += await (self.controller.fenced_brokers(1) if is_fenced else self.controller.live_brokers(1))
        return brokers

    async def replicas(self) -> list[Broker]:
        """Wait until the ZooKeeper-mode brokers are unfenced, and return objects that send requests in their name.

        Raises StuckError.
        """

        async def fenced() -> object:
            return [each.broker_id for each in self.brokers if each.fenced]

        await self.until(fenced, lambda found: not found, "no fenced broker")
        senders = []
        for each in self.brokers:
            senders.append(Broker(each.broker_id, each.cluster_id, (), self.controller.send, self.controller.random))
            senders[-1].epoch = each.epoch
        return senders

    # -- changes, which raise FailedError ------------------------------------------------------------------------

    async def partition(self, *replicas: Broker) -> Partition:
        """Create a partition on `replicas`, by default the first three brokers, and wait until a broker knows it.

        Requests and checks for this partition also cover two more partitions in the same state.
        """
        partition = await partition_with_twins(self.controller, *(replicas or (await self.replicas())[:HOSTS]))
        await self._announced(*(name for name, _ in partition.indexes))
        return partition

    async def topic(self) -> str:
        """Create a topic with one partition on the first two brokers, and return its name."""
        name = await self.controller.topic((await self.replicas())[:2])
        await self._announced(name)
        return name

    async def _announced(self, *names: str) -> None:
        """Wait until a broker knows a new topic, so that its creation cannot be merged with the next change."""

        async def is_known() -> bool:
            return any(topic in names for broker in self.brokers for topic, _ in broker.leaders)

        with setting_up("creating a topic"):
            await self.becomes("the new topic is in UpdateMetadata", is_known, True)

    async def copied(self, name: str, index: int = 0) -> Partition:
        """Return a partition of a topic that `usual_topic` has put into ZooKeeper before the migration."""
        return Partition(self.controller, name, seeded_id(name), tuple((await self.replicas())[:HOSTS]), index=index)

    async def delete(self, *topics: str) -> None:
        """Delete topics in one request."""
        with setting_up("deleting a topic"):
            await delete_topics(self.controller, *topics)

    async def configure(self, name: str, key: str, value: str | None, kind: int = ResourceType.TOPIC) -> None:
        """Set a config, or delete it if the value is None."""
        request = change(name, key, value, ConfigOperation.DELETE if value is None else ConfigOperation.SET, kind=kind)
        with setting_up("changing a config"):
            expect_errors({key: ErrorCode.NONE}, {key: await alter(self.controller, request)})

    # -- waits ---------------------------------------------------------------------------------------------------

    async def pause(self, share: float = 1) -> None:
        """Sleep long enough for an unwanted action of the controller to show. `share` multiplies the duration."""
        await trio.sleep(self.controller.settings.quiet_s * QUIET_PERIODS * share)

    def meanwhile(self, name: str, task: Probe) -> None:
        """Run a task in the background during the following steps. Its result or error is stored in `probes`."""

        async def run() -> None:
            try:
                self.probes[name] = await task()
            except (FailedError, SkippedError) as error:
                self.probes[name] = error

        self._nursery.start_soon(run)

    async def poll(self, probe: Probe, accepts: Callable[[Any], object]) -> Any:
        """Call `probe` until `accepts` is true for its result, or the step times out. Return the last result.

        Raises FailedError if the wait succeeds but a broker was fenced during it, because that changes the expected
        state.
        """
        if accepts(found := await probe()):
            return found
        controller = self.controller
        image, since_offset = await controller.image_if_served(), controller.log.end_offset
        is_patient = self.is_required and not self.has_failed
        factor = STEP_TIMEOUT_FACTOR if is_patient else min(1, STEP_TIMEOUT_FACTOR)
        found = await async_poll(probe, controller.settings.timeout_s * factor, until=accepts, interval_s=POLL_S)
        if accepts(found) and image is not None:
            await controller.log.read()
            fenced = sorted({*controller.broker_ids, *self.ids} & fenced_since(controller.log, since_offset))
            with setting_up("keeping the brokers unfenced"):
                require(not fenced, "brokers that were fenced in spite of their heartbeats", "none", fenced)
        return found

    async def until(self, probe: Probe, accepts: Callable[[Any], object], wanted: object) -> None:
        """Poll `probe` until `accepts` is true for its result. Raises StuckError with the last result."""
        timeout_s = self.controller.settings.timeout_s * STEP_TIMEOUT_FACTOR
        if not accepts(found := await async_poll(probe, timeout_s, until=accepts, interval_s=RETRY_S)):
            raise StuckError(wanted, found, "migration", cause=f"the migration does not get to {wanted}")

    async def becomes(
        self, field: str, probe: Probe, wanted: object, accepts: Callable[[Any], object] | None = None
    ) -> None:
        """Poll `probe` until `accepts` is true for its result, by default until it equals `wanted`.

        Raises FailedError at the timeout.
        """
        accepts = accepts or (lambda found: found == wanted)
        found = await self.poll(probe, accepts)
        require(accepts(found), field, wanted, found)

    async def holds(self, path: str, **wanted: object) -> None:
        """Wait until the JSON in a znode has these fields. Raises FailedError."""

        async def fields() -> object:
            return {name: await self.znodes.field(path, name) for name in wanted}

        await self.becomes(path, fields, wanted)

    async def holds_config(self, path: str, key: str, value: str | None) -> None:
        """Wait until a config in a znode has `value`, or is absent if `value` is None. Raises FailedError."""

        async def config() -> object:
            return (await self.znodes.configs(path)).get(key)

        await self.becomes(f"{key} in {path}", config, value)

    async def reaches(self, path: str, name: str, lowest: int) -> None:
        """Wait until a field of a znode is a number of at least `lowest`. Raises FailedError."""
        await self.becomes(
            f"{name} in {path}",
            partial(self.znodes.field, path, name),
            f"at least {lowest}",
            lambda found: str(found).isdecimal() and int(found) >= lowest,
        )
