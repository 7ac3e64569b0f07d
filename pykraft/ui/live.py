"""The UI process of a running controller, which serves the pages of its cluster, its requests and its clients."""

from __future__ import annotations

import signal
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from multiprocessing.connection import Connection
from types import MappingProxyType
from typing import Final

import trio

from pykraft.common import collector
from pykraft.journal.request import Request
from pykraft.server.event_loop import favour_event_loop
from pykraft.transport import BlockingConnection, FrameError
from pykraft.ui import clients_page
from pykraft.ui.clients_view import ClientsView
from pykraft.ui.cluster_page import ClusterPage
from pykraft.ui.conversation_page import ConversationPage
from pykraft.ui.live_state import LiveState, QueryRunner, StateQuery, Watch
from pykraft.ui.page import Page, Reading, View
from pykraft.ui.page_process import Shown
from pykraft.ui.serve import Read, UiEndpoint, serve_page

ANSWER_WAIT_S: Final = 2.0
PAGES: Final = MappingProxyType({"Cluster": "?", "Requests": "?page=requests"})


class LivePages:
    """Serves a running controller's three UI pages (cluster, requests and clients) under one URL.

    `requests` yields the completed requests, and None whenever it has caught up. With `has_clients`, it also yields
    updates for the clients page. `ask` queries the controller's live state.
    """

    def __init__(
        self,
        shown: Shown,
        requests: Iterator[Request | ClientsView | None],
        ask: QueryRunner,
        *,
        has_clients: bool = False,
    ) -> None:
        self._shown, self._received = shown, requests
        self._links = {**PAGES, "Clients": clients_page.LINK} if has_clients else PAGES
        self._clients: tuple[int, ClientsView | None] = 0, None
        self._requests = ConversationPage(Reading(shown.name, self._links), can_send=shown.address is not None)
        self._watch = Watch(ask)
        self._cluster = ClusterPage(Reading(shown.name, self._links), self._requests.cause, self._watch.present)

    @property
    def version(self) -> int:
        return self._cluster.version + self._requests.version + self._watch.version + self._clients[0]

    @property
    def is_read(self) -> bool:
        return self._cluster.is_read and self._requests.is_read

    def _page(self, query: Mapping[str, str]) -> Page:
        return self._requests if query.get("page") == "requests" else self._cluster

    def opening(self, query: Mapping[str, str]) -> View:
        """Return the selected page's placeholder view, which is shown while its data is read. Raises LinkError."""
        return self._clients_page(query) or self._page(query).opening(query)._replace(version=self.version)

    def show(self, query: Mapping[str, str]) -> View:
        """Render the view that a URL's query selects. Raises LinkError, LogError, OSError."""
        version = self.version  # What arrives while the view is built is not in it.
        return (self._clients_page(query) or self._page(query).show(query))._replace(version=version)

    def _clients_page(self, query: Mapping[str, str]) -> View | None:
        if query.get("page") != "clients" or "Clients" not in self._links:
            return None
        return clients_page.clients_page(self._clients[1], self.version, self._links)

    def send_again(self, number: int) -> None:
        """Resend a recorded request to the controller, and wait briefly for the response. Raises LinkError, OSError."""
        assert self._shown.address is not None
        host, _, port = self._shown.address.rpartition(":")
        with BlockingConnection(host, int(port), "", ANSWER_WAIT_S) as connection:
            connection.send_frame(self._requests.frame(number))
            with suppress(FrameError, OSError):  # A fault rule may suppress the response.
                connection.receive()

    def read_log(self, on_more: Callable[[], None]) -> None:
        """Follow the log of the controller."""
        self._cluster.read(self._shown.data_directory, on_more)

    def read_requests(self, on_more: Callable[[], None]) -> None:
        """Feed the requests and client data from the controller's process into the pages."""

        def requests() -> Iterator[Request | None]:
            for message in self._received:
                if not isinstance(message, ClientsView):
                    yield message
                    continue
                self._requests.topic_names.update(message.topic_names)
                count, shown = self._clients
                if shown is None or message._replace(duration_s=0) != shown._replace(duration_s=0):
                    self._clients = count + 1, message
                    on_more()

        self._requests.read(requests(), on_more)

    @property
    def reads(self) -> tuple[Read, ...]:
        """The functions that read the controller's log, requests and live state. Each runs in its own thread."""
        return self.read_log, self.read_requests, self._watch.read


def main(requests: int, looks: int, *sockets: int) -> None:
    """Run the UI process. The arguments are the file descriptors of its two pipes and its listening sockets."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # It ends with the controller.
    collector.own_process()
    favour_event_loop()
    trio.run(_serve, Connection(requests), Connection(looks), sockets)


async def _serve(requests: Connection, looks: Connection, sockets: tuple[int, ...]) -> None:
    shown, token, link, has_clients = requests.recv()
    listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(socket.socket(fileno=fd))) for fd in sockets]

    def ask(look: StateQuery) -> LiveState | None:
        looks.send(look)
        found: LiveState | None = looks.recv()
        return found

    pages = LivePages(shown, _received(requests), ask, has_clients=has_clients)
    send_again = None if shown.address is None else pages.send_again
    async with trio.open_nursery() as nursery:
        place = UiEndpoint(listeners, token, link)
        nursery.start_soon(partial(serve_page, pages, place, *pages.reads, send_again=send_again))
        await trio.lowlevel.wait_readable(0)
        nursery.cancel_scope.cancel()


def _received(pipe: Connection) -> Iterator[Request | ClientsView | None]:
    """Yield the requests and clients page updates that the controller sends through `pipe`, until it closes.

    None is yielded after each batch of requests and after each update.
    """
    with suppress(EOFError):
        while True:
            received = pipe.recv()
            yield from [received] if isinstance(received, ClientsView) else received
            yield None
