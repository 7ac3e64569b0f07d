"""Serves a running controller's web UI from a separate process, so that an open page never blocks the event loop.

That process reads the metadata log itself. It receives the recorded requests through one pipe, and queries the
controllers' other state through two others.
"""

import logging
import os
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from typing import Final, NamedTuple

from msgspec.structs import replace

from pykraft.common import real_time
from pykraft.journal.journal import Journal, dropped_text
from pykraft.journal.request import Request
from pykraft.protocol.errors import ProtocolError
from pykraft.server.events import Emit
from pykraft.server.node import Node
from pykraft.toolkit.ui.clients_view import ClientsView
from pykraft.toolkit.ui.live_state import QueryRunner, UnansweredError, ask_leader, query_runner
from pykraft.toolkit.ui.serve import UiEndpoint
lazy from pykraft.toolkit.ui import relay  # noqa: F401 - queries name its functions, so `import_ahead` must find it

log = logging.getLogger(__name__)

SEND_INTERVAL_S: Final = 0.2
CLIENTS_INTERVAL_S: Final = 0.5
BUSY_SHARE: Final = 0.1
"""The largest share of the brokers' time that collecting the data for the clients page may take."""
CLIENTS_INTERVAL_S_MAX: Final = 5.0
"""The longest pause between two collections. On a busy machine, most of a collection's time is spent waiting."""
CLIENTS_OLD_S: Final = 10.0
"""The age from which the clients page says that its data may be out of date."""
WAITING_S: Final = 2.0
"""How long a request that no fault rule delays may wait, beyond a long poll's time, before it is listed as hanging."""
END_S_MAX: Final = 5.0
"""How long the web UI's child process may take to exit before it is killed."""

type Clients = Callable[[], ClientsView | None]
"""A function that returns the current data for a cluster's clients page."""


type Addresses = Callable[[], Mapping[int, str]]
"""A function that returns the plaintext listener of each node to which the UI may resend requests."""


class Update(NamedTuple):
    """A message to the UI process: the new requests, the data for the clients page, and the nodes' addresses.

    `clients` counts only with `has_clients_news`, and is None if there is no current data. `missing` says which
    requests the journal dropped, if the page has not got all of them.
    """

    requests: Sequence[Request]
    clients: ClientsView | None
    addresses: Mapping[int, str]
    has_clients_news: bool = True
    missing: str | None = None


def start_page_process(
    place: UiEndpoint,
    name: str,
    journal: Journal,
    controllers: Mapping[int, QueryRunner],
    clients: Clients | None = None,
    addresses: Addresses | None = None,
) -> subprocess.Popen[bytes]:
    """Start the web UI in a child process, and hand it the listening sockets.

    The child exits when its stdin closes, so it ends with this process. `controllers` has a way to query each
    controller of this process, by id; the caller may update it.
    """
    (updates, *looks), theirs = zip(*(Pipe() for _ in range(3)), strict=True)
    sockets = [listener.socket.detach() for listener in place.listeners]
    fds = *(pipe.fileno() for pipe in theirs), *sockets
    code = f"import sys; sys.path[:] = {sys.path!r}; from pykraft.toolkit.ui.live import main; main{fds}"
    process = subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, pass_fds=fds
    )
    for pipe in theirs:
        pipe.close()
    for fd in sockets:
        os.close(fd)
    updates.send((name, place.token, place.link, clients is not None, addresses is not None))
    arguments = process, updates, journal, clients, addresses or dict
    threading.Thread(target=_send, args=arguments, name="ui-requests", daemon=True).start()
    for pipe in looks:
        threading.Thread(target=_serve_queries, args=(pipe, controllers), name="ui-looks", daemon=True).start()
    return process


def _send(
    process: subprocess.Popen[bytes], pipe: Connection, journal: Journal, clients: Clients | None, addresses: Addresses
) -> None:
    """Send updates to the UI process until it exits."""
    views = deque[ClientsView | None](maxlen=1)
    if clients is not None:
        threading.Thread(target=_collect, args=(process, clients, views), name="ui-clients", daemon=True).start()
    polls, seen, missing, viewed_s = new_requests(journal), 0, None, real_time.monotonic()
    try:
        while True:
            newest = journal.last_number
            requests = next(polls)
            missing = dropped_text(journal) if journal.has_dropped(None, seen) else missing
            view, has_news = (views.pop(), True) if views else (None, real_time.monotonic() - viewed_s > CLIENTS_OLD_S)
            seen, viewed_s = newest, real_time.monotonic() if has_news else viewed_s
            pipe.send(Update(requests, view, addresses(), has_news, missing))
            real_time.sleep(SEND_INTERVAL_S)
    except OSError:
        if process.wait():
            log.warning("the UI process exited with code %d; the controller keeps running", process.returncode)


