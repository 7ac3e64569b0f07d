"""Finds the ZooKeeper-mode brokers whose own metadata log may have a harmful deletion that the controller has trimmed.

A broker in migration mode keeps every record since its start, and replays them all when it starts in KRaft mode (see
`single_delta`). Once the controller has deleted some of them, only ZooKeeper has traces: a recreated topic has a znode
that is newer than /migration, and a deleted SCRAM credential leaves a changed znode of its user. Harmless changes leave
the same traces, so they prove no danger.

From 3.7.1 on, a broker deletes its metadata log at each start in migration mode, and fetches the controller's snapshot.
Source: KafkaServer.scala (3.9).
"""

from __future__ import annotations

from pykraft.image.metadata_image import MetadataImage
from pykraft.migration.client_entities import SCRAM_MECHANISMS
from pykraft.migration_tools.single_delta import SingleDelta
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import RequestFailedError
from pykraft.zookeeper.ops import get_children, get_data, get_data_many
from pykraft.zookeeper.port import DataResult, ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError, decode_config


async def unchecked_brokers(port: ZooKeeperPort, image: MetadataImage, delta: SingleDelta) -> list[int]:
    """Return the ZooKeeper-mode brokers that registered before the records in `delta`, if a deletion may be hidden.

    A znode that cannot be read counts as the trace of a deletion. Raises ZooKeeperError.
    """
    if not delta.lacks_records or delta.snapshot_offset is None:
        return []
    in_zookeeper_mode = (broker for broker in image.brokers.values() if broker.is_migrating_zk_broker)
    # A broker's epoch is the offset of its registration.
    older = sorted(broker.id for broker in in_zookeeper_mode if broker.epoch <= delta.snapshot_offset)
    return older if older and await _has_trace_of_deletion(port, image) else []


async def _has_trace_of_deletion(port: ZooKeeperPort, image: MetadataImage) -> bool:
    try:
        if (migration := await get_data(port, paths.MIGRATION)) is None:
            return True
        since_zxid = migration.stat.czxid
        return await _has_changed_user(port, image, since_zxid) or await _has_new_topic(port, image, since_zxid)
    except (RequestFailedError, ZnodeError):
        return True


async def _has_new_topic(port: ZooKeeperPort, image: MetadataImage, since_zxid: int) -> bool:
    znodes = await get_data_many(port, [paths.topic(name) for name in image.topics_by_name])
    return any(not isinstance(znode, DataResult) or znode.stat.czxid > since_zxid for znode in znodes)


async def _has_changed_user(port: ZooKeeperPort, image: MetadataImage, since_zxid: int) -> bool:
    """Return whether a user's znode has changed since `since_zxid`, and lacks a SCRAM mechanism that is in use."""
    in_use = {SCRAM_MECHANISMS.get(key.mechanism) for key in image.scram}
    if not in_use:
        return False
    names = await get_children(port, paths.CONFIG_USERS) or []
    users = [f"{paths.CONFIG_USERS}/{name}" for name in names if name != paths.DEFAULT_ENTITY]
    for path, znode in zip(users, await get_data_many(port, users), strict=True):
        if not isinstance(znode, DataResult):
            return True
        if znode.stat.mzxid > since_zxid and not in_use.issubset(decode_config(path, znode.data)):
            return True
    return False
