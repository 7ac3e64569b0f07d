"""Groups the znodes of users, client ids and addresses by entity, and says what a starting broker reads from them.

Kafka's tools escape a name in one way, but a broker decodes any spelling: `alice@example.com` and `alice%40example.com`
are one user. The broker reads all znodes in no fixed order, and each replaces what the one before has set for that
entity. However, quotas have no effect if the *user's* name has a non-standard escaping, because the broker looks quotas
up by the standard escaped name.
Sources: core kafka.server.ZkConfigManager.startup, ConfigHandler.scala, ClientQuotaManager.scala (Kafka 3.9).
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from pykraft.common.java.encodings import url_decode
from pykraft.core.migration.client_entities import (
    SCRAM_CODES,
    entity_path,
    path_entity,
    read_by_broker,
    same_properties,
)
from pykraft.zookeeper import paths
from pykraft.zookeeper.znodes import ZnodeError

type Spellings = Mapping[str, Sequence[str]]
"""Maps the standard znode path of a user or client id to its other paths, which are escaped differently."""

_USER_OR_CLIENT: Final = re.compile(f"{paths.CONFIG_USERS}/[^/]+(/clients/[^/]+)?|{paths.CONFIG_CLIENTS}/[^/]+")


class AmbiguousEntityError(ZnodeError):
    """Two znodes of one entity have different values for one key."""


@dataclass(slots=True)
class EntityZnodes:
    """The configs of all znodes of one quota entity, by path. `path` is its standard path, or None if it has none."""

    path: str | None
    configs: dict[str, Mapping[str, str]] = field(default_factory=dict)

    def are_read_as(self, wanted: Mapping[str, str]) -> bool:
        """Return whether a broker can start with these znodes and gets the config `wanted`, in any order of reading."""
        if self.path is None:
            return False
        applied: set[str] = set()
        for path, config in self.configs.items():
            expected = self._in_force(path, wanted)
            if not self._is_readable(path) or not same_properties(path, self._in_force(path, config), expected):
                return False
            applied |= expected.keys()
        return applied == self._in_force(self.path, wanted).keys()

    def conflict(self) -> AmbiguousEntityError | None:
        """Return an error if two of the entity's znodes give a broker different values for one key, or else None."""
        seen: dict[str, tuple[str, str]] = {}
        for path, config in sorted(self.configs.items()):
            for key, text in self._in_force(path, config).items():
                first_path, first_text = seen.setdefault(key, (path, text))
                if not same_properties(path, {key: first_text}, {key: text}):
                    return AmbiguousEntityError(
                        path,
                        f"and {first_path} belong to the same entity, and differ in {key}",
                        "a broker uses whichever it reads last: delete the znode whose value is outdated",
                    )
        return None

    def _is_readable(self, path: str) -> bool:
        if path != self.path and not is_other_spelling(path):
            return False
        with suppress(ValueError):
            read_by_broker(path, self.configs[path])
            return True
        return False

    def _in_force(self, path: str, config: Mapping[str, str]) -> dict[str, str]:
        """Return the part of a config that a broker applies if it finds the config at `path`."""
        has_credentials = paths.parent(path) == paths.CONFIG_USERS and path != paths.user_config(None)
        has_quotas = _user_znode(path) == _user_znode(self.path or path)
        return {key: text for key, text in config.items() if (has_credentials if key in SCRAM_CODES else has_quotas)}


def _user_znode(path: str) -> str | None:
    """Return the user name element of a path under /config/users, without unescaping it. None for other paths."""
    return path.split("/")[3] if path.startswith(paths.CONFIG_USERS) else None


def _escaped(path: str) -> str | None:
    """Return a quota entity's znode path in Kafka's standard escaping, or None if ZooKeeper cannot store the entity."""
    return entity_path(tuple(path_entity(path)))


def is_other_spelling(path: str) -> bool:
    """Return whether a path names a user or client id with other escaping than Kafka's tools would write.

    Brokers accept such znodes. The result is false for names that a broker cannot decode, and for IP addresses, which
    it does not decode at all.
    """
    if not _USER_OR_CLIENT.fullmatch(path):
        return False
    with suppress(ValueError):
        url_decode(path)
        return path != _escaped(path)
    return False


def other_spellings(held: Iterable[str]) -> Spellings:
    """Group the user and client paths that have non-standard escaping by their standard path."""
    found: dict[str, list[str]] = {}
    for path in sorted(filter(is_other_spelling, held)):
        found.setdefault(_escaped(path) or path, []).append(path)
    return found


def by_entity(configs: Mapping[str, Mapping[str, str]]) -> dict[str, EntityZnodes]:
    """Group config znodes by their entity's canonical path, or by their own path if there is no canonical one."""
    entities: dict[str, EntityZnodes] = {}
    for path, config in configs.items():
        usual = _escaped(path)
        entities.setdefault(usual or path, EntityZnodes(usual)).configs[path] = config
    return entities


def conflicts(configs: Mapping[str, Mapping[str, str]]) -> Iterator[AmbiguousEntityError]:
    """Yield an error for each entity whose znodes contradict each other, so that a copy would lose one value."""
    for entity in by_entity(configs).values():
        if len(entity.configs) > 1 and (error := entity.conflict()) is not None:
            yield error
