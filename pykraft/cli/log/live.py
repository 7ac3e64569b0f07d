"""Copies the log of the running quorum at --bootstrap-controller. Imported only when that option is given."""

import argparse
import re
from pathlib import Path

import trio

from pykraft.cli.shared.common import client_security, say
from pykraft.client.live_log import LiveLog
from pykraft.client.log_copy import LogCopy
from pykraft.common.progress import Bar
from pykraft.common.terminal import one_line
from pykraft.toolkit.log.files.archives import private_directory
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.completeness import note_fetched_start


def fetched(options: argparse.Namespace, directory: Path | None = None, *, has_history: bool = True) -> LiveLog:
    """Download the quorum's committed metadata log to `directory`, by default a temporary one removed at exit.

    Raises NodeRequestError, CopyError, LogError, OSError.
    """
    security = client_security(options)
    if directory is None:
        # Errors of the readers name the directory.
        directory = private_directory() / re.sub(r"[^\w.:-]", "_", options.bootstrap_controller[0])[:100]
        directory.mkdir(mode=0o700)
    live = LiveLog(options.bootstrap_controller, security, LogCopy(directory, has_history=has_history))
    live.on_trouble = lambda reason: say(one_line(reason or f"Reading from {live.leader}"))
    with Bar("fetch") as bar:
        trio.run(live.catch_up, bar)
    copy = live.copy
    if has_history:
        say(one_line(f"Fetched offsets {copy.start_offset} to {copy.end.offset - 1} from {live.leader}"))
        if copy.start_offset:
            note_fetched_start(StoredLog.at(directory))
    return live
