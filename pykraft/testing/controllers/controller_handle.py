"""The handle of one controller."""

from collections.abc import Callable, Mapping

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.faults.rule import Rules
from pykraft.journal.journal import Journal
from pykraft.server.events import Emit
from pykraft.server.node import Node
from pykraft.server.settings import NodeSettings
from pykraft.testing.controllers.controller_thread import ControllerThread
from pykraft.testing.controllers.handle import Handle, group_of
from pykraft.testing.controllers.history import History
from pykraft.testing.controllers.state import HandleState, QuorumState


class Controller(Handle):
    """The test handle of one controller, which runs in its own thread. `pykraft.testing.controller` starts one.

    Most methods come from `Handle`. If the controller is part of a quorum, this handle covers only this node's rules,
    requests and events, whether or not the node is the active controller.
    """

    def __init__(
        self,
        settings: NodeSettings,
        config: ControllerConfig,
        *,
        rules: Rules | None = None,
        journal: Journal | None = None,
        emit: Emit | None = None,
        on_start: Callable[[Node], None] | None = None,
        quorum: QuorumState | None = None,
    ) -> None:
        history = History({config.node_id, *config.voter_ids}, journal) if quorum is None else quorum.history
        state = HandleState(history, Rules(settings.seed) if rules is None else rules, emit)
        self._thread = ControllerThread(settings, config, state, quorum, on_start)
        super().__init__([self._thread], state)

    def __repr__(self) -> str:
        return f"<controller {self.node_id} at {self.address}>"

    @property
    def controllers(self) -> Mapping[int, Controller]:
        """A mapping from the node id to this controller, so that a test can treat it like a quorum."""
        return {self.node_id: self}

    @property
    def error(self) -> BaseException | None:
        """The exception that ended the controller, if one did."""
        return self._thread.error

    @property
    def has_ended_by_itself(self) -> bool:
        """Whether the controller has crashed or failed, as opposed to `stop` and `kill`."""
        return self._thread.has_ended_by_itself

    def kill_leader(self) -> Controller:
        """Kill this controller as SIGKILL would, and return it, so that a test can treat it like a quorum."""
        self.kill()
        return self

    def check(self) -> None:
        """Raise ControllerError if the controller has failed or crashed."""
        self._thread.check()

    def _serving(self) -> ControllerThread | None:
        return self._thread if self._thread.is_ready else None


def thread_of(controller: Controller) -> ControllerThread:
    """Return the thread behind a controller's handle, for pykraft's own code."""
    return group_of(controller).threads[0]
