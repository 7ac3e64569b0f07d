"""Measures the CPU time of an in-process cluster of a given size, for the `size` part of `tools/bench cluster`."""

from __future__ import annotations

import gc
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from pykraft.broker.storage.record_batch import encode_batch
from pykraft.image.metadata_image import MetadataImage
from pykraft.lab.errors import LabError
from pykraft.protocol.messages.produce_request import PartitionProduceData, ProduceRequestData, TopicProduceData
from pykraft.protocol.messages.produce_response import ProduceResponseData
from pykraft.testing import Cluster, cluster
from pykraft.transport import BlockingConnection

TOPICS: Final = 10
TIMEOUT_S: Final = 120.0
REST_S: Final = 0.3
"""How long a cluster must use less than 4 % of a core to count as idle."""
_PRODUCE_VERSION: Final = 9


class Costs(NamedTuple):
    """The CPU time of three workloads: creating topics, resyncing a restarted broker, and producing.

    `fenced` counts the broker fencings other than the one that the restart causes.
    """

    creation_s: float
    return_s: float
    produce_s: float
    fenced: int


def costs(partitions: int) -> Costs:
    """Measure the CPU time of a default three-broker cluster with `partitions` partitions of three replicas."""
    with cluster(3) as c:

        def create() -> None:
            for number in range(TOPICS):
                c.create_topic(f"topic-{number}", partitions // TOPICS, 3)

        def bring_back() -> None:
            c.broker(3).start()
            c.wait(_is_in_sync, TIMEOUT_S)

        creation_s = _processor_s(create)
        requests = _requests_to_all(c)
        produce_s = _processor_s(lambda: _produce(c, requests))
        c.broker(3).shut_down(TIMEOUT_S)
        return_s = _processor_s(bring_back)
        return Costs(creation_s, return_s, produce_s, len(c.find_events("broker_fenced")) - 1)


def _is_in_sync(image: MetadataImage) -> bool:
    partitions = (each for topic in image.topics_by_name.values() for each in reversed(topic.partitions.values()))
    return all(len(each.isr) == len(each.replicas) for each in partitions)


def _requests_to_all(c: Cluster) -> dict[int, ProduceRequestData]:
    led: dict[int, dict[str, list[int]]] = {}
    for (name, index), leader in c.broker(1).leaders.items():
        led.setdefault(leader, {}).setdefault(name, []).append(index)
    return {leader: _request(topics) for leader, topics in led.items()}


def _request(topics: dict[str, list[int]]) -> ProduceRequestData:
    batch = encode_batch([(None, bytes(100))], time.time_ns() // 1_000_000)
    data = [
        TopicProduceData(name, partition_data=[PartitionProduceData(each, batch) for each in indexes])
        for name, indexes in topics.items()
    ]
    return ProduceRequestData(None, -1, int(TIMEOUT_S * 1000), data)


def _produce(c: Cluster, requests: dict[int, ProduceRequestData]) -> None:
    for leader, request in requests.items():
        with BlockingConnection(c.broker(leader).host, c.broker(leader).port, "bench", TIMEOUT_S) as connection:
            response = connection.ask(request, _PRODUCE_VERSION, ProduceResponseData)
        if errors := {each.error_code for topic in response.responses for each in topic.partition_responses} - {0}:
            raise LabError(f"broker {leader} has rejected a write with the errors {errors}")


def _processor_s(load: Callable[[], None]) -> float:
    """Return the CPU time that this process uses from the start of `load` until it is idle again."""
    wait_for_rest(time.process_time)
    gc.collect()
    before_s = time.process_time()
    load()
    return wait_for_rest(time.process_time) - before_s


def wait_for_rest(processor_s: Callable[[], float]) -> float:
    """Wait until a cluster is idle, and return the CPU time that it had used by then."""
    while True:
        before_s = processor_s()
        time.sleep(REST_S)
        if processor_s() - before_s < REST_S / 25:
            return before_s
