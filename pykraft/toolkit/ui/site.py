"""The UI's HTTP routes: a page's HTML, its script, and updated views as JSON."""

import base64
import hashlib
from collections.abc import Callable, Mapping
from functools import cache
from http import HTTPStatus
from pathlib import Path
from typing import Final

import msgspec
import trio

from pykraft.core.log.errors import LogError
from pykraft.server.http import Content, HttpError, HttpRequest, MethodNotAllowedError
from pykraft.toolkit.ui.address import ConversationAddress, LinkError
from pykraft.toolkit.ui.changes import Changes
from pykraft.toolkit.ui.elements import Element, e, to_html
from pykraft.toolkit.ui.page import Page, View

FIRST_WAIT_S: Final = 0.03
"""How long a page load waits for the log or journal to be read, before a placeholder page is served."""
MORE_WAIT_S_MAX: Final = 30.0
"""The timeout of the browser's long poll for new content."""
MORE_PAUSE_S: Final = 0.25
"""The delay before a long poll returns, so that changes in quick succession cause only one refresh."""
READING_PAUSE_S: Final = 1.0
"""The delay before a long poll returns while a file is still being read, since each refresh slows the reading."""
VIEWS_MAX: Final = 2
"""The maximum number of page views that are rendered at once. Each can occupy a core."""
STATIC: Final = Path(__file__).parent / "static"
_HEADERS: Final = {
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}
"""The response headers that keep other sites from reading this server's content."""

type SendAgain = Callable[[int], None]
"""Resends the recorded request with the given number to the node that got it. Raises LinkError if it is unknown."""


class Site:
    """Handles a browser's requests for a page.

    `changes` signals new content, and `send_again` enables resending requests.
    """

    def __init__(self, page: Page, changes: Changes, send_again: SendAgain | None = None) -> None:
        self._page, self._changes, self._send_again = page, changes, send_again
        self._views = trio.CapacityLimiter(VIEWS_MAX)

    async def answer(self, request: HttpRequest) -> object:
        """Route an HTTP request and return the response's content. Raises HttpError."""
        if request.method == "POST" and request.path == ("again",) and self._send_again is not None:
            await self._resend(self._send_again, request.query)
            return None
        if request.method != "GET":
            raise MethodNotAllowedError("this page is read-only: use GET", ["GET"])
        match request.path:
            case ():
                try:
                    return await self._first(request.query)
                except HttpError as error:
                    return _error_page(error)
            case ("view",):
                return await self._in_thread(_json, self._page.show, request.query)
            case ("more",):
                return await self._more(request.query)
            case ("page.js",):
                return Content("text/javascript; charset=utf-8", static("page.js").encode(), _HEADERS)
        raise HttpError(HTTPStatus.NOT_FOUND, "there is no such page")

    async def _in_thread(
        self, form: Callable[[View], Content], show: Callable[[Mapping[str, str]], View], query: Mapping[str, str]
    ) -> Content:
        try:
            return await trio.to_thread.run_sync(lambda: form(show(query)), limiter=self._views)
        except LinkError as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None
        except (LogError, OSError) as error:
            raise HttpError(HTTPStatus.GONE, str(error)) from None  # the log has changed since it was read

    async def _resend(self, send_again: SendAgain, query: Mapping[str, str]) -> None:
        try:
            await trio.to_thread.run_sync(send_again, ConversationAddress.of(query).at or 0)
        except LinkError as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None
        except OSError as error:
            raise HttpError(HTTPStatus.GONE, f"the node does not respond: {error}") from None

    async def _first(self, query: Mapping[str, str]) -> Content:
        """Return the page's HTML, or a self-refreshing placeholder if its data is not read within FIRST_WAIT_S."""
        with trio.move_on_after(FIRST_WAIT_S):
            while not self._page.is_read:
                await self._changes.next().wait()
        return await self._in_thread(_html, self._first_view, query)

    def _first_view(self, query: Mapping[str, str]) -> View:
        # Only the selected page decides: of a live cluster's pages, one may be read long before another.
        opening = self._page.opening(query)
        return opening if opening.is_opening else self._page.show(query)

    async def _more(self, query: Mapping[str, str]) -> dict[str, int]:
        """Wait until the page's version differs from the browser's or the long poll times out, and
        return the version.
        """
        with trio.move_on_after(MORE_WAIT_S_MAX):
            while str(self._page.version) == query.get("version"):
                await self._changes.next().wait()
            await trio.sleep(MORE_PAUSE_S if self._page.is_read or "is_opening" in query else READING_PAUSE_S)
        return {"version": self._page.version}


def _json(view: View) -> Content:
    return Content("application/json", msgspec.json.encode(view._asdict()), _HEADERS)


def _html(view: View) -> Content:
    text = document(view, e("style", style()), e("script", type="module", src="page.js"))
    return Content("text/html; charset=utf-8", text.encode(), _HEADERS | {"Content-Security-Policy": _policy()})


def _error_page(error: HttpError) -> Content:
    """Return the page for a link that a person has opened, and that cannot be shown."""
    text = str(error)
    head = e("header", e("h1", "This page cannot be shown"), e("a", "Open the newest state", href="?"))
    view = View(
        text, "?", 0, [head, e("section", e("p", f"{text[0].upper()}{text[1:]}.", class_="empty"), class_="main")]
    )
    headers = _HEADERS | {"Content-Security-Policy": _policy()}
    return Content("text/html; charset=utf-8", document(view, e("style", style())).encode(), headers, error.status)


@cache
def static(name: str) -> str:
    """Return the content of a static file, such as a script or a style sheet."""
    return (STATIC / name).read_text("utf-8")


def style() -> str:
    """Return the style sheet of all pages."""
    return static("base.css") + static("page.css") + static("requests.css")


@cache
def _policy() -> str:
    """Return a Content-Security-Policy that allows only this server's scripts, in case a log's text injects HTML."""
    return (
        f"default-src 'none'; script-src 'self'; style-src {policy_hash(style())}; connect-src 'self';"
        " img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    )


def policy_hash(text: str) -> str:
    """Return the Content-Security-Policy hash source that allows an inline script or style."""
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


def document(view: View, *parts: Element) -> str:
    """Return a view as a complete HTML document. `parts` are added to its head, such as styles and scripts."""
    head = e(
        "head",
        e("meta", charset="utf-8"),
        e("meta", name="viewport", content="width=device-width, initial-scale=1"),
        e("title", view.title),
        e("link", rel="icon", href="data:,"),
        # Without JavaScript, the placeholder has to reload itself to show progress.
        e("noscript", e("meta", http_equiv="refresh", content="1")) if view.is_opening else None,
        *parts,
    )
    body = e("body", e("main", *view.nodes, id="view", data_version=view.version))
    return f"<!doctype html>{to_html([e('html', head, body, lang='en')])}\n"
