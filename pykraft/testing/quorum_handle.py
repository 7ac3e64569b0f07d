"""Several controllers of one quorum, for tests of what happens when one of them fails."""

from __future__ import annotations

import random
import socket
import time
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from pykraft.testing.errors import ControllerError
from pykraft.testing.handle import Controller
from pykraft.testing.start import controller

if TYPE_CHECKING:
    from pykraft.faults.requests import RequestRule
    from pykraft.journal.request import Request

HOST: Final = "127.0.0.1"
LEADER_TIMEOUT_S: Final = 30.0
POLL_INTERVAL_S: Final = 0.005
QUICK: Final = {"controller_quorum_election_timeout_ms": 150, "controller_quorum_fetch_timeout_ms": 1000}
"""A tenth of a second instead of one until there is a leader, one second instead of two until a dead one is missed."""
AMONG_VOTERS: Final = ("Vote", "BeginQuorumEpoch", "EndQuorumEpoch", "Fetch")
"""What controllers of a quorum ask each other."""


class Quorum:
    """Controllers by node id. `voters` is the value of `controller.quorum.voters` for brokers."""

    def __init__(self, controllers: Mapping[int, Controller], voters: str) -> None:
        self.controllers = controllers
        self.voters = voters
        self._cuts: list[RequestRule] = []

    def __getitem__(self, node_id: int) -> Controller:
        return self.controllers[node_id]

    @property
    def cluster_id(self) -> str:
        return next(iter(self.controllers.values())).cluster_id

    @property
    def leader(self) -> Controller:
        """The active controller, waiting for one if need be. Raises ControllerError after LEADER_TIMEOUT_S."""
        return self.wait_leader()

    def wait_leader(self, *, other_than: Controller | None = None, timeout_s: float = LEADER_TIMEOUT_S) -> Controller:
        """The active controller, once there is one `other_than` this. Raises ControllerError."""
        deadline_s = time.monotonic() + timeout_s
        while time.monotonic() < deadline_s:
            # One that is cut off believes for a while that it still leads: the latest epoch counts.
            active = [each for each in self.controllers.values() if each.is_active and each is not other_than]
            if active:
                return max(active, key=lambda each: each.leader_epoch)
            time.sleep(POLL_INTERVAL_S)
        raise ControllerError(f"no other controller became active within {timeout_s} s")

    def kill_leader(self) -> Controller:
        """End the active controller as SIGKILL would; `start()` brings it back. Returns it."""
        leader = self.leader
        leader.kill()
        return leader

    def partition(self, *sides: Collection[int]) -> None:
        """Controllers of different sides cannot reach each other from now on; brokers reach all of them."""
        for one, other in ((one, other) for one in sides for other in sides if one is not other):
            unreachable = {self[node_id].address for node_id in other}
            for node_id in one:
                self._cuts += [
                    self[node_id].on(api, when=partial(_is_sent_to, unreachable), close=True, times=None, optional=True)
                    for api in AMONG_VOTERS
                ]

    def heal(self) -> None:
        """All reach each other again."""
        cuts, self._cuts = self._cuts, []
        for rule in cuts:
            rule.remove()


def _is_sent_to(addresses: Collection[str], request: Request) -> bool:
    return not request.sent.is_incoming and request.sent.peer in addresses


@contextmanager
def quorum(controllers: int = 3, *, node_id: int = 1, seed: int | None = None, **options: Any) -> Iterator[Quorum]:
    """Runs several controllers that elect a leader among them, until the end of the block.

    Their ids count from `node_id`; `options` are those of `pykraft.testing.controller`. Elections are quicker than
    Kafka's defaults unless options say otherwise. With `zookeeper` they migrate its cluster, and have its id. Raises as
    `controller` does.

    >>> with quorum(3) as q:
    ...     q.kill_leader()
    ...     q.leader.read(lambda image: image.topics_by_name)
    """
    from pykraft.protocol.uuids import random_uuid, uuid_to_text

    ports = dict(enumerate(_free_ports(controllers), node_id))
    voters = ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in ports.items())
    cluster_id = None if "zookeeper" in options else uuid_to_text(random_uuid(random.Random(seed)))
    others: dict[str, Any] = {"controller_quorum_voters": voters, **QUICK, **options}
    with ExitStack() as stack, ThreadPoolExecutor(controllers) as threads:

        def start(node_id: int) -> Controller:
            own_seed = None if seed is None else seed + node_id
            settings: dict[str, Any] = {
                "node_id": node_id,
                "port": ports[node_id],
                "cluster_id": cluster_id,
                "seed": own_seed,
            }
            return stack.enter_context(controller(**settings, **others))

        # At the same time: none is ready before a majority runs.
        handles = dict(zip(ports, threads.map(start, ports), strict=True))
        yield Quorum(handles, voters)


def _free_ports(number: int) -> list[int]:
    with ExitStack() as stack:
        taken = [stack.enter_context(socket.socket()) for _ in range(number)]
        for each in taken:
            each.bind((HOST, 0))
        return [each.getsockname()[1] for each in taken]
