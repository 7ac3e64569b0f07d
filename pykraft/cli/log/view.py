"""`pykraft log view`: shows a cluster's history in a web browser."""

import argparse
import tempfile
from functools import partial
from pathlib import Path

import trio

from pykraft.cli.log.common import is_live, log_argument, opened, skip_unknown_option
from pykraft.cli.log.live import fetched
from pykraft.cli.shared.view import export_page, show_page, view_options
from pykraft.client.live_log import LiveLog
from pykraft.common.path_checks import is_file
from pykraft.common.progress import Bar
from pykraft.core.log.checkpoint import checkpoint_name
from pykraft.toolkit.log.editing.edit import Edits, edit
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.completeness import incomplete_append_note, note_early_records
from pykraft.toolkit.ui.cluster_page import ClusterPage
from pykraft.toolkit.ui.page import Reading


def add_view(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log view`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log view /var/kafka/metadata\n"
        "  pykraft log view --bootstrap-controller localhost:9093\n"
        "  pykraft log view --anonymise --export cluster.html /var/kafka/metadata"
    )
    log_argument(parser, live=True)
    view_options(parser)
    skip_unknown_option(parser)
    parser.set_defaults(func=run_view)


def run_view(options: argparse.Namespace) -> int:
    """Serve the metadata log as a web page until SIGTERM or SIGINT, or export it to an HTML file."""
    live = None
    if is_live(options):
        live = fetched(options)
    log = opened(options, live.copy.directory if live else None)
    name = ",".join(options.bootstrap_controller) if live else str(options.log)
    note_early_records(log, "the timeline")
    with tempfile.TemporaryDirectory(prefix="pykraft-view-") as directory:
        end_note = None
        if options.anonymise:
            target, end_note = Path(directory) / _neutral_name(log), incomplete_append_note(log)
            edit(log, target, Edits(anonymise=True))
            log, name = StoredLog.at(target), "anonymised log"
            live = None
        reading = Reading(name, is_anonymous=options.anonymise)
        page = ClusterPage(reading)
        page.end_note = end_note
        if options.export is None and live is not None:
            return _show_live(options, page, reading, log, live)
        if options.export is None:
            return trio.run(show_page, options, page, partial(page.read, log))
        with Bar("read") as bar:
            page.read_once(log, bar)
        return export_page(options.export, page, reading, len(page), "changes")


def _neutral_name(log: StoredLog) -> str:
    """Return a name for a log's copy that has nothing of the original's path, except a snapshot's offset and epoch."""
    return checkpoint_name(log.checkpoints[0].end) if log.checkpoints and is_file(log.root) else "log"


def _show_live(options: argparse.Namespace, page: ClusterPage, reading: Reading, log: StoredLog, live: LiveLog) -> int:
    """Serve a web page that follows a running quorum's log, with a notice while no leader is reachable.

    If an error has stopped the updates, it is raised at the end.
    """
    original_on_trouble = live.on_trouble

    def on_trouble(reason: str | None) -> None:
        original_on_trouble(reason)
        reading.set_doubt(reason)

    live.on_trouble = on_trouble
    with live.following(lambda error: on_trouble(f"The page no longer follows the quorum: {error}")):
        code = trio.run(show_page, options, page, partial(page.read, log))
    if live.failure is not None:
        raise live.failure
    return code
