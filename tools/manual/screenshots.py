"""Takes the pictures in docs/ui.md, of recorded data of real clusters: python -m tools.manual.screenshots"""

from __future__ import annotations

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

ROOT: Final = Path(__file__).parents[2]
BROWSERS: Final = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""The first is the quickest, because it builds no browser window for each page."""
WIDTH: Final = 1280


class Picture(NamedTuple):
    """A file in docs/, and what it shows: what serves a page, the end of the link, a text that has to be there, and
    its height in pixels."""

    name: str
    serve: Callable[[], AbstractContextManager[str]]
    query: str
    text: str
    height: int = 720


def browser_path() -> str | None:
    """The program of a Chromium, None where there is none."""
    return next(filter(None, map(shutil.which, BROWSERS)), None)


def launched(playwright: Playwright) -> Browser:
    """Headless Chromium, in its sandbox: only for root it has none."""
    return playwright.chromium.launch(executable_path=browser_path(), chromium_sandbox=os.geteuid() != 0)


@contextmanager
def serving(*arguments: str | Path) -> Iterator[str]:
    """Run a `pykraft … view` command; gives its link."""
    command = [sys.executable, "-m", "pykraft", *map(str, arguments), "--no-browser"]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        assert process.stdout is not None
        try:
            yield json.loads(process.stdout.readline())["ui"]
        finally:
            process.send_signal(signal.SIGTERM)
    assert process.returncode == 0


def pictures() -> tuple[Picture, ...]:
    """All of them."""
    from tests.ui.migrating import migration_page  # The tests import this module.

    log = partial(serving, "log", "view", "tests/data/replay/4.4.0")
    journal = partial(serving, "journal", "view", "tests/data/journal/kafka-3.9.1.journal")
    return (
        Picture("ui-cluster.png", log, "?at=86", "Change 23 of 33"),
        Picture("ui-requests.png", journal, "?at=44&only=rare", "CreatePartitions v3"),
        Picture("ui-migration.png", migration_page, "?tab=migration", "86400000", 1000),
    )


def main() -> None:
    """Write all of them."""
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
