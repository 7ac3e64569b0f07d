"""A broker in ZooKeeper mode that is judged. pykraft's controller takes over from the one that it has elected."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, ClassVar, Literal, Self

from pykraft.conformance.broker.target import Broker, Settings
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import expect_errors
from pykraft.controller.releases import RELEASES, Release
from pykraft.fakes.zookeeper.fake import FakeZooKeeper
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
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper
from pykraft.zookeeper.ops import get_data, make_path, require_applied
from pykraft.zookeeper.port import ANY_VERSION, Delete, ZooKeeperPort


class ZkBroker(Broker):
    """While it registers, it serves with a controller of its own; once it is `serving`, it was migrated.

    Then the case can send it a controller's requests, besides those that pykraft's controller sends it.
    """

    MODE: ClassVar[Literal["kraft", "zk"]] = "zk"
    zookeeper: ZooKeeperPort
    """The part of ZooKeeper that its cluster has."""

    @classmethod
    @asynccontextmanager
    async def _with_controller(
        cls, settings: Settings, release: Release, level: Release, zookeeper: ZooKeeper | None = None
    ) -> AsyncIterator[Self]:
        assert settings.zookeeper is not None, "the mode needs it"
        cluster_id = new_cluster_id()
        async with _own_part(settings.zookeeper, cluster_id) as (port, part):
            await make_path(port, paths.CLUSTER_ID, json.dumps({"version": "1", "id": cluster_id}).encode())
            async with super()._with_controller(settings, release, level, part) as broker:
                broker.zookeeper = port
                yield broker

    async def _find_release(self) -> Release:
        """That of its client: its metadata.version is the one that it was given."""
        await self.registering()
        version = self._version_of_kafka()
        return RELEASES[-1] if version is None else Release.from_text(version)

    async def end(self) -> None:
        """As `Broker.end`; its session in ZooKeeper ends with it."""
        await super().end()
        path = f"{paths.BROKER_IDS}/{self.id}"
        if await get_data(self.zookeeper, path) is not None:
            ops = [Delete(path, ANY_VERSION)]
            require_applied("ending the session of the broker", ops, await self.zookeeper.multi(ops))

    async def serving(self) -> None:
        """Have it migrated: it gets its metadata from pykraft's controller, and serves. Raises FailedError."""
        await super().serving()
        for api in ("UpdateMetadata", "LeaderAndIsr"):
            await self.next(api, within_s=self.settings.start_timeout_s)

    # -- a controller's requests ---------------------------------------------------------------------------------

    async def command(self, request: Any, **fields: object) -> Any:
        """Its answer to a request of the controller that leads it, but for these fields. Raises FailedError."""
        latest = self.sent("UpdateMetadata")[-1].message
        usual = {name: getattr(latest, name) for name in ("controller_id", "controller_epoch", "is_kraft_controller")}
        for name, value in {**usual, "broker_epoch": self.epoch, **fields}.items():
            setattr(request, name, value)
        return await self.ask(request)

    async def refuses_earlier_epochs(self, request: Any) -> None:
        """Send a request with an earlier epoch of the broker, and one of the controller. Raises FailedError."""
        epochs = {"broker_epoch": self.epoch or 0, "controller_epoch": self.controller_epoch}
        found = {name: (await self.command(request, **{name: epoch - 1})).error_code for name, epoch in epochs.items()}
        wanted = {"broker_epoch": ErrorCode.STALE_BROKER_EPOCH, "controller_epoch": ErrorCode.STALE_CONTROLLER_EPOCH}
        expect_errors(wanted, found)

    async def leader_and_isr(self, topic: Topic, **fields: object) -> LeaderAndIsrRequestData:
        """A request for a topic's partition as the metadata has it, but for these fields of its state."""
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
        own = self.sent("BrokerRegistration")[-1].message.listeners[0]
        return LeaderAndIsrRequestData(
            type=RequestType.INCREMENTAL,
            topic_states=[LeaderAndIsrTopicState(topic.name, topic.id, [state])],
            live_leaders=[LeaderAndIsrLiveLeader(self.id, own.host, own.port)],
        )

    @property
    def controller_epoch(self) -> int:
        """What ZooKeeper calls the epoch of pykraft's controller."""
        epoch: int = self.sent("UpdateMetadata")[-1].message.controller_epoch
        return epoch


@asynccontextmanager
async def _own_part(zookeeper: ZooKeeper, name: str) -> AsyncIterator[tuple[ZooKeeperPort, ZooKeeper]]:
    """A connection to a part of a ZooKeeper that is new, and what others connect to. Raises ZooKeeperError."""
    if isinstance(zookeeper, FakeZooKeeper):
        async with connected(zookeeper) as port:
            yield port, zookeeper
        return
    connect = f"{zookeeper}/pykraft-{name}"
    async with open_zookeeper(ZooKeeperConfig(connect=connect)) as port:
        yield port, connect
