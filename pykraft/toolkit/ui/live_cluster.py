"""The cluster page of a running controller or quorum. It follows the leader, or says why it cannot."""

import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final

from pykraft.common import real_time
from pykraft.errors import PykraftError
from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.ui.address import LinkError
from pykraft.toolkit.ui.cluster_page import ClusterPage
from pykraft.toolkit.ui.elements import Node
from pykraft.toolkit.ui.live_state import Lag, LiveState, QueryRunner, UnansweredError, look
from pykraft.toolkit.ui.live_status import StatusWatch
from pykraft.toolkit.ui.migration_view import live_migration, no_status
from pykraft.toolkit.ui.page import Reading, View
from pykraft.toolkit.ui.replicas import replicas

INTERVAL_S: Final = 0.5
IDLE_S: Final = 5.0
"""How long after its last view a tab with live state counts as open."""
LAGS_KEPT_MAX: Final = 1_200


class LiveCluster:
    """Renders the log of the controller that leads now.

    After a failover or a restart, the log is read again from its start, since the records of the earlier leader may
    have been truncated or erased. `ask` serves the quick polls, and `ask_slowly` the migration's status.
    """

    def __init__(
        self,
        ask: QueryRunner,
        ask_slowly: QueryRunner,
        links: Mapping[str, str],
        cause: Callable[[int], Node | None],
    ) -> None:
        self._ask, self._links, self._cause = ask, links, cause
        self._reading = Reading("pykraft", links)
        self._page = ClusterPage(self._reading)
        self._state: LiveState | None = None
        self._lags: deque[Lag] = deque(maxlen=LAGS_KEPT_MAX)
        self._shown_s: dict[str, float] = {}
        self.status_watch = StatusWatch(ask_slowly, lambda: self._state if self._is_open("migration") else None)

    @property
    def is_read(self) -> bool:
        return self._page.is_read

    def opening(self, query: Mapping[str, str]) -> View:
        """Return the placeholder view that is shown while the log is read. Raises LinkError."""
        return self._page.opening(query)

    def show(self, query: Mapping[str, str]) -> View:
        """Render the view that a URL's query selects. Raises LinkError."""
        page = self._page
        try:
            return page.show(query)
        except LinkError:
            raise
        except PykraftError, OSError:
            return page.without_log(query)

    def _is_open(self, tab: str) -> bool:
        return real_time.monotonic() - self._shown_s.get(tab, -IDLE_S) < IDLE_S

    def _live_part(self, tab: str) -> Iterator[Node]:
        """Yield what the tab `quorum` or `migration` shows of the present."""
        self._shown_s[tab] = real_time.monotonic()
        state, status = self._state, self.status_watch.status
        if tab == "quorum":
            yield from () if state is None else replicas(state.quorum)
        elif state is None:
            yield from no_status("It needs an active controller.")
        elif status is None or status.source != state.source:
            yield from no_status(f"It is being read: {self.status_watch.progress or 'one moment'} …")
        else:
            yield from live_migration(status, [*self._lags], real_time.time_ms(), self.status_watch.progress)

    def read(self, on_more: Callable[[], None]) -> None:
        """Poll the controllers' state, and follow the leader's log, until the controllers' process ends."""
        source, announced_s = None, real_time.monotonic()
        with suppress(EOFError, OSError):
            while True:
                try:
                    state = self._ask(look)
                except UnansweredError as error:
                    self._lose(str(error), on_more)
                else:
                    if state.source != source:
                        source = state.source
                        self._read_log(state, on_more)
                    self._state = state
                    self._lags += [] if state.lag is None else [state.lag]
                    self._reading.set_doubt(None)
                # A browser asks again only after news, so each view needs some, however long this poll has taken.
                if any(self._is_open(tab) or at_s >= announced_s for tab, at_s in [*self._shown_s.items()]):
                    announced_s = real_time.monotonic()
                    on_more()
                real_time.sleep(INTERVAL_S)

    def _lose(self, reason: str, on_more: Callable[[], None]) -> None:
        if self._state is not None or not (self._reading.doubt or "").startswith(reason):
            self._state = None
            self._reading.set_doubt(f"{reason} ({clock(real_time.time_ms())} UTC), so the page may be out of date.")
            on_more()

    def _read_log(self, state: LiveState, on_more: Callable[[], None]) -> None:
        self._reading.is_closed = True
        self._reading = Reading(f"controller {state.source.node_id}", self._links)
        self._page = page = ClusterPage(self._reading, self._cause, self._live_part)
        threading.Thread(target=page.read, args=(state.source.directory, on_more), name="log", daemon=True).start()
