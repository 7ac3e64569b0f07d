"""Benchmark how expensive requests affect another broker's heartbeat latency and the controller's memory.

The first cluster has three simulated brokers and 100 000 partitions, all led by one broker. Its metadata log is 12 MB.
A fourth broker sends heartbeats continuously from a separate process while the controller handles the expensive
requests. Finally, the broker that leads all partitions fails. For each workload, the report shows the slowest heartbeat
and the growth of the controller's memory.

In the second cluster, the partitions are spread over 500 brokers, some of which fail one after another. The 99th
percentile of its heartbeat latency is corrected for coordinated omission: it includes the heartbeats that would have
been sent while a slow one was pending.

Apache Kafka's controller receives the same workloads. Requests that would do lasting harm to Kafka's controller are
left out, and are covered by the tests instead.
"""

import math
import multiprocessing
import socket
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from multiprocessing.connection import Connection as Pipe
from pathlib import Path
from typing import Final

import trio

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.client.metadata_log import FETCH_BYTES
from pykraft.core.image.model import ResourceType
from pykraft.core.log.batch import iter_headers, whole_batches
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, Node, new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.lab.ports import HOST
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic, ReplicaState
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.uuids import METADATA_TOPIC_ID
from pykraft.transport import BlockingConnection, connect
from tools.benchmarks.admin_cluster import HEAP_MB, JVM_OPTIONS, NODE_ID, SETTINGS
from tools.benchmarks.compare import Figure, alternating_runs, parser, progress, report, work_folder
from tools.benchmarks.large_requests import LARGE_REQUESTS, REQUEST_BYTES
from tools.benchmarks.start import resident_mb

