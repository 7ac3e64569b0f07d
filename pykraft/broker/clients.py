"""The part of an in-memory broker that serves clients: assembles replicas, replication and the handlers in `apis`."""

import math
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, Protocol

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.controller_client.channel import ControllerChannel
from pykraft.broker.controller_client.forwarder import Forwarder
from pykraft.broker.controller_client.lifecycle import BrokerLifecycle
from pykraft.broker.controller_client.metadata_fetcher import MetadataFetcher
from pykraft.broker.network.conditions import HEALTHY
from pykraft.broker.network.dispatch import Dispatcher
from pykraft.broker.network.listener import BrokerListener
from pykraft.broker.network.listener_settings import set_up_listeners
from pykraft.broker.registry import starting_parts
from pykraft.broker.replication.log_dirs import LogDirs
from pykraft.broker.replication.replica_fetcher import ReplicaFetcher
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.replication.replica_reports import alter_isrs
from pykraft.broker.settings import broker_config, with_layout
from pykraft.broker.state import BrokerState, known_release
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_version import KRAFT_VERSION
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import (
    ApiVersionsResponseData,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)
from pykraft.server.handlers.api_versions import is_valid

IDLE_METADATA_WAIT_MS: Final = 5_000
"""Added to the MaxWaitMs of metadata Fetch requests if metadata.max.idle.interval.ms is 0, to reduce idle traffic."""
_FEATURES_FROM_LEVEL_0_SINCE: Final = 4
"""The first ApiVersions version that lists features with minimum level 0, which older clients reject.

Source: ApiVersionsResponse.json.
"""


class ZooKeeperMode(Protocol):
    """What one incarnation of a broker outside KRaft mode has in place of the metadata log and the KRaft controller."""

    @property
    def forwarder(self) -> Forwarder:
        """Takes admin requests, topic creations and requests for producer ids to whoever carries them out."""

    def follow(self, services: BrokerServices) -> None:
        """Begin to supply the broker's metadata and the states of its replicas, and to report its ISR changes."""


