"""Benchmark `pykraft cluster` with three brokers, against Kafka and against kfake.

The client is confluent-kafka with acks=all, and topics have three replicas. The benchmark has five parts.

`kafka` compares pykraft with Kafka. Start-up is timed from the launch of the processes until a topic is created and a
message is acknowledged. Kafka's directories are formatted beforehand, and its JVMs use the options of its start script.
Next, 100 000 messages of 100 bytes are produced to three partitions and consumed. Memory is the total VmRSS of the
processes after that, and "idle" is their CPU use without clients. "A further cluster" is the start-up time of
`pykraft.testing.cluster` in a process that has already run a cluster.

`kfake` compares pykraft with franz-go's kfake, which is built with Go and does not replicate. It times the same 100 000
messages, and then 500 writes that each wait for their acknowledgement. pykraft repeats these writes after idle
partitions have been added.

`coordinators` compares pykraft with Kafka 4.4.0. It times 1 000 transactions of one message each. It also times a group
of 50 consumers (KIP-848) from their subscription until each is assigned two of 100 partitions. One transaction and a
single-member group run first, to create the internal topics.

`stored` measures how much VmRSS grows for 200 MB of messages.

`from-log` starts `pykraft cluster --from-log` with 30 brokers and 20 000 partitions, and measures the time until the
first message is acknowledged.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final, NamedTuple

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.lab.readiness import STARTED
from pykraft.testing import cluster
from tools.benchmarks import coordinators
from tools.benchmarks.admin_cluster import HEAP_MB, JVM_OPTIONS
from tools.benchmarks.compare import (
    AS_INSTALLED,
    Figure,
    alternating_runs,
    parser,
    progress,
    report,
    wait_for_rest,
    work_folder,
)
from tools.benchmarks.log_sample import write_log
from tools.benchmarks.log_week import CLUSTER as LARGE
from tools.benchmarks.log_week import CLUSTER_ID
from tools.benchmarks.start import resident_mb
from tools.installation.bytecode import compile_all

BROKER_IDS: Final = (1, 2, 3)
CONTROLLER_ID: Final = 3000
TOPIC: Final = "bench"
PARTITIONS: Final = 3
VALUE: Final = bytes(100)
TIMEOUT_S: Final = 120.0
SETTLE_S: Final = 2.0
FURTHER_CLUSTERS: Final = 5
WRITES: Final = 500
COSTED_WRITES: Final = 3000
"""The number of writes for measuring CPU time. It is large because CPU time is counted in steps of 10 ms."""
STORED_MB: Final = 200
WITH_NEW_GROUPS: Final = "4.4.0"
CLIENT: Final = {"retry.backoff.ms": 5, "reconnect.backoff.ms": 5, "log_level": 2}
"""Client settings with short backoffs, so that the measured time depends on the cluster and not on the client."""


class Started(NamedTuple):
    """A running cluster's addresses and process ids, and the time.monotonic() at which it was launched."""

    bootstrap_servers: str
    pids: list[int]
    begun_s: float


@contextmanager
def start_pykraft(*options: str) -> Iterator[Started]:
    """Run `pykraft cluster`."""
    command = [sys.executable, "-m", "pykraft", "cluster", "--json", "--port", "0", *options]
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
def start_kafka(version: str, settings: Mapping[str, str] = frozendict()) -> Iterator[Started]:
    """Run Kafka's controller and brokers, all started at the same time."""
    cluster_id, options = new_cluster_id(), (*JVM_OPTIONS, *AS_INSTALLED)
    extra = {"authorizer.class.name": None, **settings}
    with work_folder() as directory, Lab(directory, version) as lab:
        for broker_id in BROKER_IDS:
            data = directory / f"broker-{broker_id}/data"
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


def build_kfake(folder: Path) -> Path:
    """Build kfake, franz-go's fake Kafka cluster, in `folder`, and return the executable's path."""
    if shutil.which("go") is None:
        raise LabError("kfake is built with Go: install it, or give --only pykraft")
    subprocess.run(["go", "build", "-o", folder / "kfake", "."], cwd=Path(__file__).with_name("kfake"), check=True)
    return folder / "kfake"


@contextmanager
def start_kfake(program: Path) -> Iterator[Started]:
    """Run kfake during the block. It exits when its stdin is closed."""
    begun_s = time.monotonic()
    with subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        yield Started(process.stdout.readline().strip(), [process.pid], begun_s)


