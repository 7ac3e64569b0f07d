"""One run of `tools/bench simulation`, in a process of its own. It prints the seconds and the processor seconds.

The file uses only the public test API, so that it also runs with the package of an earlier commit.
"""

import json
import logging
import os
import sys
import time
from collections.abc import Callable
from contextlib import closing
from typing import Final

from confluent_kafka import Consumer, Producer

from pykraft.testing import cluster, kafka_migration

STAGES: Final = ("dual-write", "kraft-brokers", "finalized")
RECORDS: Final = 100
IDLE_S: Final = 10.0
SETTLING_S: Final = 2.0
TIMEOUT_S: Final = 600

type Cost = tuple[float, float]


def _cost_of(work: Callable[[], object]) -> Cost:
    """Return the time and the processor time of some work, including that of the processes that have ended in it."""
    begun_s, before = time.monotonic(), time.process_time() + sum(os.times()[2:4])
    work()
    return time.monotonic() - begun_s, time.process_time() + sum(os.times()[2:4]) - before


def application(*, simulated: bool) -> Cost:
    """Take an idempotent producer and a consumer group through all stages."""

    def work() -> None:
        with kafka_migration(simulated=simulated, topics={"orders": 3}) as m:
            common = {"bootstrap.servers": m.bootstrap_servers, "log_level": "0", "reconnect.backoff.max.ms": "500"}
            producer = Producer({**common, "enable.idempotence": True})
            with closing(Consumer({**common, "group.id": "g", "auto.offset.reset": "earliest"})) as consumer:
                consumer.subscribe(["orders"])
                for stage in "quorum", *STAGES:
                    m.advance(stage, timeout_s=TIMEOUT_S)
                    missing = {f"{stage} {number}".encode() for number in range(RECORDS)}
                    for value in missing:
                        producer.produce("orders", value)
                    while missing:
                        if (record := consumer.poll(TIMEOUT_S)) is None:
                            raise SystemExit(f"{len(missing)} records of the stage {stage} have not arrived")
                        missing -= {record.value()}

    return _cost_of(work)


def migration(brokers: int, partitions: int) -> Cost:
    """Take a simulated cluster without clients through all stages."""

    def work() -> None:
        with kafka_migration(simulated=True, brokers=brokers, topics={"orders": partitions}) as m:
            m.advance("finalized", timeout_s=TIMEOUT_S)

    return _cost_of(work)


def idle_migration(brokers: int) -> Cost:
    """Let a simulated cluster rest in dual write."""
    with kafka_migration(simulated=True, brokers=brokers, topics={"orders": 3}) as m:
        m.advance("dual-write")
        return _idle()


def idle_cluster(brokers: int) -> Cost:
    """Let a test cluster rest."""
    with cluster(brokers, topics={"orders": 3}):
        return _idle()


def _idle() -> Cost:
    time.sleep(SETTLING_S)
    return _cost_of(lambda: time.sleep(IDLE_S))


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    jobs: dict[str, Callable[..., Cost]] = {
        each.__name__: each for each in (application, migration, idle_migration, idle_cluster)
    }
    print(json.dumps(jobs[sys.argv[1]](**json.loads(sys.argv[2]))))
