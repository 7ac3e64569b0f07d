"""`pykraft log bisect`: finds the metadata record after which a given command fails."""

import argparse
import json
import os
import subprocess
import tempfile
from pathlib import Path

from pykraft.cli.log.common import log_argument, opened, skip_unknown_option, until_option
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, json_option, say
from pykraft.common.progress import Bar
from pykraft.common.terminal import one_line
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.toolkit.log.files.reader import time_text
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.log.records.secrets import secret_values
from pykraft.toolkit.log.timeline.bisection import Images, bisect, candidates, good_point
from pykraft.toolkit.log.timeline.lookup import offset_at

IMAGE_VARIABLE = "PYKRAFT_IMAGE"


def add_bisect(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log bisect`."""
    parser.usage = "%(prog)s [--from OFFSET|TIME] [--until OFFSET|TIME] [-v] [--skip-unknown] [--json] LOG -- COMMAND"
    parser.epilog = (
        "example: pykraft log bisect /var/kafka/metadata -- jq -e '.topics.orders' {}\n"
        "Finds the record after which COMMAND fails, like `git bisect run`. COMMAND must fail at the last offset. If it"
        " also fails at the first, as for a topic that was created later, an offset at which it succeeds is searched"
        " for. COMMAND gets the output of `pykraft log image` for each tested offset on stdin, with its secrets."
        f" The same JSON is in a private file: {{}} and ${IMAGE_VARIABLE} are its path.\n"
        "Exit code: 0 found, 1 COMMAND succeeds at the last offset or at no tested offset, 2 error."
    )
    log_argument(parser)
    parser.add_argument(
        "--from", dest="first", metavar="OFFSET|TIME", help="start at this offset or time (default: the log's start)"
    )
    until_option(parser)
    parser.add_argument("-v", "--verbose", action="store_true", help="show the output of COMMAND, without secrets")
    skip_unknown_option(parser)
    json_option(parser, 'print {"offset", "records", "timestamp_ms", "topic"}')
    parser.add_argument("command", nargs="+", metavar="COMMAND", help="the command to run, with its arguments")
    parser.set_defaults(func=run_bisect)


def run_bisect(options: argparse.Namespace) -> int:
    """Print the offset of the record after which the command fails, and the record."""
    log = opened(options)
    log.require_no_doubt("the search could miss the record")
    with tempfile.TemporaryDirectory(prefix="pykraft-bisect-") as directory:
        path = Path(directory) / "image.json"

        def fails(image: MetadataImage) -> bool:
            path.write_text(json.dumps(content := image_to_json(image)))
            done = _run([word.replace("{}", str(path)) for word in options.command], path, show=options.verbose)
            if done.stdout:
                say(_without(secret_values(content), done.stdout.decode(errors="replace").removesuffix("\n")))
            failed = done.returncode != 0
            say(f"offset {image.offset}: {'fails' if failed else 'succeeds'}")
            return failed

        with Bar("read") as bar:
            known = candidates(log, offset_at(log, options.first), offset_at(log, options.until), bar)
        points, images = known.points, Images(log)
        if not fails(images.at(points[-1])):
            say(f"the command succeeds at the last offset, {points[-1]}: set --until to an offset where it fails")
            return CHECK_FAILED
        good = good_point(images, known, fails, " ".join(options.command))
        if good is None:
            say(
                f"the command fails at the first offset, {points[0]}, and at all others that were tested: check it with"
                " -v, or set --from to an offset where it succeeds"
            )
            return CHECK_FAILED
        offset, time_ms, topic, record = bisect(images, points, good, fails)
    if options.json:
        print(
            json.dumps({"offset": offset, "records": [f"{offset}: {record}"], "timestamp_ms": time_ms, "topic": topic})
        )
    else:
        print(offset)
        say(one_line(f"{time_text(time_ms)}{'' if topic is None else f', topic {topic}'}: {record}"))
    return DONE


def _run(words: list[str], image: Path, *, show: bool) -> subprocess.CompletedProcess[bytes]:
    with image.open("rb") as stdin:
        output = subprocess.PIPE if show else subprocess.DEVNULL
        environment = {**os.environ, IMAGE_VARIABLE: str(image)}
        try:
            return subprocess.run(
                words, stdin=stdin, stdout=output, stderr=subprocess.STDOUT, env=environment, check=False
            )
        except OSError as error:
            raise UsageError(f"{words[0]} cannot be run: {error}") from None


def _without(secrets: set[str], text: str) -> str:
    """Hide the secrets in a command's output, as they are and as JSON writes them."""
    escaped = {json.dumps(each, ensure_ascii=is_ascii)[1:-1] for each in secrets for is_ascii in (False, True)}
    for secret in sorted(secrets | escaped, key=len, reverse=True):
        text = text.replace(secret, HIDDEN)
    return text
