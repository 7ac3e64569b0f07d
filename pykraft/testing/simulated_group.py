"""Start simulated brokers for a controller."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count, islice
from typing import Any, Final

from pykraft.controller.releases import Release
from pykraft.fakes.broker.broker import Kind, SimulatedBroker, running
from pykraft.testing.handle import Controller
from pykraft.testing.quorum_handle import Quorum

START_TIMEOUT_S: Final = 60.0
START_TIMEOUT_S_EACH: Final = 0.5
"""Hundreds of brokers take some seconds, and much longer on a machine with other work."""
HEARTBEAT_INTERVAL_S_EACH: Final = 0.02
"""A few brokers send heartbeats more often than hundreds: no test waits for one, and a controller serves all."""
HEARTBEATS_IN_SESSION_MIN: Final = 4

_running: Final[set[tuple[str, int]]] = set()
"""The cluster and the id of each broker that runs."""


@contextmanager
def simulated_brokers(
    controller: Controller | Quorum,
    brokers: int | Iterable[int] = 1,
    *,
    release: str | None = None,
    kind: Kind = "kraft",
    racks: Sequence[str] = (),
    wait: bool = True,
    **settings: Any,
) -> Iterator[list[SimulatedBroker]]:
    """Runs simulated brokers until the end of the block; it begins when all of them serve and know of each other.

    Those of a `Quorum` follow whichever controller leads. `brokers` is how many, or their ids; otherwise these count on
    from those of the controllers. `release` is that of the brokers, such as `3.9.1`, and otherwise that of the
    cluster's metadata.version. `racks` are given to them in turn.
    Without `wait` the block begins at once. `settings` are other ones of `SimulatedBroker`.
    Raises SimulatedBrokerError when the controller refuses one, or does not let it serve.

    >>> with controller() as c, simulated_brokers(c, 3) as brokers:
    ...     brokers[0].kill()
    """
    cluster = controller.cluster_id
    if isinstance(controller, Quorum):
        settings["controllers"] = [_address(each) for each in controller.controllers.values()]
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
            controller=_address(controller),
            release=release,
            kind=kind,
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
                _wait_until_all_serve(controller, started)
            yield started
    finally:
        _running.difference_update(keys)


def _address(controller: Controller) -> tuple[str, int]:
    host, _, port = controller.address.rpartition(":")
    return host, int(port)


def _end_sessions(controller: Controller, keys: Iterable[tuple[str, int]]) -> None:
    """Those of brokers with these ids that an earlier test has run: a new one would have to wait for their end."""
    ids = [broker_id for _, broker_id in keys]
    unfenced = controller.read(
        lambda image: [each for each in ids if each in image.brokers and not image.brokers[each].fenced]
    )
    for each in unfenced:
        controller.fence(each)


def _wait_until_all_serve(controller: Controller, brokers: Sequence[SimulatedBroker]) -> None:
    timeout_s = START_TIMEOUT_S + START_TIMEOUT_S_EACH * len(brokers)
    for broker in brokers:
        broker.wait_unfenced(timeout_s)
    end_offset = controller.read(lambda image: image.offset) + 1
    for broker in brokers:
        broker.wait(lambda each: not each.fetches or each.fetched_offset >= end_offset, timeout_s)
