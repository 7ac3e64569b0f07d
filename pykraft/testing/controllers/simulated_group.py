"""Starts a group of simulated brokers for a controller or a quorum."""

import inspect
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count, islice
from typing import Any, Final, Protocol

from pykraft.broker.broker import SimulatedBroker, running, server_of
from pykraft.broker.mode import BrokerMode
from pykraft.common.address import HostPort
from pykraft.core.controller.releases import Release
from pykraft.faults.errors import FaultError, check_broker_id, unknown
from pykraft.testing.blocks import explained_block
from pykraft.testing.controllers.handle import Handle, group_of
from pykraft.testing.controllers.history import History
from pykraft.testing.controllers.quorum_handle import Quorum

START_TIMEOUT_S: Final = 60.0
START_TIMEOUT_S_EACH: Final = 0.5
"""The extra start timeout per broker. Starting hundreds of brokers takes seconds, or much longer under load."""
HEARTBEAT_INTERVAL_S_EACH: Final = 0.02
"""Multiplied by the number of simulated brokers started together, this gives their heartbeat interval, up to a cap.

Tests with few brokers then run fast, and many brokers do not flood the controller.
"""
HEARTBEATS_IN_SESSION_MIN: Final = 4

_running: Final[Counter[tuple[str, int]]] = Counter()
"""Counts the running simulated brokers per (cluster id, broker id). A test may start the same id twice."""


class StartBrokers(Protocol):
    """The type of the `simulated_brokers` fixture, which takes the options of `pykraft.testing.simulated_brokers`."""

    def __call__(self, *controller_and_brokers: Handle | int | Iterable[int], **options: Any) -> list[SimulatedBroker]:
        """Start brokers that run until the end of the test."""


@explained_block
@contextmanager
def simulated_brokers(
    controller: Handle,
    brokers: int | Iterable[int] = 1,
    *,
    release: str | None = None,
    racks: Sequence[str] = (),
    wait: bool = True,
    mode: BrokerMode = "kraft",
    **settings: Any,
) -> Iterator[list[SimulatedBroker]]:
    """Run simulated brokers during a `with` block, which is entered once all are unfenced and know each other.

    Args:
        controller: The controller or quorum to register with. The brokers of a quorum follow its active controller.
        brokers: The broker ids, or a number of brokers, which get the free ids above the controllers' ids.
        release: Their Kafka release, such as `3.9.1`; by default that of the cluster's metadata.version.
        racks: Their racks, assigned round-robin.
        wait: With False the block begins at once.
        mode: `kraft`, or `zk` or `zookeeper` for migrating brokers in ZooKeeper mode.
        **settings: Further arguments of `SimulatedBroker`.

    Raises SimulatedBrokerError when the controller rejects a broker or does not unfence it, and
    ValueError for an unknown mode or setting, or for the id of a controller.

    >>> with controller() as c, simulated_brokers(c, 3) as brokers:
    ...     brokers[0].kill()
    """
    if not isinstance(controller, Handle):
        raise FaultError(f"controller={controller!r}: give a controller or quorum, as in simulated_brokers(c, 3)")
    if isinstance(racks, str):
        raise FaultError(f"racks={racks!r}: give a list of names")
    _check_settings(settings)
    cluster, address, history = controller.cluster_id, controller.address, group_of(controller).state.history
    external = history.external_broker_ids
    if isinstance(controller, Quorum):
        settings["controllers"] = [HostPort.parse(each.address) for each in controller.controllers.values()]
        address = controller.leader.address
    if isinstance(brokers, int):
        brokers = free_broker_ids(controller, brokers)
    ids = _checked_ids(list(brokers), history, fetches=settings.get("fetches", True))
    keys = {(cluster, each): each for each in ids}
    if release is None:
        release = str(controller.read(lambda image: Release.of_metadata_version(image.metadata_version)))
    started = [
        SimulatedBroker(
            broker_id=each,
            cluster_id=cluster,
            controller=HostPort.parse(address),
            release=release,
            kind=mode,
            rack=racks[position % len(racks)] if racks else None,
            **settings,
        )
        for position, each in enumerate(keys.values())
    ]
    recorded = controller.read(lambda image: {key: each.directories for key, each in image.brokers.items()})
    for broker in started:  # With other directories, the broker's replicas would be offline.
        server_of(broker).lifecycle.take_directories(recorded.get(broker.broker_id, ()))
        server_of(broker).state.read_controller = group_of(controller).read_if_serving
        server_of(broker).state.free_id = group_of(controller).free_broker_id
    if "heartbeat_interval_s" not in settings:
        interval_s_max = controller.broker_session_timeout_ms / 1000 / HEARTBEATS_IN_SESSION_MIN
        for broker in started:
            broker.heartbeat_interval_s = min(interval_s_max, HEARTBEAT_INTERVAL_S_EACH * len(started))
    _end_sessions(controller, [key for key in keys if not _running[key] and key[1] not in external])
    _running.update(keys.keys())
    try:
        with running(started):
            if wait:
                _wait_until_unfenced(controller, started)
            yield started
    finally:
        _running.subtract(keys.keys())


def free_broker_ids(controller: Handle, number: int) -> list[int]:
    """Return the lowest `number` unused broker ids that are above the highest controller id."""
    history = group_of(controller).state.history
    following = count(max(history.controller_ids) + 1)
    external, cluster = history.external_broker_ids, controller.cluster_id
    return list(islice((each for each in following if not _running[cluster, each] and each not in external), number))


def _check_settings(settings: Iterable[str]) -> None:
    known = [name for name in inspect.signature(SimulatedBroker).parameters if name != "kind"]  # That is `mode` here.
    others = inspect.signature(simulated_brokers).parameters
    for name in settings:
        if name not in known:
            raise unknown("option of simulated brokers", name, [*others, *known])


def _checked_ids(ids: list[int], history: History, *, fetches: bool) -> list[int]:
    """Validate broker ids, and return them. Raises FaultError.

    Brokers that do not fetch the metadata log (`fetches=False`) may share an id with a controller, like Kafka's
    combined broker and controller nodes.
    """
    for each, times in Counter(ids).items():
        check_broker_id(each)
        if fetches and each in history.controller_ids:
            raise history.not_a_broker(each)
        if times > 1:
            raise FaultError(f"broker {each} is listed twice: start a second incarnation with a second call")
    return ids


def _end_sessions(controller: Handle, keys: Iterable[tuple[str, int]]) -> None:
    """Fence brokers left over from an earlier test, so that their ids can be reused without a session timeout.

    `keys` has (cluster id, broker id) pairs.
    """
    ids = [broker_id for _, broker_id in keys]
    registered = controller.read(lambda image: [image.brokers[each] for each in ids if each in image.brokers])
    for each in registered:
        if each.fenced:
            group_of(controller).free_broker_id(each.id, each.epoch)
        else:
            controller.fence(each.id)


def _wait_until_unfenced(controller: Handle, brokers: Sequence[SimulatedBroker]) -> None:
    timeout_s = START_TIMEOUT_S + START_TIMEOUT_S_EACH * len(brokers)
    for broker in brokers:
        broker.wait_unfenced(timeout_s)
    end_offset = controller.read(lambda image: image.offset) + 1
    for broker in brokers:
        broker.wait(lambda each: not each.fetches or each.fetched_offset >= end_offset, timeout_s)
