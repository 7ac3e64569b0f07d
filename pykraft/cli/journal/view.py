"""`pykraft journal view`: shows recorded requests and responses in a web browser."""

import argparse
from collections.abc import Callable

from pykraft.cli.journal.common import filter_options, journal_argument, listed_requests, opened, search_of
from pykraft.cli.shared.common import in_trio
from pykraft.cli.shared.view import export_page, show_page, view_options
from pykraft.toolkit.log.editing.anonymise_journal import anonymised
from pykraft.toolkit.ui.conversation_page import ConversationPage
from pykraft.toolkit.ui.page import Reading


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
    search = search_of(options)
    found, name = opened(listed_requests(options, search)), str(options.file)
    if options.anonymise:
        found, name = anonymised(found), "anonymised journal"
    reading = Reading(name, is_anonymous=options.anonymise)
    page = ConversationPage(reading)

    def read(on_more: Callable[[], None]) -> None:
        page.read(found, on_more)
        if search.first_gap is not None and reading.problem is None:
            reading.problem = "Entries of the journal are damaged or missing."
            reading.version += 1
            on_more()

    if options.export is None:
        return await show_page(options, page, read)
    read(lambda: None)
    return export_page(options.export, page, reading, len(page), "requests")
