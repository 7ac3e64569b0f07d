"""`pykraft log dump`."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from pykraft.cli.common import CHECK_SAYS_NO, DONE, say
from pykraft.cli.log.common import log_path
from pykraft.cli.progress import Bar
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.replay.batch_walk import UnreadableError
from pykraft.replay.dump import Dump
from pykraft.replay.json_dump import JsonDump
from pykraft.replay.kafka_dump import KafkaDump
from pykraft.replay.record_text import release_named
from pykraft.replay.recorded import NotALogError, base_offset

DEFAULT_RELEASE: Final = "3.9"
SUFFIXES: Final = (".log", ".checkpoint")
CHUNK_CHARACTERS: Final = 1 << 15
"""Larger pieces are slower: each would get fresh pages of memory from the system."""


def add_dump(parser: argparse.ArgumentParser) -> None:
    """Arguments of `dump`."""
    parser.epilog = (
        "example: pykraft log dump --kafka 4.1 __cluster_metadata-0/00000000000000000000.log\n"
        "The text is byte for byte that of `kafka-dump-log --cluster-metadata-decoder`. Quotas above 2^53 have the"
        " digits of Java 19 and later.\n"
        "Exit code: 0 success, 1 the file is damaged where Kafka's tool stops with an exception, 2 error."
    )
    parser.add_argument(
        "files", nargs="+", type=log_path, metavar="FILE",
        help="a segment, a checkpoint, a data directory or its __cluster_metadata-0; - reads a segment from stdin",
    )  # fmt: skip
    parser.add_argument("--json", action="store_true", help="print one JSON object per record")
    parser.add_argument(
        "--skip-record-metadata", action="store_true", help="print only the records' contents, like Kafka's option"
    )
    parser.add_argument("--kafka", default=DEFAULT_RELEASE, metavar="RELEASE",
                        help="print like the tool of this release (default: %(default)s)")  # fmt: skip
    parser.set_defaults(func=run_dump)


def run_dump(options: argparse.Namespace) -> int:
    """0 when everything could be printed."""
    release = release_named(options.kafka)
    gaps: dict[Path, list[str]] = {}
    code = DONE
    with Bar("dump") as bar:
        for path in _files(options.files):
            dump: Dump
            if options.json:
                dump = JsonDump(path, release, progress=bar)
            else:
                print(f"Dumping {path}")
                if path.suffix not in SUFFIXES and not _is_segment(path):
                    say(f"Ignoring unknown file {path}")
                    continue
                dump = KafkaDump(path, release, skip_record_metadata=options.skip_record_metadata, progress=bar)
            try:
                _write(dump.lines())
            except UnreadableError as error:
                say(f"pykraft log: {path}: {error}")
                code = CHECK_SAYS_NO
                break
            if dump.gaps:
                # Kafka's order: the last one first.
                gaps[path.absolute()] = [f"  {gap.offset} is followed by {gap.next_offset}" for gap in dump.gaps[::-1]]
    for path, lines in gaps.items():
        say("\n".join([f"Non-consecutive offsets in {path}", *lines]))
    return code


def _files(paths: list[Path]) -> Iterator[Path]:
    for path in paths:
        if path.is_dir():
            folders = (path, path / METADATA_DIRECTORY)
            found = [file for folder in folders for file in sorted(folder.glob("*")) if file.suffix in SUFFIXES]
            if not found:
                raise NotALogError(f"{path} has no segments or checkpoints: name the data directory of a controller")
            yield from found
        else:
            yield path


def _is_segment(path: Path) -> bool:
    """Whether a file begins with a batch; only Kafka's other files beside a log do not."""
    try:
        base_offset(path)
    except NotALogError:
        return False
    return True


def _write(pieces: Iterable[str]) -> None:
    """Write to stdout, a chunk at a time, all that there was also when the pieces end with an error."""
    sys.stdout.flush()
    out = sys.stdout.buffer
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
