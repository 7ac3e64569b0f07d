"""Runs the cluster of `pykraft cluster`, with its request journal, HTTP control interface and web UI."""

import argparse
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from pykraft.cli.controller import read_token
from pykraft.cli.shared.signals import until_signal
from pykraft.config.properties import properties_text
from pykraft.faults.plan import check_plan, planned_rules
from pykraft.journal.file import JournalFile
from pykraft.journal.journal import REQUESTS_KEPT_MAX, Journal
from pykraft.server.events import AfterReady, Emit
from pykraft.server.node import Node
from pykraft.testing.clusters.client_calls import faults_of
from pykraft.testing.clusters.cluster_handle import Cluster
from pykraft.testing.clusters.cluster_topics import StartTopic
from pykraft.testing.controllers.start import directory_or_temporary
lazy from pykraft.cli.cluster.zookeeper_mode import zookeeper_cluster
lazy from pykraft.testing.http.brokers import BROKERS
lazy from pykraft.testing.http.records import RECORDS
lazy from pykraft.testing.http.serve import ControlInterface, ControlSettings, open_control
lazy from pykraft.testing.http.serve_migration import run_migration
lazy from pykraft.testing.migration.handle import KafkaMigration, check_nodes
lazy from pykraft.toolkit.ui.page_process import run_with_pages

CHECK_INTERVAL_S: Final = 1.0

type AnyCluster = Cluster | KafkaMigration
"""The handle of `pykraft cluster`: a `KafkaMigration` with --mode zookeeper."""


async def serve(options: argparse.Namespace, emit: Emit) -> None:
    """Run the cluster until SIGTERM or SIGINT."""
    async with until_signal() as nursery:
        nursery.start_soon(run_cluster, options, emit, _keep)


async def _keep(cluster: AnyCluster) -> None:
    await trio.sleep_forever()


async def run_cluster(options: argparse.Namespace, emit: Emit, use: Callable[[AnyCluster], Awaitable[None]]) -> None:
    """Run the cluster until `use` returns. Optional features are imported only if the options enable them."""
    token = read_token(options.control_token)
    check_plan(options.faults)
    with ExitStack() as stack:
        directory, sink = Path(stack.enter_context(directory_or_temporary(None))), None
        if options.journal:
            sink = stack.enter_context(closing(JournalFile(options.journal, "controller")))
        journal = Journal(sink=sink, requests_kept_max=REQUESTS_KEPT_MAX if options.control or options.ui else 0)
        started: list[AnyCluster] = []

        async def note_and_use(cluster: AnyCluster) -> None:
            started.append(cluster)
            await use(cluster)

        run = partial(_run, options, directory, journal, token, note_and_use)
        if options.ui is None:
            await run(emit)
        else:
            await run_with_pages(
                "pykraft",
                options.ui,
                journal,
                run,
                emit,
                lambda: faults_of(started[0]).clients_view() if started else None,
            )


async def _run(
    options: argparse.Namespace,
    directory: Path,
    journal: Journal,
    token: str | None,
    use: Callable[[AnyCluster], Awaitable[None]],
    emit: Emit,
    on_start: Callable[[Node], None] | None = None,
) -> None:
    events = AfterReady(emit)

    async def announce_and_use(cluster: AnyCluster, ready: Mapping[str, object]) -> None:
        with events.ready(**ready, topics=[each.name for each in options.topic]):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_check, cluster)
                await use(cluster)
                nursery.cancel_scope.cancel()

    control = options.control and await open_control(ControlSettings(options.control.host, options.control.port, token))
    if options.has_zookeeper:
        start = zookeeper_cluster(options, directory, journal, events, on_start)
        await run_migration(start, control, options.faults, announce_and_use)
    else:
        cluster = _assemble(options, directory, journal, events, on_start)
        await _run_kraft(cluster, options, directory, control, announce_and_use)


async def _run_kraft(
    cluster: Cluster,
    options: argparse.Namespace,
    directory: Path,
    control: ControlInterface | None,
    use: Callable[[Cluster, Mapping[str, object]], Awaitable[None]],
) -> None:
    started, reported = trio.Event(), {} if control is None else control.reported
    try:
        with planned_rules(options.faults, cluster.rules):
            async with trio.open_nursery() as nursery:
                if control is not None:
                    nursery.start_soon(partial(control.serve, cluster, BROKERS, RECORDS, started=started))
                await trio.to_thread.run_sync(cluster.start)
                for_clients = _for_clients(cluster, directory) if options.security else {}
                started.set()
                await use(cluster, {**_description(cluster), **for_clients, **reported})
                nursery.cancel_scope.cancel()
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(cluster.stop)


async def _check(cluster: AnyCluster) -> None:
    while True:
        await trio.sleep(CHECK_INTERVAL_S)
        if isinstance(cluster, Cluster):
            cluster.check()
        else:
            check_nodes(cluster)


def _assemble(
    options: argparse.Namespace, directory: Path, journal: Journal, emit: Emit, on_start: Callable[[Node], None] | None
) -> Cluster:
    given = {"brokers": options.broker_ids or options.brokers, "stored_bytes_max": options.max_stored_bytes}
    given |= {"release": options.release, "shape": options.shape, "log_dirs": options.log_dirs}
    return Cluster(
        directory,
        dict(options.override),
        controllers=options.controllers,
        cluster_id=options.cluster_id,
        host=options.host,
        advertised_host=options.advertised_host,
        port=options.port,
        advertised_port=options.advertised_port,
        racks=options.racks,
        bootstrap_port=options.bootstrap_port,
        authorizer=options.authorizer,
        security=options.security,
        kafka_defaults=options.kafka_defaults,
        topics=[StartTopic(*each) for each in options.topic],
        journal=journal,
        emit=emit,
        on_start=on_start,
        **{name: value for name, value in given.items() if value is not None},
    )


def _for_clients(cluster: Cluster, directory: Path) -> dict[str, Any]:
    """Return the settings of each kind of client, and write the files that Kafka's tools and kcat read."""
    settings = {client: cluster.client_settings(client) for client in ("java", "librdkafka", "kafka-python")}
    files = {client: directory / f"{client}.properties" for client in ("java", "librdkafka")}
    files["java"].write_text(properties_text(settings["java"]), encoding="ascii")
    lines = (f"{key}={value}\n" for key, value in settings["librdkafka"].items())
    files["librdkafka"].write_text("".join(lines), encoding="utf-8")
    return {"client_settings": settings, "client_files": {client: str(path) for client, path in files.items()}}


def _description(cluster: Cluster) -> dict[str, object]:
    return {
        "bootstrap_servers": cluster.bootstrap_servers,
        "listeners": cluster.listeners,
        "cluster_id": cluster.cluster_id,
        "brokers": [{"id": key, "address": each.address, "rack": each.rack} for key, each in cluster.brokers.items()],
        "voters": cluster.voters,
        "down": [key for key, each in cluster.brokers.items() if not each.running],
        "left_out": cluster.left_out,
    }
