"""Finds what the copy from ZooKeeper has lost.

The sync after the copy makes ZooKeeper equal to the log, so afterwards the stores and the brokers agree on such a loss.
It shows only against what the brokers had before the copy. Clients go on changing the cluster until the claim, but each
of their changes leaves a trace in ZooKeeper: a change notification, or a mark in /admin/delete_topics. Brokers purge a
notification after 15 minutes (ZkNodeChangeNotificationListener.scala).
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final

import msgspec

from pykraft.client.zk_reader import children
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Acl
from pykraft.core.migration.client_entities import path_entity
from pykraft.toolkit.migration.behaviour.comparison import Difference, compared
from pykraft.toolkit.migration.behaviour.observation import Aspect, Facts, Observation, acl_facts, quota_facts
from pykraft.toolkit.migration.behaviour.stored import ALL_BROKERS, Stored, differing_keys, stored_in_log
from pykraft.zookeeper import acl_znodes, paths, znodes
from pykraft.zookeeper.ops import get_data, get_data_many
from pykraft.zookeeper.port import DataResult, ZooKeeperPort

_NOTIFICATIONS: Final = {
    paths.CONFIG_CHANGES: (Aspect.TOPIC_CONFIG, Aspect.BROKER_CONFIG, Aspect.QUOTA, Aspect.SCRAM),
    paths.ACL_CHANGES_LITERAL: (Aspect.ACL,),
    paths.ACL_CHANGES_EXTENDED: (Aspect.ACL,),
}
"""The parents of the change notifications, with the aspects that they announce."""
_COPIED: Final = Aspect.TOPIC, Aspect.TOPIC_CONFIG, Aspect.ACL, Aspect.QUOTA, Aspect.SCRAM

type _Subject = tuple[str, str]
"""An Aspect and a subject of it. For a dynamic broker config, the subject is the broker."""


class BeforeCopy(msgspec.Struct, frozen=True):
    """The metadata that the brokers showed at the last comparison before the copy, by Aspect.

    `notified` has the number of the next change notification at that time, by its parent. `deletions` is the version
    of the children of /admin/delete_topics.
    """

    notified: dict[str, int]
    deletions: int
    facts: dict[str, Facts] = {}

    def having(self, shown: Observation, stored: Stored) -> BeforeCopy:
        """Return a copy with the facts of an observation that began after `traces_so_far`."""
        facts: dict[str, Facts] = {aspect: shown.facts[aspect] for aspect in _COPIED if aspect in shown.facts}
        return msgspec.structs.replace(self, facts=facts | {Aspect.BROKER_CONFIG: stored.dynamic})


async def traces_so_far(port: ZooKeeperPort) -> BeforeCopy:
    """Read where the traces of later changes will begin. Raises ZooKeeperError."""
    notified = {parent: await _next_number(port, parent) for parent in _NOTIFICATIONS}
    return BeforeCopy(notified, await _deletions(port))


async def lost_in_copy(
    port: ZooKeeperPort, before: BeforeCopy, image: MetadataImage, read_copy: Callable[[], Awaitable[MetadataImage]]
) -> tuple[list[Difference], list[Difference]]:
    """Return what both the copy and the present `image` lack, although no client has changed it before the claim.

    The second list has the differences for which that is unknown, because notifications were purged. Raises
    NodeRequestError, ZooKeeperError.
    """
    if not (found := [*_losses(before.facts, image)]):
        return [], []
    in_copy = {*_losses(before.facts, await read_copy())}
    changed, purged = await _changed_by_clients(port, before)
    has_deleted = await _deletions(port) != before.deletions

    def is_explained(loss: Difference) -> bool:
        if loss.aspect == Aspect.TOPIC:
            return has_deleted and loss.key == "id"
        return (loss.aspect, loss.key if loss.aspect == Aspect.BROKER_CONFIG else loss.subject) in changed

    unexplained = [each for each in found if each in in_copy and not is_explained(each)]
    return [e for e in unexplained if e.aspect not in purged], [e for e in unexplained if e.aspect in purged]


def _losses(before: Mapping[str, Facts], image: MetadataImage) -> Iterator[Difference]:
    """Yield each value of `before` that the image lacks or has otherwise. Added partitions are no loss."""
    stored = stored_in_log(image)
    old, new = before.get(Aspect.TOPIC, {}), stored.facts[Aspect.TOPIC]
    for name, topic in sorted(old.items()):
        if name not in new or topic["id"] not in ("", new[name]["id"]):
            yield Difference(Aspect.TOPIC, name, "id", topic["id"], new.get(name, {}).get("id"))
            continue
        if int(new[name]["partitions"]) < int(topic["partitions"]):
            yield Difference(Aspect.TOPIC, name, "partitions", topic["partitions"], new[name]["partitions"])
        shown = before.get(Aspect.TOPIC_CONFIG, {}).get(name, {})
        for key in shown.keys() & differing_keys(image, name, shown) if shown else ():
            yield Difference(Aspect.TOPIC_CONFIG, name, key, shown[key], image.topic_configs(name).get(key))
    for aspect, held in {**stored.facts, Aspect.BROKER_CONFIG: stored.dynamic}.items():
        if aspect not in (Aspect.TOPIC, Aspect.REPLICAS):
            found = compared(aspect, before.get(aspect, {}), held, is_whole=True)
            yield from (each for each in found if each.before is not None)


async def _deletions(port: ZooKeeperPort) -> int:
    marks = await get_data(port, paths.DELETE_TOPICS)
    return 0 if marks is None else marks.stat.child_version


async def _next_number(port: ZooKeeperPort, parent: str) -> int:
    """Return the number of a znode's next sequential child, which is that of the children it has ever had."""
    found = await get_data(port, parent)
    return 0 if found is None else (found.stat.child_version + found.stat.num_children) // 2


