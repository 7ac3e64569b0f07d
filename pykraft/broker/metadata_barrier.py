"""Delays the response to a metadata change until all brokers of the cluster have applied the change.

Kafka does not wait, so tests that describe a topic right after creating it fail now and then. The delay causes no
behaviour that is impossible with Kafka, whose response can also arrive after all brokers have the change.
"""

from contextlib import suppress
from typing import Final

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.registry import part
from pykraft.client.metadata_log import FetchError, fetch_request, fetched_partition

BARRIER_WAIT_S: Final = 5.0
"""The longest time that a response waits for a broker whose metadata lags, for example because of a fault rule."""

_INCARNATIONS: Final[trio.lowlevel.RunVar[set[BrokerServices]]] = trio.lowlevel.RunVar("incarnations")


def _follows(peer: BrokerServices) -> bool:
    return not (peer.broker.is_zk_broker or peer.broker.is_cut_off or peer.broker.is_metadata_stale)


@part()
class MetadataBarrier:
    """Waits until a cluster's running brokers in this event loop have replayed the committed metadata.

    It skips brokers that are cut off from the controller or whose metadata fetching is paused.
    """

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self._running = _INCARNATIONS.get(set())
        _INCARNATIONS.set(self._running)
        services.nursery.start_soon(self._take_part)

    async def _take_part(self) -> None:
        self._running.add(self._services)
        try:
            await trio.sleep_forever()
        finally:
            self._running.discard(self._services)
            self._services.metadata_changed.notify()

    async def wait(self) -> None:
        """Wait up to BARRIER_WAIT_S until the brokers have replayed all metadata that the controller has committed."""
        broker = self._services.broker
        if broker.is_zk_broker:
            return
        with trio.move_on_after(BARRIER_WAIT_S), suppress(FetchError, trio.TooSlowError):
            last_offset = await self._high_watermark() - 1
            for peer in [each for each in self._running if each.broker.cluster_id == broker.cluster_id]:
                while peer in self._running and _follows(peer) and peer.image.offset < last_offset:
                    await peer.metadata_changed.wait()

    async def _high_watermark(self) -> int:
        """Return the high watermark of the controller's metadata log, by sending a Fetch without a replica id.

        The Fetch is repeated if the response reports a newer leader epoch.
        """
        log = self._services.broker.metadata_log
        leader_epoch = log.last_epoch
        while True:
            request = fetch_request(leader_epoch, log.end_offset, log.last_epoch, partition_max_bytes=0)
            partition = fetched_partition(await self._services.forwarder.send(request))
            if partition.current_leader.leader_epoch <= leader_epoch:
                return partition.high_watermark
            leader_epoch = partition.current_leader.leader_epoch
