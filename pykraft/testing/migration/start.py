"""Starts a ZooKeeper-mode cluster for a test that migrates it."""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Literal

from pykraft.config.kafka_config import PROTOCOL_MAP
from pykraft.config.properties import Properties, properties_text
from pykraft.controller.known_keys import check_keys
from pykraft.faults.errors import FaultError, check_count
from pykraft.image.metadata_version import metadata_version_from_text
from pykraft.lab import jars, releases
from pykraft.lab.cluster import Lab
from pykraft.lab.quorum import FIRST_ID
from pykraft.migration_tools.orchestrator.node_properties import Kind
from pykraft.migration_tools.orchestrator.partitions import NO_SPARE_REPLICA
from pykraft.migration_tools.preflight import SurveyedCluster
from pykraft.migration_tools.setting_readers import IBP, MIGRATION_FLAG, ZOOKEEPER_CONNECT
from pykraft.testing.migration.handle import KafkaMigration, stop_with
from pykraft.testing.migration.local_copy import LocalCopy, default_files
from pykraft.testing.migration.real_nodes import START_TIMEOUT_S, RealNodes
from pykraft.testing.migration.simulated_nodes import SimulatedNodes
from pykraft.testing.migration.stages import Stages
from pykraft.testing.migration.thread_controllers import ThreadControllers
from pykraft.testing.quorum_handle import QUICK
from pykraft.testing.real_kafka import labs, require_kafka
from pykraft.testing.start import directory_or_temporary
from pykraft.testing.zookeeper_access import copy_tree
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.small_cluster import small_zookeeper

REAL_POLL_INTERVAL_S: Final = 0.2
SIMULATED_POLL_INTERVAL_S: Final = 0.005
SIMULATED_HEARTBEAT_INTERVAL_S: Final = 0.05
OFFSETS_REPLICAS_MAX: Final = 3
_OWN_KEYS: Final = frozenset({
    "broker.id", "node.id", "process.roles", "listeners", "advertised.listeners", "log.dir", "log.dirs",
    "metadata.log.dir", "controller.quorum.voters", "controller.quorum.bootstrap.servers", "controller.listener.names",
    ZOOKEEPER_CONNECT, MIGRATION_FLAG,
})  # fmt: skip
"""The settings that differ between the nodes or between the stages."""


@dataclass(frozen=True, slots=True)
class Layout:
    """A cluster to migrate. `versions` has the Kafka version of each broker by id, and `zookeeper` the znodes to begin
    with. `settings` are the brokers'; `controller_settings` are options of `pykraft.testing.controller`."""

    versions: Mapping[int, str]
    controllers: Sequence[int]
    zookeeper: FakeZooKeeper
    settings: Mapping[str, str | None]
    controller_settings: Mapping[str, Any]


@contextmanager
def kafka_migration(
    folder: Path | str | None = None,
    *,
    brokers: int = 2,
    release: str | Sequence[str] = jars.DEFAULT_VERSION,
    controllers: int = 1,
    controller: Literal["pykraft", "kafka"] = "pykraft",
    topics: Mapping[str, int] | None = None,
    simulated: bool = False,
    controller_settings: Mapping[str, object] | None = None,
    **overrides: object,
) -> Iterator[KafkaMigration]:
    """Run ZooKeeper and ZooKeeper-mode brokers, with ids from 1, until the end of the block, for a test to migrate.

    `release` is a Kafka release from 3.4 to 3.9, or several that are assigned to the brokers round-robin. The
    `controllers`, with ids from 3000, are pykraft's or, with `controller="kafka"`, those of the newest release.
    `topics` has the number of partitions of each topic to begin with; every broker has a replica. With `simulated`,
    ZooKeeper and the brokers need no Java and serve no clients. The data is in `folder`, by default a temporary one.

    `overrides` are broker settings, with `_` for `.`. The controllers get those that they read, as in
    `pykraft migration run`, and `controller_settings`.

    Raises NoKafkaError, LabError, ConfigError or ValueError for an option that cannot be obeyed, and UnmetRuleError at
    the end of the block for a rule that never applied.

    >>> with kafka_migration(simulated=True, topics={"orders": 3}) as m:
    ...     m.advance("dual-write")
    ...     assert m.zk_diff() == []
    """
    check_count(brokers, "brokers")
    check_count(controllers, "controllers")
    if "mode" in overrides:
        raise FaultError("mode: the brokers of a migration begin in ZooKeeper mode; advance() and restart() change it")
    if controller not in ("pykraft", "kafka"):
        raise FaultError(
            f"controller={controller!r}: use 'pykraft' or 'kafka'; the migration starts its own controllers"
        )
    if simulated and controller == "kafka":
        raise FaultError("simulated=True runs without Java, so it cannot have controller='kafka'")
    versions = [jars.patch_release(each) for each in ([release] if isinstance(release, str) else release)]
    if not 0 < len(versions) <= brokers:
        raise FaultError(
            f"release={release!r}: give at least one release, and at most one for each of {brokers} brokers"
        )
    releases.require_migratable(versions, [releases.newest(versions)] if controller == "kafka" else [])
    ids = range(1, brokers + 1)
    layout = Layout(
        versions={each: versions[position % len(versions)] for position, each in enumerate(ids)},
        controllers=range(FIRST_ID, FIRST_ID + controllers),
        zookeeper=small_zookeeper(ids, topics or {}),
        settings=_settings(overrides, is_checked=simulated),
        controller_settings=_settings(controller_settings or {}, is_checked=controller == "pykraft"),
    )
    with ExitStack() as stack:
        directory = Path(stack.enter_context(directory_or_temporary(folder))).absolute()
        if any(directory.glob("broker-*")):
            raise FaultError(f"{directory} has the nodes of an earlier cluster: give an empty directory")
        start = simulated_migration(directory, layout) if simulated else real_migration(directory, layout, controller)
        migration = stack.enter_context(start)
        stop_with(migration, stack.close)
        yield migration


