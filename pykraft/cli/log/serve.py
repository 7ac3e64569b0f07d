"""`pykraft log serve`: replays a recorded metadata log to live brokers."""

import argparse
from pathlib import Path

from pykraft.cli.log.common import log_argument, skip_unknown_option, until_option
from pykraft.cli.log.edit import mapping_options
from pykraft.cli.shared.common import DONE, UsageError, host_port, in_trio, set_up_logging
lazy from pykraft.cli.log.serve_process import serve


def add_serve(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log serve`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log serve /var/kafka/metadata --listen 127.0.0.1:9093\n"
        "  pykraft log serve /var/kafka/metadata --from -10m --pace 60\n"
        "  pykraft log serve /var/kafka/metadata --paused --control 127.0.0.1:8080\n"
        "Start brokers with controller.quorum.voters=NODE_ID@HOST:PORT and the cluster id of the log; both are in the"
        " first line on stdout. Every registration and heartbeat is accepted, and nothing is written.\n"
        "Kafka's admin tools need no broker: give them the bootstrap_servers of that line."
    )
    log_argument(parser)
    option = parser.add_argument
    option(
        "--listen",
        default="127.0.0.1:0",
        metavar="HOST:PORT",
        help="address to listen on; port 0 picks a free port (default: %(default)s)",
    )
    option(
        "--isolate",
        action=argparse.BooleanOptionalAction,
        default=True,
        help="map the voters to this process, and other nodes to local ports at which nothing listens (the default)."
        " With --no-isolate, brokers join the recorded cluster if it runs, and can make it lose messages",
    )
    option(
        "--serve-secrets",
        action="store_true",
        help="give the log's passwords and SCRAM keys to the brokers, and so to whoever connects. By default, those"
        " configs are unset and the keys are random",
    )
    option(
        "--from",
        dest="start",
        metavar="OFFSET|TIME",
        help="release the log through this point at once, and the rest from the first Fetch on",
    )
    until_option(parser)
    one_of = parser.add_mutually_exclusive_group().add_argument
    one_of(
        "--pace",
        type=float,
        metavar="N",
        help="from the first Fetch on, release the records at N times their recorded speed, and print each change"
        " (default: all at once)",
    )
    one_of(
        "--paused",
        action="store_true",
        help="stay at the log's first state, or at --from, until POST /replay/step or /replay/advance",
    )
    option("--cluster-id", metavar="ID", help="cluster id (default: from meta.properties, or else a new one)")
    option("--node-id", type=int, metavar="ID", help="node id of the controller (default: the last leader in the log)")
    mapping_options(parser)
    skip_unknown_option(parser)
    option(
        "--control",
        type=host_port,
        metavar="HOST:PORT",
        help="serve the HTTP control interface, to release records, inject faults and list requests",
    )
    option(
        "--control-token",
        type=Path,
        metavar="FILE",
        help="a file with the bearer token for --control (default: none on loopback, else generated)",
    )
    option("--faults", type=Path, metavar="FILE", help="inject the faults of this TOML file into the brokers' requests")
    option("--journal", type=Path, metavar="FILE", help="append every request and response to this file")
    option("--ui", type=host_port, metavar="HOST:PORT", help="serve a web page with the released log and the requests")
    parser.set_defaults(func=in_trio(run_serve))


async def run_serve(options: argparse.Namespace) -> int:
    """Serve the log until SIGTERM or SIGINT."""
    set_up_logging()
    if options.pace is not None and not options.pace > 0:
        raise UsageError(f"--pace {options.pace}: must be above 0")
    if options.control_token is not None and options.control is None:
        raise UsageError("--control-token is for --control: give that, too")
    await serve(options)
    return DONE
