"""Plans ZooKeeper writes of quotas and SCRAM credentials that are safe while a broker is starting.

One entity can have several znodes whose names are escaped differently. A starting broker lists the znodes and reads
them later. It treats a znode that was deleted in between as an empty config, which erases what the entity's other
znodes have set. So an entity keeps all its znodes while it exists, and each change is written to all of them.

Sources: core kafka.server.ZkConfigManager.startup, kafka.zk.migration.ZkConfigMigrationClient (Kafka 3.9).
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from pykraft.core.controller.migration_differences import Difference, DifferencePolicy
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration import client_entities
from pykraft.core.migration.config_operations import config_change, delete_config, set_config
from pykraft.core.migration.entity_znodes import EntityZnodes, Spellings, by_entity, other_spellings
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.operations import ZkOperationType as Type
from pykraft.core.migration.zk_contents import Configs
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.port import ANY_VERSION, Delete, Op, SetData


@dataclass(frozen=True, slots=True)
class EntityPlanner:
    """Plans the ZooKeeper writes for the quotas and SCRAM credentials of users, client ids and IP addresses."""

    image: MetadataImage
    differences: DifferencePolicy

    def reconcile(self, held: Configs, unreadable: Collection[str], *, tidies: bool) -> list[ZkOperation]:
        """Plan the writes that sync the quota and SCRAM znodes to the image. `held` is their current content.

        If `tidies` is false, only entities that a starting broker would read wrongly are written.
        """
        wanted, entities = client_entities.image_properties(self.image), by_entity(held)
        spellings = other_spellings(held)
        for others in spellings.values():
            self.differences.as_kafka(Difference.OTHER_SPELLING, f"the znode {others[0]}")
        wrong: dict[str, dict[str, str]] = {}
        for path in wanted.keys() | entities.keys():
            entity, config = entities.get(path) or EntityZnodes(path), wanted.get(path, {})
            if not self._is_right(entity, config, unreadable, tidies=tidies):
                wrong[path] = config
        if tidies:
            wrong = self._users_above(wrong, spellings) | wrong
        return [
            self._repair(entities.get(path) or EntityZnodes(path), path, wrong[path], spellings.get(path, ()))
            for path in sorted(wrong)
        ]

    def delta(self, delta: MetadataDelta, spellings: Spellings, *, writes_unchanged: bool) -> list[ZkOperation]:
        """Return the writes for the quota and SCRAM entities that `delta` changed.

        `spellings` lists their znodes with non-standard escaping, as of the last reconciliation.
        """
        image = self.image
        entities = [
            entity
            for entity, before in delta.client_quotas.items()
            if writes_unchanged or before != image.client_quotas.get(entity, {})
        ]
        is_emptied = any(client_entities.has_lost_last_quota(image, entity) for entity in entities)
        if is_emptied and self.differences.as_kafka(Difference.LAST_QUOTA):
            return []
        users = [key.user for key, before in delta.scram.items() if writes_unchanged or before != image.scram.get(key)]
        touched = client_entities.properties_of(image, entities, users)
        if self._writes_one_znode:
            return [self._write(path, config) for path, config in touched.items()]
        touched |= self._users_above(touched, spellings)
        return [self._write(path, touched[path], spellings.get(path, ())) for path in sorted(touched)]

    @property
    def _writes_one_znode(self) -> bool:
        return self.differences.as_kafka(Difference.OTHER_SPELLING)

    def _is_right(
        self, entity: EntityZnodes, config: Mapping[str, str], unreadable: Collection[str], *, tidies: bool
    ) -> bool:
        is_empty = not config and not any(entity.configs.values())
        if self.differences.as_kafka(Difference.REWRITES):
            return is_empty
        if entity.path is None or any(path in unreadable for path in entity.configs):
            return False
        if not config and client_entities.shares_address(self.image, entity.path):
            return False
        if not tidies:
            return entity.are_read_as(config)
        if entity.configs.keys() - {entity.path}:
            # A removed quota that no broker applies is deleted all the same: a second migration would copy it.
            return entity.are_read_as(config) and (bool(config) or is_empty)
        if not config and client_entities.needs_lookup(entity.path):
            return False
        return client_entities.same_properties(entity.path, entity.configs.get(entity.path, {}), config)

    def _users_above(self, written: Collection[str], spellings: Spellings) -> dict[str, dict[str, str]]:
        """Return the user configs, by path, that must be written before the user/client-id znodes in `written`.

        This concerns users that have a znode with non-standard escaping. Their standard znode would otherwise be
        created as an empty parent, which a broker may read as the user's config.
        """
        if self._writes_one_znode or not spellings:
            return {}
        parents = {paths.parent(paths.parent(path)) for path in written} & spellings.keys()
        users = [tuple(client_entities.path_entity(parent)) for parent in parents]
        return {path: config for path, config in client_entities.properties_of(self.image, users, ()).items() if config}

    def _repair(self, entity: EntityZnodes, path: str, config: Mapping[str, str], others: Sequence[str]) -> ZkOperation:
        """Plan the write of an entity's config, and the deletion of its znodes that would stop a
        broker from starting.
        """
        if self._writes_one_znode:
            return self._write(path, config)
        unusable = sorted(entity.configs.keys() - {entity.path, *others})
        deletes = tuple(Delete(each, ANY_VERSION) for each in unusable)
        if entity.path is None:
            return ZkOperation(Type.UPDATE_CLIENT_QUOTA, paths.config_entity_path(path), deletes)
        written = self._write(path, config, others)
        *changes, notification = written.ops
        return ZkOperation(written.type, written.subject, (*changes, *deletes, notification))

    def _write(self, path: str, config: Mapping[str, str], others: Sequence[str] = ()) -> ZkOperation:
        """Plan the write of an entity's config to its standard znode and to the differently escaped znodes `others`.

        If the config is empty, `others` are deleted. The standard znode stays, empty, unless that would harm a starting
        broker. Only it gets a change notification: one for a deleted znode would make brokers erase the entity.
        """
        if self.differences.as_kafka(Difference.ESCAPED_ADDRESS):
            return set_config(Type.UPDATE_CLIENT_QUOTA, client_entities.with_escaped_address(path), config)
        if not config and (client_entities.needs_lookup(path) or client_entities.shares_address(self.image, path)):
            return delete_config(Type.UPDATE_CLIENT_QUOTA, path)
        data = znodes.encode_config(config)
        ops: list[Op] = [SetData(path, data, ANY_VERSION)]
        ops += (SetData(other, data, ANY_VERSION) if config else Delete(other, ANY_VERSION) for other in others)
        return ZkOperation(Type.UPDATE_CLIENT_QUOTA, paths.config_entity_path(path), (*ops, config_change(path)))
