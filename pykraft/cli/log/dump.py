"""`pykraft log dump`: prints the records of a metadata log as kafka-dump-log does, or as JSON."""

import argparse
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from pykraft.cli.log.common import LOG_HELP, log_path, paths, quorum_options
from pykraft.cli.shared.common import CHECK_FAILED, DONE, json_option, say
from pykraft.cli.shared.pipes import only_prints
from pykraft.common.progress import Bar
from pykraft.common.terminal import unguarded
from pykraft.core.log.batch_walk import UnreadableError
from pykraft.toolkit.log.dumps.dump import Dump
from pykraft.toolkit.log.dumps.json_dump import JsonDump
from pykraft.toolkit.log.dumps.kafka_dump import KafkaDump
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.locate import WHAT_TO_NAME, checkpoint_of
from pykraft.toolkit.log.records.record_text import DEFAULT_RELEASE, release_named
from pykraft.toolkit.log.timeline.lookup import files_at, is_log_file

CHUNK_CHARACTERS: Final = 1 << 15
"""The size of each write to stdout. Larger chunks are slower, since each would need fresh memory pages."""


def add_dump(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log dump`."""
    parser.epilog = (
        "example: pykraft log dump __cluster_metadata-0/00000000000000000000.log\n"
        "The output is that of `kafka-dump-log --cluster-metadata-decoder`, with [hidden] for each secret. Quotas above"
        " 2^53 are printed as by Java 19 and later. On a terminal, control characters are escaped.\n"
        "Exit code: 0 success, 1 a file is corrupt (Kafka's tool stops with an exception), 2 error."
    )
    parser.add_argument("files", nargs="+", type=log_path, metavar="FILE", help=LOG_HELP).required = False
    quorum_options(parser)
    json_option(parser, "print one JSON object per record")
    parser.add_argument(
        "--skip-record-metadata", action="store_true", help="omit the offset, timestamp and sizes of each record"
    )
    parser.add_argument(
        "--release",
        metavar="RELEASE",
        help="match kafka-dump-log of this Kafka release exactly, which prints the secrets too (default:"
        f" {DEFAULT_RELEASE}, but secrets are hidden and newer records are decoded)",
    )
    parser.set_defaults(func=only_prints(run_dump))


def run_dump(options: argparse.Namespace) -> int:
    """Print the records of the given log files, and stop at the first corrupt file."""
    release = None if options.release is None else release_named(options.release)
    gaps: dict[Path, list[str]] = {}
    code = None
    with Bar("dump") as bar:
        for path in (file for given in paths(options, options.files) for file in files_at(given)):
            dump: Dump
            if options.json:
                if not is_log_file(path):
                    say(f"Ignoring unknown file {path}")
                    continue
                dump = JsonDump(path, release, progress=bar)
            else:
                print(f"Dumping {path}")
                if not is_log_file(path):
                    say(f"Ignoring unknown file {path}")
                    continue
                dump = KafkaDump(path, release, skip_record_metadata=options.skip_record_metadata, progress=bar)
            try:
                _write(dump.lines())
            except UnreadableError as error:
                say(f"pykraft log: {path}: {error}")
                code = CHECK_FAILED
                break
            code = DONE
            for warning in _incompleteness(dump):
                say(f"pykraft log: {path}: {warning}; run `pykraft log verify`")
            if dump.gaps:
                # Kafka's order: the last one first.
                gaps[path.absolute()] = [f"  {gap.offset} is followed by {gap.next_offset}" for gap in dump.gaps[::-1]]
    for path, lines in gaps.items():
        say("\n".join([f"Non-consecutive offsets in {path}", *lines]))
    if code is None:
        raise NotALogError(f"no file is a segment or a snapshot of a metadata log: {WHAT_TO_NAME}")
    return code


def _incompleteness(dump: Dump) -> Iterator[str]:
    """Yield a warning for each kind of damage that kafka-dump-log tolerates and that is easy to miss in its output."""
    if dump.damaged_batches:
        yield f"{dump.damaged_batches} batch(es) have a wrong CRC, so their records may be wrong"
    if dump.trailing_bytes:
        yield f"the last {dump.trailing_bytes} bytes are not a whole batch"
    elif not dump.ends_with_control and checkpoint_of(dump.path) is not None:
        yield "the snapshot is incomplete: it has no footer"


def _write(pieces: Iterable[str]) -> None:
    """Write to stdout in chunks. If `pieces` raises, everything before the error is still written."""
    sys.stdout.flush()
    out = (sys.stdout if sys.stdout.isatty() else unguarded(sys.stdout)).buffer  # A pipe gets Kafka's exact bytes.
    chunk: list[str] = []
    size = 0
    try:
        for piece in pieces:
            chunk.append(piece)
            size += len(piece)
            if size >= CHUNK_CHARACTERS:
                out.write("".join(chunk).encode(errors="replace"))
                chunk, size = [], 0
    finally:
        out.write("".join(chunk).encode(errors="replace"))
        out.flush()
