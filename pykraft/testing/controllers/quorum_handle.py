"""Several controllers of one quorum, for tests of failover."""

import random
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import permutations
from pathlib import Path
from typing import Any, Final

from pykraft.common.address import HostPort
from pykraft.common.path_checks import exists
from pykraft.common.ports import unused_port
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.faults.errors import FaultError, check_count
from pykraft.faults.mistakes import NodesById
from pykraft.faults.requests import standing_rule
from pykraft.faults.rule import Rules
from pykraft.faults.scope import AMONG_VOTERS
from pykraft.journal.journal import Journal
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.server.events import Emit
from pykraft.server.network.listener import as_listen_error
from pykraft.server.node import Node
from pykraft.server.settings import NodeSettings
from pykraft.testing.blocks import explained_block
from pykraft.testing.controllers.controller_group import LEADER_TIMEOUT_S
from pykraft.testing.controllers.controller_handle import Controller, thread_of
from pykraft.testing.controllers.controller_thread import ControllerThread
from pykraft.testing.controllers.handle import Handle
from pykraft.testing.controllers.history import History
from pykraft.testing.controllers.start import directory_or_temporary, node_of, running
from pykraft.testing.controllers.state import QuorumState
from pykraft.testing.errors import WaitTimeoutError

HOST: Final = "127.0.0.1"
QUICK: Final = {"controller_quorum_election_timeout_ms": 150, "controller_quorum_fetch_timeout_ms": 1000}
"""Election and fetch timeouts below Kafka's 1 s and 2 s, so that tests get a leader, and notice a dead one, sooner."""
_CUT_APIS: Final = (*sorted(AMONG_VOTERS), ApiKey.DESCRIBE_QUORUM, ApiKey.ADD_RAFT_VOTER, ApiKey.REMOVE_RAFT_VOTER)
"""The APIs that a network partition cuts: all that one controller sends to another."""


class Quorum(Handle):
    """Several controllers that a test treats as one: fault rules, waits and set-up apply to the active controller.

    `controllers` maps node ids to the individual handles. `voters` is the value of `controller.quorum.voters` for
    brokers.
    """

    def __init__(self, controllers: Mapping[int, Controller], voters: str) -> None:
        threads = [thread_of(each) for each in controllers.values()]
        state = threads[0].quorum
        assert state is not None, "the controllers of a quorum share their state"
        super().__init__(threads, state)
        self._cuts = state.cuts
        self.controllers = controllers
        self.voters = voters

    @staticmethod
    def of(
        nodes: Sequence[tuple[NodeSettings, ControllerConfig]],
        *,
        rules: Rules | None = None,
        journal: Journal | None = None,
        emit: Emit | None = None,
        on_start: Callable[[Node], None] | None = None,
    ) -> Quorum:
        """Assemble a quorum without starting it. `emit` receives its events. This is for the CLI, not a stable API."""
        settings, config = nodes[0]
        history = History((each.node_id for _, each in nodes), journal)
        state = QuorumState(history, Rules(settings.seed) if rules is None else rules, emit)
        controllers = {each[1].node_id: Controller(*each, on_start=on_start, quorum=state) for each in nodes}
        voters = ",".join(f"{each.id}@{HostPort(each.host, each.port)}" for each in config.controller_quorum_voters)
        return Quorum(NodesById(controllers), voters)

    def __repr__(self) -> str:
        return f"<quorum of {self.voters}>"

    def __getitem__(self, node_id: int) -> Controller:
        return self.controllers[node_id]

    @property
    def leader(self) -> Controller:
        """The active controller; waits for an election if necessary. Raises WaitTimeoutError after 30 s."""
        return self.wait_leader()

    def wait_leader(
        self, *, other_than: Controller | int | None = None, timeout_s: float = LEADER_TIMEOUT_S
    ) -> Controller:
        """Wait for an active controller besides `other_than`, a controller or its id, and return it."""
        excluded = None if other_than is None else self._member(other_than)

        def elected() -> ControllerThread | None:
            self.check()
            return _latest([thread_of(each) for each in self.controllers.values() if each is not excluded])

        thread = self._state.history.changes.wait_for(elected, timeout_s)
        if thread is None:
            other = "" if excluded is None else " other"
            advice = "" if self._serving() else self._threads[0].slow_disk_advice
            raise WaitTimeoutError(f"no{other} controller became active within {timeout_s} s{advice}")
        return self[thread.config.node_id]

    def kill_leader(self) -> Controller:
        """Kill the active controller as SIGKILL would, and return it. Its `start()` brings it back."""
        leader = self.leader
        leader.kill()
        return leader

    def partition(self, *sides: Collection[int]) -> None:
        """Partition the network between groups of controllers, as in `partition({1}, {2, 3})`.

        If only one group is given, it is cut off from all other controllers. Brokers still reach all controllers.
        Raises FaultError if the groups overlap or would separate no controllers.
        """
        if not all(isinstance(side, Collection) for side in sides):
            raise FaultError("give each side as a collection of node ids, as in partition({1}, {2, 3})")
        members = [{self._member(each) for each in side} for side in sides]
        if len(members) == 1:
            members.append({*self.controllers.values()} - members[0])
        if sum(map(bool, members)) < 2 or any(one & other for one, other in permutations(members, 2)):
            raise FaultError(f"partition{sides}: give at least two sides, and each controller on one side at most")
        for one, other in permutations(members, 2):
            is_cut = partial(_is_sent_to, {each.address for each in other})
            self._cuts += [standing_rule(each.rules, api, when=is_cut, close=True) for each in one for api in _CUT_APIS]

    def heal(self) -> None:
        """End all network partitions."""
        while self._cuts:
            self._cuts.pop().remove()

    def check(self) -> None:
        """Raise ControllerError if a controller has failed, other than by `kill` or by a rule."""
        for each in self._threads:
            each.check(only_unwanted=True)

    def _serving(self) -> ControllerThread | None:
        return _latest(self._threads)

    def _member(self, wanted: Controller | int) -> Controller:
        for node_id, each in self.controllers.items():
            if wanted in (node_id, each):
                return each
        raise FaultError(f"{wanted!r} is not a controller of this quorum: it has {sorted(self.controllers)}")


