"""Sets up what the rows work on: files, fixtures and running commands. A stage serves all its rows of one size."""

import os
import shutil
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from itertools import count
from pathlib import Path
from typing import Any, Final

import msgspec

from pykraft import testing
from pykraft.common.address import HostPort
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.lab.errors import LabError
from pykraft.lab.facts import zookeeper_client
from pykraft.protocol.api import response_class
from pykraft.protocol.message import Message
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.points import end_of
from pykraft.transport import BlockingConnection
from tools.benchmarks.compare import wait_for_rest
from tools.benchmarks.growth.processes import TIMEOUT_S, forked, processor_s, run, running
from tools.benchmarks.growth.shapes import LAST_CHANGES
from tools.benchmarks.log_recovery import write_broker
from tools.benchmarks.log_sample import NODE_ID
from tools.benchmarks.log_week import CLUSTER_ID

ANY_PORT: Final = "127.0.0.1:0"
LONG_SESSIONS: Final = "--override=broker.session.timeout.ms=86400000"
"""No broker of a generated log runs, and none is to be fenced during a measurement."""
_OPENER: Final = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass
class Target:
    """What a row works on. `pid` is the process that is measured, and `ready` has the addresses of a command."""

    log: Path
    scale: int
    folder: Path
    stack: ExitStack
    pid: int = field(default_factory=os.getpid)
    handle: Any = None
    ready: dict[str, Any] = field(default_factory=dict)
    numbers: Iterator[int] = field(default_factory=count)
    _connections: dict[str, BlockingConnection] = field(default_factory=dict)

    @property
    def last_offset(self) -> int:
        return end_of(StoredLog.at(self.log)).offset

    def new_name(self) -> str:
        return f"new-{next(self.numbers)}"

    def new_path(self) -> Path:
        return self.folder / self.new_name()

    def start(self, *words: object) -> None:
        """Run a command until the stage ends, and make it the process that is measured."""
        process = self.stack.enter_context(running(self.folder, *words))
        self.pid, self.ready = process.pid, self.ready | process.wait_line('"ready"')

    def rest(self) -> None:
        """Wait until the measured process is idle."""
        wait_for_rest(lambda: processor_s(self.pid))

    def http(self, request: str, body: object = None, *, may_miss: bool = False) -> bytes:
        """Send a request such as `GET /topics` to the control interface. `may_miss` accepts the status 404."""
        method, path = request.split()
        content = None if body is None else msgspec.json.encode(body)
        try:
            return self._open(urllib.request.Request(f"http://{self.ready['control']}{path}", content, method=method))
        except urllib.error.HTTPError as error:
            if may_miss and error.code == HTTPStatus.NOT_FOUND:
                return b""
            raise LabError(f"{request}: {error.read().decode()[:500]}") from None

    def page(self, query: str) -> bytes:
        """Fetch one view of the web UI."""
        return self._open(urllib.request.Request(f"{self.ready['ui']}view?{query}"))

    def _open(self, request: urllib.request.Request) -> bytes:
        with _OPENER.open(request, timeout=TIMEOUT_S) as response:
            return bytes(response.read())

    def ask(self, request: Message, version: int, address: str | None = None) -> Any:
        """Send a Kafka request to `address`, or else to the stage's listener. Raises LabError for any error code."""
        address = address or self.ready["listener"]
        if address not in self._connections:
            connection = BlockingConnection(*HostPort.parse(address), "bench", TIMEOUT_S)
            self._connections[address] = self.stack.enter_context(connection)
        response = self._connections[address].ask(request, version, response_class(request.API_KEY))
        if code := next(filter(None, _error_codes(response)), 0):
            raise LabError(f"{type(request).__name__} has failed with the error code {code}")
        return response


def _error_codes(message: Any) -> Iterator[int]:
    """Yield the error codes of a response, and of the first element of each of its arrays."""
    yield getattr(message, "error_code", 0)
    for value in msgspec.structs.astuple(message):
        if isinstance(value, list) and value and isinstance(value[0], msgspec.Struct):
            yield from _error_codes(value[0])


type Stage = Callable[[Target], None]


def files(target: Target) -> None:
    """Provide nothing but the log."""


def _copy(target: Target) -> Path:
    return Path(shutil.copytree(target.log, target.new_path()))


def controller_fixture(target: Target) -> None:
    """Start `pykraft.testing.controller` on the log."""
    options: dict[str, Any] = {"node_id": NODE_ID, "cluster_id": CLUSTER_ID, "broker_session_timeout_ms": 86_400_000}
    target.handle = target.stack.enter_context(testing.controller(data_directory=_copy(target), **options))


