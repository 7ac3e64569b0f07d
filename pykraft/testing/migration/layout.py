"""Describes the cluster that a migration test begins with: its nodes, their settings and its znodes."""

import sys
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from pykraft.client.zk_reader import read_assigned
from pykraft.common.blocking import run_blocking
from pykraft.common.documents import read_json
from pykraft.config.properties import Properties, properties_text
from pykraft.config.setting_text import setting_texts
from pykraft.core.controller.known_keys import check_keys
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.faults.errors import FaultError, check_count
from pykraft.lab import jars, releases
from pykraft.lab.configs import AUTHORIZER_SETTINGS, GROUP_SETTINGS, ZK_AUTHORIZER
from pykraft.lab.errors import LabError
from pykraft.testing.clusters.cluster_layout import internal_replication
from pykraft.testing.clusters.cluster_topics import check_topics
from pykraft.testing.migration.local_copy import LocalCopy, default_files
from pykraft.toolkit.migration.preflight.tree import Survey, check_zookeeper
from pykraft.toolkit.migration.settings.setting_readers import (
    AUTHORIZER,
    IBP,
    MIGRATION_FLAG,
    SECRET,
    ZOOKEEPER_CONNECT,
)
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.dump import load_tree, tree_from_json
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.small_cluster import small_zookeeper

_OWN_KEYS: Final = frozenset(
    {
        "broker.id",
        "node.id",
        "process.roles",
        "listeners",
        "advertised.listeners",
        "log.dir",
        "log.dirs",
        "metadata.log.dir",
        "controller.quorum.voters",
        "controller.quorum.bootstrap.servers",
        "controller.listener.names",
        ZOOKEEPER_CONNECT,
        MIGRATION_FLAG,
    }
)
"""The Kafka settings that a test may not override, because they differ by node or by migration stage."""


@dataclass(frozen=True, slots=True)
class Layout:
    """Describes the cluster that a test will migrate.

    `versions` has each broker's Kafka version by id, and `zookeeper` has the initial znodes. `settings` are broker
    settings, and `controller_settings` are options of `pykraft.testing.controller`. The other fields are options of
    `kafka_migration`.
    """

    versions: Mapping[int, str]
    controllers: Sequence[int]
    zookeeper: FakeZooKeeper
    settings: Mapping[str, str | None]
    controller_settings: Mapping[str, Any]
    racks: Mapping[int, str] = field(default_factory=dict)
    controller_version: str | None = None
    like_kafka: bool = False
    log_dirs: int = 1
    security: str | None = None

    @property
    def broker_settings(self) -> dict[str, str | None]:
        """The settings of real and of simulated brokers.

        inter.broker.protocol.version defaults to the newest that all nodes support.
        """
        versions = [*self.versions.values(), *filter(None, [self.controller_version])]
        has_acls = releases.ACLS not in releases.left_out([*self.versions.values()])
        return {
            IBP: releases.metadata_version(versions),
            AUTHORIZER: ZK_AUTHORIZER if has_acls else None,
            **AUTHORIZER_SETTINGS,
            **GROUP_SETTINGS,
            "transaction.state.log.num.partitions": GROUP_SETTINGS["offsets.topic.num.partitions"],
            **internal_replication(len(self.versions)),
            **self.settings,
        }

    @property
    def pykraft_options(self) -> dict[str, Any]:
        """The options for pykraft's controllers that are not in server.properties: `like_kafka` and `release`."""
        release = {} if self.controller_version is None else {"release": self.controller_version}
        return {"like_kafka": self.like_kafka, **release}


def kafka_settings(
    given: Mapping[str, object], *, is_checked: bool, options: Sequence[str] = ()
) -> dict[str, str | None]:
    """Convert keyword arguments to Kafka's dotted settings. Raises ConfigError, FaultError.

    Unknown keys are refused only with `is_checked`, since real nodes may have plugins. `options` are further names to
    suggest for an unknown key.
    """
    if is_checked:
        check_keys(given, others=options, separator="_")
    settings = setting_texts({name.replace("_", "."): value for name, value in given.items()})
    if own := sorted(settings.keys() & _OWN_KEYS):
        raise FaultError(f"{own[0]}: the migration sets this for each node and stage, so leave it out")
    return settings


def migratable_version(release: object) -> str:
    """Return the Kafka version to run for a release. Raises FaultError, and LabError if it has no ZooKeeper mode."""
    if not isinstance(release, str):
        raise FaultError(f"{release!r:.100} is no release: give it as text, such as '3.9'")
    try:
        version = jars.patch_release(release)
    except LabError:
        releases.require_migratable([release], [])  # Its error names only the releases that have a ZooKeeper mode.
        raise
    releases.require_migratable([version], [])
    return version


class Origin(NamedTuple):
    """The brokers and znodes that a cluster begins with, and the broker settings that these znodes need."""

    brokers: list[int]
    racks: dict[int, str]
    zookeeper: FakeZooKeeper
    settings: dict[str, str]


def small_cluster(brokers: int, topics: Mapping[str, int], *, has_configs: bool) -> Origin:
    """Build the znodes of a cluster with these brokers and topics. Raises FaultError, ValueError.

    With `has_configs`, each topic has a retention.ms.
    """
    check_count(brokers, "brokers")
    check_topics(topics)
    zookeeper = small_zookeeper(ids := range(1, brokers + 1), topics)
    if not has_configs:
        for name in topics:
            zookeeper.tree.nodes[paths.topic_config(name)].data = znodes.encode_config({})
    return Origin(list(ids), {}, zookeeper, {})


def read_dump(path: Path, *, has_secret: bool) -> Origin:
    """Read the output of `pykraft zk dump --raw`, without the real cluster's addresses.

    Encrypted configs are left out unless the test `has_secret`.
    Raises FaultError, FormatVersionError, UserFileError, ZnodeError.
    """
    tree = read_json(path, "a raw ZooKeeper dump", partial(tree_from_json, source=str(path)))
    if missing := [
        each for each in (paths.CLUSTER_ID, paths.CONTROLLER_EPOCH, paths.BROKER_TOPICS) if each not in tree
    ]:
        raise FaultError(f"{path} has no {missing[0]}: dump the whole cluster, with the chroot of its brokers")
    facts = check_zookeeper(Survey(tree=tree))[1]
    needed = Properties(default_files([0], [], facts)[0])
    copy = LocalCopy({0: "" if has_secret else properties_text({SECRET: HIDDEN})}, [])
    zookeeper = FakeZooKeeper()
    with closing(zookeeper.connect(request_bytes_max=sys.maxsize)) as port:
        run_blocking(load_tree, port, copy.znodes(tree))
        holders = run_blocking(read_assigned, port, PlainPasswords()).replicas
    if not (brokers := sorted({*facts.brokers, *holders})):
        raise FaultError(f"{path} has no broker and no replica: take the dump while the brokers run")
    racks = {broker_id: each.rack for broker_id, each in facts.brokers.items() if each.rack}
    return Origin(brokers, racks, zookeeper, {key: needed[key] for key in needed.keys() - {SECRET, "broker.id"}})
