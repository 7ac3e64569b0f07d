"""Runs three pykraft or Kafka controllers that migrate a large cluster, and times each step of the benchmark.

The simulated brokers register and send heartbeats, but do not fetch the metadata log. They only count the topic names
in the controller's requests, because a hundred brokers that decoded the requests would compete with the controllers for
CPU.
"""

import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from kazoo.client import KazooClient

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, Node, PykraftNode
from pykraft.lab.errors import LabError
from pykraft.lab.facts import zookeeper_client
from pykraft.lab.ports import HOST
from pykraft.lab.process import LogReader
from pykraft.lab.quorum import PYKRAFT, Quorum
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.message import Message
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.rehearsal.lab_migrate.watch import Watch
from pykraft.transport import BlockingConnection
from pykraft.zookeeper import paths
from tools.benchmarks import large_tree, turns
from tools.benchmarks.admin_cluster import JVM_OPTIONS
from tools.benchmarks.compare import progress
from tools.benchmarks.failover import commits
from tools.benchmarks.large_tree import CLUSTER_ID, Size
from tools.benchmarks.start import resident_mb

CONTROLLERS: Final = 3
HEARTBEAT_INTERVAL_S: Final = 2.0
"""Kafka's default interval between broker heartbeats."""
TIMEOUT_S: Final = 1_200.0
REPORT_INTERVAL_S: Final = 30.0
POLL_S: Final = 0.02
QUIET_SHARE: Final = 0.15
"""The controllers are quiet when together they use less than this share of a core for QUIET_S."""
QUIET_S: Final = 0.5
QUIET_WAIT_S_MAX: Final = 10.0
TOPIC, LITERAL, READ, ALLOW = 2, 3, 3, 3


class Cost(NamedTuple):
    """Wall time and the controllers' total CPU time, either as durations or as clock readings."""

    wall_s: float
    processor_s: float

    def __str__(self) -> str:
        return f"{self.wall_s:.3f} s, processor {self.processor_s:.3f} s"

    def since(self, earlier: Cost) -> Cost:
        return Cost(self.wall_s - earlier.wall_s, self.processor_s - earlier.processor_s)


class _MeasuredLab(Lab):
    """A lab in which Kafka's controllers use their usual JVM options, and pykraft logs slow event loop iterations."""

    kafka_heap_mb = 0

    def kraft_controller(self, *arguments: Any, **options: Any) -> Node:
        return super().kraft_controller(*arguments, heap_mb=self.kafka_heap_mb, jvm_options=JVM_OPTIONS, **options)

    def pykraft(self, *arguments: Any, **options: Any) -> PykraftNode:
        return super().pykraft(*arguments, program=("-P", turns.__file__), **options)


class ReceivedMetadata:
    """Counts the topics in the controller requests that each broker has received."""

    def __init__(self, size: Size) -> None:
        self._topics, self._hosted = size.topics, large_tree.hosted_topics(size)
        self._counts: Counter[tuple[int, ApiKey]] = Counter()

    def tap(self, broker_id: int, _arrived_s: float, key: ApiKey, frame: bytes) -> None:
        self._counts[broker_id, key] += frame.count(large_tree.TOPIC_PREFIX.encode())

    def forget(self) -> None:
        self._counts = Counter()

    def is_whole(self, broker_id: int) -> bool:
        """Return whether a broker has received all topics in UpdateMetadata, and all that it hosts in LeaderAndIsr."""
        has_all = self._counts[broker_id, ApiKey.UPDATE_METADATA] >= self._topics
        return has_all and self._counts[broker_id, ApiKey.LEADER_AND_ISR] >= self._hosted[broker_id]


