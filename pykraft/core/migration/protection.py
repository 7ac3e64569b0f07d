"""Decides which settings a controller lacks to keep out whom the ZooKeeper-mode cluster keeps out. Pure.

The controller, the preflight and the status share this rule. Any explicit value counts as the operator's decision, also
one that turns the protection off.
"""

from collections.abc import Container
from typing import Final, NamedTuple

from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER
from pykraft.security.settings import LOGIN_FILE


class MissingSetting(NamedTuple):
    """A setting that a controller lacks. `problem` continues a sentence whose subject is that controller."""

    key: str
    problem: str
    remedy: str


_SET_AUTHORIZER: Final = (
    f"set authorizer.class.name={STANDARD_AUTHORIZER} on every controller, or the KRaft class of a custom authorizer,"
    " with the brokers' super.users and allow.everyone.if.no.acl.found"
)
_OR_NONE: Final = "If the brokers have no authorizer, set authorizer.class.name to an empty value"

AUTHORIZER: Final = MissingSetting(
    "authorizer.class.name",
    "has no authorizer.class.name, although the brokers have an authorizer: every client could create and delete topics"
    " and ACLs",
    _SET_AUTHORIZER,
)
SUGGESTED_AUTHORIZER: Final = MissingSetting(
    AUTHORIZER.key,
    "has no authorizer.class.name, although /kafka-acl suggests that the brokers have an authorizer: every client could"
    " create and delete topics and ACLs",
    f"{_SET_AUTHORIZER}. {_OR_NONE}: that znode is then a leftover",
)
POSSIBLE_AUTHORIZER: Final = MissingSetting(
    AUTHORIZER.key,
    "has no authorizer.class.name, and no broker has told it whether the brokers have an authorizer",
    f"check that it can log in to the brokers' inter-broker listener, or {_SET_AUTHORIZER}. {_OR_NONE}",
)
SET_ACL: Final = MissingSetting(
    "zookeeper.set.acl",
    "has no zookeeper.set.acl, although the znode /brokers is protected",
    f"set zookeeper.set.acl=true on every controller, with the brokers' ZooKeeper login in {LOGIN_FILE} or their"
    " certificate. If every ZooKeeper client may change new znodes, set it to false",
)


def missing_settings(
    given: Container[str], *, has_authorizer: bool | None, has_acl_znodes: bool, has_protected_znodes: bool
) -> list[MissingSetting]:
    """Return the settings that a controller needs in this cluster, and whose keys are not among the `given` ones.

    `has_authorizer` is what the brokers or their files say, or None if they were asked in vain. Kafka's authorizer
    creates the ACL znodes at its start, and they outlast it. A stored ACL is no condition: an authorizer without ACLs
    admits only the super users.
    """
    needed = []
    if has_authorizer:
        needed.append(AUTHORIZER)
    elif has_acl_znodes:
        needed.append(SUGGESTED_AUTHORIZER)
    elif has_authorizer is None:
        needed.append(POSSIBLE_AUTHORIZER)
    if has_protected_znodes:
        needed.append(SET_ACL)
    return [setting for setting in needed if setting.key not in given]
