"""The application of a measured chaos run, which writes to each topic in turn: `chaos_producer.py TOPICS`."""

import os
import signal
import sys
import threading
from itertools import count
from typing import Final

from confluent_kafka import Producer

ROUND_S: Final = 10.0
"""The time in which the application writes once to each topic."""
PENDING_MAX: Final = 20
"""The application sends less while this many records wait, so that none expires in its queue on a busy machine."""


def _produce(topics: int) -> None:
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "log_level": 0})
    producer.list_topics()
    for number in count():
        if stopping.wait(ROUND_S / topics):
            break
        if len(producer) < PENDING_MAX:
            producer.produce(f"topic-{number % topics}", str(number))
        producer.poll(0)
    producer.flush(5)


if __name__ == "__main__":
    _produce(int(sys.argv[1]))
