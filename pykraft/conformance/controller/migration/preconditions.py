"""Refuses to test a controller or ZooKeeper that is in use, because the migration cases change it irreversibly."""

from typing import Final

from pykraft.conformance.case import SkippedError
from pykraft.conformance.controller.migration.znodes import Znodes
from pykraft.conformance.controller.target import Controller
from pykraft.core.image.model import ZkMigrationState
from pykraft.zookeeper import paths

_MIGRATED: Final = (ZkMigrationState.MIGRATION, ZkMigrationState.POST_MIGRATION)
_REMEDY: Final = "the cases of C-MIG need a new controller, and a ZooKeeper or chroot that has only /cluster/id"


def is_configured_to_migrate(controller: Controller) -> bool:
    """Return False if the controller reports that migration is off. Kafka 3.4 cannot report it, and counts as True."""
    return controller.is_migrating or not controller.release.advertises_migration_readiness


async def require_unused(controller: Controller) -> None:
    """Raise SkippedError if the controller or its ZooKeeper already has a cluster's data.

    A controller with migration switched off is rejected only if it has migrated before. Changes nothing. Also raises
    ZooKeeperError.
    """
    if (obstacle := await _obstacle(controller)) is not None:
        raise SkippedError(f"{obstacle}: {_REMEDY}", cause=f"{obstacle}: {_REMEDY}")


async def _obstacle(controller: Controller) -> str | None:
    assert controller.settings.zookeeper is not None, "the case needs --zookeeper"
    image = await controller.image_if_served()
    if image is not None and image.zk_migration_state in _MIGRATED:
        return "the controller has already migrated a cluster"
    if not is_configured_to_migrate(controller):
        return None  # The cases are skipped.
    if image is not None:
        has_zk_brokers = any(broker.is_migrating_zk_broker for broker in image.brokers.values())
        if has_zk_brokers or image.topics_by_name:
            return "the controller already has topics or ZooKeeper-mode brokers"
    async with controller.settings.zookeeper() as zookeeper:
        if await Znodes(zookeeper).read(paths.CONTROLLER_EPOCH) is not None:
            return "the ZooKeeper of --zookeeper holds a cluster already"
    return None
