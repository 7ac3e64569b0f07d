"""Helpers for faults that target listed replicas or partitions, as used to reproduce a recorded incident."""

import math
from collections.abc import Mapping, Sequence
from typing import Final

from pykraft.broker.broker import clients_of
from pykraft.broker.replication.partition import Follower
from pykraft.chaos.harms import NoEffect
from pykraft.core.image.model import TopicPartition
from pykraft.faults.errors import FaultError
from pykraft.protocol.errors import ErrorCode
from pykraft.testing.clusters.chaos.targets import Found, Targets
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.controllers.handle import Handle
from pykraft.testing.errors import RejectedError

NAMES_SHOWN_MAX: Final = 3


def listed(targets: Targets, partitions: Mapping[str, Sequence[int]]) -> list[Found]:
    """Look up partitions, given as partition numbers by topic name. Raises FaultError if one does not exist."""
    known = {(each.topic, each.key.partition): each for each in targets.everything()}
    names = [(topic, number) for topic, numbers in partitions.items() for number in numbers]
    if not names:
        raise FaultError("partitions is empty: give numbers by topic, such as {orders = [0, 1]}")
    for topic, number in (each for each in names if each not in known):
        raise FaultError(f"the cluster has no partition {topic}-{number}")
    return [known[each] for each in names]


def named(found: Sequence[Found]) -> str:
    """Return the names of the partitions as text, or only their number if there are many."""
    return ", ".join(map(str, found)) if len(found) <= NAMES_SHOWN_MAX else f"{len(found)} partitions"


def drop_from_isrs(brokers: ClusterBrokers, broker_id: int, keys: Sequence[TopicPartition]) -> bool:
    """Make leaders remove a follower from the ISR once it has stopped fetching, without waiting for the lag timeout.

    Returns whether all running, connected leaders have removed it. Call this in the brokers' thread.
    """
    is_done = True
    for broker in (each for each in brokers if each.running and not each.is_cut_off):
        replicas = clients_of(broker).replicas
        for leader in (replicas.partitions[key] for key in keys if key in replicas.partitions):
            if (follower := leader.followers.get(broker_id)) is None:
                continue
            if follower.presence is not None and follower.presence.is_waiting:
                is_done = False
            elif broker_id in leader.state.isr:
                leader.followers[broker_id], is_done = Follower(-math.inf), False
                replicas.check_isr_by(leader, -math.inf)
    return is_done


def elect(handle: Handle, found: Sequence[Found], *, unclean: bool) -> str | None:
    """Hold an election for each partition. Return a note if some elections failed, or if none was needed.

    Raises RejectedError if all failed.
    """
    failed = []
    has_elected = False
    for partition in found:
        try:
            handle.elect_leader(partition.topic, partition.key.partition, unclean=unclean)
            has_elected = True
        except RejectedError as error:
            if error.code is not ErrorCode.ELECTION_NOT_NEEDED:
                failed.append(error)
    if failed and len(failed) == len(found):
        raise failed[0]
    if not (failed or has_elected):
        return NoEffect.NO_MOVE
    return f"{len(failed)} of {len(found)} leaders stayed: {failed[0]}" if failed else None
