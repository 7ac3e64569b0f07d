"""`pykraft log follow`: prints metadata changes as they happen."""

import argparse
import sys
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final

from pykraft.cli.log.common import is_live, log_argument, opened, skip_unknown_option
from pykraft.cli.log.history import print_entry, selection_of, selection_options
from pykraft.cli.log.points import points_in
from pykraft.cli.shared.common import DONE, UsageError, json_option, say
from pykraft.cli.shared.pipes import only_prints, while_read
from pykraft.common import real_time
from pykraft.common.path_checks import is_dir
from pykraft.common.spelling import nearest
from pykraft.toolkit.log.files.reader import BatchLocation, StoredLog
from pykraft.toolkit.log.timeline.follow import Wait, follow
from pykraft.toolkit.log.timeline.history import Selection
from pykraft.toolkit.log.timeline.points import Window, end_of
lazy from pykraft.cli.log.live import fetched

LOOK_INTERVAL_S: Final = 0.1


def add_follow(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log follow`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log follow --bootstrap-controller localhost:9093 --topic orders\n"
        "  pykraft log follow /var/kafka/metadata --from -10m\n"
        "Prints the lines of `pykraft log history` until Ctrl-C or SIGTERM, across failovers. A directory also has"
        " records that are not committed yet; a line says so if the node truncates them."
    )
    log_argument(parser, live=True, help_="the data directory of a running controller or broker")
    selection_options(parser)
    points_in(parser)
    parser.add_argument(
        "--from",
        dest="start",
        metavar="OFFSET|TIME",
        help="begin at this offset or UTC time, such as 0, 12:00:00 or -10m (default: the end of the log)",
    )
    skip_unknown_option(parser)
    json_option(parser, 'print {"kind", "text", "offset", "timestamp_ms", "old", "new", …} for each change')
    parser.set_defaults(func=only_prints(run_follow))


def run_follow(options: argparse.Namespace) -> int:
    """Print the selected changes until SIGTERM or SIGINT."""
    selection = selection_of(options)
    with suppress(KeyboardInterrupt), ExitStack() as stack:
        log, wait = _quorum(options, stack) if is_live(options) else _directory(options)
        end = end_of(log).offset
        window = Window(first=end + 1) if options.start is None else Window.of(log, options.start, None)
        _warn_of_unknown(log, selection)
        say(f"Following the log, which ends at offset {end} now (Ctrl-C to stop)")
        for change in follow(log, selection, window, partial(while_read, wait)):
            print_entry(change, as_json=options.json)
            sys.stdout.flush()
    return DONE


def _quorum(options: argparse.Namespace, stack: ExitStack) -> tuple[StoredLog, Wait]:
    live = fetched(options, has_history=options.start is not None)

    def wait(place: BatchLocation | None) -> None:
        if place is not None:
            live.copy.discard_before(place.path)
        live.wait()

    log = opened(options, live.copy.directory)
    stack.enter_context(live.following())
    return log, wait


def _directory(options: argparse.Namespace) -> tuple[StoredLog, Wait]:
    log = opened(options)
    if not is_dir(options.log):
        raise UsageError(f"{options.log} is not a directory: name that of a running node, or use `pykraft log history`")
    return log, lambda place: real_time.sleep(LOOK_INTERVAL_S)


def _warn_of_unknown(log: StoredLog, selection: Selection) -> None:
    """Warn if the selected topic, partition or broker does not exist. That is no error, since it may appear later."""
    if selection.topic is None and selection.broker is None:
        return
    image = log.image()
    topic = image.topics_by_name.get(selection.topic or "")
    if selection.topic is not None and topic is None:
        meant = nearest(selection.topic, image.topics_by_name)
        say(f"warning: there is no topic {selection.topic!r} now{f'; did you mean {meant!r}?' if meant else ''}")
    if topic is not None and selection.partition not in (None, *topic.partitions):
        say(f"warning: topic {selection.topic!r} has no partition {selection.partition} now")
    if selection.broker not in (None, *image.brokers):
        say(f"warning: there is no broker {selection.broker} now")
