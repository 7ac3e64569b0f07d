"""Finds the ZooKeeper-mode brokers whose own metadata log may have a harmful deletion that the controller has trimmed.

A broker in migration mode keeps every record since its start, and replays them all when it starts in KRaft mode (see
`single_delta`). Once the controller has deleted some of them, only ZooKeeper has traces: a recreated topic has a znode
that is newer than /migration, and a deleted SCRAM credential leaves a changed znode of its user. Harmless changes leave
the same traces, so they prove no danger.

From 3.7.1 on, a broker deletes its metadata log at each start in migration mode, and fetches the controller's snapshot.
An older broker keeps its log, so a restart does not protect it from the `possibly_deleted_credentials`.
Source: KafkaServer.scala (3.9).
"""

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ScramKey
from pykraft.core.migration.client_entities import SCRAM_MECHANISMS
from pykraft.toolkit.migration.log_history.single_delta import SingleDelta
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


async def possibly_deleted_credentials(port: ZooKeeperPort, image: MetadataImage) -> list[ScramKey] | None:
    """Return the SCRAM credentials that may have been deleted since the copy, or None if ZooKeeper does not tell.

    A credential that the log has is left out, even if Kafka's controller has erased it from its znode: the repair
    would replace a password that is in use. Raises ZooKeeperError.
    """
    if not image.scram:
        return []
    try:
        if (migration := await get_data(port, paths.MIGRATION)) is None:
            return None
        return [key for key in await _lacking_credentials(port, image, migration.stat.czxid) if key not in image.scram]
    except RequestFailedError, ZnodeError:
        return None


async def _has_trace_of_deletion(port: ZooKeeperPort, image: MetadataImage) -> bool:
    try:
        if (migration := await get_data(port, paths.MIGRATION)) is None:
            return True
        since_zxid = migration.stat.czxid
        has_changed_user = bool(await _lacking_credentials(port, image, since_zxid))
        return has_changed_user or await _has_new_topic(port, image, since_zxid)
    except RequestFailedError, ZnodeError:
        return True


async def _has_new_topic(port: ZooKeeperPort, image: MetadataImage, since_zxid: int) -> bool:
    znodes = await get_data_many(port, [paths.topic(name) for name in image.topics_by_name])
    return any(not isinstance(znode, DataResult) or znode.stat.czxid > since_zxid for znode in znodes)


async def _lacking_credentials(port: ZooKeeperPort, image: MetadataImage, since_zxid: int) -> list[ScramKey]:
    """Return, for each SCRAM mechanism in use, the users whose znodes have changed since `since_zxid` and lack it.

    A znode that cannot be read lacks every mechanism.
    """
    in_use = {key.mechanism for key in image.scram}
    if not in_use:
        return []
    names = [name for name in await get_children(port, paths.CONFIG_USERS) or [] if name != paths.DEFAULT_ENTITY]
    users = [f"{paths.CONFIG_USERS}/{name}" for name in names]
    lacking: list[ScramKey] = []
    for name, path, znode in zip(names, users, await get_data_many(port, users), strict=True):
        if isinstance(znode, DataResult) and znode.stat.mzxid <= since_zxid:
            continue
        config = decode_config(path, znode.data) if isinstance(znode, DataResult) else {}
        lacking += (
            ScramKey(code, paths.desanitize(name)) for code in in_use if SCRAM_MECHANISMS.get(code) not in config
        )
    return lacking