def _collect(process: subprocess.Popen[bytes], clients: Clients, views: deque[ClientsView | None]) -> None:
    """Collect the data for the clients page until the UI process exits. The requests do not wait for that."""
    while process.poll() is None:
        begun_s = real_time.monotonic()
        views.append(clients())
        pause_s = (real_time.monotonic() - begun_s) / BUSY_SHARE
        real_time.sleep(min(max(CLIENTS_INTERVAL_S, pause_s), CLIENTS_INTERVAL_S_MAX))


def new_requests(journal: Journal) -> Iterator[list[Request]]:
    """Poll the journal on each iteration, and yield the requests that have ended since, or that have begun to hang.

    A request that hangs is yielded again when it ends.
    """
    last, waiting, hanging = 0, list[Request](), set[int]()
    unsent = _Unsent()
    while True:
        found = [*unsent.news(journal.unsent())]  # First, since a request goes from there to the journal.
        new = journal.after(last)
        last = new[-1].number if new else last
        polled, waiting = [*waiting, *new], []
        for request in polled:
            if request.duration_s is not None:
                hanging.discard(request.number)
                found.append(unsent.ended(request))
                continue
            waiting.append(request)
            is_hanging = request.faults or _is_overdue(request)
            if is_hanging and request.number not in hanging and request not in unsent:
                hanging.add(request.number)
                found.append(replace(request, answer=None, duration_s=None))  # It may end before it is sent.
        yield found


def _is_overdue(request: Request) -> bool:
    late_ms = real_time.time_ms() - request.time_ms - WAITING_S * 1000
    with suppress(ProtocolError):
        return late_ms > 0 and (request.api != "Fetch" or late_ms > request.message.max_wait_ms)
    return True


class _Unsent:
    """The outgoing requests that were listed while a rule held them back.

    They have no number in the journal yet, so each gets a negative one, under which its outcome is sent too.
    """

    def __init__(self) -> None:
        self._numbers = count(-1, -1)
        self._listed: dict[int, tuple[int, Request]] = {}

    def __contains__(self, request: Request) -> bool:
        return id(request.faults) in self._listed

    def news(self, held: Sequence[Request]) -> Iterator[Request]:
        """Yield the `held` requests that are not listed yet, and the listed ones that will never be sent."""
        for request in held:
            if request not in self:
                self._listed[id(request.faults)] = (number := next(self._numbers)), request
                yield replace(request, number=number, duration_s=None, unanswered=None)
        yield from [self.ended(each) for _, each in [*self._listed.values()] if each.duration_s is not None]

    def ended(self, request: Request) -> Request:
        """Return a request that has ended, with the number and the time under which it is listed."""
        if request not in self:
            return request
        number, held = self._listed.pop(id(request.faults))
        waited_s = (request.time_ms - held.time_ms) / 1000
        return replace(request, number=number, time_ms=held.time_ms, duration_s=waited_s + (request.duration_s or 0))


def _serve_queries(pipe: Connection, controllers: Mapping[int, QueryRunner]) -> None:
    """Run the UI process's queries against the active controller, and return each result or UnansweredError."""
    with suppress(EOFError, OSError):
        while True:
            try:
                pipe.send(ask_leader(controllers, pipe.recv()))
            except UnansweredError as error:
                pipe.send(error)


def end(process: subprocess.Popen[bytes]) -> None:
    """Stop the UI process to free its port, and kill it if it does not exit in time."""
    try:
        process.communicate(timeout=END_S_MAX)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


async def run_with_pages(
    name: str,
    address: tuple[str, int],
    journal: Journal,
    run: Callable[[Emit, Callable[[Node], None]], Awaitable[None]],
    emit: Emit,
    clients: Clients | None = None,
) -> None:
    """Run a controller together with its web UI, and add the UI's link to the `ready` event.

    `run` gets a callback for events, and one to call with each node after each of its starts. Raises ListenError,
    and whatever `run` raises.
    """
    place = await UiEndpoint.at(*address)
    controllers: dict[int, QueryRunner] = {}
    lock = threading.Lock()  # The controllers of a quorum start in their own threads.
    process: subprocess.Popen[bytes] | None = None

    def start_page() -> None:
        nonlocal process
        with lock:
            process = process or start_page_process(place, name, journal, controllers, clients)

    def report(event: str, **fields: object) -> None:
        if event == "ready":
            start_page()  # In ZooKeeper mode, no controller has started yet.
            fields["ui"] = place.link
            log.info("%s shows the cluster and the requests", place.link)
        emit(event, **fields)

    def on_start(node: Node) -> None:
        controllers[node.services.config.node_id] = query_runner(node)
        start_page()

    try:
        await run(report, on_start)
    finally:
        if process is not None:
            end(process)
