"""`pykraft record`: a proxy in front of any controllers that writes a journal of what they and their brokers say."""

from __future__ import annotations

import argparse
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from pykraft.cli.common import (
    DONE,
    UsageError,
    client_security,
    command_config_option,
    host_port,
    in_trio,
    json_option,
    set_up_logging,
)

if TYPE_CHECKING:
    from pykraft.journal.journal import Sink
    from pykraft.server.proxy.controller_addresses import Address

LINES_QUEUED_MAX: Final = 10_000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Arguments of `record`."""
    parser.description = (
        "Pass on all that brokers and clients ask a controller, pykraft's or Apache Kafka's, until SIGTERM or SIGINT,"
        " and write it to a journal. Give brokers the address of --listen instead of the controller's, in"
        " controller.quorum.voters or controller.quorum.bootstrap.servers. Secrets are blanked. With"
        " --command-config it reaches controllers with TLS or SASL; brokers reach it without, and act with its rights."
    )
    parser.epilog = (
        "examples:\n"
        "  pykraft record --listen 127.0.0.1:9193 --to 127.0.0.1:9093 --journal kafka.journal\n"
        "  pykraft record --listen :9191 --to c1:9093 --listen :9192 --to c2:9093 --journal quorum.journal\n"
        "Without --journal it prints the requests."
    )
    option = parser.add_argument
    option(
        "--listen", action="append", required=True, type=host_port, metavar="HOST:PORT",
        help="where brokers connect to; port 0 takes a free one; once for each --to, in the same order",
    )  # fmt: skip
    option(
        "--to", action="append", required=True, type=host_port, metavar="CONTROLLER",
        help="HOST:PORT of the controller, as it names itself in its listeners; once for each controller of the quorum",
    )  # fmt: skip
    command_config_option(parser)
    option("--journal", type=Path, metavar="FILE", help="append to this file, which `pykraft journal` reads")
    option(
        "--faults", type=Path, metavar="FILE",
        help="a TOML file of rules that refuse, delay, change or lose requests, as for `pykraft controller`",
    )  # fmt: skip
    json_option(parser, "print JSON objects: one when it is ready, then one for each request unless there is --journal")
    parser.set_defaults(func=in_trio(run))


async def run(options: argparse.Namespace) -> int:
    """Serve until a signal comes."""
    import trio

    from pykraft.faults.plan import planned_rules
    from pykraft.faults.requests import RequestFaults
    from pykraft.gate import Gate
    from pykraft.journal.journal import Journal
    from pykraft.server.events import LineWriter
    from pykraft.server.proxy.relay import Route, run_proxy

    if len(options.listen) != len(options.to):
        raise UsageError(f"{len(options.listen)} --listen for {len(options.to)} --to: give one for each controller")
    set_up_logging()
    routes = [Route(*pair) for pair in zip(options.listen, options.to, strict=True)]
    with (
        closing(LineWriter(sys.stdout.buffer, "requests on stdout", LINES_QUEUED_MAX)) as lines,
        _sink(options, lines.put) as sink,
        planned_rules(options.faults) as rules,
        trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals,
    ):
        async with trio.open_nursery() as nursery:
            gate = Gate(Journal(sink=sink, requests_kept_max=0), RequestFaults(rules))
            reached = await nursery.start(run_proxy, routes, gate, client_security(options))
            lines.put(_ready(options.to, reached, as_json=options.json))
            async for _ in signals:
                nursery.cancel_scope.cancel()
                break
    return DONE


def _ready(controllers: Sequence[Address], reached: Sequence[Address], *, as_json: bool) -> bytes:
    import msgspec

    pairs = [("{}:{}".format(*listen), "{}:{}".format(*to)) for listen, to in zip(reached, controllers, strict=True)]
    if as_json:
        found = {"event": "ready", "routes": [{"listen": listen, "to": to} for listen, to in pairs]}
        return msgspec.json.encode(found) + b"\n"
    return "".join(f"{listen} → {to}\n" for listen, to in pairs).encode()


@contextmanager
def _sink(options: argparse.Namespace, put: Callable[[bytes], bool]) -> Iterator[Sink]:
    from pykraft.journal.file import JournalFile

    if options.journal is None:
        yield _Printer(put, as_json=options.json)
        return
    controllers = ", ".join("{}:{}".format(*each) for each in options.to)
    with closing(JournalFile(options.journal, f"record of {controllers}")) as file:
        yield file


class _Printer:
    """Prints requests when they are answered."""

    def __init__(self, put: Callable[[bytes], bool], *, as_json: bool) -> None:
        self._put = put
        self._as_json = as_json

    def begin(self, request: Any) -> None:
        """Nothing is known yet of how it ends."""

    def end(self, request: Any) -> None:
        import msgspec

        from pykraft.journal.text import as_json, one_line

        self._put((msgspec.json.encode(as_json(request)) if self._as_json else one_line(request).encode()) + b"\n")
