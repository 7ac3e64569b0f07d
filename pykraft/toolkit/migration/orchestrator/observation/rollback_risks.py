"""Finds the data loss and write outages that a rollback may cause while brokers have stale metadata.

A broker that has not learned of a new leader keeps leading, and acknowledges writes with acks=1. As soon as any
controller reaches it, it truncates its log to match the new leader's. The same happens to a KRaft-mode leader whose
restart elects a replica that has stopped fetching. So this module compares the logs of such leaders and their
successors.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import partial
from typing import Final, NamedTuple

from pykraft.common.polling import async_poll
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, ConfigResource, ResourceType
from pykraft.toolkit.migration.orchestrator.observation.broker_views import Brokers, BrokerView, PartitionKey
from pykraft.toolkit.migration.orchestrator.observation.following import is_outdated
from pykraft.toolkit.migration.orchestrator.observation.partitions import Partition
from pykraft.toolkit.migration.settings.setting_readers import UNCLEAN_ELECTION, meaning

REPLICATION_S: Final = 1.0
"""How long to wait for a follower to reach its leader's log end offset before it counts as missing messages."""


class _Succession(NamedTuple):
    """The broker ids of a partition's current leader and of its possible successor after the rollback."""

    leader: int
    successor: int


def own_part(image: MetadataImage, broker_id: int, view: BrokerView) -> BrokerView:
    """Reduce a broker's view to the partitions of which it is a replica or believes itself to be the leader."""

    def is_replica(name: str, number: int) -> bool:
        partition = image.topics_by_name[name].partitions.get(number)
        return partition is not None and broker_id in partition.replicas

    own = {key: known for key, known in view.partitions.items() if known.is_leader or is_replica(*key)}
    return view._replace(partitions=own)


async def unreplicated(
    brokers: Brokers, image: MetadataImage, views: Mapping[int, BrokerView], restarting: Collection[int]
) -> dict[str, int]:
    """Find the partitions whose current leader may have messages that the next leader lacks.

    Returns the current leader's id by partition name. `restarting` are the brokers that restart before the controllers
    stop. Raises NodeRequestError.
    """
    leader_epochs: dict[_Succession, dict[PartitionKey, int]] = {}
    for succession, key in _successions(image, views, restarting):
        leader_epochs.setdefault(succession, {})[key] = views[succession.leader].partitions[key].leader_epoch
    found: dict[str, int] = {}
    for (leader, successor), epochs in leader_epochs.items():
        ends = await brokers.end_offsets(leader, epochs)
        lacking = [key for key in epochs if ends.get(key) != 0]
        if lacking and successor in views:
            compare = partial(_lacking, brokers, successor, views[successor], epochs, ends)
            lacking = await async_poll(compare, REPLICATION_S, until=lambda keys: not keys)
        found |= {f"{name}-{number}": leader for name, number in lacking}
    return found


def _successions(
    image: MetadataImage, views: Mapping[int, BrokerView], restarting: Collection[int]
) -> Iterator[tuple[_Succession, PartitionKey]]:
    for leader, view in views.items():
        for key in (key for key, known in view.partitions.items() if known.is_leader):
            partition = image.topics_by_name[key[0]].partitions.get(key[1])
            if partition is None or partition.leader_epoch < view.partitions[key].leader_epoch:  # Changed since.
                continue
            others = [replica for replica in partition.isr if replica != leader]
            if partition.leader == NO_LEADER:
                successors = others
            elif partition.leader != leader:
                successors = [partition.leader]
            elif leader in restarting:
                queried = (replica for replica in others if replica in views)
                successors = [id_ for id_ in queried if is_outdated(id_, views[id_].partitions.get(key), partition)]
            else:
                successors = []
            yield from ((_Succession(leader, successor), key) for successor in successors)


async def _lacking(
    brokers: Brokers,
    successor: int,
    view: BrokerView,
    leader_epochs: Mapping[PartitionKey, int],
    leaders_ends: Mapping[PartitionKey, int],
) -> list[PartitionKey]:
    """Return the partitions in which the next leader may lack messages that the current leader has."""
    own_ends = await brokers.end_offsets(successor, leader_epochs)
    lacking = []
    for key, leader_epoch in leader_epochs.items():
        known = view.partitions.get(key)
        # The log of a follower in a later epoch may end with the messages of another leader.
        is_comparable = known is not None and (known.is_leader or known.leader_epoch <= leader_epoch)
        shared_end = max(own_ends.get(key, 0), 0) if is_comparable else 0
        if not 0 <= leaders_ends.get(key, -1) <= shared_end:
            lacking.append(key)
    return lacking


def unclean_elections(
    image: MetadataImage, controller: KafkaConfig, partitions: Iterable[Partition], restarting: Collection[int]
) -> dict[str, int]:
    """Return the partitions that would elect a replica outside the ISR when their leader is `restarting`."""
    static = "true" if UNCLEAN_ELECTION in controller.unknown else controller.get(UNCLEAN_ELECTION)
    default = image.configs.get(ConfigResource(ResourceType.BROKER, ""), {}).get(UNCLEAN_ELECTION, static)
    found = {}
    for partition in partitions:
        is_last_in_sync = len(partition.isr) == 1 < len(partition.replicas)
        setting = image.topic_configs(partition.topic).get(UNCLEAN_ELECTION, default)
        if partition.leader in restarting and is_last_in_sync and meaning(UNCLEAN_ELECTION, setting) is True:
            found[str(partition)] = partition.leader
    return found


def outage(partitions: Iterable[Partition], broker_id: int, lagging: Collection[int]) -> list[str]:
    """Return the partitions that may take no writes after a broker's stop, because other replicas of them lag."""
    found = []
    for partition in partitions:
        others = {*partition.isr} - {broker_id}
        is_affected = broker_id in partition.isr and not {*partition.replicas}.isdisjoint(lagging)
        if is_affected and (len(others) < partition.min_isr or not others.isdisjoint(lagging)):
            found.append(str(partition))
    return found


def recoverable(
    under_replicated: Mapping[str, Collection[int]], partitions: Iterable[Partition], cut_off: Collection[int]
) -> dict[str, Collection[int]]:
    """Return, by partition, the out-of-sync replicas that can rejoin the ISR while `cut_off`
    brokers get no metadata.
    """
    found: dict[str, Collection[int]] = {}
    for partition in partitions:
        leaders = partition.isr if partition.leader == NO_LEADER else [partition.leader]
        missing = {*under_replicated.get(str(partition), ())}.difference(cut_off)
        if missing and {*leaders}.isdisjoint(cut_off):
            found[str(partition)] = missing
    return found
