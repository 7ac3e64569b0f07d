"""`pykraft journal`: reads the files that `controller --journal` and `record` write."""

import argparse
from typing import Final

from pykraft.cli.shared.common import add_subcommands

SUBCOMMANDS: Final = {
    "show": ("journal.show:add_show", "print the requests, one line each, or as JSON"),
    "follow": ("journal.show:add_follow", "print the requests and keep printing new ones, like tail -f"),
    "view": (
        "journal.view:add_view",
        "browse the requests and responses, with their fields and bytes, in a web browser",
    ),
    "stats": ("journal.show:add_stats", "print request counts, errors and latencies by broker and API"),
    "diff": ("journal.diff:add_diff", "compare the requests and responses of two journals"),
    "replay": (
        "journal.replay:add_replay",
        "send the requests to another controller and print where its responses differ",
    ),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the subcommands of `journal`."""
    parser.description = (
        "Read a journal: a file with every request that a controller received or sent, and its response."
        " `pykraft controller --journal FILE` and `pykraft record` write journals."
    )
    parser.epilog = "example: pykraft journal show --api CreateTopics controller.journal"
    add_subcommands(parser, SUBCOMMANDS)
