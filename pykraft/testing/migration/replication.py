"""Brings the restarted brokers of a rehearsal, which have no records, back into their ISRs."""

from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from pykraft.broker.broker import SimulatedBroker, server_of
from pykraft.broker.replication.isr import isr_expansions
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.api import ApiKey
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import read_in_thread

type Leader = Callable[[], Controller | None]
"""A function that returns the active controller, or None if there is none."""


class FromImage:
    """Simulates replication by adding a restarted broker to its partitions' ISRs, based on the controller's image.

    Partitions stay unchanged until the metadata has been copied to KRaft. This is for trial migrations of large
    clusters, whose simulated brokers decode neither the controller's requests nor the metadata log.
    """

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._catching_up: set[int] = set()

    def begin(self, node_id: int) -> None:
        """Note that a broker is starting."""
        self._catching_up.add(node_id)

    def catch_up(self, node_id: int, brokers: Mapping[int, SimulatedBroker]) -> None:
        """Let an unfenced broker rejoin its ISRs."""
        if node_id not in self._catching_up or (controller := self._leader()) is None:
            return
        versions = {
            leader_id: version
            for leader_id, broker in brokers.items()
            if leader_id != node_id and broker.running
            # A broker that has just started has no version yet, so its partitions are left to a later call.
            if (version := server_of(broker).channel.usable_version(ApiKey.ALTER_PARTITION)) is not None
        }
        requests = read_in_thread(controller, partial(isr_expansions, broker_id=node_id, versions=versions))
        # The controller commits requests that arrive together as one change, of which it tells every broker once.
        with ThreadPoolExecutor(len(requests) or 1) as pool:
            list(pool.map(lambda leader_id: brokers[leader_id].ask(requests[leader_id]), requests))
        if not read_in_thread(controller, partial(count_behind, node_id, None)):
            self._catching_up.discard(node_id)


def count_behind(node_id: int, leaders: Collection[int] | None, image: MetadataImage) -> int:
    """Count a broker's replicas outside the ISR. If `leaders` is given, count only the partitions that they lead."""
    partitions = (each for topic in image.topics_by_name.values() for each in topic.partitions.values())
    behind = (each for each in partitions if node_id in each.replicas and node_id not in each.isr)
    return sum(leaders is None or each.leader in leaders for each in behind)
