"""Serves a UI page over HTTP, while background threads read its data."""

import os
import secrets
import sys
import webbrowser
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import trio

from pykraft.server.http import HttpServer
from pykraft.server.network.listener import bind
from pykraft.toolkit.ui.changes import Changes
from pykraft.toolkit.ui.page import Page
from pykraft.toolkit.ui.site import SendAgain, Site

type Read = Callable[[Callable[[], None]], None]
"""A function that fills a page in a background thread, and calls its argument whenever there is new content."""


class UiEndpoint(NamedTuple):
    """The listening sockets and URL of the UI. The URL has an access token, since other accounts reach loopback too."""

    listeners: list[trio.SocketListener]
    token: str
    link: str

    @classmethod
    async def at(cls, host: str, port: int) -> UiEndpoint:
        """Listen on an address; port 0 takes a free one. Raises ListenError."""
        listeners = await bind(host, port)
        port = listeners[0].socket.getsockname()[1]
        token = secrets.token_urlsafe()
        link = f"http://{f'[{host}]' if ':' in host else host}:{port}/{token}/"
        return cls(listeners, token, link)


async def serve_page(page: Page, place: UiEndpoint, *reads: Read, send_again: SendAgain | None = None) -> None:
    """Serve a page until cancelled."""
    changes = Changes()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(HttpServer(Site(page, changes, send_again).answer, place.token).serve, place.listeners)
        for read in reads:
            nursery.start_soon(partial(trio.to_thread.run_sync, read, changes.notify, abandon_on_cancel=True))


def open_in_browser(link: str) -> None:
    """Open a URL if there is a graphical display. Without one, a text browser would take over the terminal."""
    if sys.platform in ("darwin", "win32") or {"DISPLAY", "WAYLAND_DISPLAY"} & os.environ.keys():
        webbrowser.open(link)
