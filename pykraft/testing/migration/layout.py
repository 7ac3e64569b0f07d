"""Describes the cluster that a migration test begins with: its nodes, their settings and its znodes."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count, cycle, islice
from typing import Any, Final

from pykraft.config.setting_text import setting_texts
from pykraft.core.controller.known_keys import check_keys
from pykraft.faults.errors import FaultError
from pykraft.lab import jars, releases
from pykraft.lab.configs import AUTHORIZER_SETTINGS, GROUP_SETTINGS, ZK_AUTHORIZER
from pykraft.lab.errors import LabError
from pykraft.lab.quorum import FIRST_ID
from pykraft.testing.clusters.cluster_layout import internal_replication
from pykraft.testing.migration.origin import Origin
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER, IBP, MIGRATION_FLAG, ZOOKEEPER_CONNECT
from pykraft.zookeeper.fake.server import FakeZooKeeper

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
    given: Mapping[str, object], *, is_checked: bool, options: Sequence[str] = (), separator: str = "_"
) -> dict[str, str | None]:
    """Convert keyword arguments to Kafka's dotted settings. Raises ConfigError, FaultError.

    Unknown keys are refused only with `is_checked`, since real nodes may have plugins. `options` are further names to
    suggest for an unknown key, and `separator` is the one that the suggestion has.
    """
    if is_checked:
        check_keys(given, others=options, separator=separator)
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


def layout_of(
    origin: Origin,
    release: str | Sequence[str],
    controllers: int,
    settings: Mapping[str, str | None],
    *,
    controller: str = "pykraft",
    controller_settings: Mapping[str, Any] = frozendict(),
    controller_release: str | None = None,
    like_kafka: bool = False,
    log_dirs: int = 1,
    security: str | None = None,
) -> Layout:
    """Give each node its id and release. The options are as in `kafka_migration`. Raises FaultError, LabError."""
    versions = _versions(release, origin.brokers)
    if controller_release is None and (like_kafka or controller == "kafka"):
        controller_release = releases.newest(list(versions.values()))
    controller_version = None if controller_release is None else migratable_version(controller_release)
    releases.require_migratable([], [controller_version] if controller_version and controller == "kafka" else [])
    return Layout(
        versions=versions,
        controllers=list(islice((each for each in count(FIRST_ID) if each not in versions), controllers)),
        zookeeper=origin.zookeeper,
        settings={**origin.settings, **settings},
        controller_settings=controller_settings,
        racks=origin.racks,
        controller_version=controller_version,
        like_kafka=like_kafka,
        log_dirs=log_dirs,
        security=security,
    )


def _versions(release: str | Sequence[str], brokers: Sequence[int]) -> dict[int, str]:
    versions = [migratable_version(each) for each in ([release] if isinstance(release, str | float) else release)]
    if not 0 < len(versions) <= len(brokers):
        raise FaultError(
            f"release={release!r}: give at least one release, and at most one for each of {len(brokers)} brokers"
        )
    return dict(zip(brokers, cycle(versions)))
