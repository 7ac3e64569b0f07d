"""An election between two generated histories fails no case, but a controller that stays away does."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import pykraft.testing
from pykraft.conformance.controller.histories import run as scheduling
from tests.conformance.history_runs import assert_no_failure, failed_ids, history_results

pytestmark = pytest.mark.integration
NAMES = list(scheduling.OPENINGS)[:2]


@pytest.fixture(autouse=True)
def only_openings(monkeypatch):
    monkeypatch.setattr(scheduling, "RANDOM_STEPS", 0)


def disturbed_in_clean_up(target, controller, disturb, names, **options):
    """Run histories, call `disturb` while the first one deletes its topics, and return the results."""
    clean_up = target.on("DeleteTopics", when=lambda request: len(request.message.topics) > 6, hold=True)
    with ThreadPoolExecutor() as pool:
        running = pool.submit(history_results, controller, *names, **options)
        clean_up.wait(timeout_s=60)
        assert target.read(lambda image: list(image.topics_by_name))
        disturb()
        return running.result()


def test_a_failover_during_a_clean_up_fails_no_case_and_leaves_no_topic_or_broker():
    timeouts = {"controller_quorum_election_timeout_ms": 1000, "controller_quorum_fetch_timeout_ms": 2000}
    with pykraft.testing.quorum(release="3.9", **timeouts) as q:
        assert_no_failure(disturbed_in_clean_up(q, q.leader, q.kill_leader, NAMES, addresses=q.address.split(",")))
        assert q.read(lambda image: [*image.topics_by_name, *image.brokers]) == []


@pytest.mark.parametrize("names", [NAMES[:1], pytest.param(NAMES, marks=pytest.mark.nightly)], ids=["last", "first"])
def test_a_controller_that_stays_away_after_a_history_fails_the_run(names):
    with pykraft.testing.controller(release="3.9") as c:
        results = disturbed_in_clean_up(c, c, c.kill, names, timeout_s=1)
    assert {case_id: results[case_id].expected for case_id in failed_ids(results)} == {"C-GEN-01": "a connection"}


def test_a_restart_during_the_last_clean_up_fails_no_case_and_leaves_no_topic():
    with pykraft.testing.controller(release="3.9") as c:
        assert_no_failure(disturbed_in_clean_up(c, c, c.restart, NAMES[:1]))
        assert not c.read(lambda image: list(image.topics_by_name))
