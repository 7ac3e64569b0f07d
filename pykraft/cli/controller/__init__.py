"""`pykraft controller`: runs a controller until SIGTERM or SIGINT."""

import argparse
import logging
import os
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path

lazy import trio

from pykraft.cli.shared.common import CANNOT_RUN, DONE, UsageError, host_port, set_up_logging
from pykraft.common.imports import import_ahead
from pykraft.common.user_files import read_text
from pykraft.errors import is_expected, root_causes
from pykraft.gate import KilledError
from pykraft.server.event_loop import favour_event_loop
lazy from pykraft.cli.controller import settings as node_settings
lazy from pykraft.cli.controller.quorum import quorum_of
lazy from pykraft.cli.controller.settings import with_control_variables
lazy from pykraft.cli.shared.signals import until_signal
lazy from pykraft.core.controller.configs.controller_config import ControllerConfig
lazy from pykraft.journal.file import JournalFile
lazy from pykraft.journal.journal import REQUESTS_KEPT_MAX, Journal
lazy from pykraft.server.events import Emit, EventWriter, with_ready
lazy from pykraft.server.gated_node import run_gated_node
lazy from pykraft.server.node import Node, run_node
lazy from pykraft.server.settings import NodeSettings
lazy from pykraft.testing.controllers.controller_handle import Controller
lazy from pykraft.testing.controllers.quorum_handle import Quorum
lazy from pykraft.testing.http.serve import ControlSettings, serve_handle
lazy from pykraft.toolkit.ui.page_process import run_with_pages

type Configure = Callable[[argparse.Namespace, Mapping[str, str]], tuple[ControllerConfig, NodeSettings]]

log = logging.getLogger("pykraft")

