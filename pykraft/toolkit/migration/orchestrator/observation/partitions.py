"""The partitions of a cluster as a rolling restart needs them, from the metadata log or from ZooKeeper."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from pykraft.client.zk_reader import read_topics, topic_names
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.controller.configs.topic_values import topic_integer
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, ConfigResource, ResourceType
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Acceptances, finding_id
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.ops import get_data_many
from pykraft.zookeeper.port import DataResult, ZooKeeperPort

MIN_ISR: Final = "min.insync.replicas"
UNKNOWN_MIN_ISR: Final = 2
"""The min.insync.replicas that is assumed if a broker's value comes from a config provider."""


class Partition(NamedTuple):
    """A partition, with the highest min.insync.replicas that one of its replicas would apply as the leader."""

    topic: str
    number: int
    leader: int
    replicas: Sequence[int]
    isr: Sequence[int]
    min_isr: int
    adding: Sequence[int] = ()
    removing: Sequence[int] = ()
    controller_epoch: int = -1
    """The controller epoch in the partition's state znode. The metadata log has none."""

    def __str__(self) -> str:
        return f"{self.topic}-{self.number}"


def under_replicated(partitions: Iterable[Partition]) -> dict[str, set[int]]:
    """Return the replicas outside the ISR of each partition that has any, plus NO_LEADER if it is offline."""
    found = {}
    for partition in partitions:
        missing = set(partition.replicas).difference(partition.isr)
        if partition.leader < 0:
            missing.add(NO_LEADER)
        if missing:
            found[str(partition)] = missing
    return found


def needed_brokers(partitions: Iterable[Partition]) -> set[int]:
    """Return the brokers without which a partition has fewer in-sync replicas than its minimum."""
    return {broker for partition in partitions if len(partition.isr) <= partition.min_isr for broker in partition.isr}


def accepted_in_preflight(partitions: Sequence[Partition], acceptances: Acceptances) -> set[str]:
    """Return the partitions that are under-replicated only for a reason that the operator has accepted."""
    offline = [each for each in partitions if each.leader < 0]
    moving = [each for each in partitions if each.adding or each.removing]
    found = set[str]()
    for code, group in (
        (Code.PARTITION_OFFLINE, offline),
        (Code.PARTITION_OFFLINE, [each for each in offline if each.isr]),
        (Code.PARTITION_WITHOUT_STATE, [each for each in offline if not each.isr]),
        (Code.REASSIGNMENT, moving),
    ):
        accepted = acceptances.accepted_names(code, map(str, group))
        found.update(
            str(each)
            for each in group
            if str(each) in accepted
            and (group is not moving or (each.leader >= 0 and {*each.replicas} <= {*each.isr, *each.adding}))
        )
    return found


def accepted_as_gone(partitions: Iterable[Partition], planned: Collection[int], acceptances: Acceptances) -> set[int]:
    """Return the brokers that have replicas, are not in the plan, and that the operator has accepted as missing."""
    others = {broker for each in partitions for broker in each.replicas if broker not in planned}
    return {
        each for each in others if acceptances.accepts(finding_id(Code.BROKER_WITH_REPLICAS_MISSING, f"broker {each}"))
    }


def unaccepted(
    found: Mapping[str, set[int]], acceptances: Acceptances, excused: Collection[str] = (), gone: Collection[int] = ()
) -> Mapping[str, set[int]]:
    """Filter `found`, the out-of-sync replicas by partition, down to those that the migration must wait for.

    Accepted and `excused` partitions are dropped, and so are the replicas of `gone` brokers.
    """
    code = Code.UNDER_REPLICATED
    left = found.keys() - acceptances.accepted_names(code, found) - {*excused}
    left = {name for name in left if found[name].difference(gone)}
    left -= acceptances.accepted_names(code, left)
    return {name: missing.difference(gone) for name, missing in found.items() if name in left}


def under_replicated_id(names: Iterable[str]) -> str:
    """Return the id for the plan's `accept` list that covers all these under-replicated partitions."""
    return finding_id(Code.UNDER_REPLICATED, *names)


