"""`pykraft log view`."""

from __future__ import annotations

import argparse
import tempfile
from functools import partial
from pathlib import Path

from pykraft.cli.common import in_trio
from pykraft.cli.log.common import log_argument, opened, skip_unknown_option
from pykraft.cli.progress import Bar
from pykraft.cli.view import export_page, show_page, view_options
from pykraft.replay.edit import Edits, edit
from pykraft.replay.recorded import RecordedLog
from pykraft.ui.cluster_page import ClusterPage
from pykraft.ui.page import Reading


def add_view(parser: argparse.ArgumentParser) -> None:
    """Arguments of `view`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log view /var/kafka/metadata\n"
        "  pykraft log view --anonymise --export cluster.html /var/kafka/metadata"
    )
    log_argument(parser)
    view_options(parser)
    skip_unknown_option(parser)
    parser.set_defaults(func=in_trio(run_view))


async def run_view(options: argparse.Namespace) -> int:
    """Serve the page until SIGTERM or SIGINT, or export it."""
    log, name = opened(options), str(options.log)
    with tempfile.TemporaryDirectory(prefix="pykraft-view-") as directory:
        if options.anonymise:
            target = Path(directory) / log.root.name
            edit(log, target, Edits(anonymise=True))
            log, name = RecordedLog.at(target), "anonymised log"
        page = ClusterPage(Reading(name))
        if options.export is None:
            return await show_page(options, page, partial(page.read, log))
        with Bar("read") as bar:
            page.read_once(log, bar)
        return export_page(options.export, page, len(page), "changes")