TOKEN_BYTES_MAX = 16 * 1024
"""The size limit of the control token's file. A longer token would not fit into the headers of an HTTP request."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft controller`."""
    parser.description = (
        "Run a KRaft controller until SIGTERM or SIGINT. Without arguments the controller has node id 1, listens on"
        " 127.0.0.1:9093 and keeps its data in ./pykraft-data.\n"
        "Events go to stdout as JSON lines. `ready` comes first and has the address and the cluster id."
        " The log goes to stderr; PYKRAFT_LOG=DEBUG logs more."
        " Acknowledged changes survive SIGKILL."
    )
    parser.epilog = (
        "example: pykraft controller --listen 127.0.0.1:0 --data /tmp/quorum --cluster-id MkU3OEVBNTcwNTJENDM2Qg\n"
        "example: pykraft controller --controllers 3 --listen 127.0.0.1:0 --control 127.0.0.1:8080\n"
        "example: pykraft controller --zookeeper localhost:2181 --override inter.broker.listener.name=INTERNAL"
    )
    option = parser.add_argument
    option(
        "properties",
        nargs="?",
        type=Path,
        metavar="server.properties",
        help="Kafka's configuration file; keys that do not concern a controller are ignored",
    )
    option(
        "--override",
        action="append",
        default=[],
        metavar="KEY=VALUE",
        type=key_value,
        help="set a configuration key; takes precedence over the file, and can be repeated",
    )
    option(
        "--env",
        action="store_true",
        help="read KAFKA_* or KAFKA_CFG_* variables and CLUSTER_ID, as the images apache/kafka, cp-kafka and"
        " bitnami/kafka do; they take precedence over the file, and options over them",
    )
    option(
        "--data",
        type=Path,
        metavar="DIR",
        help="data directory (default: metadata.log.dir, log.dirs or log.dir in the file, else ./pykraft-data)",
    )
    option(
        "--listen",
        type=host_port,
        metavar="HOST:PORT",
        help="address of the controller listener; port 0 takes a free port (default: listeners in the file, else this"
        " node's address in --voters, else 127.0.0.1:9093)",
    )
    option("--node-id", type=int, metavar="ID", help="node.id (default: node.id in the file, else 1)")
    option(
        "--voters",
        metavar="ID@HOST:PORT,…",
        help="controller.quorum.voters of a static quorum, including this node. Give all voters the same --cluster-id"
        " (default: this node is the only voter)",
    )
    one_of = parser.add_mutually_exclusive_group().add_argument
    one_of(
        "--join",
        metavar="HOST:PORT,…",
        help="join the dynamic quorum (kraft.version 1) of these controllers as a new voter; needs the quorum's"
        " --cluster-id",
    )
    one_of(
        "--standalone",
        action="store_true",
        help="if the data directory is new, begin a cluster as its only voter, although the bootstrap servers name"
        " other controllers. Give this to one controller only",
    )
    one_of(
        "--initial-controllers",
        metavar="ID@HOST:PORT:DIRECTORY_ID,…",
        help="if the data directory is new, begin a dynamic quorum with these voters, including this node. Give all of"
        " them the same list and the same --cluster-id",
    )
    one_of(
        "--force-standalone",
        action="store_true",
        help="continue a dynamic quorum as its only voter after the other voters are lost for good; loses the changes"
        " that this node has not replicated. Give this once. Only `pykraft log recover` protects messages",
    )
    one_of(
        "--controllers",
        type=int,
        metavar="N",
        help="run a quorum of N controllers in this process, for tests of failover. Their ids count from --node-id and"
        " their ports from --listen, and each has a directory in --data. --metrics and --ui show the first",
    )
    option(
        "--cluster-id",
        metavar="ID",
        help="cluster id of a new data directory (default: random); an existing directory must have this id",
    )
    option(
        "--release",
        metavar="RELEASE",
        help="the Kafka release to behave like, and the metadata.version of a new cluster, such as 3.6 or 3.6-IV1"
        " (default: 3.9-IV0)",
    )
    option(
        "--zookeeper",
        metavar="CONNECT",
        help="migrate the cluster in this ZooKeeper (zookeeper.connect: HOST:PORT,…/chroot), and take its cluster id",
    )
    option(
        "--like-kafka",
        action="store_true",
        help="for test clusters only: in a migration, send and write what the controller of Kafka 3.9 does, including"
        " its known problems. A mistake in the procedure can then delete every topic from ZooKeeper (default: avoid"
        " these problems, and log a warning each time)",
    )
    option(
        "--truncate-damaged",
        action="store_true",
        help="if the metadata log is corrupt, truncate it at the corrupt record and start; the removed records are kept"
        " in *.damaged files (default: refuse to start)",
    )
    option(
        "--journal",
        type=Path,
        metavar="FILE",
        help="append every request and response to this file, without secrets; read it with `pykraft journal`",
    )
    option(
        "--faults",
        type=Path,
        metavar="FILE",
        help="inject faults: a TOML file of rules that reject, delay, change or drop requests. `pykraft faults add"
        " --help` lists the options of a rule",
    )
    option(
        "--control",
        type=host_port,
        metavar="HOST:PORT",
        help="serve the HTTP control interface, with which tests and `pykraft faults` inject faults and wait for"
        " requests; /openapi.json describes it. The `ready` event has the address and the token, if one is generated."
        " With --env, the default is $PYKRAFT_CONTROL",
    )
    option(
        "--control-token",
        type=Path,
        metavar="FILE",
        help="read the bearer token for --control from this file (default: $PYKRAFT_CONTROL_TOKEN with --env, else none"
        " on loopback, else a generated token)",
    )
    option(
        "--metrics",
        type=host_port,
        metavar="HOST:PORT",
        help="serve Prometheus metrics at /metrics, and the probes /healthz and /readyz",
    )
    option(
        "--ui",
        type=host_port,
        metavar="HOST:PORT",
        help="serve a web page with the cluster's metadata, requests and responses. The `ready` event has the link",
    )
    parser.set_defaults(func=run)


def key_value(text: str) -> tuple[str, str]:
    """Parse an argument KEY=VALUE."""
    key, equals, value = text.partition("=")
    if not equals or not key.strip():
        raise argparse.ArgumentTypeError(f"{text!r} is not KEY=VALUE")
    return key.strip(), value


