"""Tests that clients notice broker faults that last for a while, such as a freeze.

A chaos run is inconclusive if its only fault affects no traffic.
"""

import pytest

from pykraft.chaos import faults as f
from pykraft.chaos.harms import Impairment, NoEffect
from pykraft.chaos.schedule import Schedule, Step
from pykraft.common.address import HostPort
from pykraft.protocol.api import response_class
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.testing import ChaosError, cluster
from pykraft.transport import BlockingConnection
from tests.chaos.wire import PATIENT, TIMEOUT_S, connect, directories, metadata, produce

pytestmark = pytest.mark.integration
IN_VAIN_S = 0.5


def leaves_unanswered(request):
    def probe(c, timeout_s):
        with BlockingConnection(*HostPort.parse(c.broker(2).address), "test", timeout_s) as connection:
            try:
                connection.ask(
                    request, 4 if isinstance(request, FetchRequestData) else 0, response_class(request.API_KEY)
                )
            except TimeoutError:
                return True
        return False

    return probe


def does_not_replicate(c, timeout_s):
    return produce(c.broker(1), b"a", timeout_ms=int(1000 * timeout_s)) == "REQUEST_TIMED_OUT"


def misses_a_new_topic(c, _):
    c.create_topic("new", assignments=[[1]])
    return metadata(c.broker(2), "new").topics[0].error_code != 0


def closes_a_connection(c, _):
    with connect(c.broker(2)) as connection, pytest.raises(OSError) as raised:
        connection.receive()
    return raised.type is ConnectionResetError


PROBES = {
    "freeze": leaves_unanswered(ApiVersionsRequestData()),
    "slow": leaves_unanswered(ApiVersionsRequestData()),
    "hold_fetches": leaves_unanswered(FetchRequestData()),
    "stale_metadata": misses_a_new_topic,
    "cut_off": misses_a_new_topic,
    "empty_metadata": lambda c, _: not metadata(c.broker(2)).brokers,
    "close_idle_connections": closes_a_connection,
    "pause_replication": does_not_replicate,
    "separate_brokers": does_not_replicate,
    "isolate": does_not_replicate,
    "fail_log_dir": lambda c, _: any(error for error, _ in directories(c.broker(2))),
}
"""Maps a fault's name to a function that returns whether a client notices that fault at broker 2."""
OPTIONS = {"slow": {"delay_s": 60}}
NEEDS_SASL = {"expire_sessions"}
"""Faults that need SASL, and are therefore covered by the listener security tests."""
CONDITIONS = sorted({name for name, kind in f.FAULTS.items() if issubclass(kind, f.Condition)} - NEEDS_SASL)


@pytest.fixture(scope="module")
def shared():
    with cluster(log_dirs=2, **PATIENT) as c:
        yield c


@pytest.fixture
def c(shared):
    shared.create_topic("t", assignments=[[1, 2]])
    yield shared
    shared.reset(data=True)


@pytest.mark.parametrize("name", CONDITIONS)
def test_each_broker_fault_with_a_duration_is_observable_by_a_client_while_active(c, name):
    with c.inject(name, broker=2, **OPTIONS.get(name, {})):
        assert PROBES[name](c, IN_VAIN_S)


@pytest.mark.parametrize("name", ["freeze", "hold_fetches", "stale_metadata", "empty_metadata", "pause_replication"])
def test_a_client_notices_nothing_if_an_injected_fault_is_patched_to_have_no_effect(c, name, monkeypatch):
    monkeypatch.setattr(f.FAULTS[name], "impairment", lambda _: Impairment())
    with c.inject(name, broker=2):
        assert not PROBES[name](c, TIMEOUT_S)


@pytest.mark.parametrize(
    ("fault", "note"),
    [
        (f.PauseReplication(broker=1), NoEffect.NO_FOLLOWER),
        (f.SeparateBrokers(broker=3), NoEffect.NO_REPLICATION),
        (f.HoldFetches(broker=1), NoEffect.NO_CONSUMER),
        (f.EmptyMetadata(broker=1), NoEffect.NO_METADATA_REQUEST),
        (f.Slow(broker=3), NoEffect.NOT_IN_USE),
    ],
)
def test_a_chaos_run_is_inconclusive_if_its_only_fault_affects_no_traffic(c, fault, note):
    def run():
        with c.chaos(schedule=Schedule("idle", "", 0.1, (Step(0, fault),))) as run:
            while not run.wait(0.02):
                produce(c.broker(1), b"a")

    with pytest.raises(ChaosError, match="no step of the schedule took effect") as raised:
        run()
    assert [row.note for row in raised.value.report.faults] == [note]
