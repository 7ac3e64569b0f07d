"""A test application that logs its actions to `account.log`: `application.py SHAPE FLAW ODDITY LIBRARY [WORD ...]`.

It does not depend on pykraft. SHAPE is its role: a producer writes invoices, a consumer stores orders in SQLite, and a
transform writes an invoice for each order. FLAW selects a bug, and ODDITY an unusual but correct behaviour. LIBRARY is
`confluent` or `aiokafka`, or a command that drives a client in another language.
"""

import signal
import sqlite3
import sys
import threading
import time
from itertools import count

from account import INSTANCE, die, note, stopping
from libraries import library

SHAPE, FLAW, ODDITY = sys.argv[1:4]
PATIENT_MS, IMPATIENT_MS = 600_000, 1000
QUEUED = 8
dropped = set()
producers = []


def send(key, value):
    note("meant", value)
    while not client.send(key, value, IMPATIENT_MS if FLAW == "resends" else PATIENT_MS):
        if FLAW in ("gives-up", "stops") or stopping.wait(0.1):
            note("failed", value)
            if FLAW == "stops":
                die()
            return False
        note("resent", value)
    note("acknowledged", value)
    return True


def write(number, value):
    if not producers or (ODDITY == "new-producers" and number % 30 == 0):
        producers.append(number)
        client.producer(f"shop-{number}", "gives-up" if FLAW == "stops" else FLAW)
    if ODDITY == "heartbeats" and number % 6 == 0:
        send("heartbeat", "alive")
    key = f"customer-{int(value) % 7}"
    if FLAW == "pipelines":  # Two requests are in flight without idempotence, so the invoice can overtake its draft.
        note("meant", f"draft-{value}")
        client.send_without_waiting(key, f"draft-{value}")
        return send(key, value)
    return not stopping.is_set() and send(key, value)


def produce():
    first = time.time_ns()
    for number in count():
        if stopping.wait(0.4 if ODDITY == "slow" else 0.15):
            return
        write(number, str(first + number))


def batches():
    while not stopping.is_set():
        records = client.poll()
        for _, _, value in records:
            note("received", value)
        yield records
        stopping.wait(0.2)


def through_a_queue(polls):
    """Buffer the polled records in a queue, and yield them with a delay.

    This simulates a bug: when partitions are revoked, the queued records are marked as dropped but still count as done.
    """
    queue = []
    revocations = 0
    for records in polls:
        if client.revocations > revocations:
            dropped.update(value for _, _, value in queue)
        revocations = client.revocations
        queue += records
        due = max(0, len(queue) - QUEUED) if records else 1
        yield queue[:due]
        del queue[:due]


def serve():
    database = sqlite3.connect("orders.db", timeout=60, isolation_level=None)
    numbers, done, uncommitted = count(), {}, 0
    database.execute("pragma synchronous = off")
    database.execute(f"create table if not exists orders (id text {'' if FLAW == 'repeats' else 'primary key'})")
    commits_last = FLAW not in ("commits-first", "commits-by-timer")
    first_commit_s = time.monotonic() + (30 if FLAW == "begins-at-end" else 0)
    for records in through_a_queue(batches()) if FLAW == "drops-on-revoke" else batches():
        if FLAW == "commits-first" and records:
            client.commit({partition: offset + 1 for partition, offset, _ in records})
        for partition, offset, value in records:
            number = next(numbers)
            if FLAW == "dies" and number == 15:
                die()
            time.sleep(0.13 if ODDITY == "slow" else 0.03 if FLAW == "commits-by-timer" else 0)
            if stopping.is_set():
                return
            if value in dropped or (FLAW == "drops" and number % 17 == 16):
                note("dropped", value)
            elif SHAPE == "consumer":
                database.execute("insert or ignore into orders values (?)", [value])
            elif not write(number, value) and stopping.is_set():
                return
            done[partition], uncommitted = offset + 1, uncommitted + 1
        is_due = uncommitted >= (20 if ODDITY == "rare-commits" else 1) and time.monotonic() >= first_commit_s
        if commits_last and is_due and client.commit(done):
            for partition, offset in done.items():
                note("committed", f"{partition}:{offset}")
            done, uncommitted = {}, 0


signal.signal(signal.SIGTERM, signal.SIG_IGN)  # A client's process inherits this, and ends when it is told.
client = library(sys.argv[4:], FLAW)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=stopping.set).start())
note("started", INSTANCE)
produce() if SHAPE == "producer" else serve()
client.close()
