"""A generated story of clients in a migration ends alike with simulated brokers and with Kafka's."""

import logging
from random import Random

import pytest
from confluent_kafka import Producer

from pykraft.testing import kafka_migration
from tests.support.profile import seeds
from tests.testing.migration import broker_faults, twins
from tests.testing.migration.messages import PAYERS, QUICK, READERS, TIMEOUT_S, TOPICS, Messages

pytestmark = pytest.mark.nightly
log = logging.getLogger(__name__)

WAYS = (
    ("dual-write", "rollback"),
    ("dual-write", "finalized"),
    ("dual-write", "kraft-brokers", "rollback"),
    ("dual-write", "kraft-brokers", "finalized"),
)
IN_VAIN_S = 1


def story(seed):
    """Return the events of a migration, each with the work that the clients do around it."""
    rng, events = Random(seed), [(stage,) for stage in WAYS[seed % len(WAYS)]]
    events[1:1] = rng.sample([("late_leader", rng.choice((1, 2))), ("failover",)], 2)
    for fault in "kill", "replace_disk":
        events.insert(rng.randrange(len(events) + 1), (fault, rng.choice((1, 2))))
    return [(event, rng.randint(1, 5), rng.choice(("commit", "commit", "abort", "fence"))) for event in events]


def late_leader(m, broker_id):
    """Return how many records wait for a new topic's leader while its LeaderAndIsr is held, and afterwards."""
    rule = m.controller.on("LeaderAndIsr", broker=broker_id, topic_states={"topic_name": "late"}, hold=True)
    m.controller.create_topic("late", assignments=[[broker_id, 3 - broker_id]])
    producer = Producer({"bootstrap.servers": m.bootstrap_servers, **QUICK})
    producer.produce("late", b"x")
    waiting = producer.flush(IN_VAIN_S)
    rule.remove()
    left = producer.flush(TIMEOUT_S)
    m.controller.delete_topic("late")  # The log has its directories, so a later replacement of a disk would strand it.
    return waiting, left


def happen(m, name, *arguments):
    if name == "late_leader":
        return late_leader(m, *arguments)
    if name == "failover":
        return twins.fail_over(m.controller)
    if name == "rollback":
        return m.rollback()
    return getattr(broker_faults, name)(m, *arguments) if arguments else m.advance(name)


def outcome(steps, **options):
    """Run a story in which a transaction is open during each event, and return what the clients see."""
    results = []
    with kafka_migration(topics=TOPICS, like_kafka=False, **twins.QUICK, **options) as m, Messages(m) as messages:
        for event, records, ending in steps:
            messages.write(records)
            messages.begin()
            results.append(happen(m, *event))
            if ending == "fence":
                messages.new_payer()
            messages.end(commits=ending != "abort")
            messages.read_all()
            log.info("%s, %s", event, ending)
        return {
            "lost": messages.lost(),
            "events": results,
            "records": messages.readable(),
            "offsets": [messages.committed(group) for group in (READERS, PAYERS)],
            "transactions": messages.transactions,
            "fatal errors": messages.fatal_errors,
        }


@pytest.mark.parametrize("seed", seeds(1, nightly=10))
def test_a_story_ends_with_the_same_records_offsets_and_fatal_errors(seed, tmp_path):
    simulated = outcome(story(seed), simulated=True)
    assert simulated["lost"] == []
    assert simulated == outcome(story(seed), folder=tmp_path)
