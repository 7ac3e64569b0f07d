"""Shared by the commands that show a page: where it listens, how it opens in a browser, and as a file."""

from __future__ import annotations

import argparse
import json
import signal
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pykraft.cli.common import DONE, host_port, say
from pykraft.cli.progress import Bar

if TYPE_CHECKING:
    from pykraft.ui.export import Exportable
    from pykraft.ui.page import Page
    from pykraft.ui.serve import Read


def view_options(parser: argparse.ArgumentParser) -> None:
    """--listen, --no-browser, --export and --anonymise."""
    parser.add_argument(
        "--listen", type=host_port, default=("127.0.0.1", 0), metavar="HOST:PORT",
        help="address of the page; port 0 takes a free one (default: 127.0.0.1:0). On an address that other machines"
        " reach, the link has a token",
    )  # fmt: skip
    parser.add_argument("--no-browser", action="store_true", help="only print the link")
    parser.add_argument(
        "--export", type=Path, metavar="FILE.html",
        help="write the page to a file, which works without pykraft, instead of showing it",
    )  # fmt: skip
    parser.add_argument("--anonymise", action="store_true", help="replace names of topics, users and hosts")


def export_page(path: Path, page: Exportable[Any], size: int, what: str) -> int:
    """Write a page, which has so many of `what`, to a file; 0. Raises NothingToShowError, LogError, OSError."""
    from pykraft.ui.export import STEPS_MAX, exported

    with Bar("write") as bar:
        text = exported(page, bar)
    path.write_text(text, "utf-8")
    say(f"{path} has the latest {min(size, STEPS_MAX):,} of {size:,} {what}")
    return DONE


async def show_page(options: argparse.Namespace, page: Page, read: Read) -> int:
    """Show a page until SIGTERM or SIGINT; 0 then. Raises ListenError."""
    import trio

    from pykraft.server.event_loop import favour_event_loop
    from pykraft.ui.serve import Place, open_in_browser, serve_page

    favour_event_loop()
    async with trio.open_nursery() as nursery:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
            place = await Place.at(*options.listen)
            nursery.start_soon(serve_page, page, place, read)
            print(json.dumps({"event": "ready", "ui": place.link}), flush=True)
            say(f"{place.link} shows it until you press Ctrl-C")
            if not options.no_browser:
                await trio.to_thread.run_sync(open_in_browser, place.link)
            async for _ in signals:
                nursery.cancel_scope.cancel()
                break
    return DONE
