"""The pages of a running controller, in a process of their own: its cluster, and what is said to it."""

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

from pykraft.journal.request import Request
from pykraft.server.event_loop import favour_event_loop
from pykraft.transport import BlockingConnection, FrameError
from pykraft.ui import clients_page
from pykraft.ui.beside import Shown
from pykraft.ui.clients_view import ClientsView
from pykraft.ui.cluster_page import ClusterPage
from pykraft.ui.conversation_page import ConversationPage
from pykraft.ui.page import Page, Reading, View
from pykraft.ui.present import Ask, Look, Present, Watch
from pykraft.ui.serve import Place, Read, serve_page

ANSWER_WAIT_S: Final = 2.0
PAGES: Final = MappingProxyType({"Cluster": "?", "Requests": "?page=requests"})


class LivePages:
    """The pages under one address. `requests` gives those that were dealt with, and None when there is no other one for
    now; for a cluster that `has_clients`, also its views of them. `ask` looks at the controller."""

    def __init__(
        self, shown: Shown, requests: Iterator[Request | ClientsView | None], ask: Ask, *, has_clients: bool = False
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
        """While the log is read. Raises LinkError."""
        return self._clients_page(query) or self._page(query).opening(query)._replace(version=self.version)

    def show(self, query: Mapping[str, str]) -> View:
        """What a link asks for. Raises LinkError, LogError, OSError."""
        version = self.version  # What arrives while the view is built is not in it.
        return (self._clients_page(query) or self._page(query).show(query))._replace(version=version)

    def _clients_page(self, query: Mapping[str, str]) -> View | None:
        if query.get("page") != "clients" or "Clients" not in self._links:
            return None
        return clients_page.clients_page(self._clients[1], self.version, self._links)

    def send_again(self, number: int) -> None:
        """Send a request once more, and wait a little for the answer. Raises LinkError, OSError."""
        assert self._shown.address is not None
        host, _, port = self._shown.address.rpartition(":")
        with BlockingConnection(host, int(port), "", ANSWER_WAIT_S) as connection:
            connection.send_frame(self._requests.frame(number))
            with suppress(FrameError, OSError):  # There may be a rule that has it not answered.
                connection.receive()

    def read_log(self, on_more: Callable[[], None]) -> None:
        """Follow the log of the controller."""
        self._cluster.read(self._shown.data_directory, on_more)

    def read_requests(self, on_more: Callable[[], None]) -> None:
        """Follow what is said."""

        def requests() -> Iterator[Request | None]:
            for each in self._received:
                if not isinstance(each, ClientsView):
                    yield each
                    continue
                self._requests.topic_names.update(each.topic_names)
                count, shown = self._clients
                if shown is None or each._replace(duration_s=0) != shown._replace(duration_s=0):
                    self._clients = count + 1, each
                    on_more()

        self._requests.read(requests(), on_more)

    @property
    def reads(self) -> tuple[Read, ...]:
        """All that fills the pages."""
        return self.read_log, self.read_requests, self._watch.read


def main(requests: int, looks: int, *sockets: int) -> None:
    """The process that `show_beside` starts; the arguments are file descriptors."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # It ends with the controller.
    favour_event_loop()
    trio.run(_serve, Connection(requests), Connection(looks), sockets)


async def _serve(requests: Connection, looks: Connection, sockets: tuple[int, ...]) -> None:
    shown, token, link, has_clients = requests.recv()
    listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(socket.socket(fileno=fd))) for fd in sockets]

    def ask(look: Look) -> Present | None:
        looks.send(look)
        found: Present | None = looks.recv()
        return found

    pages = LivePages(shown, _received(requests), ask, has_clients=has_clients)
    send_again = None if shown.address is None else pages.send_again
    async with trio.open_nursery() as nursery:
        place = Place(listeners, token, link)
        nursery.start_soon(partial(serve_page, pages, place, *pages.reads, send_again=send_again))
        await trio.lowlevel.wait_readable(0)
        nursery.cancel_scope.cancel()


def _received(pipe: Connection) -> Iterator[Request | ClientsView | None]:
    """The views, and the requests that the controller's process sends in lists, until it ends."""
    with suppress(EOFError):
        while True:
            received = pipe.recv()
            yield from [received] if isinstance(received, ClientsView) else received
            yield None
