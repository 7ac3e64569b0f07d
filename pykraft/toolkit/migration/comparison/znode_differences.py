"""Judges the differences between ZooKeeper and the metadata log: which of them block, and what removes them.

A newly elected controller repairs most differences in its sync. Kafka's controller leaves some of them as they are, and
on others it fails for good or loses a topic. The operator has to repair those znodes by hand before a failover.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from random import Random
from typing import Final

from pykraft.client.zk_reader import read_again
from pykraft.common.terminal import one_line
from pykraft.common.wording import some_lines
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.client_entities import with_escaped_address
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.operations import ZkOperationType as Type
from pykraft.core.migration.zk_contents import ZkContents, ZkTopic
from pykraft.core.migration.zk_records import other_records
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.comparison.live_comparison import metadata_writes
from pykraft.toolkit.migration.comparison.zk_comparison import UnknownSecrets
from pykraft.toolkit.migration.findings import Acceptances, finding_id
from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import Delete, ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError

REPAIRS_SHOWN_MAX: Final = 10


def missing_id(subjects: Iterable[str]) -> str:
    """Return the id with which an operator accepts that ZooKeeper differs from the log for `subjects`."""
    return finding_id(Code.ZOOKEEPER_LACKS, *subjects)


def unaccepted(found: list[ZkOperation], acceptances: Acceptances) -> list[ZkOperation]:
    """Return the differences that the operator has accepted neither one by one nor together."""
    accepted = acceptances.accepted_names(Code.ZOOKEEPER_LACKS, (each.subject for each in found))
    return [each for each in found if each.subject not in accepted]


def harms_only_a_rollback(difference: ZkOperation) -> bool:
    """Whether a difference is an ACL or an IPv6 quota that dual write cannot mirror, and that KRaft mode applies."""
    return difference.type is Type.LOG_ONLY_ACL or _is_escaped_address(difference)


def _is_escaped_address(difference: ZkOperation) -> bool:
    if difference.type is not Type.UPDATE_CLIENT_QUOTA:
        return False
    first, *others = difference.ops
    return any(isinstance(op, Delete) and op.path == with_escaped_address(first.path) for op in others)


async def manual_repairs(port: ZooKeeperPort, image: MetadataImage, differences: Sequence[ZkOperation]) -> list[str]:
    """Return instructions for the differing znodes that the sync of Kafka's controller would not repair.

    The list is shortened after REPAIRS_SHOWN_MAX. Raises ZooKeeperError.
    """
    held = ZkContents()
    await read_again(port, UnknownSecrets(), held, {op.path for each in differences for op in metadata_writes(each)})
    acl_parents = {paths.parent(op.path) for each in differences if each.type is Type.UPDATE_ACL for op in each.ops}
    absent = [path for path in sorted(acl_parents) if await get_data(port, path) is None]
    return some_lines([*map(one_line, _repairs(image, differences, held, absent))], REPAIRS_SHOWN_MAX)


def _repairs(
    image: MetadataImage, differences: Sequence[ZkOperation], held: ZkContents, absent_parents: Collection[str]
) -> Iterator[str]:
    for name, topic in held.topics.items():
        yield from _topic_repairs(image, name, topic)
    for path in sorted({*held.unreadable, *_unparsable_entities(held)}):
        yield f"delete {path} with its children, since the controller cannot decode it"
    for path in absent_parents:
        yield f"create {path} and its parents without data, since no broker's authorizer has created them"
    for difference in differences:
        if _is_escaped_address(difference):
            yield f"{_by_hand(difference.subject)}, and repeat that after any failover"
        elif difference.type is Type.UPDATE_CLIENT_QUOTA:
            for number, op in enumerate(metadata_writes(difference)):
                if number > 0 or isinstance(op, Delete):
                    yield (
                        f"delete {op.path} with its children, since the controller does not maintain that spelling (if"
                        " the entity is in use, first set its password or quota again with kafka-configs)"
                    )


def _topic_repairs(image: MetadataImage, name: str, held: ZkTopic) -> Iterator[str]:
    topic, znode, config = image.topics_by_name.get(name), paths.topic(name), paths.topic_config(name)
    held_id = None if held.assignment is None else held.assignment.topic_id
    if not held.exists:
        if held.configs is not None:
            yield f"delete {config}, which has no topic in ZooKeeper"
    elif topic is None:
        if held_id is None:
            yield f"delete {znode} with its children, since it has no topic id and the metadata log lacks this topic"
    elif held_id not in (None, uuid_to_text(topic.id)):
        yield f"delete {znode} with its children, since it has another topic id than the metadata log"
        if held.configs is not None:
            yield f"delete {config}, which belongs to that other topic"
    elif held_id is None or topic.partitions.keys() - held.partitions.keys():
        yield f"{_by_hand(name)}, since this topic lacks its id or a partition in ZooKeeper"


def _by_hand(subject: str) -> str:
    return f"make the writes that `pykraft zk diff` lists for {subject}"


def _unparsable_entities(held: ZkContents) -> Iterator[str]:
    """Yield the paths of the znodes that are valid JSON, but have a malformed quota or SCRAM credential."""
    for path, config in held.client_entities.items():
        try:
            other_records(ZkContents(client_entities={path: config}), Random(0))
        except ZnodeError:
            yield path
