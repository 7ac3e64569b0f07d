"""Shared by `log view` and `journal view`: serves a page and opens it in a browser, or exports it."""

import argparse
import json
from pathlib import Path
from typing import Any

import trio

from pykraft.cli.shared.common import DONE, UsageError, host_port, say
from pykraft.cli.shared.signals import until_signal
from pykraft.common.progress import Bar
from pykraft.common.written_files import write_private
from pykraft.server.event_loop import favour_event_loop
from pykraft.toolkit.ui import export
from pykraft.toolkit.ui.page import Page, Reading
from pykraft.toolkit.ui.serve import Read, UiEndpoint, open_in_browser, serve_page


def view_options(parser: argparse.ArgumentParser) -> None:
    """Add --listen, --no-browser, --export and --anonymise."""
    parser.add_argument(
        "--listen",
        type=host_port,
        default=("127.0.0.1", 0),
        metavar="HOST:PORT",
        help="address to serve the page on; port 0 picks a free port (default: 127.0.0.1:0). The link contains an"
        " access token",
    )
    parser.add_argument("--no-browser", action="store_true", help="print the link without opening a browser")
    parser.add_argument(
        "--export",
        type=Path,
        metavar="FILE.html",
        help="write a self-contained HTML file instead of serving the page",
    )
    parser.add_argument("--anonymise", action="store_true", help="replace topic, user and host names with pseudonyms")


def export_page(path: Path, page: export.Exportable[Any], reading: Reading, size: int, unit: str) -> int:
    """Export a page as an HTML file. Raises NothingToShowError, LogError, OSError, and UsageError after a partial page.

    `size` is the number of items on the page, and `unit` is their name, such as "requests".
    """
    with Bar("write") as bar:
        text = export.exported(page, bar)
    try:
        write_private(path, text.encode())
    except BrokenPipeError:  # The reader of /dev/stdout has all that it wants.
        return DONE
    say(f"{path} has the latest {min(size, export.STEPS_MAX):,} of {size:,} {unit}")
    if reading.problem:
        raise UsageError(f"{path} shows only a part: {reading.problem}")
    return DONE


async def show_page(options: argparse.Namespace, page: Page, read: Read) -> int:
    """Serve a web page until SIGTERM or SIGINT, and open it unless --no-browser is given. Raises ListenError."""
    favour_event_loop()
    async with until_signal() as nursery:
        place = await UiEndpoint.at(*options.listen)
        nursery.start_soon(serve_page, page, place, read)
        print(json.dumps({"event": "ready", "ui": place.link}), flush=True)
        say(f"Serving the page at {place.link} (Ctrl-C to stop)")
        if not options.no_browser:
            await trio.to_thread.run_sync(open_in_browser, place.link)
    return DONE
