"""Runs a ZooKeeper-mode broker under test, and migrates its cluster to a pykraft controller."""

import json
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, ClassVar, Final, Literal, Self

from msgspec import structs

from pykraft.conformance.broker.start_steps import Step, needed_step
from pykraft.conformance.broker.start_watch import PATIENCE, Diagnosis
from pykraft.conformance.broker.target import Broker, Settings
from pykraft.conformance.case import Case, expect, require, setting_up
from pykraft.conformance.waits import waiting_for
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import RELEASES, Release
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.faults.requests import standing_rule
from pykraft.journal.request import Request
from pykraft.lab.cluster import new_cluster_id
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataBroker
from pykraft.testing.controllers.async_handle import AsyncRule
from pykraft.testing.controllers.zookeeper_access import ZooKeeper, connected
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper
from pykraft.zookeeper.ops import get_data, make_path, require_applied
from pykraft.zookeeper.port import ANY_VERSION, Delete, ZooKeeperPort
from pykraft.zookeeper.znodes import encode_config

COMMANDS: Final = (ApiKey.UPDATE_METADATA, ApiKey.LEADER_AND_ISR, ApiKey.STOP_REPLICA)


class ZkBroker(Broker):
    """A ZooKeeper-mode broker under test.

    After `registering()`, the broker is still its cluster's controller. After `serving()`, pykraft's controller has
    taken over, and a case can send the broker additional controller requests, such as LeaderAndIsr.
    """

    MODE: ClassVar[Literal["kraft", "zk"]] = "zk"
    zookeeper: ZooKeeperPort
    """The chroot of the broker's cluster."""
    configured_level: MetadataVersion
    """The broker's inter.broker.protocol.version.

    It equals the controller's metadata.version up to 3.7-IV4, and is one level lower for later versions.
    """
    _takeover: AsyncRule
    _raised_epoch = 0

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
                await broker._steer_controller()  # noqa: SLF001 - same class
                yield broker

    async def _steer_controller(self) -> None:
        level = await self.controller.read(lambda image: image.metadata_version)
        self.configured_level = MetadataVersion(level - 1) if level > MetadataVersion.IBP_3_7_IV4 else level

        def with_level(request: Request) -> None:
            """Put the controller's metadata.version into a registration, so that a wrong one fails
            only case Z-REG-01.
            """
            others = [feature for feature in request.message.features if feature.name != FEATURE_NAME]
            request.message.features = [*others, Feature(FEATURE_NAME, level, level)]

        def with_raised_epoch(request: Request) -> None:
            request.message.controller_epoch = max(request.message.controller_epoch, self._raised_epoch)

        rules = self.controller.sync.rules
        standing = [standing_rule(rules, api, change_request=with_raised_epoch) for api in COMMANDS]
        standing.append(standing_rule(rules, ApiKey.BROKER_REGISTRATION, broker_id=self.id, change_request=with_level))
        self._standing += [rule.description for rule in standing]
        self._takeover = self.controller.on_zookeeper(
            "set", paths.CONTROLLER_EPOCH, hold=True, times=None, optional=True
        )

    async def prepare(self, cases: Sequence[Case[Any]]) -> None:
        """Take the broker through its start, as far as every case allows.

        The takeover cannot be undone, so if a case has to precede it, the next case takes the remaining steps.
        """
        await self._walk(min(map(needed_step, cases), default=Step.CONNECT))

    async def start(self, **properties: object) -> None:
        """Start a new broker process with `configured_level` as its inter.broker.protocol.version."""
        await super().start(inter_broker_protocol_version=self.configured_level.text, **properties)

    async def registered(self) -> None:
        """Let the broker register and be unfenced, without starting the migration yet. Raises FailedError."""
        await super().serving()

    async def _find_release(self) -> Release:
        """Return the Kafka release from the broker's ClientSoftwareVersion, or the latest one if it is not Kafka.

        Its registration does not reveal the release, only the configured inter.broker.protocol.version.
        """
        await self.registering()
        version = self._version_of_kafka()
        return RELEASES[-1] if version is None else Release.from_text(version)

    async def kill(self) -> None:
        """Kill the broker, and delete its znode in /brokers/ids as if its ZooKeeper session had expired."""
        with suppress(ApiError):  # Before the takeover the controller fences nobody, so the session has to expire.
            await super().kill()
        path = f"{paths.BROKER_IDS}/{self.id}"
        if await get_data(self.zookeeper, path) is not None:
            ops = [Delete(path, ANY_VERSION)]
            require_applied("ending the session of the broker", ops, await self.zookeeper.multi(ops))

    async def serving(self) -> None:
        """Migrate the broker, and wait until it has its metadata from pykraft's controller. Raises FailedError."""
        self.starts.require(Step.MIGRATE)
        self._takeover.remove()
        await self.registered()
        if Step.ZNODE not in self.starts.reached:
            await self._has_znode()
        apis = "UpdateMetadata", "LeaderAndIsr"
        with setting_up("migrating the broker"):
            await self._take_step(Step.MIGRATE, lambda: all(map(self.requests.sent, apis)) or None, " and ".join(apis))
            for api in apis:
                await self.next(api)

    async def _has_znode(self) -> None:
        path = f"{paths.BROKER_IDS}/{self.id}"

        async def check() -> None:
            require(await get_data(self.zookeeper, path) is not None, "ZooKeeper", path, "no such znode")

        diagnosis = Diagnosis(Step.ZNODE, f"{path} does not exist", may_be_slow=True)
        with self._as_step(Step.ZNODE, lambda _: diagnosis), waiting_for(path):
            await self.eventually(check, PATIENCE * self.settings.timeout_s)

    async def store_topic_overrides(self, name: str) -> None:
        """Write the config znode of a topic that only a case's own requests announce, if it needs any config."""
        if overrides := await self.topic_overrides():
            await make_path(self.zookeeper, paths.topic_config(name), encode_config(overrides))

    # -- requests of a controller --------------------------------------------------------------------------------

    async def command(self, request: Any, **fields: object) -> Any:
        """Send a request as the current controller, with `fields` overridden. Raises FailedError."""
        latest = self.requests.sent("UpdateMetadata")[-1].message
        usual = {
            "controller_id": latest.controller_id,
            "controller_epoch": self.controller_epoch,
            "is_kraft_controller": latest.is_kraft_controller,
            "broker_epoch": self.epoch,
        }
        return await self.client.send(structs.replace(request, **usual | fields))

    async def raise_controller_epoch(self, request: Any) -> None:
        """Raise the ControllerEpoch by 2, as failovers would, and check that the broker accepts `request` with it.

        Later requests from pykraft's controller carry the raised epoch too.
        """
        self._raised_epoch = self.controller_epoch + 2
        expect(await self.command(request), error_code=ErrorCode.NONE)

    @property
    def live_brokers(self) -> list[UpdateMetadataBroker]:
        """The LiveBrokers of the controller's latest UpdateMetadata."""
        return list(self.requests.sent("UpdateMetadata")[-1].message.live_brokers)

    @property
    def controller_epoch(self) -> int:
        """The ZooKeeper controller epoch of pykraft's controller."""
        epoch: int = self.requests.sent("UpdateMetadata")[-1].message.controller_epoch
        return max(epoch, self._raised_epoch)


@asynccontextmanager
async def _chroot(zookeeper: ZooKeeper, name: str) -> AsyncIterator[tuple[ZooKeeperPort, ZooKeeper]]:
    """Yield a connection to a new chroot, and the address for other clients. Raises ZooKeeperError.

    A FakeZooKeeper is used as it is, without a chroot.
    """
    if isinstance(zookeeper, FakeZooKeeper):
        async with connected(zookeeper) as port:
            yield port, zookeeper
        return
    connect = f"{zookeeper}/pykraft-{name}"
    async with open_zookeeper(ZooKeeperConfig(connect=connect)) as port:
        yield port, connect
