"""`pykraft cluster`: runs controllers and in-memory brokers in one process, until SIGTERM or SIGINT."""

import argparse
import logging
import os
import sys
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

lazy import trio

from pykraft.broker.mode import BROKER_MODES, is_zookeeper_mode
from pykraft.cli.cluster.from_log import from_log_options, shape_of
from pykraft.cli.controller import key_value
from pykraft.cli.shared.argument_types import byte_count
from pykraft.cli.shared.common import DONE, UsageError, host_port, json_option, set_up_logging
from pykraft.server.event_loop import favour_event_loop
lazy from pykraft.cli.cluster.output import Output
lazy from pykraft.cli.cluster.process import serve
lazy from pykraft.cli.cluster.zookeeper_mode import prepare_migration

ZOOKEEPER_PORT: Final = 2181


class Topic(NamedTuple):
    """A topic to create. None stands for the cluster's default."""

    name: str
    partitions: int | None = None
    replication_factor: int | None = None


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft cluster`."""
    parser.description = (
        "Run a Kafka cluster for tests in one process, without Java, until SIGTERM or SIGINT. Real clients produce,"
        " consume in groups and administer it. Without arguments it has three brokers, from 127.0.0.1:9092 on.\n"
        "Records are kept in memory and are gone at the end."
        " The log goes to stderr; PYKRAFT_LOG=INFO logs more."
    )
    parser.epilog = (
        "example: pykraft cluster --brokers 3 --topic orders:6:3\n"
        "example: pykraft cluster --port 0 --control 127.0.0.1:0 --override min.insync.replicas=2 --json\n"
        "example: pykraft cluster --security sasl_ssl --authorizer\n"
        "example: pykraft cluster --from-log /var/kafka/metadata --until 03:15:00\n"
        "example: pykraft cluster --mode zookeeper --topic orders:6:3 --control 127.0.0.1:8080"
    )
    cluster_options(parser, port=9092)
    json_option(parser, "print events as JSON lines; the first is `ready`, with bootstrap_servers")
    parser.set_defaults(func=run)


def cluster_options(parser: argparse.ArgumentParser, port: int) -> None:
    """Add the options that describe a cluster, with a default `port`."""
    option = parser.add_argument
    one_of = parser.add_mutually_exclusive_group().add_argument
    one_of("--brokers", type=int, metavar="N", help="number of brokers, with ids from 1 (default: 3)")
    one_of("--broker-ids", type=_numbers, metavar="ID,…", help="the ids of the brokers")
    from_log_options(parser)
    option(
        "--mode",
        choices=BROKER_MODES,
        help="with zookeeper, begin with ZooKeeper and ZooKeeper-mode brokers of 3.4 to 3.9, for a migration to KRaft"
        " (default: kraft)",
    )
    like_kafka_option(parser)
    option(
        "--zookeeper-port",
        type=int,
        metavar="PORT",
        help="ZooKeeper's port on --host; 0 takes a free one"
        + (f" (default: {ZOOKEEPER_PORT}, or 0 with --port)" if port else " (default: 0)"),
    )
    option(
        "--controllers", type=int, default=1, metavar="N", help="number of controllers, with ids from 3000 (default: 1)"
    )
    option(
        "--release",
        metavar="RELEASE",
        help="the Kafka release to behave like, and the metadata.version, such as 4.1 or 3.6-IV1 (default: 3.9-IV0,"
        " or those of --from-log)",
    )
    option("--cluster-id", metavar="ID", help="the cluster id (default: random)")
    option(
        "--port",
        "--ports",
        type=_ports,
        metavar="PORT,…",
        help="the first of the brokers' consecutive ports, or one for each broker; 0 takes free ports"
        f" (default: {port}, or as in the setting listeners)",
    )
    parser.set_defaults(default_port=port)
    option(
        "--host",
        default="127.0.0.1",
        metavar="HOST",
        help="the address that the brokers listen on; without --security they authenticate nobody (default: 127.0.0.1)",
    )
    option(
        "--advertised-host",
        metavar="HOST",
        help="the host that the brokers give to clients, such as a container's name (default: --host)",
    )
    option(
        "--advertised-port",
        "--advertised-ports",
        type=_ports,
        metavar="PORT,…",
        help="the ports that the brokers give to clients, such as those of a proxy or a container's mapped ports: the"
        " first of consecutive ports, or one for each broker (default: --port)",
    )
    option(
        "--bootstrap-port",
        type=int,
        metavar="PORT",
        help="give clients one bootstrap address that leads to any running broker, and stays when brokers move to other"
        " ports; 0 takes a free port",
    )
    option("--log-dirs", type=int, metavar="N", help="each broker's log directories (default: 1)")
    option(
        "--racks",
        type=lambda text: text.split(","),
        default=[],
        metavar="RACK,…",
        help="the brokers' racks, assigned round-robin",
    )
    topic_option(parser)
    option(
        "--security",
        type=str.lower,
        choices=("sasl_ssl", "ssl", "sasl_plaintext"),
        help="require TLS, SASL or both: make certificates and the user `test`, and print the settings for clients."
        " Kafka's own listeners, ssl.* and sasl.* work with --override",
    )
    option(
        "--authorizer",
        action="store_true",
        help="deny whatever no ACL allows. Clients may manage the ACLs, as User:ANONYMOUS or, with --security, as"
        " User:test",
    )
    option(
        "--override",
        action="append",
        default=[],
        metavar="KEY=VALUE",
        type=key_value,
        help="set one of Kafka's settings on all nodes; can be repeated. A setting that pykraft would not obey is"
        " refused, or named in a warning if it is harmless",
    )
    option(
        "--kafka-defaults",
        action="store_true",
        help="use Kafka's own timeouts, delays and log cleaning, instead of the defaults that make tests quick",
    )
    option(
        "--max-stored-bytes",
        type=byte_count,
        metavar="BYTES",
        help="the limit of each broker's records, past which producers get POLICY_VIOLATION (default: 512 MiB)",
    )
    option(
        "--faults",
        type=Path,
        metavar="FILE",
        help="inject faults: a TOML file of rules that reject, delay, change or drop requests of clients and brokers."
        " `pykraft faults add --help` lists the options of a rule",
    )
    option(
        "--control",
        type=host_port,
        metavar="HOST:PORT",
        help="serve the HTTP control interface, which kills and starts brokers, injects faults and lists requests",
    )
    option(
        "--control-token",
        type=Path,
        metavar="FILE",
        help="read the bearer token for --control from this file (default: none on loopback, else a generated token)",
    )
    option(
        "--journal",
        type=Path,
        metavar="FILE",
        help="append every request and response to this file, with the records; read it with `pykraft journal`",
    )
    option(
        "--ui",
        type=host_port,
        metavar="HOST:PORT",
        help="serve a web page with the cluster's clients, metadata, requests and responses",
    )


def like_kafka_option(parser: argparse.ArgumentParser) -> None:
    """Add --like-kafka and --no-like-kafka. Without either, the value is None."""
    parser.add_argument(
        "--like-kafka",
        action=argparse.BooleanOptionalAction,
        help="whether pykraft's controllers have the known problems of Kafka's in a migration (default: they avoid"
        " them, and GET /check fails if the test was spared one)",
    )


def topic_option(parser: argparse.ArgumentParser) -> None:
    """Add --topic."""
    parser.add_argument(
        "--topic",
        action="append",
        default=[],
        type=_topic,
        metavar="NAME[:PARTITIONS[:REPLICAS]]",
        help="create a topic; can be repeated (defaults: num.partitions and default.replication.factor)",
    )


def _numbers(text: str) -> list[int]:
    try:
        return [int(each) for each in text.split(",")]
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of numbers with commas between") from None


def _ports(text: str) -> int | list[int]:
    """Parse the first of consecutive ports, or one port for each broker."""
    ports = _numbers(text)
    return ports[0] if len(ports) == 1 else ports


def _topic(text: str) -> Topic:
    name, *counts = text.split(":")
    are_numbers = all(each.isascii() and each.isdigit() and len(each) < 10 for each in counts)
    if "," in name or len(counts) > 2 or not are_numbers:
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME[:PARTITIONS[:REPLICAS]], such as orders:6:3")
    return Topic(name, *map(int, counts))


def prepare(options: argparse.Namespace) -> None:
    """Validate the cluster options, prepare this process and its logging, and read --from-log if it is given."""
    if options.control_token is not None and options.control is None:
        raise UsageError("--control-token is for --control: give that, too")
    options.has_zookeeper = is_zookeeper_mode(options.mode or "kraft")
    for name, value in {"--like-kafka": options.like_kafka, "--zookeeper-port": options.zookeeper_port}.items():
        if value is not None and not options.has_zookeeper:
            raise UsageError(f"{name} is for a migration: add --mode zookeeper")
    if options.zookeeper_port is None:
        options.zookeeper_port = ZOOKEEPER_PORT if options.port is None and options.default_port else 0
    if options.port is None:
        options.port = 0 if "listeners" in dict(options.override) else options.default_port
    favour_event_loop()
    log_warnings()
    if options.has_zookeeper:
        prepare_migration(options)
    options.shape = None if options.has_zookeeper else shape_of(options)


def log_warnings() -> None:
    """Log only warnings and errors unless PYKRAFT_LOG is set, since the controller's log would bury the addresses."""
    set_up_logging()
    if "PYKRAFT_LOG" not in os.environ:
        logging.getLogger("pykraft").setLevel(logging.WARNING)


def run(options: argparse.Namespace) -> int:
    """Run the cluster until SIGTERM or SIGINT, and return 0. If the cluster fails earlier, raise its error."""
    prepare(options)
    with closing(Output(sys.stdout.buffer, as_json=options.json)) as emit:
        trio.run(serve, options, emit)
    return DONE
