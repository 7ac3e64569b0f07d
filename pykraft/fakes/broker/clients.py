"""The part of a fake broker that serves clients. It has no transactions, consumer groups or quotas."""

from __future__ import annotations

from functools import partial
from typing import Final

import trio

from pykraft.fakes.broker.apis import metadata, records
from pykraft.fakes.broker.apis.forwarding import Forwarder
from pykraft.fakes.broker.apis.producer_ids import ProducerIds
from pykraft.fakes.broker.channel import ControllerChannel
from pykraft.fakes.broker.lifecycle import BrokerLifecycle
from pykraft.fakes.broker.listener import BrokerListener
from pykraft.fakes.broker.metadata_fetcher import MetadataFetcher
from pykraft.fakes.broker.replica_fetcher import FETCH_WAIT_MS, ReplicaFetcher
from pykraft.fakes.broker.replica_manager import ReplicaManager
from pykraft.fakes.broker.replica_reports import alter_isrs, assign_directory
from pykraft.fakes.broker.state import BrokerState
from pykraft.protocol.api import ApiKey

REQUEST_TIMEOUT_S: Final = 2.0
"""Kafka's default of controller.quorum.request.timeout.ms."""


class ClientService:
    """Adds the client APIs to a broker's listener, keeps records in memory, and replicates them."""

    def __init__(
        self,
        broker: BrokerState,
        channel: ControllerChannel,
        lifecycle: BrokerLifecycle,
        metadata_fetcher: MetadataFetcher,
        listener: BrokerListener,
    ) -> None:
        self.channel, self.lifecycle, self.listener = channel, lifecycle, listener
        self.metadata_fetcher = metadata_fetcher
        self.replicas = ReplicaManager(broker)
        self.replica_fetcher = ReplicaFetcher(broker, channel, self.replicas)
        self.forwarder = listener.forwarder = Forwarder(channel, broker.release)
        self._broker = broker
        # Clients wait for this broker, so it has to notice soon that the active controller has changed.
        channel.request_timeout_s = REQUEST_TIMEOUT_S
        metadata_fetcher.max_wait_ms, metadata_fetcher.voters = FETCH_WAIT_MS, {}
        if not broker.is_zk_broker:
            listener.wait_ready = lifecycle.wait_unfenced
            listener.handlers = {ApiKey.API_VERSIONS: listener.handlers[ApiKey.API_VERSIONS]}
        listener.handlers |= {
            ApiKey.METADATA: partial(metadata.metadata, broker),
            ApiKey.PRODUCE: partial(records.produce, self.replicas),
            ApiKey.FETCH: partial(records.fetch, self.replicas),
            ApiKey.INIT_PRODUCER_ID: ProducerIds(broker, self.forwarder).init_producer_id,
        }

    def start(self, nursery: trio.Nursery) -> None:
        """Start the background tasks of one incarnation of the broker."""
        parts = self._broker, self.channel, self.replicas
        nursery.start_soon(self.replica_fetcher.run)
        nursery.start_soon(self.channel.keep_connected, partial(alter_isrs, *parts))
        if self.lifecycle.more_directories:
            nursery.start_soon(self.channel.keep_connected, partial(assign_directory, *parts, self.lifecycle.directory))