def run(options: argparse.Namespace, configure: Configure | None = None) -> int:
    """Run the controller. Returns 0 after SIGTERM or SIGINT, and 2 when the controller cannot start or fails.

    `configure` replaces the function that turns options and variables into the node's configuration.
    """
    favour_event_loop()
    set_up_logging()
    emit = EventWriter(sys.stdout.buffer)
    failed = False
    try:
        trio.run(_main, options, configure or node_settings.configure, emit)
    except* KilledError:
        os.kill(os.getpid(), signal.SIGKILL)  # The parent process must see the crash that the rule injects.
    except* Exception as errors:
        failed = True
        _report(errors, getattr(options, "describe_error", str))
    finally:
        emit.close()
    return CANNOT_RUN if failed else DONE


async def _main(options: argparse.Namespace, configure: Configure, emit: Emit) -> None:
    options = with_control_variables(options, os.environ)
    config, settings = configure(options, os.environ)
    if config.like_kafka:
        log.warning(
            "--like-kafka turns off the migration's guards. As under Kafka's controller, a mistake in the procedure can"
            " delete every topic from ZooKeeper. Use it for test clusters only."
        )
    async with until_signal(lambda received: log.info("%s: shutting down", received.name)) as nursery:
        nursery.start_soon(_serve, options, config, settings, emit)


async def _serve(options: argparse.Namespace, config: ControllerConfig, settings: NodeSettings, emit: Emit) -> None:
    """Run the controller. Modules for faults, the journal and the UI are imported only if the options need them."""
    is_plain = not (options.faults or options.journal or options.control or options.ui) and options.controllers is None
    if config.zookeeper_connect:
        import_ahead("pykraft.server.node", "pykraft.server.handlers", unneeded=[__name__] if is_plain else [])
    if is_plain:
        await run_node(config, settings, emit)
        return
    with closing(JournalFile(options.journal, "controller")) if options.journal else nullcontext() as sink:
        journal = Journal(sink=sink, requests_kept_max=REQUESTS_KEPT_MAX if options.control or options.ui else 0)
        nodes = [(settings, config)]
        if options.controllers is not None:
            nodes = quorum_of(options, config, settings)
        run_node_with = partial(_run_nodes, options, nodes, journal)
        if options.ui is None:
            await run_node_with(emit)
            return
        await run_with_pages("pykraft", options.ui, journal, run_node_with, emit)


async def _run_nodes(
    options: argparse.Namespace,
    nodes: Sequence[tuple[NodeSettings, ControllerConfig]],
    journal: Journal,
    emit: Emit,
    on_start: Callable[[Node], None] = lambda node: None,
) -> None:
    """Run nodes with fault rules and a journal. `on_start` gets each node after each of its starts."""
    settings, config = nodes[0]
    if options.control is None and options.controllers is None:
        await run_gated_node(config, settings, options.faults, journal, emit, on_start)
        return

    def make(emit: Emit) -> Controller | Quorum:
        if options.controllers is None:
            return Controller(settings, config, journal=journal, emit=emit, on_start=on_start)
        voters = config.properties["controller.quorum.voters"]
        return Quorum.of(nodes, journal=journal, emit=with_ready(emit, voters=voters), on_start=on_start)

    token = read_token(options.control_token) or options.token_variable
    control = options.control and ControlSettings(options.control.host, options.control.port, token)
    await serve_handle(make, control, emit, fault_plan=options.faults)


def read_token(path: Path | None) -> str | None:
    """Read the control interface's token from a file; None if `path` is None. Raises UsageError, UserFileError."""
    if path is None:
        return None
    token = read_text(path, TOKEN_BYTES_MAX).strip()
    if not token:
        raise UsageError(f"{path} is empty: write a token into the file")
    if not token.isprintable():
        raise UsageError(f"{path} has several lines or control characters: write only the token into the file")
    return token


def _report(errors: BaseExceptionGroup[BaseException], describe: Callable[[BaseException], str]) -> None:
    """Log one line for each error that stopped the controller, with a traceback if it was not expected."""
    for error in root_causes(errors):
        log.critical("%s", describe(error) or type(error).__name__, exc_info=None if is_expected(error) else error)
