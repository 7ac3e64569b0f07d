"""Runs the Kafka Streams application in `streams/` under a fault schedule, and reads the counts that it writes.

`python -m tests.chaos.counting 3.9.1 1 2 3` runs seeds 1, 2 and 3, with release 3.9.1 of Streams and the cluster.
"""

import os
import sys
import tempfile
from collections import Counter, defaultdict
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from pykraft.lab.process import Process
from pykraft.testing import cluster
from tests.chaos.runs import HERE
from tests.lab.helpers import ensure_more
from tests.support.waiting import until

CUSTOMERS, PARTITIONS = 7, 2
PATIENCE_S = 180


def streams_command(directory, servers, version=jars.DEFAULT_VERSION):
    streams = ensure_more(version, "streams", [("org.apache.kafka", "kafka-streams", version)])
    libraries = f"{jars.ensure(version)}{os.pathsep}{streams}"
    class_path = f"{libraries}{os.pathsep}{jars.compile_sources(version, HERE / 'streams', libraries)}"
    arguments = [servers, str(directory / "state")]
    return jvm_command(version, directory, "Counter", arguments, class_path=class_path, heap_mb=128)


class Committed:
    """A read_committed consumer without a group. `values` has all that it has read, by key."""

    def __init__(self, servers, topic, partitions):
        self.values, self.errors = defaultdict(list), []
        self._consumer = Consumer(
            {
                "bootstrap.servers": servers,
                "group.id": "none",
                "client.id": "auditor",
                "enable.auto.commit": False,
                "isolation.level": "read_committed",
                "auto.offset.reset": "error",
                "log_level": 0,
            }
        )
        self._consumer.assign([TopicPartition(topic, each, 0) for each in range(partitions)])

    def read(self):
        for record in self._consumer.consume(10_000, 0.05):
            if record.error():
                self.errors.append(record.error())
            else:
                self.values[record.key()].append(record.value())
        return self.values

    def close(self):
        self._consumer.close()


def counts_after(directory, *, version=jars.DEFAULT_VERSION, **chaos):
    """Run Kafka Streams under faults. Return its counts per customer, the expected counts, and the chaos report."""
    options = {"release": jars.release(version), "default_replication_factor": 3, "min_insync_replicas": 2}
    with cluster(**options) as c, ExitStack() as stack:
        for topic in ("orders", "counts"):
            c.create_topic(topic, PARTITIONS, 3)
        output = stack.enter_context(closing(Committed(c.bootstrap_servers, "counts", PARTITIONS)))
        # With several requests in flight, librdkafka may raise its epoch after a failover and store an order twice.
        settings = {"enable.idempotence": True, "max.in.flight": 1, "log_level": 0}
        producer = Producer({"bootstrap.servers": c.bootstrap_servers, **settings})
        numbers, right, results = count(), defaultdict(list), Counter()

        def order():
            customer = b"customer-%d" % ((number := next(numbers)) % CUSTOMERS)
            producer.produce("orders", customer, str(number), on_delivery=lambda error, _: results.update([str(error)]))
            right[customer].append(b"%d" % (len(right[customer]) + 1))

        def progress():
            return f"{[(len(output.values[each]), len(right[each])) for each in right]}, errors {output.errors}"

        def has_caught_up():
            return all(counts[-1] in output.values[customer] for customer, counts in right.items())

        streams = Process("streams", streams_command(directory, c.bootstrap_servers, version), directory).start()
        try:
            order()
            streams.wait_for(output.read, "counted the first order", PATIENCE_S)
            with c.chaos(**chaos, catch_up_s=PATIENCE_S) as run:
                while not run.wait(0.02):
                    order()
            assert (producer.flush(PATIENCE_S), set(results)) == (0, {"None"}), results
            until(lambda: output.read() and has_caught_up(), "all orders are counted", progress, deadline_s=PATIENCE_S)
        finally:
            streams.kill()
        return output.read(), right, run.report


def main(version, *seeds):
    for seed in seeds:
        with tempfile.TemporaryDirectory() as directory:
            counted, right, _ = counts_after(Path(directory), version=version, seed=int(seed))
        assert counted == right, f"seed {seed}"
        sys.stdout.write(f"seed {seed}: {sum(map(len, right.values()))} counts, all right\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