class LargeCluster:
    """A controller quorum that migrates a cluster of simulated brokers from ZooKeeper.

    The methods that time a step return their results keyed by the label in the report. They raise LabError on failure.
    """

    def __init__(self, size: Size, quorum: Quorum, zookeeper: str, client: KazooClient) -> None:
        self._quorum, self._client = quorum, client
        self._received = ReceivedMetadata(size)
        self.zookeeper = zookeeper
        self.controller_ports = {node_id: node.port for node_id, node in quorum.nodes.items()}
        addresses = [(HOST, port) for port in self.controller_ports.values()]
        self.brokers = [
            SimulatedBroker(
                broker_id,
                CLUSTER_ID,
                (HOST, self._leader.port),
                controllers=addresses,
                kind="zookeeper",
                fetches=False,
                heartbeat_interval_s=HEARTBEAT_INTERVAL_S,
                tap=self._received.tap,
            )
            for broker_id in range(size.brokers)
        ]
        self._watch = Watch(list(quorum.nodes.values()), zookeeper, lambda _: None, lambda _: None)
        self._logs = [LogReader(node.process.log) for node in quorum.nodes.values()]
        self._processor_s: dict[int, float] = {}
        """The CPU time of each controller by process id, including the controllers that were killed."""
        self.peak_memory_mb = 0.0

    @property
    def _leader(self) -> Node:
        return self._quorum.nodes[self._quorum.wait_leader()]

    def now(self) -> Cost:
        for node in self._quorum.nodes.values():
            if node.is_running:
                pid = node.process.pid
                self._processor_s[pid] = time.clock_gettime((~pid << 3) | 2)  # Linux's clock of another process
        return Cost(time.monotonic(), sum(self._processor_s.values()))

    def migrate(self, brokers_started: Cost) -> dict[str, Cost]:
        moments = self._wait(
            {
                "copying": self._enters("ZK_MIGRATION"),
                "copied": self._enters("SYNC_KRAFT_TO_ZK"),
                "dual write": self._enters("DUAL_WRITE"),
                "informed": self._are_informed,
            }
        )
        return {
            "the copy": moments["copied"].since(moments["copying"]),
            "start until dual write": moments["dual write"].since(brokers_started),
            "start until all brokers have metadata": moments["informed"].since(brokers_started),
        }

    def change(self, number: int) -> dict[str, Cost]:
        """Time a config change and a new ACL until each reaches ZooKeeper. `number` must differ between calls."""
        topic, new_topic = large_tree.topic_name(number), f"new-{number}"
        config = configs.AlterConfigsResource(TOPIC, topic, [configs.AlterableConfig("retention.ms", 0, "1000")])
        acl = AclCreation(TOPIC, new_topic, LITERAL, "User:new", "*", READ, ALLOW)
        acl_path = paths.acl_resource(paths.PatternType.LITERAL, "Topic", new_topic)
        return {
            "one config until ZooKeeper has it": self._write(
                configs.IncrementalAlterConfigsRequestData([config]), paths.topic_config(topic)
            ),
            "one ACL until ZooKeeper has it": self._write(CreateAclsRequestData([acl]), acl_path),
        }

    def _write(self, request: Message, path: str) -> Cost:
        is_written = threading.Event()
        self._client.exists(path, watch=lambda _: is_written.set())
        with BlockingConnection(HOST, self._leader.port, "bench", TIMEOUT_S) as connection:
            begun = self.now()
            response: Any = connection.ask(request, 1, response_class(request.API_KEY))
            (result,) = getattr(response, "responses", None) or response.results
            if result.error_code or not is_written.wait(TIMEOUT_S):
                raise LabError(f"{path} was not written: {result}")
            return self.now().since(begun)

    def restart_broker(self) -> dict[str, Cost]:
        broker = self.brokers[0]
        broker.stop(TIMEOUT_S)
        self.wait_quiet()
        self._received.forget()
        begun = self.now()
        broker.start()
        moments = self._wait({"informed": lambda: self._received.is_whole(broker.broker_id)})
        return {"a broker's return until it has metadata": moments["informed"].since(begun)}

    def fail_over(self, number: int) -> dict[str, Cost]:
        """Kill the active controller, time the failover, and then restart the killed controller."""
        leader_id = self._quorum.wait_leader()
        others = [node for node_id, node in self._quorum.nodes.items() if node_id != leader_id]
        is_in_dual_write = self._enters("DUAL_WRITE")
        self._received.forget()
        self.now()
        self._quorum.nodes[leader_id].kill()
        begun = self.now()
        moments = self._wait(
            {
                "the next commit": lambda: any(commits(node.port, 1 + number % 8) for node in others),
                "dual write": is_in_dual_write,
                "all brokers have metadata": self._are_informed,
            }
        )
        self._quorum.restart(leader_id)
        return {f"failover until {name}": moment.since(begun) for name, moment in moments.items()}

    @property
    def terms(self) -> int:
        """The number of times that any controller has become the active one so far."""
        self._watch.poll()
        return sum(state == "WAIT_FOR_CONTROLLER_QUORUM" for state, _ in self._watch.states)

    def long_turns(self) -> list[tuple[float, str]]:
        """Return the CPU time in ms and the task of each slow event loop iteration that pykraft logged since the last
        call.
        """
        lines = (line.removeprefix(turns.MARK) for log in self._logs for line in log.new_lines() if turns.MARK in line)
        return [(float(taken_ms), task) for taken_ms, task in (line.split(maxsplit=1) for line in lines)]

    def wait_quiet(self) -> None:
        """Wait until the controllers are nearly idle or QUIET_WAIT_S_MAX has passed, and record their peak memory."""
        deadline_s = time.monotonic() + QUIET_WAIT_S_MAX
        while time.monotonic() < deadline_s:
            begun = self.now()
            time.sleep(QUIET_S)
            if self.now().since(begun).processor_s < QUIET_SHARE * QUIET_S:
                break
        for node in self._quorum.nodes.values():
            node.process.require_running()
            self.peak_memory_mb = max(self.peak_memory_mb, resident_mb(node.process.pid, "VmHWM"))

    def _enters(self, state: str) -> Callable[[], bool]:
        """Return a predicate that is true once a migration driver has entered `state` after this call."""
        seen = len(self._watch.states)
        return lambda: any(entered == state for entered, _ in self._watch.states[seen:])

    def _are_informed(self) -> bool:
        return all(self._received.is_whole(broker.broker_id) for broker in self.brokers)

    def _wait(self, conditions: dict[str, Callable[[], bool]]) -> dict[str, Cost]:
        """Wait for all conditions, and return the wall and CPU clock readings at which each first became true."""
        moments: dict[str, Cost] = {}
        begun = self.now()
        deadline_s, next_report_s = begun.wall_s + TIMEOUT_S, begun.wall_s + REPORT_INTERVAL_S
        while missing := [name for name in conditions if name not in moments]:
            if time.monotonic() > deadline_s:
                raise LabError(f"timed out after {TIMEOUT_S:.0f} s waiting for {', '.join(missing)}")
            time.sleep(POLL_S)
            self._watch.poll()
            moments |= {name: self.now() for name in missing if conditions[name]()}
            if time.monotonic() > next_report_s:
                next_report_s += REPORT_INTERVAL_S
                reached = [f"{name} after {moment.since(begun)}" for name, moment in moments.items()]
                progress(f"{'':<8}waiting for {missing[0]}; so far: {', '.join(reached) or 'nothing'}")
        return {name: moments[name] for name in conditions}


@contextmanager
def migrated(
    folder: Path, zookeeper_data: Path, size: Size, impl: str, version: str
) -> Iterator[tuple[LargeCluster, dict[str, Cost]]]:
    """Yield a cluster in dual write, with default timeouts, and the costs of its migration. Raises LabError."""
    shutil.copytree(zookeeper_data, folder / "zookeeper/data")
    with _MeasuredLab(folder, version) as lab:
        lab.kafka_heap_mb = size.kafka_heap_mb
        zookeeper = lab.zookeeper(heap_mb=large_tree.ZOOKEEPER_HEAP_MB).address
        makes = [PYKRAFT if impl == "pykraft" else version] * CONTROLLERS
        quorum = Quorum(lab, makes, release=jars.release(version), zookeeper=zookeeper).start(CLUSTER_ID)
        client = zookeeper_client(zookeeper)
        client.start(timeout=TIMEOUT_S)
        try:
            cluster = LargeCluster(size, quorum, zookeeper, client)
            cluster.wait_quiet()
            begun = cluster.now()
            with running(cluster.brokers):
                yield cluster, cluster.migrate(begun)
        finally:
            client.stop()
            client.close()
