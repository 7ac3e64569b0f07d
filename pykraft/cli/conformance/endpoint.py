"""`pykraft conformance endpoint`: tests anything that speaks Kafka's client protocol."""

import argparse
import logging
from threading import Event
from typing import Final

from pykraft.cli.conformance.common import add_report_options, given, output, reporting, seconds
from pykraft.cli.shared.common import UsageError, client_security, command_config_option, host_port
from pykraft.conformance.endpoint.apis import GROUPS
from pykraft.conformance.endpoint.discovery import Target, discover
from pykraft.conformance.endpoint.suite import Plan, run_endpoint
from pykraft.core.controller.releases import Release

TIMEOUT_S: Final = 15.0
PATIENCE_S: Final = 2.0


def add_endpoint(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `endpoint`."""
    parser.description = (
        "Test a broker, proxy or mock that speaks Kafka's client protocol. The same generated requests go to the target"
        " and to pykraft's own cluster, and each cause of a difference is reported with the shortest sequence that"
        " shows it. The run changes only topics, groups and transactional ids with its own random prefix, and cleans up"
        " afterwards. Use a test cluster all the same."
    )
    parser.epilog = (
        "example: pykraft conformance endpoint --bootstrap-server 127.0.0.1:9092\n"
        "Exit code: 0 without a failure, 1 with one, 2 when the run was interrupted or could not compare a group."
    )
    option = parser.add_argument
    option(
        "--bootstrap-server",
        required=True,
        metavar="HOST:PORT,…",
        help="a broker of the target",
        type=lambda text: [host_port(each) for each in text.split(",")],
    )
    command_config_option(parser)
    option(
        "--release",
        metavar="RELEASE",
        help="the Kafka release to compare with, such as 3.9 (default: the nearest by API versions)",
    )
    option("--seed", type=int, default=0, metavar="N", help="each seed generates other requests (default: 0)")
    option(
        "--duration",
        type=seconds,
        metavar="SECONDS",
        help="go on with the following seeds, and begin no round of episodes after this time",
    )
    option(
        "--case",
        action="append",
        default=[],
        type=str.upper,
        metavar="ID",
        help=f"look only for this cause, or in this group ({', '.join(GROUPS)}); can be repeated",
    )
    option(
        "--skip",
        action="append",
        default=[],
        type=str.upper,
        metavar="ID",
        help="leave out this cause or group; can be repeated",
    )
    option("--strict", action="store_true", help="count a cause of level SHOULD as a failure, not a warning")
    option(
        "--timeout",
        type=seconds,
        metavar="SECONDS",
        help=f"the longest wait for a response, a leader or a coordinator (default: {TIMEOUT_S:g})",
    )
    option(
        "--settle-time",
        type=seconds,
        metavar="SECONDS",
        help=f"how long a change may take to show in later responses (default: {PATIENCE_S:g})",
    )
    add_report_options(
        parser,
        "file with the ids of expected failures, one per line",
        "also print allowed differences, and all requests and responses of each cause",
    )
    parser.set_defaults(func=_test_endpoint)


def _test_endpoint(options: argparse.Namespace) -> int:
    if options.timeout == 0:
        raise UsageError("--timeout must be more than 0")
    plan = Plan(
        options.seed,
        PATIENCE_S if options.settle_time is None else options.settle_time,
        options.duration,
        None if options.release is None else Release.from_text(options.release),
        options.case,
        options.skip,
        options.strict,
    )
    results, interrupted = output(options), Event()
    target: Target | None = None

    def request_end() -> None:
        if target is None:  # Nothing has been created yet.
            raise KeyboardInterrupt
        interrupted.set()

    logging.getLogger("pykraft.broker").setLevel(logging.ERROR)  # Our brokers would warn of the invalid requests.
    with reporting("endpoint", results, request_end):
        target = discover(options.bootstrap_server, options.timeout or TIMEOUT_S, client_security(options))
        arguments = ["--bootstrap-server", str(target.address), *(["--strict"] if options.strict else [])]
        arguments += given(options, "--command-config", "--release", "--timeout", "--settle-time")
        return run_endpoint(target, plan, results, arguments, interrupted)
