"""Keeps a controller from beginning a migration that would leave ACLs unenforced or protected znodes open."""

from __future__ import annotations

from pykraft.client.zk_reader import has_acls
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.migration.protection import AUTHORIZER, SET_ACL, missing_settings
from pykraft.errors import PykraftError
from pykraft.zookeeper.ops import protection_of_brokers
from pykraft.zookeeper.port import ZooKeeperPort


class UnprotectedError(PykraftError):
    """The controller lacks a setting without which the cluster would admit clients that it has kept out."""


async def require_protection(port: ZooKeeperPort, config: ControllerConfig) -> None:
    """Raise UnprotectedError if the controller lacks such a setting. Only reads ZooKeeper. Raises ZooKeeperError."""
    given = config.properties
    missing = missing_settings(
        given,
        has_acls=AUTHORIZER.key not in given and await has_acls(port),
        has_protected_znodes=SET_ACL.key not in given and await protection_of_brokers(port) is not None,
    )
    if missing:
        reasons = ". In addition, ".join(f"this controller {each.problem}; {each.remedy}" for each in missing)
        raise UnprotectedError(f"{reasons}. Then restart the controller")
