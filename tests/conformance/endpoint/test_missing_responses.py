"""If a request gets no response, the endpoint suite shows what it is waiting for and avoids repeated timeouts."""

from collections import Counter
from threading import Event

import pytest

from pykraft.conformance.endpoint import search
from pykraft.conformance.endpoint.connection import Connection
from pykraft.conformance.terminal import Status
from tests.conformance.endpoint.proxy import Fault, proxied
from tests.conformance.endpoint.real_clients import patient_cluster
from tests.conformance.endpoint.runs import run

pytestmark = pytest.mark.integration
TIMEOUT_S = 12
RECORDS = ("--case", "E-REC", "--skip", "E-TXN", "--settle-time", "0.1")


@pytest.fixture
def stalls_after_acks_0():
    """A proxy that, like Kroxylicious 0.12.0, withholds all responses on a connection after a Produce with acks=0."""
    stalled, ended = set(), Event()

    def before(call):
        if getattr(call.request, "acks", None) == 0:
            stalled.add(call.link)

    with (
        patient_cluster() as c,
        proxied(c.bootstrap_servers, Fault(before, lambda call: call.link in stalled and ended.wait())) as address,
    ):
        yield address
        ended.set()


def test_the_suite_waits_for_the_full_timeout_only_once_while_minimizing_requests_that_hang(
    stalls_after_acks_0, tmp_path, monkeypatch
):
    statuses, timed_out, poll = [], [], Connection.poll

    def noting_poll(connection, timeout_s):
        if (outcome := poll(connection, timeout_s)) is None and timeout_s == TIMEOUT_S:
            timed_out.append(statuses[-1])
        return outcome

    monkeypatch.setattr(Connection, "poll", noting_poll)
    monkeypatch.setattr(Status, "show", lambda _, status: statuses.append(status))
    monkeypatch.setattr(search, "ROUNDS", (2, 2, 0, 0))
    code, report = run(tmp_path, stalls_after_acks_0, *RECORDS, "--timeout", TIMEOUT_S)
    assert [status for status in timed_out if "round 1 of 4: episode" not in status] == [
        shortening := "seed 0, round 1 of 4: shortening difference 1 of 1"
    ]
    assert Counter(statuses)[shortening] > 2
    [cause] = (case for case in report.cases if case.cause)
    assert (code, cause.id, len(cause.sequence)) == (1, "E-REC-DB6B3", 2)
    assert cause.title == "Produce with acks=0 leaves the next request without a response"
