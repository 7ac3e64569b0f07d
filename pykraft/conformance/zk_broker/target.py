"""A ZooKeeper-mode broker under test. pykraft's controller takes over from the controller that the broker elected."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, ClassVar, Literal, Self

from pykraft.conformance.broker.target import Broker, Settings
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import expect_errors, setting_up
from pykraft.controller.releases import RELEASES, Release
from pykraft.lab.cluster import new_cluster_id
from pykraft.migration.propagator import RequestType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.leader_and_isr_request import (
    LeaderAndIsrLiveLeader,
    LeaderAndIsrPartitionState,
    LeaderAndIsrRequestData,
    LeaderAndIsrTopicState,
)
from pykraft.testing.zookeeper_access import ZooKeeper, connected
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper
from pykraft.zookeeper.ops import get_data, make_path, require_applied
from pykraft.zookeeper.port import ANY_VERSION, Delete, ZooKeeperPort


class ZkBroker(Broker):
    """A broker that is its own ZooKeeper-mode controller while it is `registering`, and migrated once it is `serving`.

    A case can then send it controller requests, besides those of pykraft's controller.
    """

    MODE: ClassVar[Literal["kraft", "zk"]] = "zk"
    zookeeper: ZooKeeperPort
    """The chroot of the broker's cluster."""

    @classmethod
    @asynccontextmanager
    async def _with_controller(
        cls, settings: Settings, release: Release, level: Release, zookeeper: ZooKeeper | None = None
    ) -> AsyncIterator[Self]:
        assert settings.zookeeper is not None, "ZooKeeper mode needs --zookeeper"
        cluster_id = new_cluster_id()
        async with _chroot(settings.zookeeper, cluster_id) as (port, chroot):
            await make_path(port, paths.CLUSTER_ID, json.dumps({"version": "1", "id": cluster_id}).encode())
            async with super()._with_controller(settings, release, level, chroot) as broker:
                broker.zookeeper = port
                yield broker

    async def _find_release(self) -> Release:
        """Return the release of the broker's client software, because it registers only its configured version."""
        await self.registering()
        version = self._version_of_kafka()
        return RELEASES[-1] if version is None else Release.from_text(version)

    async def kill(self) -> None:
        """Kill the broker, and end its ZooKeeper session."""
        await super().kill()
        path = f"{paths.BROKER_IDS}/{self.id}"
        if await get_data(self.zookeeper, path) is not None:
            ops = [Delete(path, ANY_VERSION)]
            require_applied("ending the session of the broker", ops, await self.zookeeper.multi(ops))

    async def serving(self) -> None:
        """Migrate the broker, and wait until it has its metadata from pykraft's controller. Raises FailedError."""
        await super().serving()
        for api in ("UpdateMetadata", "LeaderAndIsr"):
            with setting_up("migrating the broker"):
                await self.next(api, within_s=self.settings.start_timeout_s)

    # -- requests of a controller --------------------------------------------------------------------------------

    async def command(self, request: Any, **fields: object) -> Any:
        """Send a request as the current controller, with `fields` overridden. Raises FailedError."""
        latest = self.requests.sent("UpdateMetadata")[-1].message
        usual = {name: getattr(latest, name) for name in ("controller_id", "controller_epoch", "is_kraft_controller")}
        for name, value in {**usual, "broker_epoch": self.epoch, **fields}.items():
            setattr(request, name, value)
        return await self.client.send(request)

    async def expect_stale_epochs_rejected(self, request: Any) -> None:
        """Send a request with a stale broker epoch, then with a stale controller epoch. Raises FailedError."""
        epochs = {"broker_epoch": self.epoch or 0, "controller_epoch": self.controller_epoch}
        found = [(await self.command(request, **{name: epoch - 1})).error_code for name, epoch in epochs.items()]
        wanted = {
            "stale BrokerEpoch": ErrorCode.STALE_BROKER_EPOCH,
            "stale ControllerEpoch": ErrorCode.STALE_CONTROLLER_EPOCH,
        }
        expect_errors(wanted, dict(zip(wanted, found, strict=True)))

    async def leader_and_isr(self, topic: Topic, **fields: object) -> LeaderAndIsrRequestData:
        """Build a request with the partition's state in the metadata, with `fields` overridden."""
        found = await self.controller.read(lambda image: image.topics_by_id[topic.id].partitions[0])
        state = LeaderAndIsrPartitionState(
            controller_epoch=self.controller_epoch,
            leader=found.leader,
            leader_epoch=found.leader_epoch,
            isr=list(found.isr),
            partition_epoch=found.partition_epoch,
            replicas=list(found.replicas),
        )
        for name, value in fields.items():
            setattr(state, name, value)
        own = self.requests.sent("BrokerRegistration")[-1].message.listeners[0]
        return LeaderAndIsrRequestData(
            type=RequestType.INCREMENTAL,
            topic_states=[LeaderAndIsrTopicState(topic.name, topic.id, [state])],
            live_leaders=[LeaderAndIsrLiveLeader(self.id, own.host, own.port)],
        )

    @property
    def controller_epoch(self) -> int:
        """The ZooKeeper controller epoch of pykraft's controller."""
        epoch: int = self.requests.sent("UpdateMetadata")[-1].message.controller_epoch
        return epoch


@asynccontextmanager
async def _chroot(zookeeper: ZooKeeper, name: str) -> AsyncIterator[tuple[ZooKeeperPort, ZooKeeper]]:
    """Yield a connection to a new chroot, and the address for other clients. Raises ZooKeeperError."""
    if isinstance(zookeeper, FakeZooKeeper):
        async with connected(zookeeper) as port:
            yield port, zookeeper
        return
    connect = f"{zookeeper}/pykraft-{name}"
    async with open_zookeeper(ZooKeeperConfig(connect=connect)) as port:
        yield port, connect
