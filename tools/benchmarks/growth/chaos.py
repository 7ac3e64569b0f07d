"""A chaos run through a migration. As a program, this is the run's application, which writes to each topic in turn."""

import os
import signal
import sys
import threading
from itertools import count
from typing import Final

from confluent_kafka import Producer

from tools.benchmarks.growth.processes import Cost, forked, run
from tools.benchmarks.growth.stages import Target

TOPICS: Final = 100
ROUND_S: Final = 10.0
"""The time in which the application writes once to each topic."""


def migration_run(target: Target) -> Cost:
    """Run the schedule `migration`. The number of topics and the application's rate both grow with the scale."""
    topics = TOPICS * target.scale
    options = (f"--topic=topic-{number}:3" for number in range(topics))
    return forked(run, "chaos", "--schedule=migration", *options, "--", sys.executable, "-m", __name__, topics)


def _produce(topics: int) -> None:
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "log_level": 0})
    producer.list_topics()
    for number in count():
        if stopping.wait(ROUND_S / topics):
            break
        producer.produce(f"topic-{number % topics}", str(number))
        producer.poll(0)
    producer.flush(5)


if __name__ == "__main__":
    _produce(int(sys.argv[1]))
