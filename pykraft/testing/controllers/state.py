"""The state of a test's `Controller` or `Quorum` that survives restarts: fault rules, recorded requests and events."""

import tempfile
import threading
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

from pykraft.core.log.files import without_sync
from pykraft.faults.requests import RequestFaults
from pykraft.faults.rule import Rule, Rules
from pykraft.faults.scope import Scope
from pykraft.gate import Gate
from pykraft.journal.journal import has_readers
from pykraft.server.diagnostics import diagnostic_interceptor
from pykraft.server.events import Emit
from pykraft.server.forced_fencing import FencedBrokers
from pykraft.testing.controllers.history import History, QuorumFeed, Timeline

STOPPED: Final = "has stopped; start() starts it again"


class HandleState:
    """The fault rules, requests, events and forcibly fenced brokers of one controller, or of a whole quorum."""

    def __init__(self, history: History, rules: Rules, emit: Emit | None = None) -> None:
        self.history = history
        self.rules = rules
        self.journal = history.journal
        self.timeline = Timeline(history, emit)
        self.fenced = FencedBrokers(rules)
        self.is_restarting = False
        """Whether a restart is in progress. Waits in other threads then continue although no controller runs."""
        self.why_not_running = STOPPED
        self._restart = threading.Lock()
        self._brokers: Path | None = None
        self._brokers_lifetime = ExitStack()

    @contextmanager
    def restarting(self) -> Iterator[None]:
        """Set `is_restarting` during the block. A concurrent restart waits until the block has ended."""
        with self._restart:
            self.is_restarting = True
            try:
                yield
            finally:
                self.is_restarting = False
                self.history.changes.notify()

    def drop_rules(self) -> None:
        """Remove all rules, but remember them, so that the pytest plugin still checks that they have fired."""
        self.rules.cleared.update(self.rules)
        self.rules.clear()

    def broker_gate(self, broker_id: int, apis: Iterable[int]) -> Gate:
        """Return the gate that applies this journal and these rules to an in-memory broker that serves the `apis`."""
        if self.rules.scope is not None:
            self.rules.scope.broker_apis.update(apis)
        journal = diagnostic_interceptor("the journal", self.journal.of_node(broker_id))
        faults = RequestFaults(self.rules, broker_id)
        return Gate(journal, faults) if has_readers(self.journal) else Gate(faults)

    def broker_directory(self, broker_id: int) -> Path:
        """Return the path for the log directory of a real broker."""
        with self.history.lock:
            if self._brokers is None:
                temporary = tempfile.TemporaryDirectory(prefix="pykraft-brokers-", ignore_cleanup_errors=True)
                self._brokers = Path(self._brokers_lifetime.enter_context(temporary))
                self._brokers_lifetime.enter_context(without_sync(self._brokers))
            return self._brokers / str(broker_id)

    def remove_broker_directories(self) -> None:
        """Delete the temporary log directories of real brokers."""
        self._brokers = None
        self._brokers_lifetime.close()


class QuorumState(HandleState):
    """The state that a quorum's controllers share. `feed` merges their events and commits into one timeline."""

    def __init__(self, history: History, rules: Rules, emit: Emit | None = None) -> None:
        super().__init__(history, rules, emit)
        rules.scope = Scope(history.controller_ids)
        self.feed = QuorumFeed(history, self.timeline)
        self.cuts: list[Rule[Any]] = []
        """The rules that partition the network."""
