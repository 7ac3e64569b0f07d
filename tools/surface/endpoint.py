"""The report of `pykraft conformance endpoint`: its keys, abilities and groups, and the id of one cause."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tools.surface import Listing, commands
from tools.surface.samples import TIMEOUT_S, keys, run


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
    )


@contextmanager
def failing_run() -> Iterator[tuple[object, ...]]:
    """Run a cluster that closes the connection at each DescribeCluster, and yield a command line that tests it."""
    from pykraft.testing import cluster

    with cluster(brokers=1, broker_session_timeout_ms=600_000) as c:
        c.on("DescribeCluster", close=True, times=None)
        target = ("--bootstrap-server", c.bootstrap_servers, "--timeout", TIMEOUT_S, "--settle-time", 0.1)
        yield "conformance", "endpoint", *target, "--case", "E-TOP", "--duration", 0
