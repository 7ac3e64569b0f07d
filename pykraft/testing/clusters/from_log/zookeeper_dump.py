"""Turns a raw ZooKeeper dump into a metadata image, by the same copy that a migration makes."""

from functools import partial
from pathlib import Path
from random import Random

from msgspec.structs import replace

from pykraft.client.zk_reader import read_contents
from pykraft.common.documents import read_json
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.replay import apply_messages
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.core.migration.zk_records import other_records, topic_records
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.dump import TreeDump, load_tree, tree_from_json
from pykraft.zookeeper.fake.server import FakeZooKeeper


async def image_of_dump(path: Path) -> MetadataImage:
    """Convert a raw ZooKeeper dump to a metadata image. Unregistered brokers that have replicas appear as fenced.

    The image has no metadata.version, since ZooKeeper does not record the brokers' release. Raises ZnodeError,
    FormatVersionError, UserFileError.
    """
    tree = read_json(path, "a raw ZooKeeper dump", partial(tree_from_json, source=str(path)))
    port = FakeZooKeeper().connect()
    await load_tree(
        port, {key: replace(node, acls=None) for key, node in tree.items() if not _is_zookeeper_internal(key)}
    )
    contents = await read_contents(port, PlainPasswords(), strict=True)
    image, rng = MetadataImage(), Random(0)
    batches = other_records(contents, rng)
    for name, topic in contents.topics.items():
        if topic.assignment is None or name in contents.pending_deletions:
            continue
        if topic.assignment.topic_id is None:  # Before Kafka 2.8.
            topic.assignment = replace(topic.assignment, topic_id=uuid_to_text(random_uuid(rng)))
        batches.append(topic_records(name, topic))
    apply_messages(image, [record.message for batch in batches for record in batch], 0, 0)
    racks = _registered_racks(tree)
    holders = {each for topic in image.topics_by_id.values() for p in topic.partitions.values() for each in p.replicas}
    brokers = [
        RegisterBrokerRecord(broker_id=each, rack=racks.get(each), fenced=each not in racks)
        for each in sorted(holders | racks.keys())
    ]
    apply_messages(image, brokers, image.offset + 1, 0)
    return image


def _is_zookeeper_internal(path: str) -> bool:
    return path == "/zookeeper" or path.startswith("/zookeeper/")


def _registered_racks(tree: TreeDump) -> dict[int, str | None]:
    racks: dict[int, str | None] = {}
    for path, node in tree.items():
        parent, _, name = path.rpartition("/")
        if parent == paths.BROKER_IDS and name.isdecimal():
            racks[int(name)] = znodes.decode_broker_registration(int(name), node.data).rack
    return racks
