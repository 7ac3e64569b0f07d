"""Random sequences of operations give the same leaders, ISRs and errors with simulated and with real brokers."""

import logging
from random import Random

import pytest

from pykraft.common.polling import poll
from pykraft.testing import RejectedError, kafka_migration
from tests.core.migration.stories.cluster import error_codes, plain
from tests.support.profile import seeds
from tests.testing.migration import twins
from tests.testing.migration.twins import TIMEOUT_S

pytestmark = pytest.mark.nightly
log = logging.getLogger(__name__)

BROKERS = [1, 2, 3]
STEPS = 10
QUIET_S = 0.5
CONTROL_APIS = ("LeaderAndIsr", "UpdateMetadata", "StopReplica")
WITHOUT_TIMERS = {
    "replica_lag_time_max_ms": 3_600_000,
    "auto_leader_rebalance_enable": False,
    "controller_settings": {"broker_session_timeout_ms": 3_600_000},
}


@pytest.fixture(scope="module", params=[True, False], ids=["like-kafka", "default"])
def clusters(request, tmp_path_factory):
    """A real and a simulated cluster in dual write. The tests share them, each with its own topics."""
    options = {"brokers": 3, "topics": {"orders": 1}, "like_kafka": request.param, **twins.QUICK, **WITHOUT_TIMERS}
    with (
        kafka_migration(tmp_path_factory.mktemp("real"), **options) as real,
        kafka_migration(simulated=True, **options) as simulated,
    ):
        for m in (real, simulated):
            m.advance("quorum")
            m.broker(1).stop()
            # Broker 3 leads if its process was the first to start.
            m.zookeeper.wait(lambda _, m=m: twins.in_zookeeper(m) in ((2, [2, 3]), (3, [2, 3])), TIMEOUT_S)
            m.broker(1).restart("migration")
            m.advance("dual-write")
            m.controller.delete_topic("orders")
        yield request.param, real, simulated


def draw(rng, m, names):
    stopped = [each.broker_id for each in m.brokers if not each.is_running]
    running, name = [each for each in BROKERS if each not in stopped], rng.choice(names)
    if name not in m.controller.read(lambda image: list(image.topics_by_name)):
        width = rng.randint(2, 3)
        return "create", name, [rng.sample(BROKERS, width) for _ in range(2)]
    if rng.random() < (0.1 if stopped else 0.3):
        return draw_start(rng, stopped[0]) if stopped else ("stop", rng.choice(running))
    return rng.choice(
        [
            *[("delete_topic", name)] * 2,
            *[("reassign", name, rng.randrange(2), rng.sample(BROKERS, rng.randint(1, 3)))] * 3,
            ("reassign", name, rng.randrange(2), None),
            ("elect_leader", name, rng.randrange(2)),
            ("fence", rng.choice(running)),
            ("stale", name, rng.choice(["controller_epoch", "broker_epoch"]), rng.choice(running)),
            ("failover",),
        ]
    )


def draw_start(rng, broker_id):
    return "start", broker_id, "kraft" if broker_id == BROKERS[-1] and rng.random() < 0.6 else "migration"


def apply(m, kind, *arguments):
    c = m.controller
    try:
        if kind == "create":
            c.create_topic(arguments[0], assignments=arguments[1])
        elif kind == "stop":
            m.broker(arguments[0]).stop()
        elif kind == "start":
            m.broker(arguments[0]).restart(arguments[1])
        elif kind == "failover":
            twins.fail_over(c)
        elif kind == "stale":
            name, field, broker = arguments
            c.on("LeaderAndIsr", broker=broker, change_request={field: 0}, times=None, optional=True)
            c.reassign(name, 0, BROKERS)
        else:
            getattr(c, kind)(*arguments)
    except RejectedError as error:
        return str(error)
    return None


def observe(m, since):
    """Return each partition's leader, ISR and replicas, the fenced broker ids, and the brokers' error codes.

    The codes are from their responses to the controller's requests after the journal mark `since`.
    """
    image = m.controller.read(lambda image: image)
    partitions = {
        (name, number): (state.leader, sorted(state.isr), state.replicas)
        for name, topic in image.topics_by_name.items()
        for number, state in topic.partitions.items()
    }
    errors = {
        (api, broker, code)
        for api in CONTROL_APIS
        for broker in BROKERS
        for each in m.controller.requests(api, broker=broker, since=since)
        for code in error_codes(plain(each.response))
    }
    return partitions, {each.id for each in image.brokers.values() if each.fenced}, errors


def step(clusters, operation):
    marks = [m.controller.mark() for m in clusters]
    assert len({apply(m, *operation) for m in clusters}) == 1
    seen = [None]

    def has_settled():
        seen.append(list(map(observe, clusters, marks, strict=True)))
        return seen[-2] == seen[-1] and seen[-1][0] == seen[-1][1]

    poll(has_settled, 30, interval_s=QUIET_S)
    real, simulated = seen[-1]
    log.warning("%s: %s", operation, real)
    for m in clusters:
        m.controller.rules.clear()
    assert simulated == real


@pytest.mark.parametrize("seed", seeds(1, nightly=10))
def test_random_operations_have_the_same_results_with_simulated_and_real_brokers(clusters, seed):
    like_kafka, *both = clusters
    rng, names = Random(f"{seed} {like_kafka}"), [f"first-{seed}", f"second-{seed}"]
    try:
        for _ in range(STEPS):
            step(both, draw(rng, both[1], names))
        for each in both[1].brokers:
            if not each.is_running:
                step(both, draw_start(rng, each.broker_id))
    finally:
        for m in both:
            for name in names:
                apply(m, "delete_topic", name)