def controller(target: Target) -> None:
    """Start `pykraft controller` on the log."""
    authorizer = "--override=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    options = f"--listen={ANY_PORT}", f"--control={ANY_PORT}", authorizer, "--override=super.users=User:ANONYMOUS"
    target.start("controller", "--data", _copy(target), f"--node-id={NODE_ID}", LONG_SESSIONS, *options)
    target.http(f"GET /events?event=leader&wait_s={TIMEOUT_S:g}")


def cluster(target: Target) -> None:
    """Start `pykraft.testing.cluster` with the log's metadata. Requests go to its first broker."""
    target.handle = target.stack.enter_context(testing.cluster(from_log=target.log))
    target.ready["listener"] = target.handle.bootstrap_servers.partition(",")[0]
    target.rest()


def cluster_command(target: Target) -> None:
    """Start `pykraft cluster` with the log's metadata."""
    target.start("cluster", "--from-log", target.log, "--port=0", f"--control={ANY_PORT}", "--json")
    target.rest()


def one_broker(target: Target) -> None:
    """Start a cluster of Kafka 4.1 with one broker, whose topic has a partition with many batches."""
    target.handle = target.stack.enter_context(testing.cluster(1, release="4.1", topics={"topic-0": 1, "shared": 100}))
    target.ready["listener"] = target.handle.bootstrap_servers
    with suppress(LabError):  # The first request only makes the broker create the topic of the offsets.
        target.ask(FindCoordinatorRequestData("group"), 1)
    for _ in range(200 * target.scale):
        target.handle.produce("topic-0", b"value")
    target.rest()


def replay(target: Target) -> None:
    """Start `pykraft.testing.replay` shortly before the log's end."""
    target.handle = target.stack.enter_context(testing.replay(target.log, start=target.last_offset - LAST_CHANGES))


def served(target: Target) -> None:
    """Start `pykraft log serve` shortly before the log's end."""
    start = f"--from={target.last_offset - LAST_CHANGES}"
    target.start("log", "serve", target.log, start, "--paused", f"--listen={ANY_PORT}", f"--control={ANY_PORT}")
    target.ready["listener"] = target.ready["bootstrap_servers"]


def viewed(target: Target) -> None:
    """Start `pykraft log view`, and let it read the whole log."""
    target.start("log", "view", target.log, f"--listen={ANY_PORT}", "--no-browser")
    target.rest()


def recorded(target: Target) -> None:
    """Start `pykraft record` in front of a controller, and send it many requests."""
    controller(target)
    target.ready |= {"journal": target.new_path(), "controller": target.ready["listener"]}
    options = f"--to={target.ready['listener']}", f"--journal={target.ready['journal']}", "--json"
    target.start("record", f"--listen={ANY_PORT}", *options)
    target.ready["listener"] = target.ready["routes"][0]["listen"]
    for _ in range(300 * target.scale):
        target.ask(DescribeClusterRequestData(endpoint_type=2), 1)
    target.rest()


def surveyed(target: Target) -> None:
    """Write a broker's data directory, and the surveys of three brokers that have it."""
    write_broker(data := target.new_path(), 200 * target.scale, 20)
    target.ready = {"data": data, "surveys": [target.new_path() for _ in range(3)]}
    for broker, path in enumerate(target.ready["surveys"], 1):
        write_meta_properties(data, MetaProperties(CLUSTER_ID, broker))
        forked(run, "log", "survey", data, "--to", path)


def migration(target: Target) -> None:
    """Start a simulated migration with many topics, and connect to its ZooKeeper."""
    topics = {f"topic-{number}": 3 for number in range(100 * target.scale)}
    target.handle = target.stack.enter_context(testing.kafka_migration(simulated=True, brokers=3, topics=topics))
    target.ready["listener"] = target.handle.bootstrap_servers.partition(",")[0]
    client = target.ready["zookeeper"] = zookeeper_client(target.handle.zookeeper.address)
    client.start(timeout=TIMEOUT_S)
    target.stack.callback(client.close)
    target.stack.callback(client.stop)


def dual_write(target: Target) -> None:
    """Advance a simulated migration to dual write."""
    migration(target)
    target.handle.advance("dual-write", timeout_s=TIMEOUT_S)


def migration_command(target: Target) -> None:
    """Start `pykraft cluster --mode zookeeper` with many topics."""
    topics = (f"--topic=topic-{number}:3:3" for number in range(100 * target.scale))
    target.start(
        "cluster", "--mode=zookeeper", "--controllers=3", "--port=0", f"--control={ANY_PORT}", "--json", *topics
    )
    target.rest()


def dual_write_command(target: Target) -> None:
    """Advance that command's cluster to dual write."""
    migration_command(target)
    target.http("POST /migration/advance", {"stage": "dual-write"})
    target.rest()
