"""The reasons why `pykraft migration status` reports a blocked stage, each with a message, a check and a remedy."""

import json
from collections.abc import Callable
from typing import NamedTuple

from pykraft.core.image.model import ZkMigrationState
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import CLUSTER_ID
from tests.core.migration.procedures.generator import BROKERS, SPARE, config

START = "start-controllers", True
STOP = ("stop-controllers",)


class Operator:
    """A simulated operator who runs migration steps and can inspect the cluster.

    If the advice of `pykraft migration status` allows several actions, `rng` picks one.
    """

    def __init__(self, cluster, zookeeper, told, rng):
        self.cluster = cluster
        self.rng = rng
        self.steps = []
        self.zookeeper = zookeeper
        self._reported_problems = told
        self.has_restored = self.has_erased = False
        self.is_rolled_back = True

    async def take(self, *step):
        self.steps.append(step)
        if step[0] in ("restore-disks", "erase-disks"):
            await self.cluster.quorum.stop()
            if self.is_claimed and not (self.has_restored or self.has_erased):
                self.cluster.quorum.copy_disks("disks", "newest")
            self.has_restored |= step[0] == "restore-disks"
            self.has_erased |= step[0] == "erase-disks"
        outcome = await self.cluster.take(*step)
        if self.has_copy and "DUAL_WRITE" in self.cluster.quorum.states.values():
            self.has_restored = self.has_erased = self.is_rolled_back = False
        self.is_rolled_back |= not self.is_claimed
        return outcome

    def znode(self, path):
        node = self.zookeeper.tree.nodes.get(path)
        return None if node is None else node.data

    def fields(self, path):
        return json.loads(self.znode(path) or "{}")

    def children(self, path):
        return set(self.zookeeper.tree.nodes[path].children)

    @property
    def image(self):
        return self.cluster.quorum.image

    @property
    def driver_state(self):
        return self.cluster.quorum.states[self.cluster.quorum.leader]

    @property
    def is_claimed(self):
        return self.fields(paths.CONTROLLER).get("kraftControllerEpoch", -1) >= 0

    @property
    def has_copy(self):
        return self.image is not None and self.image.zk_migration_state is not ZkMigrationState.PRE_MIGRATION

    def brokers_in(self, *modes):
        found = [broker_id for broker_id, mode in self.cluster.modes.items() if mode in modes]
        return self.rng.sample(found, len(found))

    def has_undecodable_secret(self):
        return b"not encrypted" in (self.znode(paths.broker_config(9)) or b"")

    def topics(self):
        """Return the names of the topics that must not be lost.

        These are the metadata log's topics, once the copy from ZooKeeper is done, and ZooKeeper's topics that have an
        id, until the migration is finalized.
        """
        in_log = set(self.image.topics_by_name) if self.has_copy else set()
        if self.image.zk_migration_state is ZkMigrationState.POST_MIGRATION:
            return in_log
        return in_log | {name for name in self.children(paths.BROKER_TOPICS) if self._has_id(name)}

    def _has_id(self, topic):
        return "topic_id" in self.fields(paths.topic(topic))

    def served_topics(self):
        return set(self.image.topics_by_name) if self.has_copy else self.children(paths.BROKER_TOPICS)

    def log_only_topics(self):
        return sorted(set(self.image.topics_by_name) - self.children(paths.BROKER_TOPICS))

    async def restart_brokers(self, brokers, mode):
        for broker_id in brokers:
            await self.take("restart-broker", broker_id, mode)

    async def begin_anew(self):
        """Roll back to ZooKeeper, recreate the topics that only the log had, and migrate again with empty disks."""
        noted = self.log_only_topics()
        await self.restart_brokers(self.brokers_in("kraft"), "migration")
        await self.take(*STOP)
        steps = [("erase-disks",), ("delete", paths.MIGRATION), *[("delete", paths.CONTROLLER)] * self.is_claimed]
        for step in self.rng.sample(steps, len(steps)):
            await self.take(*step)
        self.has_restored = self.has_erased = False
        for name in noted:
            await self.take("create-topic", name)
        await self.restart_brokers(self.brokers_in("migration"), "migration")
        await self.take(*START)


class Cause(NamedTuple):
    name: str
    stage: str
    words: str
    holds: Callable
    follow: Callable
    is_routine: bool = False

    def is_named_by(self, stage):
        return stage["stage"] == self.stage and self.words in stage["detail"]


def _is_other_cluster(operator):
    return operator.fields(paths.CLUSTER_ID)["id"] != CLUSTER_ID


async def _format_again(operator, stage):
    """Repair a cluster id mismatch by giving ZooKeeper and the brokers the controllers' id.

    This stands in for reformatting the controllers, whose cluster id is a constant in these tests.
    """
    await operator.take(*STOP)
    if "empty data directory" in stage["detail"]:
        await operator.take("erase-disks")
    await operator.take("set-cluster-id", CLUSTER_ID)
    await operator.take(*START)


async def _enable_migration(operator, _):
    await operator.take(*START)


async def _start_empty(operator, _):
    await operator.take("erase-disks")
    await operator.take(*START)


def _unregistered(operator):
    registered = {broker.id for broker in operator.image.brokers.values() if not broker.fenced}
    return [
        broker_id for broker_id in operator.brokers_in("zookeeper", "migration", "kraft") if broker_id not in registered
    ]


