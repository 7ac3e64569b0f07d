"""`pykraft log bisect`."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from pykraft.cli.common import CHECK_FAILED, DONE, UsageError, alias, json_option, say
from pykraft.cli.log.common import log_argument, until_option
from pykraft.cli.progress import Bar
from pykraft.image.metadata_image import MetadataImage
from pykraft.replay.bisection import bisect, candidates
from pykraft.replay.image_json import image_to_json
from pykraft.replay.lookup import offset_at
from pykraft.replay.recorded import RecordedLog

IMAGE_VARIABLE = "PYKRAFT_IMAGE"


def add_bisect(parser: argparse.ArgumentParser) -> None:
    """Arguments of `bisect`."""
    parser.usage = "%(prog)s [--from OFFSET|TIME] [--until OFFSET|TIME] [-v] [--json] LOG -- COMMAND"
    parser.epilog = (
        "example: pykraft log bisect /var/kafka/metadata --from 1200 -- jq -e '.topics.orders' {}\n"
        "Like `git bisect run`: COMMAND must succeed up to some offset and fail from there on. COMMAND gets the"
        " output of `pykraft log image` for each tested offset on stdin. The same JSON is in a file: {} and"
        f" ${IMAGE_VARIABLE} are its path. Only the last offset of each batch is tested.\n"
        "Exit code: 0 found, 1 COMMAND succeeds at the last offset, 2 error."
    )
    log_argument(parser)
    parser.add_argument(
        "--from", dest="first", metavar="OFFSET|TIME", help="start at this offset or time (default: the log's start)"
    )
    until_option(parser)
    alias(parser, "--until", "--to")
    parser.add_argument("-v", "--verbose", action="store_true", help="show the output of COMMAND")
    json_option(parser, 'print {"offset", "records"}')
    parser.add_argument("command", nargs="+", metavar="COMMAND", help="the command to run, with its arguments")
    parser.set_defaults(func=run_bisect)


def run_bisect(options: argparse.Namespace) -> int:
    """Print the first offset at which the command fails, and the records of that batch."""
    log = RecordedLog.at(options.log)
    with tempfile.TemporaryDirectory(prefix="pykraft-bisect-") as directory:
        path = Path(directory) / "image.json"

        def fails(image: MetadataImage) -> bool:
            path.write_text(json.dumps(image_to_json(image)))
            failed = _fails([word.replace("{}", str(path)) for word in options.command], path, show=options.verbose)
            say(f"offset {image.offset}: {'fails' if failed else 'succeeds'}")
            return failed

        with Bar("read") as bar:
            points = candidates(log, offset_at(log, options.first), offset_at(log, options.until), bar)
        found = bisect(log, points, fails)
    if found is None:
        say(f"the command succeeds at the last offset, {points[-1]}: set --until to an offset where it fails")
        return CHECK_FAILED
    if found.offset == points[0]:
        say(f"the command fails at the first offset, {points[0]}: set --from to an offset where it succeeds")
    if options.json:
        print(json.dumps({"offset": found.offset, "records": found.records}))
    else:
        print(found.offset)
        for record in found.records:
            say(f"  {record}")
    return DONE


def _fails(words: list[str], image: Path, *, show: bool) -> bool:
    with image.open("rb") as stdin:
        output = sys.stderr if show else subprocess.DEVNULL
        environment = {**os.environ, IMAGE_VARIABLE: str(image)}
        try:
            done = subprocess.run(words, stdin=stdin, stdout=output, stderr=output, env=environment, check=False)
        except OSError as error:
            raise UsageError(f"{words[0]} cannot be run: {error}") from None
    return done.returncode != 0
