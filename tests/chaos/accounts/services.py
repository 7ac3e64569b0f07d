"""confluent-kafka services that write invoices for orders and log their actions: `services.py SHAPE FLAW ODDITY`.

`changelog` restores its state from a topic after each assignment, `pool` works in several threads, and `transactions`
commits each invoice together with its offset. `filter` drops every second order, `dead-letter` writes every fifth to
`rejected`, and `batches` bills and commits only once it has many orders. `flushes` bills and commits what it holds
when it gets SIGTERM.
"""

import os
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from itertools import count
from pathlib import Path

from account import INSTANCE, die, note, stopping
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

SHAPE, FLAW, ODDITY = sys.argv[1:4]
COMMON = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "log_level": 0}
CONSUMER = {
    "group.id": "billing",
    "session.timeout.ms": 6000,
    "heartbeat.interval.ms": 1000,
    "auto.offset.reset": "earliest",
    "auto.commit.interval.ms": 1000,
    "enable.auto.commit": FLAW == "commits-by-timer",
    "enable.partition.eof": True,
}
PRODUCER = {"transactional.id": f"billing-{INSTANCE}"} if SHAPE == "transactions" else {"enable.idempotence": True}
CRASHED = Path("crashed")
BATCH = 40
PAUSE_S = float(os.environ.get("PAUSE_S", 0))
HEALING = Path("healing")
"""A marker file that makes a `hangs-late` service hang. The test creates it shortly before the input ends."""
HANG_S = 30
"""The seconds after which an unfinished transaction kills the process, as a liveness probe would.

librdkafka can hang in a transaction (librdkafka bug 5511).
"""


def polls(*topics):
    """Subscribe to `topics`, and yield batches of records from the topic `orders`.

    After a rebalance, any assigned `changelog` partitions are first read to their end and then paused.
    """
    orders, restoring = [], set()

    def on_assign(_, partitions):
        changelog = [place for place in partitions if place.topic == "changelog"]
        consumer.resume(changelog)
        orders.clear()
        restoring.clear()
        restoring.update(place.partition for place in changelog)

    consumer.subscribe(list(topics), on_assign=on_assign)
    while not stopping.is_set():
        record = consumer.poll(0 if orders and not restoring else 0.2)
        if record is None:
            if orders and not restoring:
                note_all("received", orders)
                yield orders
                orders.clear()
        elif record.topic() == "orders" and not record.error():
            orders.append(record)
        elif record.topic() == "changelog" and record.error() == KafkaError._PARTITION_EOF:
            consumer.pause([TopicPartition("changelog", record.partition())])
            restoring.discard(record.partition())


def note_all(event, orders):
    for order in orders:
        note(event, order.value().decode())


def next_offsets(orders):
    last = {order.partition(): order.offset() for order in orders}
    return [TopicPartition("orders", partition, offset + 1) for partition, offset in last.items()]


def commit(orders):
    with suppress(KafkaException):
        for place in consumer.commit(offsets=next_offsets(orders), asynchronous=False):
            note("committed", f"{place.partition}:{place.offset}")


def store(topic, order):
    errors = []
    producer.produce(topic, order.value(), partition=order.partition(), on_delivery=lambda e, _: errors.append(e))
    while not errors:
        producer.poll(0.1)
    if errors[0] is not None:
        raise KafkaException(errors[0])


def bill(order, work_s=0):
    time.sleep(work_s)
    note_all("meant", [order])
    store("invoices", order)
    note_all("acknowledged", [order])


def with_a_changelog():
    numbers = count()
    for orders in polls("orders", "changelog"):
        for order in orders:
            if FLAW == "dies" and next(numbers) == 15:
                die()
                return
            bill(order)
            store("changelog", order)
        commit(orders)


def with_a_pool():
    numbers = count()
    slow_s = 3 if FLAW == "commits-by-timer" else 0.5
    with ThreadPoolExecutor(32) as pool:
        for orders in polls("orders"):
            work = [pool.submit(bill, order, 0 if next(numbers) % 5 else slow_s) for order in orders]
            if FLAW != "commits-by-timer":
                for finished in wait(work).done:
                    finished.result()
                commit(orders)


def handle(order):
    number = int(order.value())
    if SHAPE == "filter" and number % 2:
        note_all("filtered", [order])
    elif SHAPE == "dead-letter" and number % 5 == 0:
        store("rejected", order)
    else:
        bill(order)


def in_order():
    held, uncommitted = [], []
    for orders in polls("orders"):
        if FLAW == "hangs-late" and HEALING.exists():
            die()
            return
        held += orders
        if SHAPE != "batches" or len(held) >= BATCH:
            for order in held:
                handle(order)
            uncommitted += held
            held.clear()
        if ODDITY != "no-commits" and len(uncommitted) >= (BATCH if ODDITY == "rare-commits" else 1):
            commit(uncommitted)
            uncommitted.clear()


def flushing():
    """Buffer orders, and bill them periodically or at shutdown. Polling goes on even after a simulated hang."""
    held, due_s, hangs = [], 0, False

    def flush():
        note_all("meant", held)
        for order in held:
            producer.produce("invoices", order.value(), partition=order.partition())
        producer.flush()
        note_all("acknowledged", held)
        if held:
            commit(held)
        held.clear()

    for orders in polls("orders"):
        held += orders
        if FLAW == "hangs-late" and HEALING.exists() and not hangs:
            note("died", INSTANCE)
            hangs = True
        if not hangs and ODDITY != "only-at-end" and time.monotonic() >= due_s:
            flush()
            due_s = time.monotonic() + PAUSE_S
    flush()


def in_transactions():
    """Write an invoice for each order and commit its offset in the same transaction. Exit on any error.

    Instance 1 crashes once with a transaction open, while other instances keep committing to the same partition.
    """
    producer.init_transactions()
    shared_polls = 0
    for orders in polls("orders"):
        signal.alarm(HANG_S)
        producer.begin_transaction()
        note_all("meant", orders)
        for order in orders:
            producer.produce("invoices", order.value(), partition=0)
        producer.flush()
        shared_polls += len(consumer.assignment()) < 3
        if INSTANCE == "1" and shared_polls >= 3 and not CRASHED.exists():
            CRASHED.touch()
            time.sleep(3)
            os._exit(1)
        producer.send_offsets_to_transaction(next_offsets(orders), consumer.consumer_group_metadata())
        producer.commit_transaction()
        signal.alarm(0)
        note_all("acknowledged", orders)


signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=stopping.set).start())
note("started", INSTANCE)
producer = Producer(COMMON | PRODUCER)
with Consumer(COMMON | CONSUMER) as consumer:
    shapes = {"changelog": with_a_changelog, "pool": with_a_pool, "transactions": in_transactions, "flushes": flushing}
    shapes.get(SHAPE, in_order)()
