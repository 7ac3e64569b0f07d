"""Fault rules on requests to ZooKeeper-mode brokers stay effective although the controller resends metadata."""

import pytest

from pykraft.core.migration.propagator import RequestType

TIMEOUT_S = 30

pytestmark = [pytest.mark.integration, pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={})]


@pytest.fixture
def m(kafka_migration):
    kafka_migration.advance("dual-write")
    announce(kafka_migration.controller, "first")
    return kafka_migration


def is_answered(request):
    return request.response is not None


def names(request):
    return {topic.topic_name for topic in request.message.topic_states}


def fail_over(c):
    """Restart the controller and wait until both brokers have responded to its LeaderAndIsr.

    Return the journal position before the restart, for use as `since`.
    """
    before = c.mark()
    c.restart()
    for broker in 1, 2:
        c.wait_request("LeaderAndIsr", broker=broker, when=is_answered, since=before, timeout_s=TIMEOUT_S)
    return before


def announce(c, name):
    """Create a topic and wait for both brokers' UpdateMetadata responses, so that earlier requests are done."""
    c.create_topic(name, assignments=[[2]])
    of_topic = {"topic_states": {"topic_name": name}, "when": is_answered}
    for broker in 1, 2:
        c.wait_request("UpdateMetadata", broker=broker, timeout_s=TIMEOUT_S, **of_topic)


def test_a_full_leader_and_isr_is_not_resent_if_a_fault_rule_rejected_it(m):
    c = m.controller
    rule = c.on("LeaderAndIsr", broker=2, error="UNKNOWN_SERVER_ERROR", times=2)
    before = fail_over(c)
    announce(c, "rejected")
    announce(c, "accepted")
    accepted = [each for each in c.requests("LeaderAndIsr", broker=2, since=before) if not each.response.error_code]
    assert ([*map(names, rule.requests)], [*map(names, accepted)]) == ([{"first"}, {"rejected"}], [{"accepted"}])


def test_a_resent_full_update_metadata_does_not_count_towards_a_fault_rules_limit(m):
    c = m.controller
    both = c.on("UpdateMetadata", broker=2, delay_s=0.01, times=2)
    change = c.on("UpdateMetadata", broker=1, type=RequestType.INCREMENTAL.value, delay_s=0.01)
    fail_over(c)
    announce(c, "next")
    assert ([*map(names, both.requests)], [*map(names, change.requests)]) == ([{"first"}, {"next"}], [{"next"}])


def test_a_fault_rule_that_changes_a_full_update_metadata_also_changes_the_resent_copy(m):
    c = m.controller
    rule = c.on("UpdateMetadata", broker=2, change_request={"live_brokers": []})
    sent = c.requests("UpdateMetadata", broker=2, since=fail_over(c))
    assert ({tuple(each.faults) for each in sent}, len(rule.requests)) == ({(rule.description,)}, 1)


@pytest.mark.parametrize("fault", ["close", "lose_response"])
def test_a_broker_request_is_retried_after_an_injected_disconnect_even_if_zookeeper_is_down(m, fault):
    c = m.controller
    announce(c, "second")
    before = c.mark()
    m.zookeeper.stop()
    c.delete_topic("first")
    c.wait_event("migration_waiting", since=before, timeout_s=TIMEOUT_S)
    c.wait_request("UpdateMetadata", broker=2, when=is_answered, since=before, timeout_s=TIMEOUT_S)
    rule = c.on("StopReplica", broker=2, **{fault: True})
    c.delete_topic("second")
    c.wait_request("UpdateMetadata", broker=2, topic_states={"topic_name": "second"}, since=before, timeout_s=TIMEOUT_S)
    assert len(rule.requests) == 1
    m.zookeeper.start()
