"""A producer and a consumer on librdkafka (confluent-kafka) that count messages as `java/Workload.java` does.

Run as `python -m pykraft.lab.librdkafka SETTINGS`; settings, input and output are those of the Java program. A progress
line also lists the partitions with acknowledged but unreceived messages, with librdkafka's statistics.
"""

import json
import struct
import sys
import threading
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import confluent_kafka
from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from pykraft.common import real_time

DRAIN_TIMEOUT_S: Final = 120.0
ERRORS_KEPT_MAX: Final = 5
WAITING_MS: Final = 3_000
"""A message counts as overdue if it has not been received this long after its acknowledgement."""
STATISTICS_MS: Final = 1_000
VALUE: Final = struct.Struct(">iqq")
"""The layout of a message value: partition, sequence number within the partition, and send time in ns."""
STATISTICS: Final = (
    "leader",
    "broker",
    "fetch_state",
    "leader_epoch",
    "app_offset",
    "next_offset",
    "committed_offset",
    "hi_offset",
    "ls_offset",
    "fetchq_cnt",
)


@dataclass(eq=False)
class _Account:
    """The sent, acknowledged and received messages of one partition."""

    sent: int = 0
    acked: int = 0
    received: set[int] = field(default_factory=set)
    waiting: dict[int, float] = field(default_factory=dict)
    """The acknowledgement time of each message not yet received, by sequence number, oldest first."""
    highest: int = -1
    position: int = 0


