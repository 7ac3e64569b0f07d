"""The ZooKeeper-mode cluster that the controller under test migrates: its znodes and its three brokers."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeAlias

import trio

from pykraft.broker.broker import SimulatedBroker, SimulatedBrokerError
from pykraft.common.address import HostPort
from pykraft.common.polling import async_poll
from pykraft.conformance.case import FailedError, expect, expect_errors, only, require, setting_up
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.configs import Operation, alter, change
from pykraft.conformance.controller.migration.znodes import Znodes
from pykraft.conformance.controller.partitions import Election, Partition, new_partition
from pykraft.conformance.controller.target import BROKER_IDS, RETRY_S, Controller
from pykraft.image.model import ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import cluster_znodes
from pykraft.zookeeper.port import ZooKeeperPort

BROKERS: Final = 3
STEP_TIMEOUT_FACTOR: Final = 4
"""The timeout of a migration step, as a multiple of the response timeout."""
QUIET_PERIODS: Final = 5
SENT_TO_BROKERS: Final = ("UpdateMetadata", "LeaderAndIsr", "StopReplica")

Probe: TypeAlias = Callable[[], Awaitable[Any]]
Seed: TypeAlias = Callable[["MigrationRun"], Mapping[str, object]]
"""Returns the JSON of znodes by path."""


class StuckError(FailedError):
    """A step has failed in such a way that the migration cannot continue."""


class MigrationRun:
    """A ZooKeeper-mode cluster, and the requests that its brokers receive from the migrating controller."""

    def __init__(
        self, controller: Controller, zookeeper: ZooKeeperPort, nursery: trio.Nursery, seeds: Sequence[Seed]
    ) -> None:
        self.controller = controller
        self.znodes = Znodes(zookeeper)
        self.topic = controller.topic_name()
        self.brokers: list[SimulatedBroker] = []
        self.received: dict[int, list[Any]] = {}
        """The requests to each broker, oldest first."""
        self.has_failed = False
        """Whether a required step has failed. Waits are then shorter, so that a run with many failures ends soon."""
        self.has_lost_claim = False
        """Whether a step has acted as another controller in ZooKeeper since the last election."""
        self._nursery = nursery
        self._seeds = seeds

    @property
    def ids(self) -> list[int]:
        """The ids of the ZooKeeper-mode brokers."""
        return [each.broker_id for each in self.brokers]

    # -- brokers -------------------------------------------------------------------------------------------------

    async def fill(self) -> None:
        """Write the znodes of a ZooKeeper-mode cluster whose first broker is down. Raises StuckError."""
        if await self.znodes.read(paths.CONTROLLER_EPOCH) is not None:
            cause = "the ZooKeeper of --zookeeper holds a cluster already: give one that has only /cluster/id"
            raise StuckError("no znode", "a znode", paths.CONTROLLER_EPOCH, cause=cause)
        self.brokers = [await self._new_broker() for _ in range(BROKERS)]
        znodes = cluster_znodes(await self.controller.cluster_id(), self.ids, {self.topic: 1})
        del znodes[paths.broker_id(self.ids[0])]
        values = {path: data and json.loads(data) for path, data in znodes.items()}
        election = {path: values.pop(path) for path in (paths.CONTROLLER, paths.CONTROLLER_EPOCH)}
        for seed in self._seeds:
            values |= seed(self)
        await self.znodes.write({path: each for path, each in values.items() if not await self.znodes.read(path)})
        for path in (each for each in values if each.endswith("/state")):
            await self.znodes.write({path: await self.znodes.read(path)})  # The version is the partition epoch.
        await self.znodes.write(election)  # Last, because Kafka 3.4 begins its copy as soon as these exist.

    async def _new_broker(self) -> SimulatedBroker:
        """Return a broker that is not started yet, and whose requests from the controller are kept."""
        controller = self.controller
        broker_id = controller.random.choice(BROKER_IDS)
        received = self.received[broker_id] = []
        handlers: dict[str, Any] = dict.fromkeys(SENT_TO_BROKERS, partial(_keep, received))
        return SimulatedBroker(
            broker_id, await controller.cluster_id(), HostPort.parse(controller.address),
            release=str(controller.release), kind="zookeeper", fetches=False, answers=handlers,
        )  # fmt: skip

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

    async def shut_down(self, broker: SimulatedBroker) -> None:
        """Stop a broker with a controlled shutdown. Raises StuckError."""

        async def state() -> str:
            return "running" if broker.running else "stopped"

        broker.begin_shutdown()
        await self.until(state, lambda found: found == "stopped", "the end of a controlled shutdown")

    async def replicas(self) -> list[Broker]:
        """Return the ZooKeeper-mode brokers as senders of requests, once they are unfenced. Raises StuckError."""

        async def fenced() -> object:
            return [each.broker_id for each in self.brokers if each.fenced]

        await self.until(fenced, lambda found: not found, "no fenced broker")
        senders = []
        for each in self.brokers:
            senders.append(Broker(each.broker_id, each.cluster_id, (), self.controller.send, self.controller.random))
            senders[-1].epoch = each.epoch
        return senders

    # -- changes, which raise FailedError ------------------------------------------------------------------------

    async def partition(self, replicas: int = BROKERS) -> Partition:
        """Create a topic with one partition on the first brokers, and wait until its leader has heard of it."""
        partition = await new_partition(self.controller, *(await self.replicas())[:replicas])

        async def is_known() -> bool:
            return (partition.topic, 0) in self.brokers[0].leaders

        with setting_up("creating a topic"):  # A controller may merge the creation with a change that follows at once.
            await self.becomes("the new topic is in UpdateMetadata", is_known, True)
        return partition

    async def elect_second(self, partition: Partition) -> None:
        """Make the second replica of a partition its preferred leader, and elect it."""
        first, second, *others = partition.replicas
        with setting_up("electing a leader"):
            expect(await partition.reassign(second, first, *others), error_code=ErrorCode.NONE)
            expect(await partition.elect(Election.PREFERRED), error_code=ErrorCode.NONE)

    async def delete(self, topic: str) -> None:
        """Delete a topic."""
        request = DeleteTopicsRequestData([DeleteTopicState(name=topic)], timeout_ms=5000)
        with setting_up("deleting a topic"):
            expect(only((await self.controller.send(request)).responses), error_code=ErrorCode.NONE)

    async def configure(self, name: str, key: str, value: str | None, kind: int = ResourceType.TOPIC) -> None:
        """Set a config, or delete it if the value is None."""
        request = change(name, key, value, Operation.DELETE if value is None else Operation.SET, kind=kind)
        with setting_up("changing a config"):
            expect_errors({key: ErrorCode.NONE}, {key: await alter(self.controller, request)})

    # -- waits ---------------------------------------------------------------------------------------------------

    async def pause(self) -> None:
        """Wait long enough to see that the controller does not do something."""
        await trio.sleep(self.controller.settings.quiet_s * QUIET_PERIODS)

    async def until(self, probe: Probe, accepts: Callable[[Any], object], wanted: object) -> None:
        """Poll `probe` until `accepts` is true for its result. Raises StuckError with the last result."""
        timeout_s = self.controller.settings.timeout_s * STEP_TIMEOUT_FACTOR
        if not accepts(found := await async_poll(probe, timeout_s, until=accepts, interval_s=RETRY_S)):
            raise StuckError(wanted, found, "migration", cause=f"the migration does not get to {wanted}")

    async def becomes(
        self, field: str, probe: Probe, wanted: object, accepts: Callable[[Any], object] | None = None
    ) -> None:
        """Poll `probe` until its result is `wanted`, or until `accepts` is true for it. Raises FailedError."""
        accepts = accepts or (lambda found: found == wanted)
        factor = 1 if self.has_failed else STEP_TIMEOUT_FACTOR
        found = await async_poll(probe, self.controller.settings.timeout_s * factor, until=accepts, interval_s=RETRY_S)
        require(accepts(found), field, wanted, found)

    async def holds(self, path: str, **wanted: object) -> None:
        """Wait until the JSON in a znode has these fields. Raises FailedError."""

        async def fields() -> object:
            return {name: await self.znodes.field(path, name) for name in wanted}

        await self.becomes(path, fields, wanted)

    async def holds_config(self, path: str, key: str, value: str | None) -> None:
        """Wait until a config in a znode has this value, or is absent for None. Raises FailedError."""

        async def config() -> object:
            return (await self.znodes.configs(path)).get(key)

        await self.becomes(f"{key} in {path}", config, value)

    async def reaches(self, path: str, name: str, lowest: int) -> None:
        """Wait until a field of a znode is a number of at least `lowest`. Raises FailedError."""
        await self.becomes(
            f"{name} in {path}", partial(self.znodes.field, path, name), f"at least {lowest}",
            lambda found: str(found).isdecimal() and int(found) >= lowest,
        )  # fmt: skip


def _keep(received: list[Message], request: Any, usual: Any) -> Any:
    received.append(request)
    return usual
