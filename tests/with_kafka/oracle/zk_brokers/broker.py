"""A broker for the random dual-write tests. It runs Kafka's code, injects network faults, and checks its logs."""

import base64
import math
from contextlib import asynccontextmanager
from typing import NamedTuple

import trio

from pykraft.core.migration.propagator import RequestType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import uuid_to_text
from tests.support.situations import reached
from tests.with_kafka.oracle.zk_brokers.cache import Cache
from tests.with_kafka.oracle.zk_brokers.process import encoded

LEFTOVER = "long-gone", 0
"""The (topic, partition) of a stray log directory that has no topic id and is unknown to the controller."""
REJECTIONS = ErrorCode.STALE_BROKER_EPOCH, ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ErrorCode.UNKNOWN_SERVER_ERROR
SLOW_S = 0.05, 0.5, 5, 45
"""The possible delays of a slow request or response. The last is longer than the request timeout."""


class Given(NamedTuple):
    """The topic id and partition epoch that a broker last applied to one of its partition logs."""

    topic_id: str
    partition_epoch: int


class Broker:
    """A ZooKeeper-mode broker that runs Kafka's code. `story` is the test run, with its JVM and fault rates."""

    def __init__(self, broker_id, story, directory):
        self.id = broker_id
        self.is_running = self.is_paused = self.dies_in_creation = self.has_rejected = False
        self._story, self._rng, self._directory = story, story.rng, directory
        self._starts = 0
        self._disks = [f"disk{number}" for number in range(self._rng.choice((1, 2)))]
        self._logs = {}
        """The topic id of each log, or None, by topic, partition and whether it is a future replica."""
        self._given = {}
        self._caches = []
        self._has_rejected_metadata = False
        self._forgotten = set()
        """The partitions whose pending deletion the controller lost through a failover or a rejected StopReplica."""
        self._finds_strays = True
        """Whether Kafka's code has accepted the last FULL LeaderAndIsr."""
        for disk in self._disks:
            (self._home / disk).mkdir(parents=True)

    @property
    def _home(self):
        return self._directory / f"broker{self.id}-{self._starts}"

    def _run(self, command, **arguments):
        result = self._story.java(command, self.id, **arguments)
        if "logs" in result:
            self._logs = {(topic, number, is_future): topic_id for topic, number, is_future, topic_id in result["logs"]}
        return result

    # -- the process and its disks ---------------------------------------------------------------------------------

    def start(self):
        self._run("start", log_dirs=",".join(str(self._home / disk) for disk in self._disks))
        self.is_running, self.has_rejected, self._has_rejected_metadata = True, False, False
        self._caches = [
            Cache(self.id, release, run, self._story, self._report) for release, run in self._story.caches.items()
        ]
        without_id = [key for key, topic_id in self._logs.items() if topic_id is None and key[:2] != LEFTOVER]
        reached("a broker returns with a log without an id", without_id)
        reached("a broker returns with a future replica", any(is_future for _, _, is_future in self._logs))

    def kill(self):
        before = self._home
        self._starts += 1
        self._run("kill", directory=str(before), copy=str(self._home))
        self.is_running = self.is_paused = self.dies_in_creation = False
        for directory in self._home.glob("*/*-[0-9]"):  # LogManager does not list a log that it was creating.
            topic, _, number = directory.name.rpartition("-")
            self._logs.setdefault((topic, int(number), False), None)

    def add_leftover(self):
        (self._home / self._disks[-1] / "{}-{}".format(*LEFTOVER)).mkdir(exist_ok=True)

    def flush(self):
        self._run("flush")

    def move_a_log_to_another_disk(self):
        if self._logs:
            topic, number, _ = self._rng.choice(sorted(self._logs))
            self._run("move", topic=topic, partition=number, disk=str(self._home / self._rng.choice(self._disks)))

    # -- requests --------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def connect(self):
        await trio.lowlevel.checkpoint()
        if not self.is_running:
            raise ConnectionRefusedError
        yield _Connection(self, self._starts)

    async def respond(self, starts, request, version, response_class):
        """Deliver a request with random network faults, and return the response.

        `starts` is the broker's start count when the connection was opened. A restart since then loses the request.
        """
        is_metadata = request.API_KEY == ApiKey.UPDATE_METADATA
        self._check_zookeeper_came_first(request)
        await self._travel(starts, "a request is lost")
        if self._rng.random() < self._story.rejection_rate:
            reached("a request is rejected")
            self.has_rejected = True
            self._has_rejected_metadata |= is_metadata
            if request.API_KEY == ApiKey.STOP_REPLICA:
                self._forgotten |= {key for key, _, _ in _partitions(request)}
            return response_class(error_code=self._rng.choice(REJECTIONS))
        response = self._apply(request, version, response_class)
        await self._travel(starts, "a response is lost")
        for cache in self._caches if is_metadata else ():
            cache.note_response(request)
        return response

    async def _travel(self, starts, loss):
        is_slow, is_lost = (self._rng.random() < self._story.fault_rate for _ in range(2))
        await trio.sleep(self._rng.choice(SLOW_S) if is_slow else self._rng.random() / 500)
        while self.is_paused:  # noqa: ASYNC110  The clock is virtual.
            await trio.sleep(0.5)
        reached(loss, is_lost)
        if is_lost or starts != self._starts:
            raise trio.BrokenResourceError

    def _apply(self, request, version, response_class):
        is_leader_and_isr, before = request.API_KEY == ApiKey.LEADER_AND_ISR, self._logs
        logs_before_kill = self._rng.randrange(3) if self.dies_in_creation else -1
        result = self._run("request", logs_before_kill=logs_before_kill, **encoded(request, version))
        self._story.note(f"broker {self.id} gets {_summary(request)}: {result.get('exception', '')}")
        self._check_deletions(before, request)
        for cache in self._caches if request.API_KEY == ApiKey.UPDATE_METADATA else ():
            cache.apply(request, _summary(request), has_rejected=self._has_rejected_metadata)
        for key, topic_id, state in _partitions(request) if is_leader_and_isr and "exception" not in result else ():
            if self._logs.get((*key, False)) == topic_id:
                self._given[key] = Given(topic_id, state.partition_epoch)
        if "response" not in result:
            reached("a broker is killed while it creates logs")
            self._story.note(f"broker {self.id} is killed in that request")
            self.kill()
            raise trio.BrokenResourceError
        if is_leader_and_isr and request.type == RequestType.FULL:
            self._finds_strays = "exception" not in result
            reached("Kafka rejects a FULL request", not self._finds_strays)
        if "exception" in result and "does not have a topic ID" not in result["exception"]:
            self._report(f"exception: {result['exception']}")
        return response_class.decode(base64.b64decode(result["response"]), version)

    # -- checks ----------------------------------------------------------------------------------------------------

    def _report(self, finding):
        self._story.findings.append(f"broker {self.id}: {finding}")

    def _check_zookeeper_came_first(self, request):
        for (_, number), topic_id, state in _partitions(request) if request.API_KEY != ApiKey.STOP_REPLICA else ():
            epoch = state.partition_epoch if request.API_KEY == ApiKey.LEADER_AND_ISR else state.zk_version
            for problem in self._story.zookeeper_order.problems(topic_id, number, epoch):
                self._report(f"{problem}, in {_summary(request)}")

    def _check_deletions(self, before, request):
        """Report the partition logs that `request` has wrongly deleted. `before` has the broker's earlier logs.

        A deletion is wrong if the broker was told to host the replica, and the controller has not removed it since.
        """
        for (topic, number, is_future), topic_id in before.items():
            now = self._logs.get((topic, number, is_future), "gone")
            if is_future or now == topic_id or (topic_id is None and now != "gone"):
                continue
            reached("a log is deleted")
            self._forgotten.discard((topic, number))
            given = self._given.pop((topic, number), None)
            if given and self._story.lost_at.get((given.topic_id, number, self.id), -math.inf) <= given.partition_epoch:
                self._report(f"deleted log: {topic}-{number}, which it should keep, by {_summary(request)}")

    def led_partitions(self):
        """Return the topic id and the number of each partition for which Kafka's code acts as the leader."""
        replicas = self._run("describe")["replicas"]
        led = {partition for partition, (leader, *_) in replicas.items() if leader == self.id}
        return {(id_, number) for (topic, number, _), id_ in self._logs.items() if f"{topic}-{number}" in led}

    def note_failover(self, image):
        """Record that the new controller knows nothing of the deletions that the broker has missed so far."""
        self._forgotten |= self._old_logs(image)
        for cache in self._caches:
            cache.note_failover()

    def _assigned(self, image):
        return {
            (topic.name, number): (uuid_to_text(topic.id), state)
            for topic in image.topics_by_id.values()
            for number, state in topic.partitions.items()
            if self.id in state.replicas
        }

    def _old_logs(self, image):
        assigned = self._assigned(image)
        return {
            (topic, number)
            for (topic, number, _), topic_id in self._logs.items()
            if (topic, number) not in assigned or topic_id not in (None, assigned[topic, number][0])
        }

    def check_end(self, image):
        """Report where the broker's replicas and metadata caches differ from `image`.

        Call this after the controller's last request is delivered.
        """
        found = self._run("describe")
        old_logs = self._old_logs(image)
        # Under Kafka's controller too, only a FULL request removes these logs, and one without an id defeats it.
        excused = set() if self._finds_strays else old_logs & {*self._forgotten, LEFTOVER}
        reached("a failover forgets a deletion that no FULL request repairs", excused - {LEFTOVER})
        for topic, number in sorted(old_logs - excused):
            self._report(f"old log: {topic}-{number}")
        assigned = self._assigned(image)
        if excused & assigned.keys() and not self._story.has_warned(self.id):
            self._report(f"no warning: it does not serve {excused & assigned.keys()}")
        for (topic, number), (topic_id, state) in assigned.items():
            hosted = self._logs.get((topic, number, False)), found["replicas"].get(f"{topic}-{number}")
            wanted = topic_id, [state.leader, state.leader_epoch, list(state.replicas)]
            if (topic, number) not in old_logs and hosted != wanted:
                self._report(f"replica: {topic}-{number} is {hosted} instead of {wanted}")
        for cache in self._caches:
            cache.check_end(image)


class _Connection(NamedTuple):
    broker: Broker
    starts: int

    async def ask(self, request, version, response_class):
        return await self.broker.respond(self.starts, request, version, response_class)


def _partitions(request):
    """Yield ((topic name, partition index), topic id or None, partition state) for each partition in a request."""
    for topic in request.topic_states:
        topic_id = uuid_to_text(topic.topic_id) if hasattr(topic, "topic_id") else None
        for state in topic.partition_states:
            yield (topic.topic_name, state.partition_index), topic_id, state


def _summary(request):
    kind = f"{ApiKey(request.API_KEY).name} {RequestType(getattr(request, 'type', 0)).name}"
    return f"{kind} " + " ".join(
        f"{topic}-{number}({(topic_id or '')[:4]},{getattr(state, 'leader', '')},{state.leader_epoch})"
        for (topic, number), topic_id, state in _partitions(request)
    )