def _latest(threads: Sequence[ControllerThread]) -> ControllerThread | None:
    """Return the active controller with the highest epoch, since a partitioned old leader stays active for a while."""
    return max((each for each in threads if each.is_active), key=lambda each: each.leader_epoch, default=None)


def _is_sent_to(addresses: Collection[str], request: Request) -> bool:
    return not request.sent.is_incoming and request.sent.peer in addresses


@explained_block
@contextmanager
def quorum(controllers: int = 3, *, node_id: int = 1, seed: int | None = None, **options: Any) -> Iterator[Quorum]:
    """Run a quorum of several controllers until the end of the block.

    Elections are quicker than with Kafka's defaults, unless the options say otherwise.

    Args:
        controllers: The number of controllers.
        node_id: The node id of the first controller.
        seed: Makes random values repeatable.
        **options: The options of `pykraft.testing.controller`. With `zookeeper`, the controllers migrate that cluster
            and use its cluster id. `data_directory` gets a subdirectory for each node id, unless the quorum has a
            single controller whose data is already there.

    Raises the errors of `controller`.

    >>> with quorum(3) as q:
    ...     q.kill_leader()
    ...     q.read(lambda image: image.topics_by_name)
    """
    with directory_or_temporary(options.pop("data_directory", None)) as directory:
        handle = Quorum.of(quorum_nodes(Path(directory), controllers, node_id=node_id, seed=seed, **options))
        with running(handle, *handle.controllers.values()):
            yield handle


def quorum_nodes(
    directory: Path, controllers: int = 3, *, node_id: int = 1, seed: int | None = None, **options: Any
) -> list[tuple[NodeSettings, ControllerConfig]]:
    """Return the nodes for `Quorum.of`, with free ports. The options are as in `quorum`.

    Raises ConfigError, ListenError.
    """
    check_count(controllers, "controllers")
    if "port" in options:
        raise FaultError("port: the controllers of a quorum take free ports; read them from `voters`")
    host = options.get("host", HOST)
    ports = dict(enumerate(free_ports(host, controllers), node_id))
    voters = ",".join(f"{each}@{HostPort(host, port)}" for each, port in ports.items())
    directories = {each: directory / str(each) for each in ports}
    if controllers == 1 and (stored := read_meta_properties(directory)) is not None and stored.node_id == node_id:
        directories[node_id] = directory
    is_known = "zookeeper" in options or exists(directories[node_id] / "meta.properties")
    cluster_id = None if is_known else uuid_to_text(random_uuid(random.Random(seed)))
    shared: dict[str, Any] = {"controller_quorum_voters": voters, "cluster_id": cluster_id, **QUICK, **options}
    return [
        node_of(directories[each], node_id=each, port=port, seed=None if seed is None else seed + each, **shared)
        for each, port in ports.items()
    ]


def free_ports(host: str, number: int) -> list[int]:
    """Choose unused ports for the controllers of a quorum. Raises ListenError."""
    with as_listen_error(host, 0):
        return [unused_port(host) for _ in range(number)]
