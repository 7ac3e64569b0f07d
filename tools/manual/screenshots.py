"""Takes the screenshots for docs/ui.md, using data recorded from real clusters and a simulated migration.

Run it as `python -m tools.manual.screenshots`.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from playwright.sync_api import Browser, Playwright, sync_playwright

lazy from tests.toolkit.ui.migrating import migration_page

ROOT: Final = Path(__file__).parents[2]
BROWSERS: Final = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""The browser executables to look for. The first is the fastest, because it creates no window for each page."""
WIDTH: Final = 1280


class Picture(NamedTuple):
    """A screenshot: its file name, the server to start, the URL's query, a text to wait for, and
    its height in pixels.
    """

    name: str
    serve: Callable[[], AbstractContextManager[str]]
    query: str
    text: str
    height: int = 720


def browser_path() -> str | None:
    """Return the path of a Chromium executable, or None if there is none."""
    return next(filter(None, map(shutil.which, BROWSERS)), None)


def launched(playwright: Playwright) -> Browser:
    """Launch headless Chromium, with its sandbox unless this process runs as root."""
    return playwright.chromium.launch(executable_path=browser_path(), chromium_sandbox=os.geteuid() != 0)


@contextmanager
def serving(*arguments: str | Path) -> Iterator[str]:
    """Run a `pykraft … view` command during the block, and yield its URL."""
    command = [sys.executable, "-m", "pykraft", *map(str, arguments), "--no-browser"]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        assert process.stdout is not None
        try:
            yield json.loads(process.stdout.readline())["ui"]
        finally:
            process.send_signal(signal.SIGTERM)
    assert process.returncode == 0


def pictures() -> tuple[Picture, ...]:
    """Return the definitions of the manual's screenshots."""
    log = partial(serving, "log", "view", "tests/data/replay/4.4.0")
    journal = partial(serving, "journal", "view", "tests/data/journal/kafka-3.9.1.journal")
    return (
        Picture("ui-cluster.png", log, "?at=86", "Change 23 of 33"),
        Picture("ui-requests.png", journal, "?at=44&only=rare", "CreatePartitions v3"),
        Picture("ui-migration.png", migration_page, "?tab=migration", "86400000", 1200),
    )


def main() -> None:
    """Take all screenshots and save them in the manual's directory."""
    with sync_playwright() as playwright:
        browser = launched(playwright)
        page = browser.new_page(color_scheme="light")
        for picture in pictures():
            with picture.serve() as link:
                page.set_viewport_size({"width": WIDTH, "height": picture.height})
                page.goto(link + picture.query)
                page.get_by_text("reading").wait_for(state="hidden")
                page.get_by_text(picture.text).first.wait_for()
                page.screenshot(path=ROOT / "docs" / picture.name)
                page.goto("about:blank")
        browser.close()


if __name__ == "__main__":
    main()
