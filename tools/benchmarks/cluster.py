"""`pykraft cluster` beside three brokers and a controller of Kafka's: first message, memory, throughput and idling.

Start: from the start of the processes until confluent-kafka has created a topic with three replicas and has a message
acknowledged with acks=all. Kafka's directories are formatted before, and its JVMs have the options of its start script.
Throughput: after that message, 100 000 messages of 100 bytes to three partitions with acks=all, and back through a
consumer. Memory: VmRSS of all processes after that. Idle: their processor time without clients. A further cluster:
`pykraft.testing.cluster` in a process that has run one before.
"""

from __future__ import annotations

import compileall
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

import pykraft
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.testing import cluster
from pykraft.testing.real_kafka import STARTED
from tools.benchmarks.admin_cluster import HEAP_MB, JVM_OPTIONS
from tools.benchmarks.compare import AS_INSTALLED, Figure, alternating_runs, parser, progress, report, work_folder
from tools.benchmarks.start import resident_mb

BROKER_IDS: Final = (1, 2, 3)
CONTROLLER_ID: Final = 3000
TOPIC: Final = "bench"
PARTITIONS: Final = 3
VALUE: Final = bytes(100)
TIMEOUT_S: Final = 120.0
SETTLE_S: Final = 2.0
FURTHER_CLUSTERS: Final = 5
CLIENT: Final = {"retry.backoff.ms": 5, "reconnect.backoff.ms": 5, "log_level": 2}
"""Short backoffs, so that the time is the cluster's."""


class Started(NamedTuple):
    """A cluster that is ready, and the time.monotonic() at which its first process started."""

    bootstrap_servers: str
    pids: list[int]
    begun_s: float


@contextmanager
def start_pykraft() -> Iterator[Started]:
    """Run `pykraft cluster`."""
    command = [sys.executable, "-m", "pykraft", "cluster", "--json", "--brokers", "3", "--port", "0"]
    begun_s = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        try:
            line = process.stdout.readline()
            if not line:
                raise LabError(f"pykraft cluster exited with code {process.wait()}")
            yield Started(json.loads(line)["bootstrap_servers"], [process.pid], begun_s)
        finally:
            process.terminate()


@contextmanager
def start_kafka(version: str) -> Iterator[Started]:
    """Run Kafka's controller and brokers, all started at the same time."""
    cluster_id, options = new_cluster_id(), (*JVM_OPTIONS, *AS_INSTALLED)
    extra = {"authorizer.class.name": None}
    with work_folder() as folder, Lab(folder, version) as lab:
        for broker_id in BROKER_IDS:
            data = folder / f"broker-{broker_id}/data"
            data.mkdir(parents=True)
            write_meta_properties(data, MetaProperties(cluster_id, broker_id))
        controller = lab.kraft_controller(
            CONTROLLER_ID, cluster_id, extra=extra, heap_mb=HEAP_MB, jvm_options=options, wait=False
        )
        voters = f"{CONTROLLER_ID}@{controller.address}"
        brokers = [
            lab.kraft_broker(each, cluster_id, voters, extra=extra, heap_mb=HEAP_MB, jvm_options=options, wait=False)
            for each in BROKER_IDS
        ]
        for broker in brokers:
            broker.process.wait_log(STARTED, TIMEOUT_S)
        servers = ",".join(broker.address for broker in brokers)
        yield Started(servers, [node.process.pid for node in lab.nodes.values()], controller.process.begun)


def produce(servers: str, count: int) -> float:
    """Produce messages with acks=all, and return the time.monotonic() of the last acknowledgement."""
    errors: list[object] = []
    settings = {"acks": "all", "delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
    producer = Producer({"bootstrap.servers": servers, "queue.buffering.max.messages": 0, **settings, **CLIENT})
    for number in range(count):
        producer.produce(TOPIC, VALUE, partition=number % PARTITIONS)
    if producer.flush(TIMEOUT_S) or errors:
        raise LabError(f"not all of {count} messages were acknowledged: {errors[:1]}")
    return time.monotonic()


def first_message(servers: str) -> float:
    """Create the topic and produce a message. Returns the time.monotonic() of its acknowledgement."""
    admin = AdminClient({"bootstrap.servers": servers, **CLIENT})
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, len(BROKER_IDS))])[TOPIC].result(TIMEOUT_S)
    return produce(servers, 1)


def round_trip_s(servers: str, count: int) -> float:
    """Return the time to produce messages and then to consume them, with the first message."""
    begun_s = time.monotonic()
    produce(servers, count)
    settings = {"group.id": "bench", "enable.auto.commit": False, "queued.min.messages": 10 * count}
    consumer = Consumer({"bootstrap.servers": servers, **settings, **CLIENT})
    consumer.assign([TopicPartition(TOPIC, number, 0) for number in range(PARTITIONS)])
    left = count + 1
    while left:
        messages = consumer.consume(min(left, 10_000), TIMEOUT_S)
        if not messages or any(message.value() != VALUE for message in messages):
            raise LabError(f"{left} messages have not come back")
        left -= len(messages)
    elapsed_s = time.monotonic() - begun_s
    consumer.close()
    return elapsed_s


def processor_s(pids: list[int]) -> float:
    """Return the processor time that these processes have used so far."""
    stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids)
    return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")


def idle_percent(pids: list[int], duration_s: float) -> float:
    """Return the share of one core that these processes use while nothing happens."""
    time.sleep(SETTLE_S)
    before_s = processor_s(pids)
    time.sleep(duration_s)
    return 100 * (processor_s(pids) - before_s) / duration_s


def further_cluster_ms() -> float:
    """Return the median time to start a cluster in this process, without the first."""
    times_ms = []
    for _ in range(1 + FURTHER_CLUSTERS):
        begun_s = time.monotonic()
        with cluster(brokers=len(BROKER_IDS)):
            times_ms.append(1000 * (time.monotonic() - begun_s))
    return statistics.median(times_ms[1:])


def main() -> int:
    """Measure and report."""
    options = parser(__doc__.splitlines()[0])
    options.add_argument("--messages", type=int, default=100_000, metavar="N", help="messages there and back (100000)")
    options.add_argument("--idle", type=float, default=10.0, metavar="S", help="seconds of idling to measure (10)")
    args = options.parse_args()
    if args.only != "pykraft":
        jars.ensure(args.kafka, progress)
    compileall.compile_dir(Path(pykraft.__file__).parent, quiet=1)
    start = Figure("start to first acknowledged message", "s", ratio_max=1 / 20)
    trip = Figure(f"{args.messages} messages there and back", "s", ratio_max=2)
    memory = Figure("resident memory", "MB", ratio_max=1 / 10)
    idle = Figure("idle", "% of a core", value_max=1)
    further = Figure("a further cluster in the process", "ms", value_max=100)
    for run, impl in alternating_runs(args):
        with start_pykraft() if impl == "pykraft" else start_kafka(args.kafka) as (servers, pids, begun_s):
            start.values[impl].append(first_message(servers) - begun_s)
            trip.values[impl].append(round_trip_s(servers, args.messages))
            memory.values[impl].append(sum(map(resident_mb, pids)))
            idle.values[impl].append(idle_percent(pids, args.idle))
        if impl == "pykraft":
            further.values[impl].append(further_cluster_ms())
        shown = (f"{each.values[impl][-1]:8.3f} {each.unit}" for each in (start, trip, memory, idle))
        progress(f"run {run + 1} {impl:<8} {'  '.join(shown)}")
    return report("three brokers and a controller", [start, memory, trip, further, idle], as_json=args.json)


if __name__ == "__main__":
    sys.exit(main())
