"""Keeps a controller from beginning a migration that would drop the brokers' authorizer or leave znodes open."""

from pykraft.client.authorizers import any_has_authorizer, endpoints_of
from pykraft.client.zk_reader import broker_registrations, has_acl_znodes
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.migration.protection import AUTHORIZER, SET_ACL, missing_settings
from pykraft.errors import PykraftError
from pykraft.security.client import ClientSecurity
from pykraft.zookeeper.ops import protection_of_brokers
from pykraft.zookeeper.port import ZooKeeperPort


class UnprotectedError(PykraftError):
    """The controller lacks a setting without which the cluster would admit clients that it has kept out."""


async def require_protection(port: ZooKeeperPort, config: ControllerConfig) -> None:
    """Raise UnprotectedError if the controller lacks such a setting. Changes nothing. Raises ZooKeeperError."""
    given = config.properties
    missing = missing_settings(
        given,
        has_authorizer=AUTHORIZER.key not in given and await _brokers_have_authorizer(port, config),
        has_acl_znodes=AUTHORIZER.key not in given and await has_acl_znodes(port),
        has_protected_znodes=SET_ACL.key not in given and await protection_of_brokers(port) is not None,
    )
    if missing:
        reasons = ". In addition, ".join(f"this controller {each.problem}; {each.remedy}" for each in missing)
        raise UnprotectedError(f"{reasons}. Then restart the controller")


async def _brokers_have_authorizer(port: ZooKeeperPort, config: ControllerConfig) -> bool | None:
    login = ClientSecurity.of_node(
        config.properties,
        config.inter_broker_listener_name,
        config.inter_broker_protocol,
        "sasl.mechanism.inter.broker.protocol",
    )
    return await any_has_authorizer(endpoints_of(await broker_registrations(port)), login)
