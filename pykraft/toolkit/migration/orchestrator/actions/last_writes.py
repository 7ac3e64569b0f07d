"""Makes the dual writes that the controllers of a rollback had not made when they stopped.

No controller writes to ZooKeeper at that time, and the cluster has none. So only the znodes of the given entities are
read. Every write is fenced as a controller's is, and fails once a broker has taken over.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from pykraft.client.zk_reader import children, read_again, state_from
from pykraft.common import real_time
from pykraft.common.java.znode_paths import is_znode_name
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.operations import UnrepairableError, ZkOperation
from pykraft.core.migration.operations import ZkOperationType as Type
from pykraft.core.migration.rejected_entities import RejectedEntities
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.core.migration.zk_contents import PasswordEncoder, ZkContents, is_password_config
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.server.migration.fenced_writes import FencedError, MigrationZooKeeper
from pykraft.toolkit.migration.comparison.live_comparison import NoAuthTolerantClient
from pykraft.toolkit.migration.comparison.zk_comparison import UnknownSecrets
from pykraft.toolkit.migration.log_history.changed_entities import entity_of_znode, entity_written_by, excerpt
from pykraft.zookeeper import acl_znodes, paths, znodes
from pykraft.zookeeper.errors import RequestFailedError, RequestTooLargeError
from pykraft.zookeeper.ops import get_data, set_data
from pykraft.zookeeper.port import Create, ZooKeeperPort

_ACL_STORES: Final = paths.ACLS_LITERAL, paths.ACLS_PREFIXED


class LastWrites(NamedTuple):
    """The operations that were applied, and the subjects or paths of the changes that ZooKeeper still lacks."""

    written: Sequence[ZkOperation] = ()
    lacking: Sequence[str] = ()


async def fence_controllers(port: ZooKeeperPort) -> ZkMigrationLeadershipState | None:
    """Make the writes fail that a stopped controller still has in flight, and return the state that fences new ones.

    Such a write could undo a later one. It checks the version of /migration, so that znode is written again, unchanged.
    Returns None unless a KRaft controller holds /controller. Raises ZnodeError, ZooKeeperError.
    """
    counted, held, stored = [
        await get_data(port, path) for path in (paths.CONTROLLER_EPOCH, paths.CONTROLLER, paths.MIGRATION)
    ]
    if (
        counted is None
        or held is None
        or stored is None
        or not (holder := znodes.decode_controller(held.data)).is_kraft
    ):
        return None
    version = await set_data(port, paths.MIGRATION, stored.data or b"", stored.stat.version)
    return replace(
        state_from(stored),
        kraft_controller_epoch=holder.kraft_controller_epoch or 0,
        migration_zk_version=version,
        controller_epoch_zk_version=counted.stat.version,
    )


async def write_entities(
    port: ZooKeeperPort,
    fence: ZkMigrationLeadershipState,
    image: MetadataImage,
    entities: set[str],
    passwords: PasswordEncoder | None,
    unusable: Collection[str] = (),
) -> LastWrites:
    """Give the znodes of `entities` their values in `image`, and read them again to see what still differs.

    Without `passwords`, no config with a secret is written. Nor are the entities with these `unusable` subjects, which
    would keep a broker from starting. Raises ZooKeeperError if the connection fails.
    """
    planner = ZkPlanner(fence.kraft_controller_epoch, passwords or UnknownSecrets(), with_versions=False, tidies=False)
    reader = NoAuthTolerantClient(port)
    before = after = await _differences(reader.port, planner, image, entities)
    unwritable = {*unusable, *(() if passwords else with_secrets(image, entities))}
    due = [each for each in before if each.subject not in unwritable]
    if due:
        zookeeper = MigrationZooKeeper(port, lambda: int(real_time.time() * 1000), passwords=passwords)
        with suppress(FencedError, RequestFailedError, RequestTooLargeError, UnrepairableError):
            await zookeeper.write(due, fence, store=False, rejected=RejectedEntities())
        after = await _differences(reader.port, planner, image, entities)
    left = {each.subject for each in after}
    # A znode that cannot be read seems to be missing, which is all that a deletion would need.
    closed = reader.paths - {entity_written_by(each) for each in after}
    return LastWrites([each for each in due if each.subject not in left], sorted(left | closed))


async def _differences(
    port: ZooKeeperPort, planner: ZkPlanner, image: MetadataImage, entities: set[str]
) -> list[ZkOperation]:
    held = ZkContents()
    await read_again(port, planner.passwords, held, await _znodes_of(port, entities))
    operations = [
        *planner.reconcile_topics(image, held.topics.keys(), held.topics),
        *planner.reconcile_others(excerpt(image, entities), held),
    ]
    operations = [each for each in operations if entity_written_by(each) in entities]
    return [*_with_deletions_marked(operations, image, await children(port, paths.DELETE_TOPICS))]


async def _znodes_of(port: ZooKeeperPort, entities: set[str]) -> set[str]:
    """Return the paths of the entities' znodes, including those of users and client ids that are spelled otherwise."""
    found = {each for each in entities if not each.startswith(_ACL_STORES) or _is_acl_znode(each)}
    parents = [each for each in (paths.CONFIG_USERS, paths.CONFIG_CLIENTS) if any(e.startswith(each) for e in entities)]
    listed = [f"{parent}/{name}" for parent in parents for name in await children(port, parent)]
    users_with_clients = {paths.parent(paths.parent(each)) for each in entities if each.startswith(paths.CONFIG_USERS)}
    for user in [each for each in listed if entity_of_znode(each) in users_with_clients]:
        listed += (f"{user}/clients/{name}" for name in await children(port, f"{user}/clients"))
    return found | {path for path in listed if entity_of_znode(path) in entities}


def _is_acl_znode(path: str) -> bool:
    parent, _, name = path.rpartition("/")
    store, _, type_name = parent.rpartition("/")
    return store in _ACL_STORES and type_name in acl_znodes.RESOURCE_TYPES and is_znode_name(name)


def _with_deletions_marked(
    operations: Sequence[ZkOperation], image: MetadataImage, marked: Collection[str]
) -> Iterator[ZkOperation]:
    """Leave the deletion of a topic to ZooKeeper's controller, which also deletes the replicas on the brokers.

    That controller deletes by name, so it must not be asked if a new topic has the name.
    """
    for operation in operations:
        if operation.type is not Type.DELETE_TOPIC or operation.subject in image.topics_by_name:
            yield operation
        elif operation.subject not in marked:
            yield replace(operation, ops=(Create(paths.delete_topic(operation.subject)),))


def with_secrets(image: MetadataImage, entities: set[str]) -> list[str]:
    """Return the subjects of the broker configs among `entities` that have a secret."""
    return [
        f"brokers/{resource.name or paths.DEFAULT_ENTITY}"
        for resource, configs in excerpt(image, entities).configs.items()
        if any(map(is_password_config, configs))
    ]
