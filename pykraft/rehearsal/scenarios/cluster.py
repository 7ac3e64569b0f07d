"""The small cluster in ZooKeeper mode with which every scenario begins; its brokers are simulated or real."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from pykraft.core.controller.releases import Release
from pykraft.lab import jars
from pykraft.lab.errors import LabError
from pykraft.lab.quorum import FIRST_ID
from pykraft.testing.migration.handle import stages_of
from pykraft.testing.migration.layout import Layout
from pykraft.testing.migration.stages import Stages
from pykraft.testing.migration.start import real_migration, simulated_migration
from pykraft.zookeeper.fake.small_cluster import BROKERS, small_zookeeper

SETTINGS: Final = {"broker.heartbeat.interval.ms": "200"}
"""The configs of the brokers: a heartbeat interval that is shorter than every scenario's session timeout."""


@contextmanager
def scenario_cluster(release: str | None = None) -> Iterator[Stages]:
    """Run the cluster in a temporary directory, with real brokers of a `release`, or else simulated ones.

    Raises LabError, NoKafkaError.
    """
    version = jars.patch_release(release or jars.DEFAULT_VERSION)
    if not Release.from_text(version).has_zookeeper:
        raise LabError(f"Kafka {version} has no ZooKeeper mode: use one of 3.4 to 3.9")
    layout = Layout(dict.fromkeys(BROKERS, version), [FIRST_ID], small_zookeeper(), SETTINGS, {})
    start = real_migration if release else simulated_migration
    with tempfile.TemporaryDirectory(prefix="pykraft-scenario-") as name, start(Path(name), layout) as migration:
        yield stages_of(migration)
