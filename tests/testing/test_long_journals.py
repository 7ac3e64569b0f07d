"""In a long test, replication does not push out the test's own requests, and no search returns a wrong one."""

import pytest

from pykraft.testing import ControllerError, cluster
from tests.chaos.wire import PATIENT, fetch, produce

pytestmark = pytest.mark.integration


@pytest.fixture
def c(monkeypatch):
    monkeypatch.setattr("pykraft.journal.journal.BYTES_KEPT_MAX", 1_000_000)
    with cluster(**PATIENT) as c:
        c.create_topic("t", assignments=[[1, 2, 3]])
        fetch(c.broker(1), client_id="billing")
        c.on("Produce", error="NOT_ENOUGH_REPLICAS")
        yield c


def test_replication_is_dropped_before_the_requests_of_a_test(c):
    for _ in range(16):
        produce(c.broker(1), bytes(50_000))
    assert [*c.journal.dropped] == ["replica Fetch"]
    assert c.wait_request("Produce").errors == ["NOT_ENOUGH_REPLICAS"]
    assert (len(c.requests("Produce")), len(c.requests("Fetch", client_id="billing"))) == (16, 1)


def test_a_wait_raises_if_its_first_match_may_be_dropped_and_a_rare_request_stays(c):
    for _ in range(30):
        produce(c.broker(1), bytes(50_000))
    with pytest.raises(ControllerError, match="dropped older Produce requests"):
        c.wait_request("Produce")
    assert c.journal.dropped["Produce"] + sum(each.api == "Produce" for each in c.journal) == 30
    assert len(c.requests("CreateTopics")) + len(c.requests("BrokerRegistration")) >= 3
    mark = c.mark()
    produce(c.broker(1), b"x")
    assert c.wait_request("Produce", since=mark).errors == []
