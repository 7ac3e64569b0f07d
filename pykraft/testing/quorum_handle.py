"""Several controllers of one quorum, for tests of failover."""

from __future__ import annotations

import random
import socket
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, Final

from pykraft.faults.requests import RequestRule
from pykraft.journal.request import Request
from pykraft.polling import poll
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.testing.errors import ControllerError
from pykraft.testing.handle import Controller
from pykraft.testing.start import controller

HOST: Final = "127.0.0.1"
LEADER_TIMEOUT_S: Final = 30.0
POLL_INTERVAL_S: Final = 0.005
QUICK: Final = {"controller_quorum_election_timeout_ms": 150, "controller_quorum_fetch_timeout_ms": 1000}
"""Shorter than Kafka's 1 s and 2 s, so that tests get a leader, and notice a dead one, sooner."""
AMONG_VOTERS: Final = ("Vote", "BeginQuorumEpoch", "EndQuorumEpoch", "Fetch")
"""The APIs that the controllers of a quorum send each other."""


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
        """The active controller; waits for an election if necessary. Raises ControllerError after 30 s."""
        return self.wait_leader()

    def wait_leader(self, *, other_than: Controller | None = None, timeout_s: float = LEADER_TIMEOUT_S) -> Controller:
        """Wait for an active controller besides `other_than`, and return it. Raises ControllerError on a timeout."""
        candidates = [each for each in self.controllers.values() if each is not other_than]
        active = poll(lambda: [each for each in candidates if each.is_active], timeout_s, interval_s=POLL_INTERVAL_S)
        if not active:
            raise ControllerError(f"no other controller became active within {timeout_s} s")
        # A partitioned leader stays active for a while: the latest epoch counts.
        return max(active, key=lambda each: each.leader_epoch)

    def kill_leader(self) -> Controller:
        """Kill the active controller as SIGKILL would, and return it. Its `start()` brings it back."""
        leader = self.leader
        leader.kill()
        return leader

    def partition(self, *sides: Collection[int]) -> None:
        """Cut the network between the sides, each a collection of node ids. Brokers still reach all controllers."""
        for one, other in ((one, other) for one in sides for other in sides if one is not other):
            unreachable = {self[node_id].address for node_id in other}
            for node_id in one:
                self._cuts += [
                    self[node_id].on(api, when=partial(_is_sent_to, unreachable), close=True, times=None, optional=True)
                    for api in AMONG_VOTERS
                ]

    def heal(self) -> None:
        """End all network partitions."""
        cuts, self._cuts = self._cuts, []
        for rule in cuts:
            rule.remove()


def _is_sent_to(addresses: Collection[str], request: Request) -> bool:
    return not request.sent.is_incoming and request.sent.peer in addresses


@contextmanager
def quorum(controllers: int = 3, *, node_id: int = 1, seed: int | None = None, **options: Any) -> Iterator[Quorum]:
    """Run a quorum of several controllers until the end of the block.

    Their ids count from `node_id`; `options` are those of `pykraft.testing.controller`. Elections are quicker than
    Kafka's defaults unless options say otherwise. With `zookeeper` they migrate that cluster and take its id. Raises
    the errors of `controller`.

    >>> with quorum(3) as q:
    ...     q.kill_leader()
    ...     q.leader.read(lambda image: image.topics_by_name)
    """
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
