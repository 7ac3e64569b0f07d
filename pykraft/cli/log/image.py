"""`pykraft log image` and `pykraft log diff`."""

import argparse
import json
from pathlib import Path
from typing import Any

import msgspec

from pykraft.cli.log.common import log_argument, log_path, opened, skip_unknown_option, until_option
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import CHECK_FAILED, DONE, json_option, say
from pykraft.cli.shared.pipes import only_prints
from pykraft.common.documents import read_json
from pykraft.common.path_checks import exists
from pykraft.common.progress import Bar
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.image_diff import image_differences
from pykraft.toolkit.log.records.difference import ABSENT, Difference
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.log.records.json_text import json_text
from pykraft.toolkit.log.records.secrets import has_hidden_secrets, json_without_secrets
from pykraft.toolkit.log.timeline.until import image_at, warn_of_open_transaction, warn_of_partial_topic


def add_image(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log image`."""
    parser.epilog = (
        "example: pykraft log image --until 2024-05-01T12:00:00Z /var/kafka/metadata | jq .topics.orders\n"
        "Secrets are printed as [hidden]."
    )
    log_argument(parser, live=True)
    until_option(parser)
    parser.add_argument(
        "--salvage",
        action="store_true",
        help="if the log is corrupt or its beginning is missing, print the state that can be read instead of failing",
    )
    skip_unknown_option(parser)
    parser.add_argument("--compact", action="store_true", help="print the JSON on one line")
    parser.add_argument("--json", action="store_true", help=argparse.SUPPRESS)
    parser.set_defaults(func=only_prints(run_image))


def run_image(options: argparse.Namespace) -> int:
    """Print the metadata image."""
    with Bar("replay") as bar:
        log = opened(options, has_history=options.until is not None)
        image = _image_at(log, options.until, bar, salvage=options.salvage)
    print(_formatted(json_without_secrets((), image_to_json(image)), compact=options.compact))
    return DONE


def _image_at(log: StoredLog, point: str | None, bar: Bar, *, salvage: bool = False) -> MetadataImage:
    image = image_at(log, point, salvage=salvage, progress=bar)
    if point is not None:
        warn_of_open_transaction(image, image.offset)
        warn_of_partial_topic(log, image.offset)
    return image


def _formatted(content: object, *, compact: bool) -> str:
    text = json.dumps(content, separators=(",", ":"), ensure_ascii=False)
    try:
        return text if compact else msgspec.json.format(text, indent=1)  # json indents in Python, ten times slower.
    except msgspec.DecodeError:  # A quota is Infinity or NaN.
        return json.dumps(content, indent=1, ensure_ascii=False)


def add_diff(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log diff`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log diff /var/kafka/metadata@1200 /var/kafka/metadata@1300\n"
        "  pykraft log diff before.json after.json\n"
        "Secrets are compared, and printed as [hidden]. A saved image or a dump with hidden secrets has none to"
        " compare.\n"
        "Exit code: 0 equal, 1 different, 2 error, or a log lacks too much to tell."
    )
    where = "LOG, LOG@OFFSET, LOG@TIME (as for --until of image), or a .json file written by `pykraft log image`"
    parser.add_argument("left", type=Path, metavar="LEFT", help=where)
    parser.add_argument("right", type=Path, metavar="RIGHT", help="same forms as LEFT")
    skip_unknown_option(parser)
    json_option(parser, 'print {"path", "left", "right"} for each difference')
    parser.set_defaults(func=run_diff)


def run_diff(options: argparse.Namespace) -> int:
    """Print the differences between two metadata images."""
    code, paint = DONE, Painter()
    images, logs = zip(*(_image(options, str(each)) for each in (options.left, options.right)), strict=True)
    if any(has_hidden_secrets(each) for each in images):
        say("Not compared: the values of secrets, which a saved image or a dump hides. Name the binary logs for that")
    for difference in image_differences(*images):
        code = CHECK_FAILED
        if options.json:
            print(_as_json(difference))
        else:
            _print_text(difference, paint)
    for log in filter(None, logs if code == DONE else ()):
        log.require_whole("cannot tell whether the images are equal")
    return code


def _image(options: argparse.Namespace, text: str) -> tuple[dict[str, Any], StoredLog | None]:
    """Return the image that an argument names, and its log unless it is a saved image."""
    path, _, point = text.rpartition("@")
    if not path or exists(Path(text)):
        path, point = text, ""
    if path.lower().endswith((".json", ".json.gz")):
        return read_json(Path(path), "an image from `pykraft log image`", _decode_image), None
    with Bar("replay") as bar:
        log = opened(options, log_path(path))
        return image_to_json(_image_at(log, point or None, bar)), log


def _decode_image(data: bytes) -> dict[str, Any]:
    found = json.loads(data.decode())  # Unlike msgspec, json reads the Infinity that `log image` writes for a quota.
    if not isinstance(found, dict):
        raise ValueError(f"it holds {type(found).__name__}, not an object")
    if not found:
        raise ValueError("the object is empty")
    if b"\\ud" in data.lower():
        json.dumps(found, ensure_ascii=False).encode()  # Raises UnicodeError for half of a surrogate pair.
    return found


def _print_text(difference: Difference, paint: Painter) -> None:
    for sign, value, tone in (("-", difference.left, "bad"), ("+", difference.right, "good")):
        if value is not ABSENT:
            paint.line((f"{sign} {'.'.join(difference.path)}: {json_text(value)}", tone))


def _as_json(difference: Difference) -> str:
    sides = {"left": difference.left, "right": difference.right}
    there = {key: value for key, value in sides.items() if value is not ABSENT}
    return json_text({"path": list(difference.path), **there})
