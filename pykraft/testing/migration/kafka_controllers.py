"""The handle of Apache Kafka's controllers in a migration test, which reaches them over the network."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final, NoReturn, TypeVar

import trio

from pykraft.client.quorum import NodeRequestError, QuorumFacts, connected_to_leader
from pykraft.common.blocking import run_blocking
from pykraft.common.polling import poll
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.detached import detached
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.faults.errors import FaultError
from pykraft.faults.migration import state_named
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import EncodeError
from pykraft.protocol.message import Message
from pykraft.security.client import ClientSecurity
from pykraft.testing.controllers import admin
from pykraft.testing.controllers.controller_group import LEADER_TIMEOUT_S
from pykraft.testing.controllers.migration_control import MigrationControl
from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.controllers.searches import ImageCondition
from pykraft.testing.controllers.set_up_calls import SetUpCalls
from pykraft.testing.errors import ControllerError, RejectedError, WaitTimeoutError
from pykraft.testing.migration.processes import Processes
from pykraft.testing.migration.real_nodes import START_TIMEOUT_S
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog

RETRY_INTERVAL_S: Final = 0.1
SILENT_VERSIONS: Final = ("3.6.0", "3.6.1")
_INSTANCE_MEMBERS: Final = ("rules", "journal", "events", "broker_session_timeout_ms")

T = TypeVar("T")


class KafkaControllers(SetUpCalls):
    """Controls Apache Kafka's controllers through a subset of the `Quorum` interface.

    The members that need pykraft's controller raise FaultError. With `only`, the handle stops and starts that node
    alone.
    """

    def __init__(self, processes: Processes, security: ClientSecurity | None, only: int | None = None) -> None:
        self._processes, self._security, self._only = processes, security, only
        self._ids = [*processes] if only is None else [only]
        self._addresses = [node.address for node in processes.values()]
        self._epoch = 0
        self.address = ",".join(processes[each].address for each in self._ids)
        self.voters = ",".join(f"{node_id}@{node.address}" for node_id, node in processes.items())
        self.migration = _DriverLog(processes, lambda: self.node_id)

    def __repr__(self) -> str:
        return f"<Apache Kafka's controllers at {self.address}>"

    def __getattr__(self, name: str) -> NoReturn:
        _refuse(name, is_known=hasattr(Quorum, name) or name in _INSTANCE_MEMBERS)

    @property
    def cluster_id(self) -> str:
        return self._processes.cluster_id

    @property
    def node_id(self) -> int:
        return self._once_elected(self._describe).leader_id if self._only is None else self._only

    @property
    def is_running(self) -> bool:
        return any(self._processes[each].is_running for each in self._ids)

    @property
    def controllers(self) -> Mapping[int, KafkaControllers]:
        return {each: KafkaControllers(self._processes, self._security, each) for each in self._ids}

    @property
    def is_active(self) -> bool:
        return self._leader_now() in self._ids

    @property
    def leader_epoch(self) -> int:
        """The epoch of the active controller; without one, the last epoch that this handle has seen."""
        self._leader_now()
        return self._epoch

    @property
    def leader(self) -> KafkaControllers:
        return self.wait_leader()

    def wait_leader(
        self, *, other_than: KafkaControllers | int | None = None, timeout_s: float = LEADER_TIMEOUT_S
    ) -> KafkaControllers:
        """Wait for an active controller besides `other_than`, and return its handle. Raises WaitTimeoutError."""
        excluded = (None, other_than.node_id if isinstance(other_than, KafkaControllers) else other_than)
        self._require_running()
        found = poll(self._leader_now, timeout_s, until=lambda each: each not in excluded, interval_s=RETRY_INTERVAL_S)
        if found in excluded:
            raise WaitTimeoutError(
                f"no{' other' * (other_than is not None)} controller became active within {timeout_s} s"
            )
        leader = KafkaControllers(self._processes, self._security, found)
        leader._epoch = self._epoch
        return leader

    def read(self, fn: Callable[[MetadataImage], T]) -> T:
        """Call `fn` with the committed image, and return a copy of the result. Raises ControllerError."""
        return detached(fn(self._once_elected(LeadersLog(self._addresses, self._security).read)[1]))

    def wait(self, condition: Callable[[MetadataImage], T], timeout_s: float = 10.0) -> T:
        """Poll the committed image, and return the first true result of `condition`. Raises WaitTimeoutError."""
        watched, log = ImageCondition(condition), LeadersLog(self._addresses, self._security)

        def is_decided() -> bool:
            self._require_running()
            with suppress(NodeRequestError):
                watched.evaluate(run_blocking(log.read)[1])
            return watched.is_decided

        poll(is_decided, timeout_s)
        return watched.result(timeout_s)

    def start(self, timeout_s: float | None = START_TIMEOUT_S) -> None:
        """Start the controllers that do not run, and wait until they are ready. Raises LabError."""
        for node_id in self._ids:
            if not self._processes[node_id].is_running:
                self._processes.start(node_id)
        for node_id in self._ids:
            self._processes.wait_started(node_id, timeout_s or START_TIMEOUT_S)

    def stop(self) -> None:
        for node_id in self._ids:
            self._processes.stop(node_id)

    def kill(self) -> None:
        for node_id in self._ids:
            self._processes.kill(node_id)

    def kill_leader(self) -> KafkaControllers:
        """Kill the active controller as SIGKILL would, and return its handle, whose `start()` brings it back."""
        leader = self.leader if self._only is None else self
        leader.kill()
        return leader

    def restart(self) -> None:
        self.stop()
        self.start()

    def _set_up(self, subject: str, request: Message) -> None:
        async def send() -> Message:
            async with connected_to_leader(self._addresses, LEADER_TIMEOUT_S, self._security) as (node, _):
                return await node.ask(request, response_class(request.API_KEY))

        self._once_elected(self._describe)
        try:
            admin.raise_errors(run_blocking(send))
        except ApiError as error:
            raise RejectedError(f"{subject}: {error}".removesuffix(": "), error.code) from None
        except NodeRequestError as error:
            if isinstance(error.__cause__, EncodeError):
                raise FaultError(str(error.__cause__)) from None
            raise ControllerError(f"{subject} may or may not have been changed: {error}") from error

    def _leader_now(self) -> int | None:
        if self.is_running:
            with suppress(NodeRequestError):
                quorum = run_blocking(self._describe)
                self._epoch = quorum.leader_epoch
                return quorum.leader_id
        return None

    async def _describe(self) -> QuorumFacts:
        async with connected_to_leader(self._addresses, LEADER_TIMEOUT_S, self._security) as (_, quorum):
            return quorum

    def _once_elected(self, request: Callable[[], Awaitable[T]]) -> T:
        async def repeat() -> T:
            deadline_s = trio.current_time() + LEADER_TIMEOUT_S
            while True:
                self._require_running()
                try:
                    return await request()
                except NodeRequestError as error:
                    if trio.current_time() > deadline_s:
                        raise ControllerError(
                            f"no controller was active within {LEADER_TIMEOUT_S} s: {error}"
                        ) from None
                await trio.sleep(RETRY_INTERVAL_S)

        return run_blocking(repeat)

    def _require_running(self) -> None:
        if not self.is_running:
            raise ControllerError(f'no controller runs at {self.address}: call advance("quorum") or start()')


class _DriverLog:
    """Waits for migration states by searching the log output of Apache Kafka's active controller."""

    def __init__(self, processes: Processes, leader_id: Callable[[], int]) -> None:
        self._processes, self._leader_id = processes, leader_id

    def __getattr__(self, name: str) -> NoReturn:
        _refuse(name, is_known=hasattr(MigrationControl, name))

    def wait(self, state: str, timeout_s: float = 10.0) -> None:
        """Wait until the active controller has entered this state since its start. Raises WaitTimeoutError."""
        for version in SILENT_VERSIONS:
            if any(node.process.has_logged(f"Kafka version: {version} ") for node in self._processes.values()):
                raise FaultError(f"Kafka {version} does not log the states of its migration: use 3.6.2 or later")
        line = f" to {state_named(state).name} state"
        if not poll(
            lambda: self._processes[self._leader_id()].process.has_logged(line), timeout_s, interval_s=RETRY_INTERVAL_S
        ):
            raise WaitTimeoutError(f"the migration has not reached {state} after {timeout_s} s")


def _refuse(name: str, *, is_known: bool) -> NoReturn:
    if name.startswith("_") or not is_known:
        raise AttributeError(f"Apache Kafka's controllers have no member {name!r}")
    raise FaultError(f"`{name}` needs pykraft's controller: use it with like_kafka=True or --like-kafka instead")
