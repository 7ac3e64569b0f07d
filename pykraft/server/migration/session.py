"""The ZooKeeper session of a migrating node: it gives the node its cluster id, and runs the migration."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Protocol

import trio

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.gate import Gate, is_killed
from pykraft.image.delta import MetadataDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.log.meta_properties import read_meta_properties
from pykraft.migration.passwords import password_encoder
from pykraft.migration.propagator import Propagator
from pykraft.migration.zk_contents import PasswordEncoder, PlainPasswords
from pykraft.security.client import ClientSecurity
from pykraft.security.zookeeper import ZooKeeperSecurity
from pykraft.server.events import Emit
from pykraft.server.migration.broker_channels import BrokerChannels
from pykraft.server.migration.runner import MigrationMetrics, MigrationRunner
from pykraft.server.services import Services
from pykraft.server.storage import StorageError
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.gated_port import BreakablePort, GatedPort
from pykraft.zookeeper.kazoo_port import KazooPort, ZooKeeperConfig
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import ZooKeeperPort
from pykraft.zookeeper.znodes import decode_cluster_id

log = logging.getLogger(__name__)

CONNECT_INTERVAL_S = 1.0


class ZooKeeperClient(BreakablePort, Protocol):
    """A port with what a node needs to run it; as `KazooPort`."""

    async def run(self) -> None: ...

    async def first_connect(self) -> None: ...

    def abandon(self) -> None: ...


class ZooKeeperSession:
    """The session of a migrating node."""

    def __init__(self, config: ControllerConfig, port: ZooKeeperClient, gate: Gate) -> None:
        self._config = config
        self._port = port
        self._gate = gate

    async def cluster_id(self, directory: Path, wanted: str | None) -> str:
        """The cluster id of this node: that of a formatted data directory, else that in ZooKeeper, which it waits for
        unless it is `wanted` that ZooKeeper does not have yet.

        Raises StorageError when ZooKeeper has another than `wanted`.
        """
        directory_id = read_meta_properties(directory)
        if directory_id is not None and directory_id.cluster_id is not None:
            return wanted or directory_id.cluster_id
        await self._connect()
        if wanted is not None and await self._read_cluster_id() is None:
            return wanted
        return await self.connect(wanted)

    async def connect(self, wanted: str | None) -> str:
        """Wait for ZooKeeper and its cluster id, which the first broker writes; gives the id.

        Raises StorageError when it is another than `wanted`.
        """
        await self._connect()
        connect, is_reported = self._config.zookeeper_connect, False
        while (cluster_id := await self._read_cluster_id()) is None:
            if not is_reported:
                is_reported = True
                log.warning(
                    "Waiting for %s in ZooKeeper %s, which the first broker writes. If brokers run there, check"
                    " zookeeper.connect and its chroot",
                    paths.CLUSTER_ID,
                    connect,
                )
            await trio.sleep(CONNECT_INTERVAL_S)
        if wanted is not None and wanted != cluster_id:
            raise StorageError(
                f"ZooKeeper {connect} is that of cluster {cluster_id}, this node is in cluster {wanted}: give the node"
                " another data directory, or the right zookeeper.connect"
            )
        return cluster_id

    async def _connect(self) -> None:
        while True:
            try:
                await self._port.first_connect()
                break
            except ZooKeeperError as error:
                log.warning("Waiting for ZooKeeper: %s", error)
                await trio.sleep(CONNECT_INTERVAL_S)

    def migration(self, services: Services, rng: Random, emit: Emit) -> Migration:
        """The migration that this session is for."""
        config = services.config
        channels = BrokerChannels(
            Propagator(config.node_id, config.inter_broker_listener_name),
            services.writer,
            config.request_timeout_ms,
            gate=self._gate,
            security=ClientSecurity.of_node(
                config.properties,
                config.inter_broker_listener_name,
                config.inter_broker_protocol,
                "sasl.mechanism.inter.broker.protocol",
            ),
        )
        passwords = password_encoder(config.password_encoder_secret) or PlainPasswords()
        runner = MigrationRunner(
            port=GatedPort(self._port, self._gate),
            writer=services.writer,
            channels=channels,
            config=config,
            voter_ids=frozenset(config.voter_ids),
            rng=rng,
            emit=emit,
            passwords=passwords,
            now_ms=services.now_ms,
            gate=self._gate,
        )
        return Migration(self, services.cluster_id, channels, runner, self._port, passwords)

    async def _read_cluster_id(self) -> str | None:
        while True:
            try:
                found = await get_data(self._port, paths.CLUSTER_ID)
                return None if found is None else decode_cluster_id(found.data)
            except ZooKeeperError as error:
                log.warning("Reading %s of ZooKeeper %s: %s", paths.CLUSTER_ID, self._config.zookeeper_connect, error)
                await trio.sleep(CONNECT_INTERVAL_S)


class Migration:
    """The migration of one node: its channels to brokers, and its runner, which starts once ZooKeeper is connected.

    Who only looks at ZooKeeper can do so through `port`, with `passwords`: that passes no gate.
    """

    def __init__(
        self,
        session: ZooKeeperSession,
        cluster_id: str,
        channels: BrokerChannels,
        runner: MigrationRunner,
        port: ZooKeeperPort,
        passwords: PasswordEncoder,
    ) -> None:
        self.port = port
        self.passwords = passwords
        self._session = session
        self._cluster_id = cluster_id
        self._channels = channels
        self._runner = runner

    @property
    def metrics(self) -> MigrationMetrics:
        """What Kafka measures of a migration."""
        return self._runner.metrics

    def publish(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """The writer's publisher."""
        self._runner.publish(image, delta)

    def leader_changed(self, leader_id: int | None, epoch: int) -> None:
        """Sets the leader of the quorum (None: there is none); this node only once its activation is committed."""
        self._runner.leader_changed(leader_id, epoch)

    async def run(self) -> None:
        """Run until cancelled; waits while ZooKeeper is unavailable.

        Raises StorageError when ZooKeeper is that of another cluster.
        """
        async with trio.open_nursery() as nursery:
            await nursery.start(self._channels.run)
            await self._session.connect(self._cluster_id)
            await self._runner.run()


@asynccontextmanager
async def open_session(
    config: ControllerConfig, gate: Gate, client: Callable[[], ZooKeeperClient] | None = None
) -> AsyncIterator[ZooKeeperSession]:
    """A session until the end of the block, through `client()` or, without it, that of `config`; does not wait for
    ZooKeeper."""
    port = _kazoo_port(config) if client is None else client()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(port.run)
        try:
            yield ZooKeeperSession(config, port, gate)
        except BaseException as error:
            if is_killed(error):
                port.abandon()
            raise
        nursery.cancel_scope.cancel()


def _kazoo_port(config: ControllerConfig) -> KazooPort:
    return KazooPort(
        ZooKeeperConfig(
            connect=config.zookeeper_connect,
            session_timeout_ms=config.zookeeper_session_timeout_ms,
            connection_timeout_ms=config.zookeeper_connection_timeout_ms,
            max_in_flight_requests=config.zookeeper_max_in_flight_requests,
            set_acl=config.zookeeper_set_acl,
            security=ZooKeeperSecurity.of(config.properties),
        )
    )