def _lacks_migration_mode(operator):
    """Return whether a broker needs a restart in migration mode.

    That includes one that must register again because the controllers' disks were erased. Return False while
    ZooKeeper's cluster id differs from the controllers'.
    """
    return not _is_other_cluster(operator) and bool(
        operator.brokers_in("zookeeper", "kraft") or _unregistered(operator)
    )


async def _into_migration_mode(operator, _):
    await operator.restart_brokers({*operator.brokers_in("zookeeper", "kraft"), *_unregistered(operator)}, "migration")


async def _start_fenced(operator, _):
    if SPARE not in operator.cluster.modes:
        await operator.take(*operator.rng.choice([["unregister-broker"], ["start-spare-broker", "migration"]]))
    for broker_id in _unregistered(operator):
        mode = "kraft" if operator.cluster.modes[broker_id] == "kraft" else "migration"
        await operator.take("restart-broker", broker_id, mode)


async def _into_kraft_mode(operator, _):
    await operator.restart_brokers(operator.brokers_in("migration"), "kraft")


async def _begin_anew(operator, _):
    await operator.begin_anew()


async def _return_to_newest(operator):
    noted = operator.log_only_topics()
    await operator.take(*STOP)
    operator.cluster.quorum.copy_disks("newest", "disks")
    operator.has_restored = operator.has_erased = False
    await operator.take(*START)
    for name in noted:
        await operator.take("create-topic", name)


async def _leave_older_log(operator, _):
    await operator.rng.choice([_return_to_newest, Operator.begin_anew])(operator)


async def _leave_other_attempt(operator, stage):
    if not operator.is_rolled_back:
        await _return_to_newest(operator)
    else:
        await operator.take(*STOP)
        await operator.take("delete", paths.CONTROLLER if "/controller" in stage["detail"] else paths.MIGRATION)
        await operator.take(*START)


async def _fail_over(operator, _):
    await operator.take("failover")


_BROKEN = "/config/clients/tool", paths.topic_config("orders")


async def _repair_znode(operator, stage):
    await operator.take("write", next(path for path in _BROKEN if path in stage["detail"]), config({}))


_BY_TOOL = paths.topic("by-tool")


async def _assign_topic_id(operator, _):
    await operator.take(
        "write", _BY_TOOL, json.dumps(operator.fields(_BY_TOOL) | {"version": 3, "topic_id": "B" * 21 + "w"})
    )


def _is_broken(operator):
    return any(word in (operator.znode(path) or b"") for path in _BROKEN for word in (b"fast", b"retention.ms=-1"))


def _has_offset(operator):
    return operator.fields(paths.MIGRATION).get("kraft_metadata_offset", -1) > 0


def _is_not_writing(operator):
    return operator.driver_state != "DUAL_WRITE"


def _has_no_driver(operator):
    return "no driver" in operator.cluster.quorum.states.values()


CAUSES = (
    Cause("other-cluster", "controllers", "/cluster/id", _is_other_cluster, _format_again),
    Cause(
        "new-cluster",
        "controllers",
        "created in KRaft mode",
        lambda it: it.image.zk_migration_state is ZkMigrationState.NONE,
        _start_empty,
    ),
    Cause("finalizing-voter", "controllers", "without the migration settings", _has_no_driver, _enable_migration),
    Cause("controller-not-ready", "controllers", "is not ready to migrate", _has_no_driver, _enable_migration),
    Cause(
        "broker-not-ready",
        "brokers",
        "migration.enable=true",
        _lacks_migration_mode,
        _into_migration_mode,
        is_routine=True,
    ),
    Cause(
        "no-broker",
        "brokers",
        "no broker is registered in ZooKeeper",
        lambda it: not it.brokers_in("zookeeper", "migration"),
        _into_migration_mode,
    ),
    Cause("leftover-migration", "copy", "has migrated this ZooKeeper already", _has_offset, _leave_other_attempt),
    Cause(
        "leftover-claim",
        "copy",
        "not from this metadata log",
        lambda it: it.is_claimed and (it.has_erased or it.has_restored),
        _leave_other_attempt,
    ),
    Cause("forgotten-attempt", "copy", "was deleted", lambda it: not it.fields(paths.MIGRATION), _enable_migration),
    Cause("topic-without-id", "copy", "has no topic_id", lambda it: it.znode(_BY_TOOL), _assign_topic_id),
    *(Cause("broken-znode", "copy", path, _is_broken, _repair_znode) for path in _BROKEN),
    Cause("rolled-back", "dual-write", "not a KRaft controller", lambda it: not it.is_claimed, _begin_anew),
    Cause("older-log", "dual-write", "older-log", lambda it: it.has_restored, _leave_older_log),
    Cause("deleted-migration", "dual-write", "/migration was deleted", lambda it: not _has_offset(it), _begin_anew),
    Cause("no-offset", "dual-write", "/migration has no offset", lambda it: not _has_offset(it), _fail_over),
    Cause("no-claim", "dual-write", "has not taken over", _is_not_writing, _fail_over),
    Cause("outside", "kraft-brokers", "only in ZooKeeper", _unregistered, _start_fenced),
    Cause(
        "fenced",
        "kraft-brokers",
        "fenced",
        lambda it: _unregistered(it) or len(it.cluster.modes) < len(BROKERS),
        _start_fenced,
    ),
    Cause("left-behind", "kraft-brokers", "was finalized", lambda it: it.brokers_in("migration"), _into_kraft_mode),
)
