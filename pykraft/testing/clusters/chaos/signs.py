"""Detects whether a fault injected into a broker had any impact. The checks run in the brokers' thread."""

from collections.abc import Callable, Mapping
from typing import Final

from pykraft.broker.broker import SimulatedBroker, clients_of, server_of
from pykraft.chaos.harms import NoEffect
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers


def _is_in_use(broker: SimulatedBroker, brokers: ClusterBrokers) -> bool:
    clients = clients_of(broker)
    return bool(clients.replicas.partitions or clients.listener.network.connections)


def _follows(broker: SimulatedBroker, brokers: ClusterBrokers) -> bool:
    return not all(replica.is_leader for replica in clients_of(broker).replicas.partitions.values())


def _shares_a_partition(broker: SimulatedBroker, brokers: ClusterBrokers) -> bool:
    return any(len(replica.state.replicas) > 1 for replica in clients_of(broker).replicas.partitions.values())


def _lacks_metadata(broker: SimulatedBroker, brokers: ClusterBrokers) -> bool:
    """Return whether this broker's metadata is behind another broker's, or no running broker is fetching metadata."""
    own, newest = server_of(broker).state.image, brokers.image()
    if broker.is_zk_broker:
        is_behind = (own.topics_by_id, own.brokers) != (newest.topics_by_id, newest.brokers)
    else:
        is_behind = own.offset < newest.offset
    return is_behind or all(other.is_metadata_stale or not other.running for other in brokers)


SIGNS: Final[Mapping[NoEffect, Callable[[SimulatedBroker, ClusterBrokers], bool]]] = {
    NoEffect.NOT_IN_USE: _is_in_use,
    NoEffect.NO_FOLLOWER: _follows,
    NoEffect.NO_REPLICATION: _shares_a_partition,
    NoEffect.NO_METADATA_CHANGE: _lacks_metadata,
    NoEffect.NO_CONSUMER: lambda broker, _: clients_of(broker).listener.faults.has_held_fetch,
    NoEffect.NO_METADATA_REQUEST: lambda broker, _: clients_of(broker).listener.faults.has_sent_empty_metadata,
}
"""Maps each reason why a fault may have no effect to a check of the running broker.

The check returns True if the fault did have an effect.
"""
