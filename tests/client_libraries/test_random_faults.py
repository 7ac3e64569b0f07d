"""Correctly configured clients lose no records while pykraft's cluster goes through seeded random faults.

Every build runs one short seed, and PYKRAFT_PROFILE=nightly runs 50 long ones. The test checks what the clients
received as well as the chaos run's report, so that a bug in the report cannot hide a bug in the cluster.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from pykraft.testing import cluster
from tests.client_libraries.conftest import CLIENTS_WARNINGS
from tests.client_libraries.factories import Clients
from tests.support.profile import MANY_EXAMPLES, seeds
from tests.support.waiting import until

PARTITIONS = 3
DEADLINE_S = 120
QUICK = {"topic.metadata.refresh.interval.ms": 200, "retry.backoff.max.ms": 100, "log_level": 0}
GROUP = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 100, "auto.commit.interval.ms": 100}

pytestmark = [pytest.mark.integration, *map(pytest.mark.filterwarnings, CLIENTS_WARNINGS)]


@pytest.mark.expiry
@pytest.mark.parametrize("seed", [each + 1 for each in seeds(1, nightly=50)])
def test_random_faults_do_not_lose_duplicate_or_reorder_acknowledged_records(seed):
    shape = {"brokers": 4, "controllers": 1 + 2 * (seed % 2 == 0), "log_dirs": 2, "min_insync_replicas": 2}
    with cluster(**shape) as c, closing(Clients(c.bootstrap_servers, "load")) as clients:
        c.create_topic("t", PARTITIONS + 1, 3)  # The last partition stays idle.
        producer = clients.confluent_producer(
            {"enable.idempotence": True, "linger.ms": 2, "message.timeout.ms": 0, **QUICK}
        )
        consumers = [clients.confluent_consumer({"fetch.error.backoff.ms": 20, **GROUP, **QUICK}) for _ in range(2)]
        sent, errors, received, is_done = 0, [], set(), False

        def consume(consumer):
            consumer.subscribe(["t"])
            while not is_done:
                messages = [each for each in consumer.consume(1000, 0.05) if not each.error()]
                received.update((each.partition(), each.offset(), int(each.value())) for each in messages)

        with ThreadPoolExecutor() as threads:
            tasks = [threads.submit(consume, each) for each in consumers]
            try:
                with c.chaos(seed=seed, duration_s=30 if MANY_EXAMPLES else 8, catch_up_s=DEADLINE_S) as run:
                    while not run.wait(0.01):
                        for n in range(PARTITIONS):
                            producer.produce("t", str(sent), partition=n, on_delivery=lambda e, _: errors.append(e))
                        sent += 1
                        producer.poll(0)
                assert producer.flush(DEADLINE_S) == 0
                until(lambda: len(received) >= PARTITIONS * sent, "the group has read all", deadline_s=DEADLINE_S)
            finally:
                is_done = True
        assert [each.result() for each in tasks] == [None, None]
    assert not any(errors)
    assert received == {(n, number, number) for n in range(PARTITIONS) for number in range(sent)}
    assert any(not each.skipped for each in run.report.faults)
