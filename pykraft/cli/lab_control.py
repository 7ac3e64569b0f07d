"""Carries out `pykraft lab up --mode zookeeper --control`: real brokers that a test migrates over HTTP."""

import argparse
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from pykraft.cli.cluster.zookeeper_mode import described, watching_for_spared_problems
from pykraft.cli.shared.common import say
from pykraft.cli.shared.signals import until_signal
from pykraft.journal.journal import REQUESTS_KEPT_MAX, Journal
from pykraft.lab import up
from pykraft.lab.quorum import PYKRAFT
from pykraft.server.events import AfterReady, Emit
from pykraft.testing.clusters.cluster_layout import broker_places
from pykraft.testing.clusters.cluster_topics import StartTopic
from pykraft.testing.http.serve import ControlSettings, open_control
from pykraft.testing.http.serve_migration import Ready, run_migration
from pykraft.testing.migration.handle import KafkaMigration
from pykraft.testing.migration.layout import kafka_settings, layout_of
from pykraft.testing.migration.origin import add_topics, empty_cluster
from pykraft.testing.migration.serving import Reporting
from pykraft.testing.migration.start import real_migration


async def serve(options: argparse.Namespace, controller: str, directory: Path, emit: Emit) -> None:
    """Run the cluster until SIGTERM or SIGINT. `controller` is `pykraft` or the Kafka version of the controllers."""
    events = AfterReady(emit)

    async def announce(migration: KafkaMigration, ready: Ready) -> None:
        with events.ready(**ready, topics=[each.name for each in options.topic]):
            await trio.sleep_forever()

    control = await open_control(ControlSettings(options.control.host, options.control.port))
    async with until_signal() as nursery:
        start = _real_cluster(options, controller, directory, events)
        nursery.start_soon(run_migration, start, control, options.faults, announce)


@contextmanager
def _real_cluster(
    options: argparse.Namespace, controller: str, directory: Path, emit: Emit
) -> Iterator[tuple[KafkaMigration, Ready]]:
    origin = empty_cluster(broker_places(options.brokers, 0, ()), None)
    settings = kafka_settings(dict(options.override), is_checked=False)
    kind, release = (PYKRAFT, None) if controller == PYKRAFT else ("kafka", controller)
    layout = layout_of(
        origin,
        options.release,
        len(options.controllers),
        settings,
        controller=kind,
        controller_release=release,
        like_kafka=bool(options.like_kafka),
        security=options.security,
    )
    add_topics(origin, [StartTopic(*each) for each in options.topic], settings)
    reporting = Reporting(Journal(requests_kept_max=REQUESTS_KEPT_MAX), emit)
    say(f"starting ZooKeeper and brokers; their data and logs are in {directory}")
    with (
        watching_for_spared_problems(options, directory),
        real_migration(directory, layout, kind, reporting) as migration,
    ):
        ready = described(migration, origin, migration.zookeeper.address)
        yield migration, {**ready, **up.summary(migration.lab)}
