"""An in-memory broker's Raft observer, which fetches the metadata log. Source: KafkaRaftClient.java."""

from typing import Final

import trio

from pykraft.broker.controller_client.channel import BACKOFF_S_MIN, CONNECTION_ERRORS, ControllerChannel
from pykraft.broker.controller_client.lifecycle import BrokerLifecycle
from pykraft.broker.state import BrokerState, SimulatedBrokerError
from pykraft.client import metadata_log
from pykraft.common import real_time
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import FetchResponseData, PartitionData, SnapshotId
from pykraft.protocol.messages.fetch_snapshot_response import PartitionSnapshot
from pykraft.transport import Connection

WAITS_IN_TIMEOUT: Final = 4
"""The request timeout is divided by this number to cap a metadata Fetch's normal wait. Kafka has the same ratio."""


class MetadataFetcher:
    """Keeps a broker's copy of the metadata log up to date.

    The broker switches to the leader reported in a Fetch response, unless `voters` is None. `voters` maps controller
    ids to addresses, and may be empty if the responses include the leader's endpoint. `extra_wait_ms` is added to the
    MaxWaitMs and the timeout of each Fetch.
    """

    def __init__(self, broker: BrokerState, channel: ControllerChannel, lifecycle: BrokerLifecycle) -> None:
        self.extra_wait_ms = 0
        self.voters: dict[int, tuple[str, int]] | None = None
        self._broker, self._channel, self._lifecycle = broker, channel, lifecycle
        self._followed_epoch = -1
        self._elected_epoch = -1
        """The highest epoch in which a Fetch response has reported a leader. It can be ahead of the local log."""

    def pause(self, *, is_paused: bool) -> None:
        """Pause or resume following the metadata log. A pause also holds back the response to a Fetch in flight."""
        self._broker.is_metadata_stale = is_paused
        self._broker.link_changed.notify()

    async def run(self) -> None:
        """Fetch until cancelled."""
        self._elected_epoch = -1
        await self._channel.keep_connected(self._fetch, f"raft-client-{self._broker.broker_id}")

    async def _fetch(self, connection: Connection) -> None:
        broker, log = self._broker, self._broker.metadata_log
        # A controller rejects a request whose leader epoch is below its last fetched epoch as invalid.
        leader_epoch, version = max(self._elected_epoch, log.last_epoch), self._channel.version(ApiKey.FETCH)
        wait_ms = min(metadata_log.FETCH_WAIT_MS, int(self._channel.request_timeout_s * 1000) // WAITS_IN_TIMEOUT)
        wait_ms += self.extra_wait_ms
        while True:
            request = metadata_log.fetch_request(
                leader_epoch,
                log.end_offset,
                log.last_epoch,
                max_wait_ms=wait_ms,
                partition_max_bytes=0,
                replica_directory_id=self._lifecycle.directory,
                high_watermark=log.high_watermark or -1,
            )
            request.cluster_id = broker.cluster_id
            metadata_log.set_replica(request, version, broker.broker_id)
            response = await self._channel.send(connection, request, version, wait_s=self.extra_wait_ms / 1000)
            while broker.is_metadata_stale:
                await broker.link_changed.wait()
            partition = metadata_log.fetched_partition(response)
            if partition.current_leader.leader_id >= 0:  # A candidate that is cut off can be ahead of the leader.
                self._elected_epoch = max(self._elected_epoch, partition.current_leader.leader_epoch)
            self._follow_leader(response, partition)
            self._channel.require_leader(partition.error_code)
            sent_epoch, leader_epoch = leader_epoch, max(leader_epoch, partition.current_leader.leader_epoch)
            if 0 <= partition.current_leader.leader_epoch < sent_epoch:
                if partition.error_code == ErrorCode.UNKNOWN_LEADER_EPOCH:
                    # This voter has missed an election, or no controller has the epoch any more, as after a restore.
                    self._elected_epoch = -1
                    raise ConnectionError(f"the controller has not reached leader epoch {sent_epoch}")
                continue  # The response of a former leader.
            if not partition.error_code:
                await self._append(connection, partition, leader_epoch)
            elif leader_epoch == sent_epoch:
                await trio.sleep(BACKOFF_S_MIN)

    def _follow_leader(self, response: FetchResponseData, partition: PartitionData) -> None:
        """If the response names a new leader, make it the broker's controller and raise
        ConnectionError to reconnect.
        """
        broker, leader = self._broker, partition.current_leader
        if self.voters is not None and leader.leader_epoch > self._followed_epoch:
            self._followed_epoch = leader.leader_epoch
            addresses = {each.node_id: (each.host, each.port) for each in response.node_endpoints} or self.voters
            if addresses.get(leader.leader_id, broker.controller) != broker.controller:
                broker.controller, self._channel.was_redirected = addresses[leader.leader_id], True
                raise ConnectionError(f"node {leader.leader_id} is the new leader")

    async def _append(self, connection: Connection, partition: PartitionData, leader_epoch: int) -> None:
        broker, log = self._broker, self._broker.metadata_log
        before = log.end_offset, log.high_watermark
        if (snapshot := partition.snapshot_id).epoch >= 0:
            log.load(snapshot.end_offset, snapshot.epoch, await self._download(connection, snapshot, leader_epoch))
        elif partition.diverging_epoch.epoch >= 0:
            log.truncate(partition.diverging_epoch.end_offset, partition.diverging_epoch.epoch)
        elif partition.records:
            if broker.tap is not None:
                broker.tap(broker.broker_id, real_time.monotonic(), ApiKey.FETCH, partition.records)
            log.append(partition.records, keep=broker.tap is None)
        log.high_watermark = max(log.high_watermark, partition.high_watermark)
        if (log.end_offset, log.high_watermark) != before:
            try:
                log.publish()
            except CONNECTION_ERRORS as error:  # Fetching again would skip the records.
                raise SimulatedBrokerError(f"the metadata log cannot be replayed: {error}") from error
            broker.notify()
            self._lifecycle.on_metadata()
        if broker.has_missed_metadata and not broker.is_cut_off and log.end_offset >= partition.high_watermark >= 0:
            broker.has_missed_metadata = False
            broker.notify()

    async def _download(self, connection: Connection, snapshot: SnapshotId, leader_epoch: int) -> bytes:
        async def fetch_chunk(position: int) -> PartitionSnapshot:
            request = metadata_log.fetch_snapshot_request(leader_epoch, snapshot, position)
            request.cluster_id, request.replica_id = self._broker.cluster_id, self._broker.broker_id
            return metadata_log.snapshot_chunk(await self._channel.send(connection, request))

        chunks: list[bytes] = []
        await metadata_log.download_snapshot(fetch_chunk, chunks.append)
        return b"".join(chunks)
