"""Serves the page of a log or a journal to the browser tests."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.proxies import open_directly
from tests.support.waiting import until
from tools.manual import screenshots


@contextmanager
def serving(*arguments: str | Path) -> Iterator[str]:
    """Run a `pykraft … view` command during the block, and yield its URL once it has read its file to the end.

    Before that, the page ignores keys, and its lists, links and timeline cover only a part of the file.
    """

    def is_read() -> bool:
        with open_directly(link, timeout=60) as response:
            return b'class="opening"' not in response.read()

    with screenshots.serving(*arguments) as link:
        until(is_read, "the command to read its file", deadline_s=60)
        yield link