def without_spare_replica(partitions: Iterable[Partition], acceptances: Acceptances) -> list[Partition]:
    """Return the partitions that fall below their minimum ISR when any replica stops, except the accepted ones."""
    found = [each for each in partitions if len(each.replicas) <= each.min_isr]
    left = [
        each
        for each in found
        if not acceptances.accepts(finding_id(Code.NO_SPARE_REPLICA, f"{each.topic}:{each.number}"))
    ]
    return [] if left and any(acceptances.accepts(acceptance_id(each)) for each in (found, left)) else left


def acceptance_id(partitions: Iterable[Partition]) -> str:
    """Return the id for the plan's `accept` list that allows these partitions' topics to have no spare replica."""
    return finding_id(Code.NO_SPARE_REPLICA, *{each.topic for each in partitions})


def partitions_in_log(image: MetadataImage, brokers: Mapping[int, KafkaConfig]) -> list[Partition]:
    """Return the partitions of an image. `brokers` has the static configuration of each broker."""
    dynamic = {
        id_: image.configs.get(ConfigResource(ResourceType.BROKER, "" if id_ is None else str(id_)), {})
        for id_ in (None, *brokers)
    }
    defaults = _broker_min_isrs(brokers, dynamic)
    partitions = []
    for topic in image.topics_by_name.values():
        topic_min_isr = topic_integer(image.topic_configs(topic.name), MIN_ISR) or 0
        partitions += [
            _partition(
                topic.name,
                number,
                each.leader,
                each.replicas,
                each.isr,
                topic_min_isr,
                defaults,
                each.adding_replicas,
                each.removing_replicas,
            )
            for number, each in topic.partitions.items()
        ]
    return partitions


async def partitions_in_zookeeper(port: ZooKeeperPort, brokers: Mapping[int, KafkaConfig]) -> list[Partition]:
    """Read the partitions of the topics that are not being deleted. Raises ZnodeError, ZooKeeperError."""
    wanted = {id_: paths.broker_config(id_) for id_ in (None, *brokers)}
    dynamic = {
        id_: znodes.decode_config(path, result.data) if isinstance(result, DataResult) else {}
        for (id_, path), result in zip(wanted.items(), await get_data_many(port, [*wanted.values()]), strict=True)
    }
    defaults = _broker_min_isrs(brokers, dynamic)
    names, deleted = await topic_names(port)
    partitions = []
    async for topics in read_topics(port, sorted(set(names) - set(deleted)), PlainPasswords(), strict=False):
        for name, topic in topics.items():
            topic_min_isr = topic_integer(topic.configs or {}, MIN_ISR) or 0
            if (assignment := topic.assignment) is None:
                continue
            for number, replicas in assignment.partitions.items():
                moves = assignment.adding_replicas.get(number, ()), assignment.removing_replicas.get(number, ())
                state = topic.partitions.get(number)
                leader, isr = (NO_LEADER, []) if state is None else (state.leader, state.isr)
                partition = _partition(name, number, leader, replicas, isr, topic_min_isr, defaults, *moves)
                partitions.append(partition._replace(controller_epoch=-1 if state is None else state.controller_epoch))
    return partitions


def _partition(
    topic: str,
    number: int,
    leader: int,
    replicas: Sequence[int],
    isr: Sequence[int],
    own: int,
    defaults: dict[int, int],
    adding: Sequence[int],
    removing: Sequence[int],
) -> Partition:
    min_isr = own or max((defaults.get(id_, 1) for id_ in replicas), default=1)
    return Partition(topic, number, leader, replicas, isr, min_isr, adding, removing)


def _broker_min_isrs(
    brokers: Mapping[int, KafkaConfig], dynamic: Mapping[int | None, Mapping[str, str]]
) -> dict[int, int]:
    """Return each broker's min.insync.replicas, from its dynamic config, the cluster's (key None), or its file."""
    return {
        id_: topic_integer(dynamic[id_], MIN_ISR)
        or topic_integer(dynamic[None], MIN_ISR)
        or (UNKNOWN_MIN_ISR if MIN_ISR in static.unknown else static.integer(MIN_ISR, 1))
        for id_, static in brokers.items()
    }