class ClientService:
    """Adds the client APIs to a broker's listener, keeps records in memory, and replicates them."""

    def __init__(
        self,
        broker: BrokerState,
        channel: ControllerChannel,
        lifecycle: BrokerLifecycle,
        metadata_fetcher: MetadataFetcher,
        listener: BrokerListener,
        properties: Mapping[str, str],
    ) -> None:
        """Configure the broker's components from Kafka's `properties`. Raises ConfigError, SecurityError."""
        self.channel, self.lifecycle, self.listener = channel, lifecycle, listener
        self.metadata_fetcher = metadata_fetcher
        self.config = config = broker_config(broker, properties)
        self.replicas = ReplicaManager(broker, config)
        self.replica_fetcher = ReplicaFetcher(broker, self.replicas)
        self.forwarder = Forwarder(channel, broker.release)
        self.log_dirs = LogDirs(broker, channel, lifecycle, self.replicas)
        self.services: BrokerServices | None = None
        """The services of the broker's latest incarnation; None before its first start."""
        self.voters = ""
        """The broker's `controller.quorum.voters`, if the controllers' ids are known."""
        self._broker, self._properties = broker, properties
        self._flushed: dict[TopicPartition, int] = {}
        self._zookeeper_mode: Callable[[], ZooKeeperMode] | None = None
        # Clients wait for this broker, so it has to notice soon that the active controller has changed.
        channel.request_timeout_s = config.controller_quorum_request_timeout_ms / 1000
        metadata_fetcher.voters = {}
        if config.metadata_max_idle_interval_ms == 0:
            metadata_fetcher.extra_wait_ms = IDLE_METADATA_WAIT_MS
        if "listeners" in config.properties:
            listener.securities = set_up_listeners(broker, config)
        self._apply(config)

    def _apply(self, config: ControllerConfig) -> None:
        broker, listener = self._broker, self.listener
        broker.rack = config.properties.get("broker.rack", broker.rack)
        if "broker.heartbeat.interval.ms" in config.properties:
            broker.heartbeat_interval_s = config.broker_heartbeat_interval_ms / 1000
        listener.network.request_bytes_max = config.socket_request_max_bytes
        idle_ms = config.properties.integer("connections.max.idle.ms", -1)
        listener.idle_s_max = idle_ms / 1000 if idle_ms > 0 else math.inf
        listener.wait_ready = trio.lowlevel.checkpoint if broker.is_zk_broker else self.lifecycle.wait_unfenced
        if not broker.is_zk_broker:
            listener.handlers.clear()
        listener.handlers[ApiKey.API_VERSIONS] = partial(api_versions_with_features, broker, listener)

    def switch(self, config: ControllerConfig, zookeeper_mode: Callable[[], ZooKeeperMode] | None) -> None:
        """Give a stopped broker another configuration and mode. It keeps its records. Raises ConfigError.

        `zookeeper_mode` is called in the broker's thread at each start, and is None for KRaft mode.
        """
        broker = self._broker
        broker.release, broker.kind = known_release(broker.release), "kraft" if zookeeper_mode is None else "zookeeper"
        broker.zk_image, self.config, self._zookeeper_mode = None, config, zookeeper_mode
        self.replicas.reconfigure(config)
        self.forwarder = Forwarder(self.channel, broker.release)
        self._apply(config)

    @property
    def is_healthy(self) -> bool:
        """Whether the broker is running and unfenced, and neither it nor its listener has a fault."""
        broker = self._broker
        faults = (
            broker.is_cut_off,
            broker.silent,
            broker.is_metadata_stale,
            broker.is_replication_paused,
            broker.answers,
            self.lifecycle.is_shutting_down,
            self.log_dirs.offline,
            self.listener.faults.current is not HEALTHY,
        )
        return broker.is_serving and not any(faults)

    def start(self, nursery: trio.Nursery) -> None:
        """Start one incarnation of the broker, before it fetches metadata or accepts connections."""
        broker, replicas = self._broker, self.replicas
        mode = None if self._zookeeper_mode is None else self._zookeeper_mode()
        if broker.has_own_image:
            replicas.stop()
        self._flushed = {key: each.log.end_offset for key, each in replicas.partitions.items()}
        config = with_layout(self.config, broker, len(self.log_dirs.ids), self.voters)
        forwarder = self.forwarder if mode is None else mode.forwarder
        services = self.services = BrokerServices(broker, config, replicas, forwarder, self.log_dirs, nursery)
        for part in starting_parts():
            services.part(part)
        for security in self.listener.securities.values():
            services.subscribe(security.update)
        self.lifecycle.on_registered = broker.metadata_log.publish
        self.listener.dispatcher = Dispatcher(services)
        nursery.start_soon(self.replica_fetcher.run)
        if mode is not None:
            mode.follow(services)
            return
        broker.metadata_log.subscriber = services.publish
        nursery.start_soon(self.channel.keep_connected, partial(alter_isrs, broker, self.channel, replicas))
        if self.log_dirs.needs_assignments:
            nursery.start_soon(self.channel.keep_connected, self.log_dirs.assign)

    def install(self, release: str, versions_max: Mapping[ApiKey, int]) -> None:
        """Switch a stopped broker to another Kafka release, and cap some API versions. Raises ConfigError."""
        broker = self._broker
        broker.release = known_release(release)
        self.config = broker_config(broker, self._properties)
        self.replicas.reconfigure(self.config)
        self.forwarder = Forwarder(self.channel, broker.release)
        self.listener.versions_max = versions_max

    def lose_unflushed(self, records_max: int | None) -> None:
        """Simulate data loss in a killed broker by truncating the records that it has appended since its start.

        Those records count as unflushed, because by default Kafka flushes a log only on a segment roll, shutdown or
        recovery. `records_max` limits the loss per log, rounded up to whole batches. The compacted part of a log is
        kept, since the older values of its keys are gone.
        """
        for key, replica in self.replicas.partitions.items():
            log = replica.log
            kept = 0 if records_max is None else log.end_offset - records_max
            flushed = max(self._flushed.get(key, 0), log.segments.cleaned_offset)
            if (offset := max(flushed, kept, log.start_offset)) < log.end_offset:
                log.truncate(offset)


async def api_versions_with_features(
    broker: BrokerState, listener: BrokerListener, request: ApiVersionsRequestData, version: int
) -> Message:
    """Handle ApiVersions, adding the supported and finalized features to the response."""
    if not is_valid(request, version):
        return ApiVersionsResponseData(ErrorCode.INVALID_REQUEST)
    response, log = await listener.api_versions(request, version), broker.metadata_log
    if broker.zk_image is not None:  # Kafka finalizes no feature in ZooKeeper mode.
        response.zk_migration_ready = broker.knows_quorum
        return response
    response.supported_features = [
        SupportedFeatureKey(each.name, each.min_version, each.max_version)
        for each in Release.from_text(broker.release).features
        if each.min_version > 0 or version >= _FEATURES_FROM_LEVEL_0_SINCE
    ]
    levels = {**log.image.features, KRAFT_VERSION: log.kraft_version}
    response.finalized_features = [FinalizedFeatureKey(name, each, each) for name, each in levels.items() if each]
    response.finalized_features_epoch = log.image.offset
    return response
