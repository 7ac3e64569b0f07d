"""Lists the public parts of a `pykraft conformance endpoint` report.

These are its JSON keys, the names of the tested features ("abilities"), and the ids of the failed cases.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tools.public_api import Listing, commands
from tools.public_api.members import find
from tools.public_api.samples import TIMEOUT_S, keys, run


def listing() -> Listing:
    if "pykraft conformance endpoint" not in commands.listing():
        return {}
    with failing_run() as command:
        result = run(*command, "--json")
    (report,) = result.documents()
    return (
        {"endpoint exit code": f"= {result.code}"}
        | keys("endpoint", [report])
        | {f"endpoint ability {ability['name']}": "" for ability in report["abilities"]}
        | {f"endpoint failure {case['id']}": "" for case in report["cases"] if case["verdict"] == "fail"}
        | (_stopped_clients() if names_stopped_clients() else {})
    )


def names_stopped_clients() -> bool:
    """Return whether this checkout's conformance reports list the client libraries that a failure would break."""
    return find("pykraft.conformance.report:CONNECT") is not None


def _stopped_clients() -> Listing:
    with run_that_stops_a_client() as command:
        (report,) = run(*command, "--json").documents()
    return keys("endpoint", [report])


@contextmanager
def failing_run() -> Iterator[tuple[object, ...]]:
    """Run a cluster that closes the connection at each DescribeCluster, and yield a command line that tests it."""
    with _tested_cluster() as (c, command):
        c.on("DescribeCluster", close=True, times=None)
        yield *command, "--case", "E-TOP"


@contextmanager
def run_that_stops_a_client() -> Iterator[tuple[object, ...]]:
    """Run a cluster that rejects empty client ids, as kafka-go sends them, and yield a command line that tests it."""
    with _tested_cluster() as (c, command):
        for api in ("ApiVersions", "Produce"):
            c.on(api, when=lambda request: request.header.client_id == "", close=True, times=None)
        yield *command, "--case", "E-NET-00001", "--case", "E-REC", "--skip", "E-TXN"


@contextmanager
def _tested_cluster() -> Iterator[tuple[Any, tuple[object, ...]]]:
    from pykraft.testing import cluster

    with cluster(brokers=1, broker_session_timeout_ms=600_000) as c:
        target = ("--bootstrap-server", c.bootstrap_servers, "--timeout", TIMEOUT_S, "--settle-time", 0.1)
        yield c, ("conformance", "endpoint", *target, "--duration", 0)
