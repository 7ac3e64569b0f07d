"""Starts a simulated migration from the options of `pykraft cluster --mode zookeeper`."""

import argparse
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import Final, cast

from pykraft.cli.shared.common import UsageError
from pykraft.common.address import PORT_MAX, HostPort
from pykraft.common.path_checks import is_file
from pykraft.journal.journal import Journal
from pykraft.lab import jars
from pykraft.server.events import Emit
from pykraft.server.node import Node
from pykraft.testing import avoided_problems
from pykraft.testing.clusters import cluster_layout
from pykraft.testing.clusters.cluster_handle import BROKERS, check_address
from pykraft.testing.clusters.cluster_topics import StartTopic
from pykraft.testing.controllers.quorum_handle import QUICK, Quorum
from pykraft.testing.migration.handle import KafkaMigration
from pykraft.testing.migration.layout import kafka_settings, layout_of
from pykraft.testing.migration.origin import Origin, add_topics, empty_cluster, read_dump
from pykraft.testing.migration.serving import Reporting, Serving
from pykraft.testing.migration.start import simulated_migration
from pykraft.zookeeper.fake.server import FakeZooKeeper

_NOT_IN_A_DUMP: Final = "it is for a metadata log, and a ZooKeeper-mode cluster begins with a raw ZooKeeper dump"
_REFUSED: Final = {
    "security": "TLS and SASL need real brokers, which `pykraft lab up --mode zookeeper --security` starts",
    "authorizer": "the brokers store ACLs, but every client is a super user",
    "until": _NOT_IN_A_DUMP,
    "bootstrap_controller": _NOT_IN_A_DUMP,
    "command_config": _NOT_IN_A_DUMP,
    "skip_unknown": _NOT_IN_A_DUMP,
}
"""The reason for each option of the cluster that ZooKeeper mode lacks."""
_QUICK: Final = ("replica.lag.time.max.ms", "transaction.abort.timed.out.transaction.cleanup.interval.ms")
"""The short timeouts of `pykraft cluster` that `kafka_migration` lacks, since real brokers share its defaults."""
_KAFKAS_SESSION: Final = {"zookeeper.session.timeout.ms": "18000"}


def prepare_migration(options: argparse.Namespace) -> None:
    """Refuse the options that ZooKeeper mode lacks, and read --from-log into `origin` and `broker_ids`.

    Raises PykraftError.
    """
    for name, reason in _REFUSED.items():
        if getattr(options, name):
            raise UsageError(f"--{name.replace('_', '-')} does not work with --mode zookeeper: {reason}")
    options.origin = None
    if options.from_log is None:
        return
    if options.racks or options.brokers is not None or options.broker_ids:
        raise UsageError("the dump has the brokers and their racks: leave out --brokers, --broker-ids and --racks")
    if options.cluster_id is not None:
        raise UsageError("the dump has the cluster id: leave out --cluster-id")
    if not is_file(Path(options.from_log)):
        raise UsageError(
            f"--from-log {options.from_log}: with --mode zookeeper, give a file of `pykraft zk dump --raw`"
        )
    options.origin = _dumped(options)
    options.broker_ids = options.origin.brokers


def _dumped(options: argparse.Namespace) -> Origin:
    return read_dump(Path(options.from_log), has_secret=False, has_logins=False)


@contextmanager
def zookeeper_cluster(
    options: argparse.Namespace, directory: Path, journal: Journal, emit: Emit, on_start: Callable[[Node], None] | None
) -> Iterator[tuple[KafkaMigration, dict[str, object]]]:
    """Run ZooKeeper and the brokers during a block. Yield the handle and the fields of the event `ready`.

    Raises PykraftError.
    """
    cluster_layout.check_hosts(options.host, options.advertised_host)
    cluster_layout.check_number("the number of controllers", options.controllers, 1, cluster_layout.CONTROLLERS_MAX)
    log_dirs = 1 if options.log_dirs is None else options.log_dirs
    cluster_layout.check_number("the number of log directories", log_dirs, 1, cluster_layout.LOG_DIRS_MAX)
    brokers = options.broker_ids or (BROKERS if options.brokers is None else options.brokers)
    places = cluster_layout.broker_places(brokers, options.port, options.racks, options.advertised_port)
    if options.from_log is None:
        origin = empty_cluster(places, options.cluster_id)
    else:
        origin, options.origin = options.origin or _dumped(options), None  # A run changes its ZooKeeper.
    if options.kafka_defaults:
        timing = cluster_layout.kafkas_timing({}) | _KAFKAS_SESSION
    else:
        timing = {key: cluster_layout.DEFAULTS[key] for key in _QUICK}
    settings = {**timing, **kafka_settings(dict(options.override), is_checked=True, separator=".")}
    layout = layout_of(
        origin,
        options.release or jars.DEFAULT_VERSION,
        options.controllers,
        settings,
        controller_settings={key: value for key, value in settings.items() if key.replace(".", "_") in QUICK},
        like_kafka=bool(options.like_kafka),
        log_dirs=log_dirs,
    )
    add_topics(origin, [StartTopic(*each) for each in options.topic], settings)
    serving = Serving(
        {each.broker_id: each for each in places},
        options.host,
        options.advertised_host,
        options.bootstrap_port,
        options.max_stored_bytes,
        Reporting(journal, emit, on_start),
    )
    _check_ports(serving, options.zookeeper_port)
    origin.zookeeper.host, origin.zookeeper.port = options.host, options.zookeeper_port
    with watching_for_spared_problems(options, directory), simulated_migration(directory, layout, serving) as migration:
        yield migration, described(migration, origin, _advertised(origin.zookeeper, options.advertised_host))


def watching_for_spared_problems(options: argparse.Namespace, directory: Path) -> AbstractContextManager[None]:
    """Note during a block the problems that fail a test. As in the fixture, none does if the user has chosen."""
    return avoided_problems.watching_for_failures(directory) if options.like_kafka is None else nullcontext()


def described(migration: KafkaMigration, origin: Origin, zookeeper: str) -> dict[str, object]:
    """Return the fields of the event `ready`, which are the same for simulated and for real brokers."""
    return {
        "bootstrap_servers": migration.bootstrap_servers,
        "zookeeper": zookeeper,
        "listeners": {"PLAINTEXT": migration.bootstrap_servers},
        "cluster_id": origin.cluster_id,
        "brokers": [
            {"id": each.broker_id, "address": each.address, "rack": origin.racks.get(each.broker_id)}
            for each in migration.brokers
        ],
        "voters": cast("Quorum", migration.controller).voters,
        "down": [],
        "left_out": origin.left_out,
    }


def _check_ports(serving: Serving, zookeeper_port: int) -> None:
    ports = {f"broker {each.broker_id}": each.port for each in serving.places.values()}
    ports |= {"ZooKeeper": zookeeper_port, "the bootstrap address": serving.bootstrap_port or 0}
    taken: dict[int, str] = {}
    for name, port in ports.items():
        cluster_layout.check_number(f"the port of {name}", port, 0, PORT_MAX)
        if port and taken.setdefault(port, name) != name:
            raise UsageError(f"{taken[port]} and {name} would both have the port {port}")
        check_address(name, serving.host, port)


def _advertised(zookeeper: FakeZooKeeper, advertised_host: str | None) -> str:
    bound = HostPort.parse(zookeeper.address)
    return str(HostPort(advertised_host or bound.host, bound.port))