EXTRA: Final = {
    **SETTINGS,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
"""The controller's settings. They include an authorizer, so that ACL requests work."""
DELAY_MS_MAX: Final = 100.0
MEMORY_MB_MAX: Final = 100.0
CROWD_RATIO_MAX: Final = 2.0
PARTITIONS: Final = 100_000
REQUEST_PARTITIONS: Final = 5_000
BROKERS: Final = 3
CROWD: Final = 500
FAILURES: Final = 20
READERS: Final = 100
SILENT: Final = 4_170

FETCH_VERSION: Final = 17
PROBE_ID: Final = 10_000
PROBE_INTERVAL_S: Final = 0.005
SETTLE_S: Final = 1.0
FAILURE_INTERVAL_S: Final = 0.5
TIMEOUT_S: Final = 300.0


class Probe:
    """A broker in a separate process that times its heartbeats, with PROBE_INTERVAL_S between them."""

    def __init__(self, node: Node, cluster_id: str) -> None:
        context = multiprocessing.get_context("spawn")
        self._pipe, theirs = context.Pipe()
        self._process = context.Process(target=_probe, args=(node.port, cluster_id, theirs), daemon=True)
        self._process.start()
        self.delays_ms()

    def delays_ms(self) -> list[float]:
        """How long each heartbeat took since the last call."""
        self._pipe.send(True)
        if not self._pipe.poll(TIMEOUT_S):
            raise LabError(f"no heartbeat was answered within {TIMEOUT_S:.0f} s")
        delays: list[float] = self._pipe.recv()
        return delays

    def close(self) -> None:
        self._pipe.send(False)
        self._process.join()


def _probe(port: int, cluster_id: str, pipe: Pipe) -> None:
    registration = BrokerRegistrationRequestData(
        broker_id=PROBE_ID,
        cluster_id=cluster_id,
        incarnation_id=bytes(15) + b"p",
        listeners=[Listener("PLAINTEXT", HOST, 9, 0)],
        features=[Feature("metadata.version", 1, 21), Feature("kraft.version", 0, 1)],
        log_dirs=[bytes(8) + b"thedisk" + b"p"],
    )
    with BlockingConnection(HOST, port, "probe", TIMEOUT_S) as connection:
        epoch = connection.ask(registration, 4, BrokerRegistrationResponseData).broker_epoch
        heartbeat = BrokerHeartbeatRequestData(broker_id=PROBE_ID, broker_epoch=epoch, current_metadata_offset=epoch)
        delays = []
        while True:
            begun = time.monotonic()
            connection.ask(heartbeat, 1, BrokerHeartbeatResponseData)
            delays.append((time.monotonic() - begun) * 1000)
            if pipe.poll(PROBE_INTERVAL_S):
                if not pipe.recv():
                    return
                pipe.send(delays)
                delays = []


def percentile(delays_ms: Sequence[float], share: float) -> float:
    """Return a percentile of the heartbeat latency, corrected for coordinated omission.

    A slow heartbeat also counts for those that would have been sent while it waited.
    """
    interval_ms = PROBE_INTERVAL_S * 1000
    all_ms = sorted(left for delay in delays_ms for left in _while_waiting(delay, interval_ms))
    return all_ms[min(len(all_ms) - 1, math.floor(len(all_ms) * share))]


def _while_waiting(delay_ms: float, interval_ms: float) -> Iterator[float]:
    while delay_ms > 0:
        yield delay_ms
        delay_ms -= interval_ms


@dataclass(frozen=True, slots=True)
class Target:
    """The controller under test, and the simulated brokers that host its partitions."""

    node: Node
    cluster_id: str
    brokers: list[SimulatedBroker]

    def connect(self) -> BlockingConnection:
        return BlockingConnection(HOST, self.node.port, "bench", TIMEOUT_S)

    def create(self, replicas: Callable[[int], list[int]]) -> None:
        """Create topics with PARTITIONS partitions in all. `replicas(n)` returns the brokers of the nth partition."""
        with self.connect() as connection:
            for first in range(0, PARTITIONS, REQUEST_PARTITIONS):
                assignments = [
                    CreatableReplicaAssignment(number, replicas(first + number)) for number in range(REQUEST_PARTITIONS)
                ]
                topic = CreatableTopic(f"topic-{first}", -1, -1, assignments=assignments)
                request = CreateTopicsRequestData(topics=[topic], timeout_ms=int(TIMEOUT_S * 1000))
                (created,) = connection.ask(request, 7, CreateTopicsResponseData).topics
                if created.error_code:
                    raise LabError(f"the topic was not created: {created.error_message}")

    def fail(self, broker: SimulatedBroker) -> None:
        """Fence a broker, as if its session had expired."""
        broker.silent = True
        request = BrokerHeartbeatRequestData(broker.broker_id, broker.epoch, broker.epoch, want_fence=True)
        with self.connect() as connection:
            connection.ask(request, 1, BrokerHeartbeatResponseData)


def wrong_byte(target: Target) -> None:
    """Send a large CreateTopics request in which only the last byte is invalid."""
    topics = [CreatableTopic(f"{number:07}", 1, 1) for number in range(REQUEST_BYTES // 18)]
    frame = encode_request(RequestHeaderData(19, 7, 1, "bench"), CreateTopicsRequestData(topics=topics))
    _send(target, frame[:-1] + b"\x7f")


def long_value(target: Target) -> None:
    """Send DescribeConfigs with a 32 KB resource name, which the error message quotes."""
    resource = DescribeConfigsResource(ResourceType.BROKER, "x" * 32_767, None)
    _send(target, encode_request(RequestHeaderData(32, 4, 1, "bench"), DescribeConfigsRequestData([resource])))


def repeated_resource(target: Target) -> None:
    """Send DescribeConfigs with the same resource 1 000 times."""
    resources = [DescribeConfigsResource(ResourceType.BROKER, str(NODE_ID), None)] * 1_000
    request = DescribeConfigsRequestData(resources, include_synonyms=True, include_documentation=True)
    _send(target, encode_request(RequestHeaderData(32, 4, 1, "bench"), request))


def _send(target: Target, frame: bytes) -> None:
    """Send a frame, and wait until the whole response has arrived or the connection closes."""
    with socket.create_connection((HOST, target.node.port), TIMEOUT_S) as connection:
        connection.sendall(len(frame).to_bytes(4) + frame)
        left = int.from_bytes(connection.recv(4, socket.MSG_WAITALL))
        while left > 0 and (data := connection.recv(min(left, 1 << 20))):
            left -= len(data)


def silent_connections(target: Target) -> None:
    """Open many idle connections, and then send a request on another one."""
    with ExitStack() as stack:
        for _ in range(SILENT):
            stack.enter_context(socket.create_connection((HOST, target.node.port), TIMEOUT_S))
        repeated_resource(target)


def unread_answers(target: Target) -> None:
    """Send many Fetch requests for the whole metadata log, and never read the responses."""
    with target.connect() as connection:
        response = connection.ask(_fetch(target, 0, 0, 0), FETCH_VERSION, FetchResponseData)
    epoch = response.responses[0].partitions[0].current_leader.leader_epoch
    frame = encode_request(RequestHeaderData(1, FETCH_VERSION, 1, "bench"), _fetch(target, epoch, 0, 0))
    with ExitStack() as stack:
        for _ in range(READERS):
            unread = stack.enter_context(socket.socket())
            unread.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
            unread.connect((HOST, target.node.port))
            unread.sendall(len(frame).to_bytes(4) + frame)
        time.sleep(SETTLE_S)


def fresh_readers(target: Target) -> None:
    """Fetch the whole metadata log on many connections at once, as new brokers do."""

    async def read_all() -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(READERS):
                nursery.start_soon(_read_log, target, target.brokers[0].fetched_offset)

    trio.run(read_all)


async def _read_log(target: Target, end_offset: int) -> None:
    epoch = last_epoch = offset = 0
    async with connect(HOST, target.node.port, "bench") as connection:
        while offset < end_offset:
            request = _fetch(target, epoch, offset, last_epoch)
            response = await connection.ask(request, FETCH_VERSION, FetchResponseData)
            partition = response.responses[0].partitions[0]
            epoch = partition.current_leader.leader_epoch
            for _, header in iter_headers(whole_batches(partition.records or b"")):
                offset, last_epoch = header.next_offset, header.leader_epoch


def _fetch(target: Target, leader_epoch: int, offset: int, last_epoch: int) -> FetchRequestData:
    partition = FetchPartition(current_leader_epoch=leader_epoch, fetch_offset=offset, last_fetched_epoch=last_epoch)
    return FetchRequestData(
        cluster_id=target.cluster_id,
        replica_state=ReplicaState(replica_id=PROBE_ID + 1),
        max_wait_ms=0,
        max_bytes=FETCH_BYTES,
        topics=[FetchTopic(topic_id=METADATA_TOPIC_ID, partitions=[partition])],
    )


def leaders_lost(target: Target) -> None:
    """Fence the broker that leads every partition."""
    target.fail(target.brokers[0])


def failures(target: Target) -> None:
    """Fence several brokers one after the other."""
    for broker in target.brokers[:FAILURES]:
        target.fail(broker)
        time.sleep(FAILURE_INTERVAL_S)


def large_request(name: str, target: Target) -> None:
    """Send the large, valid request with this name in LARGE_REQUESTS."""
    version, make = LARGE_REQUESTS[name]
    request = make(target.brokers[0].epoch)
    _send(target, encode_request(RequestHeaderData(request.API_KEY, version, 1, "bench"), request))


ROWS: Final[dict[str, Callable[[Target], None]]] = {
    "nothing": lambda target: time.sleep(SETTLE_S),
    "2 MB whose last byte is wrong": wrong_byte,
    "a value of 32 KB in an error message": long_value,
    "one resource described 1 000 times": repeated_resource,
    f"{SILENT} silent connections": silent_connections,
    f"{READERS} answers of 12 MB not read": unread_answers,
    f"{READERS} brokers read 12 MB": fresh_readers,
    **{f"2 MB of {name}": partial(large_request, name) for name in LARGE_REQUESTS},
    "100 000 leaders lost": leaders_lost,
}
"""The workloads for the three-broker cluster, by their names in the report, in the order in which they run."""
CROWD_ROW: Final = f"{FAILURES} of {CROWD} brokers fail"


def measure(target: Target, probe: Probe, send: Callable[[Target], None]) -> tuple[list[float], float]:
    """Run `send`, and return the heartbeat latencies in ms and the controller's peak memory growth in MB.

    The measurement goes on for SETTLE_S after `send` returns.
    """
    pid = target.node.process.pid
    time.sleep(SETTLE_S)
    Path(f"/proc/{pid}/clear_refs").write_text("5")  # Resets the peak memory, VmHWM.
    before_mb = resident_mb(pid)
    probe.delays_ms()
    send(target)
    time.sleep(SETTLE_S)
    # The kernel counts the pages of each thread with some delay.
    return probe.delays_ms(), max(0.0, resident_mb(pid, "VmHWM") - before_mb)


@contextmanager
def cluster(impl: str, version: str, brokers: int) -> Iterator[tuple[Target, Probe]]:
    """Run a controller with simulated brokers that fetch its log, and one more broker that measures
    heartbeat latency.
    """
    cluster_id = new_cluster_id()
    with work_folder() as directory, Lab(directory, version) as lab, ExitStack() as stack:
        if impl == "pykraft":
            node: Node = lab.pykraft(NODE_ID, cluster_id=cluster_id, extra=EXTRA)
        else:
            node = lab.kraft_controller(NODE_ID, cluster_id, extra=EXTRA, heap_mb=HEAP_MB, jvm_options=JVM_OPTIONS)
        crowd = [SimulatedBroker(each, cluster_id, (HOST, node.port), fetches=True) for each in range(brokers)]
        stack.enter_context(running(crowd))
        node.process.wait_for(lambda: not any(each.fenced for each in crowd), "unfenced all brokers", TIMEOUT_S)
        probe = Probe(node, cluster_id)
        stack.callback(probe.close)
        yield Target(node, cluster_id, crowd), probe


def main() -> int:
    """Benchmark heartbeats during expensive requests, print the results, and return the exit code."""
    options = parser(__doc__.splitlines()[0])
    options.epilog = "example: tools/bench hostile --only pykraft --runs 1 --rows 'leaders,brokers read'"
    options.add_argument("--rows", default="", metavar="TEXT[,TEXT]", help="only rows whose names have one of these")
    args = options.parse_args()
    jars.ensure(args.kafka, progress)
    wanted = [row for row in (*ROWS, CROWD_ROW) if any(text in row for text in args.rows.split(","))]
    delays = {row: Figure(f"{row}: heartbeat", "ms", value_max=DELAY_MS_MAX) for row in wanted}
    memory = {row: Figure(f"{row}: memory", "MB", value_max=MEMORY_MB_MAX) for row in wanted}
    crowd = Figure(f"{CROWD_ROW}: 99th percentile", "ms", ratio_max=CROWD_RATIO_MAX)

    def take(impl: str, row: str, target: Target, probe: Probe, send: Callable[[Target], None]) -> list[float]:
        found_ms, added_mb = measure(target, probe, send)
        delays[row].values[impl].append(max(found_ms))
        memory[row].values[impl].append(added_mb)
        progress(
            f"{impl:<8} {row}: {len(found_ms)} heartbeats, at most {max(found_ms):.0f} ms,"
            f" 99 % within {percentile(found_ms, 0.99):.0f} ms; {added_mb:.0f} MB"
        )
        return found_ms

    for _, impl in alternating_runs(args):
        if rows := [row for row in ROWS if row in wanted]:
            with cluster(impl, args.kafka, BROKERS) as (target, probe):
                target.create(lambda number: [0, 1 + number % 2, 2 - number % 2])
                for row in rows:
                    take(impl, row, target, probe, ROWS[row])
        if CROWD_ROW in wanted:
            with cluster(impl, args.kafka, CROWD) as (target, probe):
                target.create(lambda number: [(number + each * 7) % CROWD for each in range(3)])
                found_ms = take(impl, CROWD_ROW, target, probe, failures)
                crowd.values[impl].append(percentile(found_ms, 0.99))
    figures = [figure for row in wanted for figure in (delays[row], memory[row])]
    if CROWD_ROW in wanted:
        figures.append(crowd)
    return report("requests that cost much, and the heartbeats of others", figures, as_json=args.json)


if __name__ == "__main__":
    sys.exit(main())
