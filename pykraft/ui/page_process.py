"""Serves a running controller's web UI from a separate process, so that an open page never blocks the event loop.

That process reads the metadata log itself. It receives the recorded requests through one pipe, and queries the
controller's other state through another.
"""

from __future__ import annotations

import logging
import os
import subprocess
import sys
import threading
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Iterable, Iterator
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from operator import attrgetter
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

import trio

from pykraft.common import real_time
from pykraft.gate import KilledError
from pykraft.journal.request import Request
from pykraft.server.events import Emit
from pykraft.server.node import Node
from pykraft.ui.clients_view import ClientsView
from pykraft.ui.live_state import QueryRunner, query_runner
from pykraft.ui.serve import UiEndpoint

log = logging.getLogger(__name__)

SEND_INTERVAL_S: Final = 0.2
CLIENTS_INTERVAL_S: Final = 0.5
END_S_MAX: Final = 5.0
"""How long the web UI's child process may take to exit before it is killed."""

Clients: TypeAlias = Callable[[], ClientsView | None]
"""A function that returns the current data for a cluster's clients page."""


class Shown(NamedTuple):
    """Identifies the controller whose data the UI shows.

    `address` is the plaintext listener to which the UI can resend requests. Only a test controller provides one.
    """

    name: str
    data_directory: Path
    address: str | None = None


def start_page_process(
    place: UiEndpoint, shown: Shown, journal: Iterable[Request], ask: QueryRunner, clients: Clients | None = None
) -> subprocess.Popen[bytes]:
    """Start the web UI in a child process, and hand it the listening sockets.

    The child exits when its stdin closes, so it ends with this process. Each iteration of `journal` yields the latest
    requests, oldest first. `ask` runs a query against the controller.
    """
    requests, their_requests = Pipe()
    looks, their_looks = Pipe()
    sockets = [listener.socket.detach() for listener in place.listeners]
    fds = their_requests.fileno(), their_looks.fileno(), *sockets
    code = f"import sys; sys.path[:] = {sys.path!r}; from pykraft.ui.live import main; main{fds}"
    process = subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, pass_fds=fds
    )
    their_requests.close()
    their_looks.close()
    for fd in sockets:
        os.close(fd)
    requests.send((shown, place.token, place.link, clients is not None))
    threading.Thread(target=_send, args=(process, requests, journal, clients), name="ui-requests", daemon=True).start()
    threading.Thread(target=_serve_queries, args=(looks, ask), name="ui-looks", daemon=True).start()
    return process


def _send(
    process: subprocess.Popen[bytes], pipe: Connection, journal: Iterable[Request], clients: Clients | None
) -> None:
    """Send completed requests to the UI process until it exits.

    Any data for the clients page is sent before each batch, because the UI takes the topic names from it.
    """
    try:
        for requests in completed_requests(journal):
            if clients is not None and (view := clients()) is not None:
                pipe.send(view)
            pipe.send(requests)
            real_time.sleep(SEND_INTERVAL_S if clients is None else CLIENTS_INTERVAL_S)
    except OSError:
        if process.wait():
            log.warning("the UI process exited with code %d; the controller keeps running", process.returncode)


def completed_requests(journal: Iterable[Request]) -> Iterator[list[Request]]:
    """Poll the journal on each iteration, and yield a list of the newly completed or abandoned requests."""
    first, sent = 0, set[int]()
    while True:
        kept = [*journal]
        new = kept[bisect_left(kept, first, key=_NUMBER) :]
        ended = [request for request in new if request.duration_s is not None]
        found = [request for request in ended if request.number not in sent]
        sent = {request.number for request in ended}
        following = kept[-1].number + 1 if kept else first
        first = next((request.number for request in new if request.number not in sent), following)
        yield found


_NUMBER: Final = attrgetter("number")


def _serve_queries(pipe: Connection, ask: QueryRunner) -> None:
    """Run the UI process's queries against the controller.

    A failed query returns None and does not stop the controller.
    """
    try:
        while True:
            query = pipe.recv()
            try:
                state = ask(query)
            except (KilledError, trio.Cancelled, trio.RunFinishedError):
                state = None  # It stops, or starts again.
            except Exception as error:
                log.debug("the UI cannot read the controller's state: %r", error)
                state = None
            pipe.send(state)
    except (EOFError, OSError):
        return


def end(process: subprocess.Popen[bytes]) -> None:
    """Stop the UI process to free its port, and kill it if it does not exit in time."""
    try:
        process.communicate(timeout=END_S_MAX)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


async def run_with_pages(
    shown: Shown,
    address: tuple[str, int],
    journal: Iterable[Request],
    run: Callable[[Emit, Callable[[Node], None]], Awaitable[None]],
    emit: Emit,
    clients: Clients | None = None,
) -> None:
    """Run a controller together with its web UI, and add the UI's link to the `ready` event.

    `run` gets a callback for events, and one to call with the node after each start. Raises ListenError, and whatever
    `run` raises.
    """
    place = await UiEndpoint.at(*address)
    ask: QueryRunner
    process: subprocess.Popen[bytes] | None = None

    def report(event: str, **fields: object) -> None:
        if event == "ready":
            fields["ui"] = place.link
            log.info("%s shows the cluster and the requests", place.link)
        emit(event, **fields)

    def on_start(node: Node) -> None:
        nonlocal ask, process
        ask = query_runner(node)
        if process is None:
            process = start_page_process(place, shown, journal, lambda look: ask(look), clients)

    try:
        await run(report, on_start)
    finally:
        if process is not None:
            end(process)
