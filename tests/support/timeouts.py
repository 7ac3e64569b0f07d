"""Sets long timeouts for in-process controllers, so that a slow machine causes no session expiry or election.

A test that waits for a session to expire, or for a lost leader to be replaced, needs the mark `expiry`. Options that a
test sets explicitly take precedence.
"""

from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from pykraft.testing.clusters.cluster_layout import session_timers
from pykraft.testing.controllers import quorum_handle, start
from pykraft.testing.migration import start as migration_start

LONG_MS = 120_000
ELECTION = {"controller_quorum_election_timeout_ms": 1000}
"""A short election timeout, so that quorums start quickly. An election that times out is simply retried."""
STEADY = ELECTION | {"controller_quorum_fetch_timeout_ms": LONG_MS}
FAILOVER = ELECTION | {"controller_quorum_fetch_timeout_ms": 3000}
TESTS = Path(__file__).parents[1]
AS_SHIPPED = "stored", "docs", "with_kafka/kafka", "with_kafka/oracle"
"""The directories under tests/ whose tests keep pykraft's default timeouts, as a user's tests would."""


@contextmanager
def timeouts_of(item):
    """Patch the default session and quorum timeouts for a test and its fixtures, until the end of the block."""
    if any(item.path.is_relative_to(TESTS / directory) for directory in AS_SHIPPED):
        yield
    elif item.get_closest_marker("expiry"):
        with patch.dict(quorum_handle.QUICK, FAILOVER):
            yield
    else:
        with (
            patch.dict(quorum_handle.QUICK, STEADY),
            patch.object(start, "_config", _with_long_session),
            patch.object(migration_start, "session_timers", _long_timers),
        ):
            yield


def _long_timers(settings):
    return session_timers({"broker.session.timeout.ms": str(LONG_MS)} | settings)


def _with_long_session(release, node_id, zookeeper, overrides, config=start._config):
    return config(release, node_id, zookeeper, {"broker_session_timeout_ms": LONG_MS} | overrides)
