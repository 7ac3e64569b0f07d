"""Replication on a fake broker: its followers fetch from their leaders. Source: ReplicaFetcherThread.scala."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

import trio

from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.client.metadata_log import set_replica
from pykraft.fakes.broker.channel import CONNECTION_ERRORS, ControllerChannel
from pykraft.fakes.broker.replica_manager import RETRY_BACKOFF_S, TICK_S, ReplicaManager
from pykraft.fakes.broker.state import BrokerState
from pykraft.image.model import TopicPartition
from pykraft.protocol.api import ApiKey, release_apis
from pykraft.protocol.messages.fetch_request import FetchRequestData, FetchTopic
from pykraft.transport import connect

FETCH_WAIT_MS: Final = 50
FETCH_BYTES: Final = 1 << 20


class ReplicaFetcher:
    """Fetches from one leader after the other, as long as `is_enabled`."""

    def __init__(self, broker: BrokerState, channel: ControllerChannel, replicas: ReplicaManager) -> None:
        self.is_enabled = True
        self._broker, self._send, self._replicas = broker, channel.send, replicas

    async def run(self) -> None:
        """Replicate until cancelled."""
        while True:
            await trio.sleep(TICK_S)
            leaders = {each.state.leader for each in self._replicas.partitions.values() if not each.is_leader}
            for leader in leaders & self._broker.live_brokers if self.is_enabled else ():
                with suppress(*CONNECTION_ERRORS):
                    await self._fetch_from(leader)

    async def _fetch_from(self, leader: int) -> None:
        """Fetch from a broker for as long as it leads any of the replicas."""
        broker = self._broker
        listener = broker.read(lambda image: image.brokers[leader].listeners[0])
        async with connect(listener.host, listener.port, f"broker-{broker.broker_id}-fetcher-0") as connection:
            versions = NodeApiVersions.of(await request_api_versions(partial(self._send, connection), 0))
            version = versions.latest_usable(ApiKey.FETCH, release_apis(broker.release)[ApiKey.FETCH].max_version)
            while self.is_enabled and version is not None:
                followed = {key: each for key, each in self._replicas.partitions.items() if each.state.leader == leader}
                if not followed:
                    return
                topics = [
                    FetchTopic(topic_id=key.topic_id, partitions=[each.next_fetch(key.partition, FETCH_BYTES)])
                    for key, each in followed.items()
                ]
                request = FetchRequestData(max_wait_ms=FETCH_WAIT_MS, min_bytes=1, max_bytes=FETCH_BYTES, topics=topics)
                set_replica(request, version, broker.broker_id, broker.epoch)
                response = await self._send(connection, request, version)
                for topic in response.responses:
                    for part in topic.partitions:
                        followed[TopicPartition(topic.topic_id, part.partition_index)].append_fetched(part)
                if response.error_code or any(each.error_code for t in response.responses for each in t.partitions):
                    await trio.sleep(RETRY_BACKOFF_S)