class _Workload:
    """Runs a producer and a consumer, each in its own thread, and counts their messages."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._topic = str(settings["topic"])
        self._rate = int(settings["rate"])
        self._accounts = [_Account() for _ in range(settings["partitions"])]
        self._lock = threading.Lock()
        self._errors: list[str] = []
        self._failed = self._duplicated = self._out_of_order = 0
        self._longest_ack_s = self._longest_receive_s = 0.0
        self._last_ack = real_time.monotonic()
        self._statistics: dict[str, Any] = {}
        self._stop, self._producer_done = threading.Event(), threading.Event()
        self._drained = False
        common: dict[str, Any] = {
            "bootstrap.servers": settings["bootstrap"],
            "retry.backoff.ms": 50,
            "reconnect.backoff.max.ms": 500,
            "topic.metadata.refresh.interval.ms": 5_000,
            **settings.get("configs", {}),
        }
        self._producer = Producer(
            {**common, "enable.idempotence": True, "delivery.timeout.ms": 300_000, "linger.ms": 2}
        )
        self._consumer = Consumer(
            {
                **common,
                "group.id": settings["group"],
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "statistics.interval.ms": STATISTICS_MS,
                "stats_cb": self._keep_statistics,
                "error_cb": self._keep_error,
            }
        )

    def run(self) -> None:
        """Produce and consume until stdin has a line or closes, then consume the rest and print the report."""
        threads = [threading.Thread(target=run, name=run.__name__) for run in (self._send, self._receive)]
        threading.Thread(target=self._print_progress, daemon=True).start()
        for thread in threads:
            thread.start()
        sys.stdin.readline()
        self._stop.set()
        for thread in threads:
            thread.join()
        # librdkafka can write duplicates: after losing a partition's sequence, it bumps its epoch and resends.
        self._print("report", lost=self._count_waiting(), drained=self._drained, errors=self._errors, may_repeat=True)

    def _send(self) -> None:
        due = real_time.monotonic()
        turn = 0
        while not self._stop.is_set():
            partition = turn % len(self._accounts)
            account = self._accounts[partition]
            with self._lock:
                number, account.sent = account.sent, account.sent + 1
            value = VALUE.pack(partition, number, int(real_time.monotonic() * 1e9))
            try:
                self._producer.produce(self._topic, value, partition=partition, on_delivery=self._delivered)
            except BufferError:  # the queue is full: the message is not sent
                with self._lock:
                    account.sent -= 1
                self._producer.poll(0.1)
                continue
            turn += 1
            due = max(due + 1 / self._rate, real_time.monotonic() - 1)
            self._producer.poll(max(0.0, due - real_time.monotonic()))
        self._producer.flush()
        self._producer_done.set()

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        now = real_time.monotonic()
        if error is not None:
            with self._lock:
                self._failed += 1
            self._keep_error(error)
            return
        value = message.value()
        assert isinstance(value, bytes)
        partition, number, sent_ns = VALUE.unpack(value)
        account = self._accounts[partition]
        with self._lock:
            self._last_ack = now
            self._longest_ack_s = max(self._longest_ack_s, now - sent_ns / 1e9)
            account.acked += 1
            if number not in account.received:
                account.waiting[number] = now

    def _receive(self) -> None:
        """Consume until the producer is done and the topic is drained.

        Positions are tracked locally instead of read from committed offsets, so a rebalance delivers nothing twice.
        """
        self._consumer.subscribe([self._topic], on_assign=self._assigned)
        committed = real_time.monotonic()
        while not self._producer_done.is_set():
            self._poll()
            if real_time.monotonic() - committed > 1:
                committed = real_time.monotonic()
                self._commit()
        deadline = real_time.monotonic() + DRAIN_TIMEOUT_S
        while not self._drained and real_time.monotonic() < deadline:
            self._poll()
            self._drained = self._count_waiting() == 0
        self._consumer.close()

    def _assigned(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        for each in partitions:
            if position := self._accounts[each.partition].position:
                each.offset = position
        consumer.assign(partitions)

    def _commit(self) -> None:
        positions = [
            TopicPartition(self._topic, number, account.position)
            for number, account in enumerate(self._accounts)
            if account.position
        ]
        if positions:
            self._consumer.commit(offsets=positions, asynchronous=True)

    def _poll(self) -> None:
        message = self._consumer.poll(0.1)
        if message is None:
            return
        if (error := message.error()) is not None:
            self._keep_error(error)
            return
        value, offset = message.value(), message.offset()
        assert isinstance(value, bytes)
        assert offset is not None
        partition, number, sent_ns = VALUE.unpack(value)
        account = self._accounts[partition]
        with self._lock:
            if number in account.received:
                self._duplicated += 1
            elif number < account.highest:
                self._out_of_order += 1
            account.received.add(number)
            account.waiting.pop(number, None)
            account.highest = max(account.highest, number)
            account.position = offset + 1
            self._longest_receive_s = max(self._longest_receive_s, real_time.monotonic() - sent_ns / 1e9)

    def _count_waiting(self) -> int:
        with self._lock:
            return sum(len(account.waiting) for account in self._accounts)

    def _keep_error(self, error: KafkaError) -> None:
        with self._lock:
            if len(self._errors) < ERRORS_KEPT_MAX:
                self._errors.append(str(error))

    def _keep_statistics(self, text: str) -> None:
        self._statistics = json.loads(text)["topics"].get(self._topic, {}).get("partitions", {})

    def _print_progress(self) -> None:
        while True:
            real_time.sleep(1)
            self._print("progress", waiting=self._waiting())

    def _waiting(self) -> list[dict[str, Any]]:
        """Describe the partitions whose acknowledged messages are overdue at the consumer, longest wait first."""
        now, statistics = real_time.monotonic(), self._statistics
        overdue = []
        with self._lock:
            for number, account in enumerate(self._accounts):
                waited_ms = int(1_000 * (now - next(iter(account.waiting.values()), now)))
                if waited_ms > WAITING_MS:
                    known = statistics.get(str(number), {})
                    overdue.append(
                        {
                            "partition": number,
                            "waited_ms": waited_ms,
                            "messages": len(account.waiting),
                            "position": account.position,
                            "librdkafka": {name: known.get(name) for name in STATISTICS},
                        }
                    )
        return sorted(overdue, key=lambda each: -int(each["waited_ms"]))

    def _print(self, event: str, **more: object) -> None:
        with self._lock:
            sent, acked = (sum(getattr(each, name) for each in self._accounts) for name in ("sent", "acked"))
            line = {
                "event": event,
                "sent": sent,
                "acked": acked,
                "received": sum(len(account.received) for account in self._accounts),
                "failed": self._failed,
                "duplicated": self._duplicated,
                "out_of_order": self._out_of_order,
                "longest_stall_ms": int(1_000 * self._longest_ack_s),
                "longest_receive_ms": int(1_000 * self._longest_receive_s),
            }
            if event == "progress":
                line |= {
                    "in_flight": sent - acked,
                    "last_ack_ms": int(1_000 * (real_time.monotonic() - self._last_ack)),
                }
        sys.stdout.write(json.dumps(line | more) + "\n")
        sys.stdout.flush()


def main(arguments: Sequence[str]) -> None:
    """Run the producer and the consumer with the JSON settings in `arguments[0]`."""
    sys.stderr.write(f"confluent-kafka {confluent_kafka.__version__}, librdkafka {confluent_kafka.libversion()[0]}\n")
    _Workload(json.loads(arguments[0])).run()


if __name__ == "__main__":
    main(sys.argv[1:])
