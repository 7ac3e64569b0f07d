"""Formats the data of a znode for people, without its secrets."""

import re
from typing import Final

from pykraft.core.controller.secrets import HIDDEN, is_secret_config
from pykraft.core.image.model import ResourceType
from pykraft.core.migration.client_entities import DOUBLE_QUOTAS, INTEGER_QUOTA_BITS
from pykraft.zookeeper import paths
from pykraft.zookeeper.znodes import ZnodeError, decode_config, encode_config

_RESOURCE_TYPES: Final = {paths.CONFIG_TOPICS: ResourceType.TOPIC, paths.CONFIG_BROKERS: ResourceType.BROKER}
_QUOTAS: Final = DOUBLE_QUOTAS.union(INTEGER_QUOTA_BITS)
_CONFIG_PATH: Final = re.compile(rf"^{paths.CONFIG}/(?!changes).*|{paths.CONFIG}/(topics|brokers|users|clients|ips)/.*")
"""Matches a config znode, also below a chroot that the user has not named."""


def znode_text(path: str, data: bytes) -> str:
    """Return the data of one of Kafka's znodes as a text, with HIDDEN for each secret."""
    return without_secrets(path, data).decode(errors="backslashreplace")


def without_secrets(path: str, data: bytes) -> bytes:
    """Return the data of one of Kafka's znodes with HIDDEN for each secret. Only config znodes have secrets."""
    if found := _CONFIG_PATH.search(path):
        try:
            config = decode_config(path, data)
        except ZnodeError:
            return HIDDEN.encode()
        if hidden := {name: HIDDEN for name in config if _is_secret(found[0], name)}:
            return encode_config(config | hidden)
    return data


def _is_secret(path: str, name: str) -> bool:
    resource_type = _RESOURCE_TYPES.get(paths.parent(path))
    # The znode of a user has SCRAM credentials beside the quotas.
    return name not in _QUOTAS if resource_type is None else is_secret_config(resource_type, name)
