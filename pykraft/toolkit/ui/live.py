"""The UI process of a running controller, which serves the pages of its cluster, its requests and its clients."""

import signal
import socket
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from multiprocessing.connection import Connection
from typing import Any, Final

import trio

from pykraft.common import collector
from pykraft.common.address import HostPort
from pykraft.journal.request import Request
from pykraft.server.event_loop import favour_event_loop
from pykraft.server.node import Node
from pykraft.toolkit.ui import clients_page
from pykraft.toolkit.ui.address import LinkError
from pykraft.toolkit.ui.clients_view import ClientsView
from pykraft.toolkit.ui.conversation_page import ConversationPage
from pykraft.toolkit.ui.live_cluster import LiveCluster
from pykraft.toolkit.ui.live_state import QueryRunner, UnansweredError
from pykraft.toolkit.ui.page import Reading, View
from pykraft.toolkit.ui.page_process import Update
from pykraft.toolkit.ui.serve import Read, UiEndpoint, serve_page
from pykraft.transport import BlockingConnection, FrameError

ANSWER_WAIT_S: Final = 2.0
PAGES: Final = frozendict({"Cluster": "?", "Requests": "?page=requests"})


class LivePages:
    """Serves a running controller's three UI pages (cluster, requests and clients) under one URL.

    `updates` yields what the controller's process sends. `ask` and `ask_slowly` query the controller's live state.
    """

    def __init__(
        self, name: str, updates: Iterator[Update], ask: QueryRunner, ask_slowly: QueryRunner, *, has_clients: bool
    ) -> None:
        self.version = 0
        self._updates = updates
        self._links = {**PAGES, "Clients": clients_page.LINK} if has_clients else PAGES
        self._clients: ClientsView | None = None
        self._are_clients_current = True
        self._were_clients_shown = False
        """Whether a browser has asked for the clients page since its last update."""
        self._reading = Reading(name, self._links)
        self._requests = ConversationPage(self._reading)
        self._cluster = LiveCluster(ask, ask_slowly, self._links, self._requests.cause)

    @property
    def is_read(self) -> bool:
        return self._cluster.is_read and self._requests.is_read

    def _page(self, query: Mapping[str, str]) -> ConversationPage | LiveCluster:
        return self._requests if query.get("page") == "requests" else self._cluster

    def opening(self, query: Mapping[str, str]) -> View:
        """Return the selected page's placeholder view, which is shown while its data is read. Raises LinkError."""
        version = self.version
        return (self._clients_page(query) or self._page(query).opening(query))._replace(version=version)

    def show(self, query: Mapping[str, str]) -> View:
        """Render the view that a URL's query selects. Raises LinkError."""
        version = self.version  # What arrives while the view is built is not in it.
        return (self._clients_page(query) or self._page(query).show(query))._replace(version=version)

    def _clients_page(self, query: Mapping[str, str]) -> View | None:
        if query.get("page") != "clients" or "Clients" not in self._links:
            return None
        self._were_clients_shown = True
        return clients_page.clients_page(self._clients, 0, self._links, is_current=self._are_clients_current)

    def send_again(self, number: int) -> None:
        """Resend a request to the node that got it, and wait briefly for the response. Raises LinkError, OSError."""
        request = self._requests.request(number)
        if request.node_id is None or (address := self._requests.addresses_of_nodes.get(request.node_id)) is None:
            raise LinkError("this request cannot be sent again")
        with BlockingConnection(*HostPort.parse(address), "", ANSWER_WAIT_S) as connection:
            connection.send_frame(request.sent.frame)
            with suppress(FrameError, OSError):  # A fault rule may suppress the response.
                connection.receive()

    def _read_updates(self, on_more: Callable[[], None]) -> None:
        def requests() -> Iterator[Request | None]:
            for update in self._updates:
                self._requests.addresses_of_nodes = update.addresses
                self._reading.set_doubt(update.missing)
                if update.has_clients_news:
                    self._take_clients(update.clients, on_more)
                yield from update.requests
                yield None

        self._requests.read(requests(), on_more)

    def _take_clients(self, view: ClientsView | None, on_more: Callable[[], None]) -> None:
        has_news = self._are_clients_current != (view is not None)
        self._are_clients_current = view is not None
        if view is not None:
            self._requests.topic_names.update(view.topic_names)
            self._clients = view
        # The timeline runs on while nothing else changes. A browser asks again only after news, so each view needs
        # some, however late this update is.
        if has_news or (view is not None and self._were_clients_shown):
            self._were_clients_shown = False
            on_more()

    @property
    def reads(self) -> list[Read]:
        """The functions that read the controller's log, requests and live state. Each runs in its own thread."""

        def counting(read: Read, on_more: Callable[[], None]) -> None:
            def count() -> None:
                self.version += 1
                on_more()

            with suppress(EOFError, OSError):  # The controller's process has ended.
                read(count)

        reads = self._cluster.read, self._read_updates, self._cluster.status_watch.read
        return [partial(counting, read) for read in reads]


def main(updates: int, looks: int, slow_looks: int, *sockets: int) -> None:
    """Run the UI process. The arguments are the file descriptors of its three pipes and its listening sockets."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # It ends with the controller.
    collector.own_process()
    favour_event_loop()
    trio.run(_serve, Connection(updates), _runner(Connection(looks)), _runner(Connection(slow_looks)), sockets)


def _runner(pipe: Connection) -> QueryRunner:
    """Return a function that runs a query in the controller's process. It raises UnansweredError and EOFError."""
    lock = threading.Lock()

    def ask(query: Callable[[Node], Awaitable[Any]]) -> Any:
        with lock:
            pipe.send(query)
            answer = pipe.recv()
        if isinstance(answer, UnansweredError):
            raise answer
        return answer

    return ask


async def _serve(updates: Connection, ask: QueryRunner, ask_slowly: QueryRunner, sockets: tuple[int, ...]) -> None:
    name, token, link, has_clients, can_send = updates.recv()
    listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(socket.socket(fileno=fd))) for fd in sockets]
    pages = LivePages(name, _received(updates), ask, ask_slowly, has_clients=has_clients)
    send_again = pages.send_again if can_send else None
    async with trio.open_nursery() as nursery:
        place = UiEndpoint(listeners, token, link)
        nursery.start_soon(partial(serve_page, pages, place, *pages.reads, send_again=send_again))
        await trio.lowlevel.wait_readable(0)
        nursery.cancel_scope.cancel()


def _received(pipe: Connection) -> Iterator[Update]:
    with suppress(EOFError):
        while True:
            yield pipe.recv()