def produce(servers: str, count: int, *, topic: str = TOPIC, value: bytes = VALUE) -> float:
    """Produce messages with acks=all, and return the time.monotonic() of the last acknowledgement."""
    errors: list[object] = []
    settings = {"acks": "all", "delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
    producer = Producer({"bootstrap.servers": servers, "queue.buffering.max.messages": 0, **settings, **CLIENT})
    for number in range(count):
        producer.produce(topic, value, partition=number % PARTITIONS)
    if producer.flush(TIMEOUT_S) or errors:
        raise LabError(f"not all of {count} messages were acknowledged: {errors[:1]}")
    return time.monotonic()


def single_writes_s(servers: str, count: int = WRITES) -> float:
    """Return the seconds to produce `count` messages to one partition, waiting for each acknowledgement."""
    errors: list[object] = []
    producer = Producer({"bootstrap.servers": servers, "acks": "all", "linger.ms": 0, **CLIENT})
    begun_s = 0.0
    for _ in range(1 + count):
        producer.produce(TOPIC, VALUE, partition=0, on_delivery=lambda error, _: errors.append(error))
        if producer.flush(TIMEOUT_S) or errors.pop():
            raise LabError("a message was not acknowledged")
        begun_s = begun_s or time.monotonic()  # The first write also connects.
    return time.monotonic() - begun_s


def create_topics(servers: str, names: list[str], partitions: int) -> None:
    """Create topics with a replica on each broker."""
    admin = AdminClient({"bootstrap.servers": servers, **CLIENT})
    for name in names:
        admin.create_topics([NewTopic(name, partitions, len(BROKER_IDS))])[name].result(TIMEOUT_S)


def first_message(servers: str) -> float:
    """Create the topic and produce a message. Returns the time.monotonic() of its acknowledgement."""
    create_topics(servers, [TOPIC], PARTITIONS)
    return produce(servers, 1)


def round_trip_s(servers: str, count: int) -> float:
    """Return the time to produce `count` messages and consume them, together with the topic's initial message."""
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
    """Return the CPU use of these idle processes over `duration_s`, in percent of one core."""
    time.sleep(SETTLE_S)
    before_s = processor_s(pids)
    time.sleep(duration_s)
    return 100 * (processor_s(pids) - before_s) / duration_s


def further_cluster_ms() -> float:
    """Return the median time to start a cluster in this process, after one warm-up start."""
    times_ms = []
    for _ in range(1 + FURTHER_CLUSTERS):
        begun_s = time.monotonic()
        with cluster(brokers=len(BROKER_IDS)):
            times_ms.append(1000 * (time.monotonic() - begun_s))
    return statistics.median(times_ms[1:])


def beside_kafka(args: argparse.Namespace) -> list[Figure]:
    """Compare the start time, throughput, memory and idle CPU of `pykraft cluster` with Kafka's."""
    if args.only != "pykraft":
        jars.ensure(args.kafka, progress)
    start = Figure("start to first acknowledged message", "s")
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
    return [start, memory, trip, further, idle]


def beside_kfake(args: argparse.Namespace) -> list[Figure]:
    """Compare throughput and write latency with kfake's, and measure the cost of idle partitions."""
    trip = Figure(f"{args.messages} messages there and back, against kfake", "s", ratio_max=1.5, baseline="kfake")
    single = Figure(f"{WRITES} writes, against kfake", "s", ratio_max=10, baseline="kfake")
    cost = Figure("CPU time of one such write, against kfake", "ms", baseline="kfake")
    beside = {
        count: Figure(f"beside {count} idle partitions, against none", "s", ratio_max=1.5, baseline="none")
        for count in (1_000, 10_000)
    }
    with work_folder() as directory:
        starts: dict[str, Callable[[], AbstractContextManager[Started]]] = {"pykraft": start_pykraft}
        if args.only is None:
            starts["kfake"] = partial(start_kfake, build_kfake(directory))
        for run, (impl, start) in product(range(args.runs), starts.items()):
            with start() as (servers, pids, _):
                first_message(servers)
                trip.values[impl].append(round_trip_s(servers, args.messages))
                single.values[impl].append(single_writes_s(servers))
                before_s = processor_s(pids)
                single_writes_s(servers, COSTED_WRITES)
                cost.values[impl].append(1000 * (processor_s(pids) - before_s) / COSTED_WRITES)
                created = 0
                for count, figure in beside.items() if impl == "pykraft" else ():
                    create_topics(servers, [f"idle-{n}" for n in range(created, count, 1_000)], 1_000)
                    created = count
                    wait_for_rest(partial(processor_s, pids))
                    figure.values[impl].append(single_writes_s(servers))
                    figure.values["none"].append(single.values[impl][-1])
            progress(f"run {run + 1} {impl:<8} {trip.values[impl][-1]:8.3f} s  {single.values[impl][-1]:8.3f} s")
    return [trip, single, cost, *beside.values()]


def with_coordinators(args: argparse.Namespace) -> list[Figure]:
    """Compare the time for small transactions and for a large group's rebalance with Kafka's."""
    if args.only != "pykraft":
        jars.ensure(WITH_NEW_GROUPS, progress)
    members, settings = coordinators.MEMBERS, coordinators.SETTINGS
    small = Figure(f"{coordinators.TRANSACTIONS} small transactions", "s", ratio_max=1)
    group = Figure(f"a group of {members} members until it is stable", "s", ratio_max=1)
    options = ["--release", WITH_NEW_GROUPS, *(f"--override={key}={value}" for key, value in settings.items())]
    for run, impl in alternating_runs(args):
        with start_pykraft(*options) if impl == "pykraft" else start_kafka(WITH_NEW_GROUPS, settings) as started:
            client = {"bootstrap.servers": started.bootstrap_servers, **CLIENT}
            first_message(started.bootstrap_servers)
            small.values[impl].append(coordinators.transactions_s(client, TOPIC))
            create_topics(started.bootstrap_servers, ["shared"], members * coordinators.PARTITIONS_PER_MEMBER)
            coordinators.stable_group_s(client, "shared", "first", 1)
            group.values[impl].append(coordinators.stable_group_s(client, "shared", "bench", members))
        progress(f"run {run + 1} {impl:<8} {small.values[impl][-1]:8.3f} s  {group.values[impl][-1]:8.3f} s")
    return [small, group]


def stored(args: argparse.Namespace) -> list[Figure]:
    """Measure how memory grows with the stored bytes."""
    memory = Figure("growth of memory, against the stored bytes", "MB", ratio_max=1.5, baseline="stored")
    for _ in range(args.runs):
        with start_pykraft() as (servers, [pid], _):
            first_message(servers)
            before_mb = resident_mb(pid)
            produce(servers, STORED_MB * 1024, value=bytes(1024))
            memory.values["pykraft"].append(resident_mb(pid) - before_mb)
            memory.values["stored"].append(STORED_MB)
    return [memory]


def from_log(args: argparse.Namespace) -> list[Figure]:
    """Measure the time until a large cluster started with --from-log acknowledges its first message."""
    title = f"{LARGE.brokers} brokers, {LARGE.partitions} partitions"
    elapsed, used = Figure(f"{title}: first message", "s", value_max=15), Figure(f"{title}: CPU until then", "s")
    with work_folder() as directory:
        write_log(directory, LARGE, CLUSTER_ID)
        for _ in range(args.runs):
            with start_pykraft("--from-log", str(directory)) as (servers, pids, begun_s):
                elapsed.values["pykraft"].append(produce(servers, 1, topic="topic-0") - begun_s)
                used.values["pykraft"].append(processor_s(pids))
    return [elapsed, used]


PARTS: Final = {
    "kafka": beside_kafka,
    "kfake": beside_kfake,
    "coordinators": with_coordinators,
    "stored": stored,
    "from-log": from_log,
}
WITH_KAFKA: Final = ("kafka", "coordinators")


def main() -> int:
    """Benchmark `pykraft cluster`, print the results, and return the exit code."""
    options = parser(__doc__.splitlines()[0])
    options.add_argument("--part", action="append", choices=PARTS, help="measure only this part; can be repeated")
    options.add_argument("--messages", type=int, default=100_000, metavar="N", help="messages there and back (100000)")
    options.add_argument("--idle", type=float, default=10.0, metavar="S", help="seconds of idling to measure (10)")
    args = options.parse_args()
    if args.only == "kafka" and set(args.part or ()) - {*WITH_KAFKA}:
        options.error("--only kafka: only the parts kafka and coordinators measure Kafka")
    compile_all()
    parts = args.part or (WITH_KAFKA if args.only == "kafka" else PARTS)
    return report("pykraft cluster", [each for name in parts for each in PARTS[name](args)], as_json=args.json)


if __name__ == "__main__":
    sys.exit(main())