def _settings(given: Mapping[str, object], *, is_checked: bool) -> dict[str, str | None]:
    """Return settings as Kafka spells them. Real nodes may have plugins, so their keys are not checked."""
    if is_checked:
        check_keys(given, others=inspect.signature(kafka_migration).parameters, separator="_")
    settings = {
        name.replace("_", "."): None if value is None else str(value).lower() if isinstance(value, bool) else str(value)
        for name, value in given.items()
    }
    if own := sorted(settings.keys() & _OWN_KEYS):
        raise FaultError(f"{own[0]}: the migration sets this for each node and stage, so leave it out")
    return settings


@contextmanager
def simulated_migration(directory: Path, layout: Layout) -> Iterator[KafkaMigration]:
    """Run a layout with an in-memory ZooKeeper and simulated brokers. Raises ConfigError."""
    settings = {IBP: releases.metadata_version(list(layout.versions.values())), **layout.settings}
    texts = default_files(layout.versions, layout.controllers, SurveyedCluster())
    for each in layout.versions:
        texts[each] += properties_text({key: value for key, value in settings.items() if value is not None})
    copy = LocalCopy(texts, layout.controllers, are_real=True)
    interval_ms = layout.settings.get("broker.heartbeat.interval.ms")
    interval_s = SIMULATED_HEARTBEAT_INTERVAL_S if interval_ms is None else int(interval_ms) / 1000
    options = {each: {"release": name, "heartbeat_interval_s": interval_s} for each, name in layout.versions.items()}
    own = {key: value for key, value in layout.controller_settings.items() if value is not None}
    directory.mkdir(parents=True, exist_ok=True)
    with SimulatedNodes(
        layout.zookeeper, directory, layout.versions, layout.controllers, copy, broker_options=options,
        controller_options={**QUICK, **own},
    ) as nodes:  # fmt: skip
        if dropped := [key for keys in copy.replaced.values() for key in keys if key in layout.settings]:
            raise FaultError(f"{dropped[0]}: simulated brokers cannot obey this setting, so leave out simulated=True")
        stages = Stages(nodes, accept=[NO_SPARE_REPLICA], poll_interval_s=SIMULATED_POLL_INTERVAL_S)
        yield KafkaMigration(stages, layout.zookeeper, None)
        nodes.controllers.check_rules()


@contextmanager
def real_migration(directory: Path, layout: Layout, controller: str = "pykraft") -> Iterator[KafkaMigration]:
    """Run a layout with Apache Kafka's ZooKeeper and brokers. Raises ConfigError, LabError, NoKafkaError."""
    newest = releases.newest([require_kafka(each) for each in set(layout.versions.values())])
    with Lab(directory, newest) as lab, ExitStack() as stack:
        labs.add(lab)
        zookeeper = lab.zookeeper()
        # The brokers create these znodes themselves.
        copy_tree(
            layout.zookeeper, zookeeper.address, without={paths.CONTROLLER, *map(paths.broker_id, layout.versions)}
        )
        extra = {"offsets.topic.replication.factor": min(len(layout.versions), OFFSETS_REPLICAS_MAX), **layout.settings}
        nodes = RealNodes(
            lab, zookeeper.address, layout.versions, layout.controllers, extra=extra, versions=layout.versions
        )
        files = {each: nodes.path(each) for each in layout.controllers}
        for path in files.values():
            _edit(path, {**dict.fromkeys(layout.settings.keys() - {PROTOCOL_MAP}), **layout.controller_settings})
        threads = None
        if controller == "pykraft":
            for node in nodes.controllers.values():
                del lab.nodes[node.name]
            version = metadata_version_from_text(nodes.release)
            threads = nodes.groups[Kind.CONTROLLER] = ThreadControllers(
                files, zookeeper.address, version, nodes.ports, {}
            )
            stack.callback(threads.close)
        for each in layout.versions:
            nodes.brokers.wait_started(each, START_TIMEOUT_S)
        yield KafkaMigration(
            Stages(nodes, accept=[NO_SPARE_REPLICA], poll_interval_s=REAL_POLL_INTERVAL_S), zookeeper, lab
        )
        if threads is not None:
            threads.check_rules()


def _edit(path: Path, settings: Mapping[str, str | None]) -> None:
    """Set or remove settings in a controller's file. The migration adds the brokers' values for removed ones."""
    file = Properties.read(path)
    for key, value in settings.items():
        if value is None:
            file.pop(key, None)
        else:
            file[key] = value
    path.write_bytes(bytes(file))
