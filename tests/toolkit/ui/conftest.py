"""Browser fixtures for the web UI tests. A test fails if a page has a JavaScript or console error."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

try:
    from playwright.sync_api import Browser, Page, expect, sync_playwright
except ModuleNotFoundError as error:
    raise ImportError(
        "`tools/setup fast` leaves out Playwright: run `tools/test integration tests/toolkit/ui`"
    ) from error

from tests.toolkit.ui.file_pages import serving
from tests.toolkit.ui.person import LAPTOP
from tools.manual.screenshots import browser_path, launched

# How long a condition may take on a machine that does other things, too.
expect.set_options(timeout=30_000)

type Open = Callable[..., Page]
type Serve = Callable[..., str]


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Yield a headless Chromium.

    The fixture is module-scoped because other tests cannot start an event loop while Playwright's is running.
    """
    if browser_path() is None:
        pytest.skip("there is no Chromium: tools/setup installs it, or apt-get install chromium")
    with sync_playwright() as playwright:
        browser = launched(playwright)
        yield browser
        browser.close()


@pytest.fixture
def serve() -> Iterator[Serve]:
    """A function that starts a pykraft command that serves pages, and returns its URL. It runs until the test ends."""
    with ExitStack() as stack:
        yield lambda *arguments: stack.enter_context(serving(*arguments))


@pytest.fixture
def open_page(browser: Browser, serve: Serve) -> Iterator[Open]:
    """Yield a function that opens a URL in a new browser context, with context options such as `viewport`.

    The test fails at teardown if a page had a JavaScript or console error.
    """
    errors: list[str] = []
    with ExitStack() as stack:

        def open_one(link: str, **options: Any) -> Page:
            context = browser.new_context(**{"viewport": LAPTOP, **options})
            stack.callback(context.close)
            page = context.new_page()
            page.on("pageerror", lambda error: errors.append(str(error)))
            page.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
            page.goto(link)
            return page

        yield open_one
    assert not errors, f"the page reports errors: {errors}"
