"""`pykraft journal view`: shows recorded requests and responses in a web browser."""

from __future__ import annotations

import argparse

from pykraft.cli.common import in_trio
from pykraft.cli.journal.common import filter_options, journal_argument, opened, requests
from pykraft.cli.view import export_page, show_page, view_options
from pykraft.journal.anonymise import anonymised
from pykraft.ui.conversation_page import ConversationPage
from pykraft.ui.page import Reading


def add_view(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft journal view`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft journal view --broker 2 controller.journal\n"
        "  pykraft journal view --anonymise --export requests.html controller.journal"
    )
    journal_argument(parser)
    filter_options(parser)
    view_options(parser)
    parser.set_defaults(func=in_trio(run_view))


async def run_view(options: argparse.Namespace) -> int:
    """Serve the journal as a web page until SIGTERM or SIGINT, or export it to an HTML file."""
    found, name = requests(options.file, options), str(options.file)
    if options.anonymise:
        found, name = anonymised(found), "anonymised journal"
    page = ConversationPage(Reading(name))
    if options.export is None:
        return await show_page(options, page, lambda on_more: page.read(found, on_more))
    page.read(opened(found), lambda: None)
    return export_page(options.export, page, len(page), "requests")
