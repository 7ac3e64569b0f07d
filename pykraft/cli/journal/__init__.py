"""`pykraft journal`: reads what `--journal` and `pykraft record` have written.

One module for each group of subcommands, `journal_*.py`, imported when one of its own is run.
"""

from __future__ import annotations

import argparse
from typing import Final

from pykraft.cli.common import add_subcommands

SUBCOMMANDS: Final = {
    "show": ("journal.show", "print the requests, one line each, or as JSON"),
    "follow": ("journal.show", "print the requests, then new ones as they are answered, until interrupted"),
    "view": ("journal.view", "show the requests in a browser, with the fields and bytes of each"),
    "stats": ("journal.show", "count requests, errors and times by broker and API"),
    "diff": ("journal.diff", "compare two runs by what was asked and answered"),
    "replay": ("journal.replay", "ask another controller the same, and print where its answers differ"),
}
"""Each with its module, which has `add_NAME(parser)`."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Arguments of `journal`; the subcommands set `func`."""
    parser.description = (
        "Read a journal: every request to and from a controller, with its answer. `pykraft controller --journal FILE`"
        " and `pykraft record` write them."
    )
    parser.epilog = "example: pykraft journal show --api CreateTopics controller.journal"
    add_subcommands(parser, SUBCOMMANDS)
