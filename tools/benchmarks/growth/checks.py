"""Two checks at the size of a large cluster, which are no ratios of two sizes."""

import json
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, get_args, get_type_hints

from pykraft.lab.errors import LabError
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.toolkit.ui.address import ClusterAddress
from tools.benchmarks.growth.processes import TIMEOUT_S, forked, run
from tools.benchmarks.growth.shapes import CONFIGS, TOPIC, write_topics
from tools.benchmarks.growth.stages import ANY_PORT, LONG_SESSIONS, Target

TOPICS: Final = 30_000
MIN_ISR_RATIO_MAX: Final = 1.5
READING_S: Final = 20.0
_TOPICS_PER_REQUEST: Final = 250

Verdict = tuple[str, bool]
"""What was seen, and whether that meets the goal."""


def min_isr(folder: Path) -> Verdict:
    """Compare a diagnosis of topics that set min.insync.replicas with that of topics that set retention.ms."""
    seconds = []
    for key in "min.insync.replicas", "retention.ms":
        forked(write_topics, folder / key, TOPICS, {key: CONFIGS[key]})
        seconds.append(min(forked(run, "log", "diagnose", folder / key).seconds for _ in range(2)))
    ratio = seconds[0] / seconds[1]
    return (
        f"{seconds[0]:.2f} s / {seconds[1]:.2f} s = {ratio:.2f}, at most {MIN_ISR_RATIO_MAX}",
        ratio <= MIN_ISR_RATIO_MAX,
    )


def quorum(folder: Path) -> Verdict:
    """Read every route and page of a large quorum in three loops at once, and see whether its epoch stays."""
    with ExitStack() as stack:
        target = Target(folder, 1, folder, stack)
        addresses = (f"--{each}={ANY_PORT}" for each in ("listen", "control", "ui"))
        target.start("controller", "--controllers=3", "--data", folder / "data", LONG_SESSIONS, *addresses)
        try:
            _fill(target)
        except LabError as error:
            return f"nothing was read, because the topics could not be created: {error}", False
        paths = json.loads(target.http("GET /openapi.json"))["paths"]
        routes = [path for path, methods in paths.items() if "get" in methods and "{" not in path]
        routes += [f"/topics?name={TOPIC}", "/topics?name=later&wait_s=0.1", "/topics?configs={}&wait_s=0.1"]
        tabs = get_args(get_type_hints(ClusterAddress)["tab"])
        pages = [partial(target.page, each) for each in ("page=requests", *(f"tab={tab}" for tab in tabs))]
        reads = [partial(target.http, f"GET {each}", may_miss=True) for each in routes]
        before = _epoch(target)
        with ThreadPoolExecutor() as pool:
            count = sum(pool.map(_read_in_a_loop, (reads, reads[::-1], pages)))
        after = _epoch(target)
    return f"epoch {before} before and {after} after {count} reads", before == after


def _epoch(target: Target) -> int:
    return max(int(each["epoch"]) for each in json.loads(target.http("GET /controllers")))


def _fill(target: Target) -> None:
    leader = json.loads(target.http(f"GET /leader?wait_s={TIMEOUT_S:g}"))["listener"]
    for broker in 11, 12, 13:
        own, features = bytes([broker]) * 16, [Feature("metadata.version", 1, 30)]
        listeners = [Listener("PLAINTEXT", "broker.invalid", broker)]
        request = BrokerRegistrationRequestData(
            broker, target.ready["cluster_id"], own, listeners, features, log_dirs=[own]
        )
        epoch = target.ask(request, 3, leader).broker_epoch
        target.ask(BrokerHeartbeatRequestData(broker, epoch, 2**40), 1, leader)
    configs = [CreatableTopicConfig(*each) for each in CONFIGS.items()]
    for first in range(0, TOPICS, _TOPICS_PER_REQUEST):
        topics = [CreatableTopic(f"topic-{first + each}", 3, 3, [], configs) for each in range(_TOPICS_PER_REQUEST)]
        target.ask(CreateTopicsRequestData(topics), 7, leader)


def _read_in_a_loop(reads: Sequence[Callable[[], object]]) -> int:
    count, end_s = 0, time.monotonic() + READING_S
    while time.monotonic() < end_s:
        count += len([read() for read in reads])
    return count


CHECKS: Final[dict[str, Callable[[Path], Verdict]]] = {
    f"check: log diagnose of {TOPICS:,} topics, min.insync.replicas / retention.ms": min_isr,
    f"check: a quorum of {TOPICS:,} topics keeps its leader while it is read": quorum,
}