async def _changed_by_clients(port: ZooKeeperPort, before: BeforeCopy) -> tuple[set[_Subject], set[str]]:
    """Return what the notifications between `before` and the claim announce, and the aspects that lack some of them.

    Later notifications are the KRaft controller's.
    """
    claim = await get_data(port, paths.CONTROLLER)
    changed: set[_Subject] = set()
    purged: set[str] = set()
    for parent, first in before.notified.items():
        has_new = await _next_number(port, parent) > first
        names = [name for name in await children(port, parent) if name[-10:].isdecimal() and int(name[-10:]) >= first]
        wanted = [f"{parent}/{name}" for name in names]
        if has_new and not (names and int(names[0][-10:]) == first):  # The oldest ones are purged first.
            purged.update(_NOTIFICATIONS[parent])
        for path, found in zip(wanted, await get_data_many(port, wanted), strict=True):
            if isinstance(found, DataResult) and claim is not None and found.stat.czxid < claim.stat.mzxid:
                with suppress(znodes.ZnodeError, KeyError, IndexError, ValueError):  # Brokers ignore it too.
                    changed.update(_announced(parent, path, found.data))
    return changed, purged


def _announced(parent: str, path: str, data: bytes | None) -> list[_Subject]:
    if parent != paths.CONFIG_CHANGES:
        on = acl_znodes.decode_acl_change(path, data)
        any_entry = Acl(on.resource_type, on.name, on.pattern_type, "", "", 0, 0)
        return [(Aspect.ACL, each) for each in acl_facts([any_entry])]
    entity = znodes.decode_config_change(path, data)
    kind, _, name = entity.partition("/")
    if kind == "topics":
        return [(Aspect.TOPIC_CONFIG, name)]
    if kind == "brokers":
        return [(Aspect.BROKER_CONFIG, paths.entity_name(name) or ALL_BROKERS)]
    quotas = quota_facts([(path_entity(f"{paths.CONFIG}/{entity}"), {"": 0})])
    users = [paths.desanitize(name)] if kind == "users" else []
    return [*((Aspect.QUOTA, each) for each in quotas), *((Aspect.SCRAM, each) for each in users)]
