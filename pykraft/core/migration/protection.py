"""Decides which settings a controller lacks to keep out whom the ZooKeeper-mode cluster keeps out. Pure.

The controller, the preflight and the status share this rule. Any explicit value counts as the operator's decision, also
one that turns the protection off.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Final, NamedTuple

from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER
from pykraft.security.settings import LOGIN_FILE


class MissingSetting(NamedTuple):
    """A setting that a controller lacks. `problem` continues a sentence whose subject is that controller."""

    key: str
    problem: str
    remedy: str


AUTHORIZER: Final = MissingSetting(
    "authorizer.class.name",
    "has no authorizer.class.name, although the cluster has ACLs: every client could create and delete topics and ACLs",
    f"set authorizer.class.name={STANDARD_AUTHORIZER} on every controller, with the brokers' super.users and"
    " allow.everyone.if.no.acl.found. If the brokers enforce no ACLs, set authorizer.class.name to an empty value",
)
SET_ACL: Final = MissingSetting(
    "zookeeper.set.acl",
    "has no zookeeper.set.acl, although the znode /brokers is protected",
    f"set zookeeper.set.acl=true on every controller, with the brokers' ZooKeeper login in {LOGIN_FILE} or their"
    " certificate. If every ZooKeeper client may change new znodes, set it to false",
)


def missing_settings(given: Container[str], *, has_acls: bool, has_protected_znodes: bool) -> list[MissingSetting]:
    """Return the settings that a controller needs in this cluster, and whose keys are not among the `given` ones."""
    needed = ((AUTHORIZER, has_acls), (SET_ACL, has_protected_znodes))
    return [setting for setting, is_needed in needed if is_needed and setting.key not in given]
