"""Starts a group of simulated brokers for a controller or a quorum."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count, islice
from typing import Any, Final

from pykraft.address import HostPort
from pykraft.controller.releases import Release
from pykraft.fakes.broker.broker import SimulatedBroker, running
from pykraft.fakes.broker.mode import BrokerMode, is_zookeeper_mode
from pykraft.testing.handle import Controller
from pykraft.testing.quorum_handle import Quorum

START_TIMEOUT_S: Final = 60.0
START_TIMEOUT_S_EACH: Final = 0.5
"""Hundreds of brokers take some seconds, and much longer on a loaded machine."""
HEARTBEAT_INTERVAL_S_EACH: Final = 0.02
"""The heartbeat interval grows with the group: small tests never wait, and large ones do not flood the controller."""
HEARTBEATS_IN_SESSION_MIN: Final = 4

_running: Final[set[tuple[str, int]]] = set()
"""The cluster id and broker id of each running broker."""


@contextmanager
def simulated_brokers(
    controller: Controller | Quorum,
    brokers: int | Iterable[int] = 1,
    *,
    release: str | None = None,
    kind: BrokerMode = "kraft",
    racks: Sequence[str] = (),
    wait: bool = True,
    mode: BrokerMode | None = None,
    **settings: Any,
) -> Iterator[list[SimulatedBroker]]:
    """Run simulated brokers until the end of the block, which begins when all are unfenced and know each other.

    `brokers` is a number of brokers or their ids; by default the ids follow those of the controllers. Brokers of a
    `Quorum` follow the active controller. `release` is their Kafka release, such as `3.9.1`; by default that of the
    cluster's metadata.version. `mode` (or `kind`) is `kraft`, or `zk` or `zookeeper` for migrating brokers in ZooKeeper
    mode. `racks` are assigned round-robin. With `wait=False` the block begins at once. `settings` are passed to
    `SimulatedBroker`. Raises SimulatedBrokerError when the controller rejects a broker or does not unfence it, and
    ValueError for an unknown mode.

    >>> with controller() as c, simulated_brokers(c, 3) as brokers:
    ...     brokers[0].kill()
    """
    if is_zookeeper_mode(kind) and mode == "kraft":
        raise ValueError(f"mode={mode!r} contradicts kind={kind!r}: they are the same option, so give only one")
    cluster = controller.cluster_id
    if isinstance(controller, Quorum):
        settings["controllers"] = [HostPort.parse(each.address) for each in controller.controllers.values()]
        first_id, controller = max(controller.controllers) + 1, controller.leader
    else:
        first_id = controller.node_id + 1
    if isinstance(brokers, int):
        free = (each for each in count(first_id) if (cluster, each) not in _running)
        brokers = islice(free, brokers)
    keys = {(cluster, each): each for each in brokers}
    if release is None:
        release = str(controller.read(lambda image: Release.of_metadata_version(image.metadata_version)))
    started = [
        SimulatedBroker(
            broker_id=each,
            cluster_id=cluster,
            controller=HostPort.parse(controller.address),
            release=release,
            kind=kind if mode is None else mode,
            rack=racks[position % len(racks)] if racks else None,
            **settings,
        )
        for position, each in enumerate(keys.values())
    ]
    if "heartbeat_interval_s" not in settings:
        interval_s_max = controller.broker_session_timeout_ms / 1000 / HEARTBEATS_IN_SESSION_MIN
        for broker in started:
            broker.heartbeat_interval_s = min(interval_s_max, HEARTBEAT_INTERVAL_S_EACH * len(started))
    _end_sessions(controller, keys.keys() - _running)
    _running.update(keys)
    try:
        with running(started):
            if wait:
                _wait_until_unfenced(controller, started)
            yield started
    finally:
        _running.difference_update(keys)


def _end_sessions(controller: Controller, keys: Iterable[tuple[str, int]]) -> None:
    """Fence brokers with these ids that an earlier test left behind, so that new ones need not wait for the timeout."""
    ids = [broker_id for _, broker_id in keys]
    unfenced = controller.read(
        lambda image: [each for each in ids if each in image.brokers and not image.brokers[each].fenced]
    )
    for each in unfenced:
        controller.fence(each)


def _wait_until_unfenced(controller: Controller, brokers: Sequence[SimulatedBroker]) -> None:
    timeout_s = START_TIMEOUT_S + START_TIMEOUT_S_EACH * len(brokers)
    for broker in brokers:
        broker.wait_unfenced(timeout_s)
    end_offset = controller.read(lambda image: image.offset) + 1
    for broker in brokers:
        broker.wait(lambda each: not each.fetches or each.fetched_offset >= end_offset, timeout_s)
