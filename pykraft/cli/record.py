"""`pykraft record`: a proxy in front of any controllers that records requests and responses in a journal."""

import argparse
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import msgspec

from pykraft.cli.shared.common import (
    DONE,
    UsageError,
    client_security,
    command_config_option,
    host_port,
    in_trio,
    json_option,
    set_up_logging,
)
from pykraft.cli.shared.signals import until_signal
from pykraft.common.address import HostPort
from pykraft.faults.plan import planned_rules
from pykraft.faults.requests import RequestFaults
from pykraft.gate import Gate
from pykraft.journal import text
from pykraft.journal.file import JournalFile
from pykraft.journal.journal import Journal, Sink
from pykraft.journal.request import Request
from pykraft.server.events import LineWriter
from pykraft.toolkit.proxy.relay import Route, run_proxy

LINES_QUEUED_MAX: Final = 10_000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft record`."""
    parser.description = (
        "Proxy the requests of brokers and clients to a pykraft or Apache Kafka controller until SIGTERM or SIGINT,"
        " and record them with their responses. Point the brokers at the --listen address instead of the controller, in"
        " controller.quorum.voters or controller.quorum.bootstrap.servers. Secrets are redacted. With --command-config"
        " the proxy uses TLS or SASL towards the controller; brokers still connect in PLAINTEXT, and get the proxy's"
        " permissions."
    )
    parser.epilog = (
        "examples:\n"
        "  pykraft record --listen 127.0.0.1:9193 --to 127.0.0.1:9093 --journal kafka.journal\n"
        "  pykraft record --listen 127.0.0.1:9191 --to c1:9093 --listen 127.0.0.1:9192 --to c2:9093\n"
        "Without --journal the requests are printed."
    )
    option = parser.add_argument
    option(
        "--listen",
        action="append",
        required=True,
        type=host_port,
        metavar="HOST:PORT",
        help="address that brokers connect to; port 0 picks a free port; give one for each --to, in the same order",
    )
    option(
        "--to",
        action="append",
        required=True,
        type=host_port,
        metavar="HOST:PORT",
        help="controller to forward to, as written in its listeners; give one for each controller of the quorum",
    )
    command_config_option(parser)
    option("--journal", type=Path, metavar="FILE", help="append to this file, which `pykraft journal` reads")
    option(
        "--faults",
        type=Path,
        metavar="FILE",
        help="TOML file of fault injection rules that reject, delay, change or drop requests",
    )
    json_option(parser, "print JSON lines: a ready event, then each request unless --journal is given")
    parser.set_defaults(func=in_trio(run))


async def run(options: argparse.Namespace) -> int:
    """Proxy until SIGTERM or SIGINT."""
    if len(options.listen) != len(options.to):
        raise UsageError(f"{len(options.listen)} --listen for {len(options.to)} --to: give one for each controller")
    if options.command_config is not None and not all(host for host, _ in options.listen):
        raise UsageError(
            "a --listen without a host would lend the login of --command-config to the whole network: name the host,"
            " such as 127.0.0.1"
        )
    set_up_logging()
    routes = [Route(*pair) for pair in zip(options.listen, options.to, strict=True)]
    with (
        closing(LineWriter(sys.stdout.buffer, "requests on stdout", LINES_QUEUED_MAX)) as lines,
        _sink(options, lines.put) as sink,
        planned_rules(options.faults) as rules,
    ):
        async with until_signal() as nursery:
            gate = Gate(Journal(sink=sink, requests_kept_max=0), RequestFaults(rules))
            bound = await nursery.start(run_proxy, routes, gate, client_security(options))
            lines.put(_ready([HostPort(*each) for each in bound], options.to, as_json=options.json))
    return DONE


def _ready(bound: Sequence[HostPort], controllers: Sequence[HostPort], *, as_json: bool) -> bytes:
    routes = [{"listen": str(listen), "to": str(to)} for listen, to in zip(bound, controllers, strict=True)]
    if as_json:
        return msgspec.json.encode({"event": "ready", "routes": routes}) + b"\n"
    return "".join("{listen} → {to}\n".format(**route) for route in routes).encode()


@contextmanager
def _sink(options: argparse.Namespace, put: Callable[[bytes], bool]) -> Iterator[Sink]:
    if options.journal is None:
        yield _Printer(put, as_json=options.json)
        return
    controllers = ", ".join(map(str, options.to))
    with closing(JournalFile(options.journal, f"record of {controllers}")) as file:
        yield file


class _Printer:
    """Prints each request once it has completed."""

    def __init__(self, put: Callable[[bytes], bool], *, as_json: bool) -> None:
        self._put = put
        self._as_json = as_json

    def begin(self, request: Request) -> None:
        """Do nothing: a request is printed only when it has completed."""

    def end(self, request: Request) -> None:
        line = msgspec.json.encode(text.as_json(request)) if self._as_json else text.one_line(request).encode()
        self._put(line + b"\n")
