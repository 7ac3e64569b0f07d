"""`pykraft controller`: runs a controller until SIGTERM or SIGINT."""

from __future__ import annotations

import argparse
import logging
import os
import signal
import sys
from collections.abc import Awaitable, Callable
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from pykraft.cli.common import CANNOT_RUN, DONE, UsageError, host_port, load_properties, set_up_logging
from pykraft.errors import is_expected
from pykraft.gate import KilledError

if TYPE_CHECKING:
    from pykraft.controller.configs.controller_config import ControllerConfig

DEFAULT_DATA: Final = "./pykraft-data"
DEFAULT_LISTEN: Final = ("127.0.0.1", 9093)

log = logging.getLogger("pykraft")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Arguments of `controller`."""
    parser.description = (
        "Run a KRaft controller until SIGTERM or SIGINT. Without arguments it has node id 1, listens on 127.0.0.1:9093"
        " and keeps its data in ./pykraft-data.\n"
        "It prints events to stdout as JSON lines, `ready` first, and logs to stderr; PYKRAFT_LOG=DEBUG logs more."
        " Acknowledged changes survive SIGKILL."
    )
    parser.epilog = (
        "examples:\n"
        "  pykraft controller --listen 127.0.0.1:0 --data /tmp/quorum --cluster-id MkU3OEVBNTcwNTJENDM2Qg\n"
        "  pykraft controller --zookeeper localhost:2181 --override inter.broker.listener.name=INTERNAL"
    )
    option = parser.add_argument
    option(
        "properties", nargs="?", type=Path, metavar="server.properties",
        help="Kafka's configuration file; keys that do not concern a controller are ignored",
    )  # fmt: skip
    option(
        "--override", action="append", default=[], metavar="K=V", type=_key_value,
        help="set a key; takes precedence over the file, and can be repeated",
    )  # fmt: skip
    option(
        "--data", type=Path, metavar="DIR",
        help=f"data directory (default: metadata.log.dir or log.dirs of the file, else {DEFAULT_DATA})",
    )  # fmt: skip
    option(
        "--listen", type=host_port, metavar="HOST:PORT",
        help="address to listen on; port 0 takes a free one (default: the controller's listener in the file, else"
        f" {DEFAULT_LISTEN[0]}:{DEFAULT_LISTEN[1]})",
    )  # fmt: skip
    option("--node-id", type=int, metavar="N", help="node.id (default: that of the file, else 1)")
    option(
        "--voters", metavar="ID@HOST:PORT,…",
        help="controller.quorum.voters: all controllers of the quorum, this one included, which listens on its address"
        " there. Give all the same --cluster-id (default: it is alone)",
    )  # fmt: skip
    option(
        "--join", metavar="HOST:PORT,…",
        help="become one more voter of the quorum that these controllers belong to, whose voters are in the log; needs"
        " its --cluster-id",
    )  # fmt: skip
    option(
        "--cluster-id", metavar="ID",
        help="cluster id of a new data directory (default: random); an existing directory must have this id",
    )  # fmt: skip
    option(
        "--release", metavar="RELEASE",
        help="the Kafka release to behave like, and the metadata.version of a new cluster, such as 3.6 or 3.6-IV1"
        " (default: 3.9-IV0)",
    )  # fmt: skip
    option(
        "--zookeeper", metavar="CONNECT",
        help="migrate the cluster of this ZooKeeper, HOST:PORT,…/chroot; the cluster id is taken from there",
    )  # fmt: skip
    option(
        "--truncate-damaged", action="store_true",
        help="if the metadata log is damaged, start without the damaged record and all later ones; they are kept in"
        " files *.damaged (default: refuse to start)",
    )  # fmt: skip
    option(
        "--journal", type=Path, metavar="FILE",
        help="write every request and its answer to this file, without secrets; `pykraft journal` reads it",
    )  # fmt: skip
    option(
        "--faults", type=Path, metavar="FILE",
        help="a TOML file of rules that refuse, delay, change or lose requests, see docs/faults.md",
    )  # fmt: skip
    option(
        "--control", type=host_port, metavar="HOST:PORT",
        help="serve the control interface there: `pykraft faults` and HTTP clients change rules, see requests, fence"
        " brokers. The event `ready` has its address and, unless that is on loopback, a token",
    )  # fmt: skip
    option(
        "--metrics", type=host_port, metavar="HOST:PORT",
        help="serve metrics for Prometheus at /metrics there, and /healthz and /readyz for containers",
    )  # fmt: skip
    option("--control-token", type=Path, metavar="FILE", help="the token for --control (default: see there)")
    option(
        "--ui", type=host_port, metavar="HOST:PORT",
        help="show the cluster and what is said to the controller on a page there. The event `ready` has its link",
    )  # fmt: skip
    parser.set_defaults(func=run)


def _key_value(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not equals or not key.strip():
        raise argparse.ArgumentTypeError(f"{text!r} is not K=V")
    return key.strip(), value


def run(options: argparse.Namespace) -> int:
    """Run the controller; 0 after SIGTERM or SIGINT, 2 when it cannot start or go on."""
    from pykraft.server.event_loop import favour_event_loop

    favour_event_loop()  # Before the imports, in which the garbage collector finds nothing either.

    import trio

    from pykraft.server.events import EventWriter

    set_up_logging()
    emit = EventWriter(sys.stdout.buffer)
    failed = False
    try:
        trio.run(_main, options, emit)
    except* KilledError:
        os.kill(os.getpid(), signal.SIGKILL)  # So that whoever watches this process sees what the rule wanted.
    except* Exception as errors:
        failed = True
        _report(errors)
    finally:
        emit.close()
    return CANNOT_RUN if failed else DONE


async def _main(options: argparse.Namespace, emit: Any) -> None:
    import trio

    with _journal_file(options.journal) as sink:
        run_it = _how_to_run(options, emit, sink)
        async with trio.open_nursery() as nursery:
            with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
                nursery.start_soon(run_it)
                async for number in signals:
                    log.info("%s: shutting down", signal.Signals(number).name)
                    nursery.cancel_scope.cancel()
                    break


def _journal_file(path: Path | None) -> Any:
    """The file of a journal as a context, None without a path."""
    if path is None:
        return nullcontext()
    from pykraft.journal.file import JournalFile

    return closing(JournalFile(path, "controller"))


def _how_to_run(options: argparse.Namespace, emit: Any, sink: Any) -> Callable[[], Awaitable[None]]:
    """What runs the node, whose journal goes to `sink`. Imports only what the options need."""
    import trio

    from pykraft.server.node import run_node

    config, settings = _configure(options)
    if options.control_token is not None and options.control is None:
        raise UsageError("--control-token is for --control: give that, too")
    if options.faults is None and options.control is None and options.ui is None and sink is None:
        return partial(run_node, config, settings, emit)

    from pykraft.faults.plan import planned_rules
    from pykraft.journal.journal import REQUESTS_KEPT_MAX, Journal

    is_read = options.control is not None or options.ui is not None
    journal = Journal(sink=sink, requests_kept_max=REQUESTS_KEPT_MAX if is_read else 0)

    async def run_with_faults(emit: Any, on_start: Callable[[Any], None] = lambda node: None) -> None:
        with planned_rules(options.faults) as rules:
            if options.control is not None:
                from pykraft.server.control.serve import ControlSettings, run_controlled_node

                host, port = options.control
                control = ControlSettings(host, port, read_token(options.control_token))
                await run_controlled_node(config, settings, emit, control, rules, journal, on_start)
            else:
                from pykraft.faults.interceptors import FaultGate

                gate = FaultGate(rules, journal if is_read or sink is not None else None)
                async with trio.open_nursery() as nursery:
                    on_start(await nursery.start(run_node, config, settings, emit, gate))

    if options.ui is None:
        return partial(run_with_faults, emit)

    from pykraft.ui.beside import Shown, run_with_pages

    shown = Shown(f"controller {config.node_id}", settings.data_directory)
    return partial(run_with_pages, shown, options.ui, journal, run_with_faults, emit)


def read_token(path: Path | None) -> str | None:
    """The token in a file, None without one. Raises UsageError, OSError."""
    if path is None:
        return None
    token = path.read_text("utf-8").strip()
    if not token:
        raise UsageError(f"{path} is empty: write a token into it")
    return token


def _configure(options: argparse.Namespace) -> tuple[Any, Any]:
    """The configuration and settings of the options, over those of the file."""
    from pykraft.controller.configs.controller_config import ControllerConfig
    from pykraft.controller.known_keys import check_keys
    from pykraft.server.node import FurtherListener, NodeSettings

    check_keys(key for key, _ in options.override)
    properties = load_properties(options.properties) if options.properties is not None else {}
    properties.update(options.override)
    if options.node_id is not None:
        properties["node.id"] = str(options.node_id)
    if options.release is not None and "inter.broker.protocol.version" not in dict(options.override):
        properties["inter.broker.protocol.version"] = options.release
    if options.voters is not None:
        properties["controller.quorum.voters"] = options.voters
    if options.join is not None:
        properties["controller.quorum.bootstrap.servers"] = options.join
        properties["controller.quorum.auto.join.enable"] = "true"
    if options.zookeeper is not None:
        properties["zookeeper.connect"] = options.zookeeper
        properties["zookeeper.metadata.migration.enable"] = "true"
    config = ControllerConfig.from_properties(properties, options.release)
    _check_quorum(properties, config)
    name = config.controller_listener_names[0]
    own_address = next(
        ((voter.host, voter.port) for voter in config.controller_quorum_voters if voter.id == config.node_id), None
    )
    host, port = options.listen or _listener(properties, "listeners", name) or own_address or DEFAULT_LISTEN
    directory = options.data or properties.get("metadata.log.dir") or properties.get("log.dirs", "").split(",")[0]
    return config, NodeSettings(
        data_directory=Path(directory or DEFAULT_DATA),
        host=host,
        port=port,
        cluster_id=options.cluster_id,
        advertised=_listener(properties, "advertised.listeners", name),
        truncate_damaged=options.truncate_damaged,
        metrics=options.metrics,
        further=tuple(
            FurtherListener(other, *address, _listener(properties, "advertised.listeners", other))
            for other in config.controller_listener_names[1:]
            if (address := _listener(properties, "listeners", other)) is not None
        ),
    )


def _check_quorum(properties: dict[str, str], config: ControllerConfig) -> None:
    """Refuse a configuration that this controller would not follow; UsageError."""
    listener = config.controller_listener_names[0]
    roles = properties.get("process.roles", "controller").strip()
    if roles != "controller":
        raise UsageError(f"process.roles={roles}: pykraft is only a controller; run brokers by themselves")
    if config.node_id not in config.voter_ids:
        raise UsageError(
            f"controller.quorum.voters={properties['controller.quorum.voters']}: node {config.node_id} is not among"
            " them; add it, or give the --node-id that it has there"
        )
    listeners = properties.get("listeners", "")
    if listeners and not any(each.strip().startswith(f"{listener}://") for each in listeners.split(",")):
        raise UsageError(f"listeners={listeners} has no {listener}, the first of controller.listener.names: add it")


def _listener(properties: dict[str, str], key: str, name: str) -> tuple[str, int] | None:
    """Host and port of the controller's listener in `listeners` or `advertised.listeners` (NAME://host:port, …)."""
    text = properties.get(key, "")
    for each in filter(None, (part.strip() for part in text.split(","))):
        scheme, separator, address = each.partition("://")
        if separator and scheme == name:
            try:
                return host_port(address)
            except argparse.ArgumentTypeError as error:
                raise UsageError(f"{key}={text}: {error}") from error
    return None


def _report(errors: BaseExceptionGroup[BaseException]) -> None:
    """Log one line for each error that stopped the controller, with a traceback if it was not expected."""
    from pykraft.errors import root_causes

    for error in root_causes(errors):
        log.critical("%s", str(error) or type(error).__name__, exc_info=None if is_expected(error) else error)
