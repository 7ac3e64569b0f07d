"""`pykraft log bisect`."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from pykraft.cli.common import CHECK_SAYS_NO, DONE, UsageError, say
from pykraft.cli.log.common import log_argument
from pykraft.cli.progress import Bar
from pykraft.image.metadata_image import MetadataImage
from pykraft.replay.bisection import bisect, candidates
from pykraft.replay.image_json import image_to_json
from pykraft.replay.recorded import RecordedLog

IMAGE_VARIABLE = "PYKRAFT_IMAGE"


def add_bisect(parser: argparse.ArgumentParser) -> None:
    """Arguments of `bisect`."""
    parser.usage = "%(prog)s [--from OFFSET] [--to OFFSET] [--verbose] [--json] LOG -- COMMAND"
    parser.epilog = (
        "example: pykraft log bisect /var/kafka/metadata -- jq -e '.topics.orders' {}\n"
        f"COMMAND is run for several offsets. It gets the image at that offset as JSON on stdin, and its path in"
        f" ${IMAGE_VARIABLE} and for each {{}}. Prints the first offset at which COMMAND fails; it must succeed before"
        " that and fail after it.\n"
        "Exit code: 0 found, 1 COMMAND succeeds at the last offset, 2 error."
    )
    log_argument(parser)
    parser.add_argument("--from", dest="first", type=int, default=None, metavar="OFFSET", help="first offset to check")
    parser.add_argument("--to", dest="last", type=int, default=None, metavar="OFFSET", help="last offset to check")
    parser.add_argument("--verbose", action="store_true", help="show the output of COMMAND")
    parser.add_argument("--json", action="store_true", help='print {"offset", "records"}')
    parser.add_argument("command", nargs="+", metavar="COMMAND", help="the check to run")
    parser.set_defaults(func=run_bisect)


def run_bisect(options: argparse.Namespace) -> int:
    """0 when there is such an offset, 1 when there is none."""
    log = RecordedLog.at(options.log)
    with tempfile.TemporaryDirectory(prefix="pykraft-bisect-") as folder:
        path = Path(folder) / "image.json"

        def fails(image: MetadataImage) -> bool:
            path.write_text(json.dumps(image_to_json(image)))
            failed = _fails([word.replace("{}", str(path)) for word in options.command], path, show=options.verbose)
            say(f"offset {image.offset}: {'fails' if failed else 'succeeds'}")
            return failed

        with Bar("read") as bar:
            points = candidates(log, options.first, options.last, bar)
        found = bisect(log, points, fails)
    if found is None:
        say(f"the command succeeds at offset {points[-1]}, the last one: with --to name an offset at which it fails")
        return CHECK_SAYS_NO
    if found.offset == points[0]:
        say(f"it fails at offset {points[0]} already, the first one: with --from name an offset at which it succeeds")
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
