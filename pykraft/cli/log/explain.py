"""`pykraft log explain`: prints a record batch field by field, with its bytes."""

import argparse

from pykraft.cli.log.common import log_argument
from pykraft.cli.shared.common import CHECK_FAILED, DONE, json_option
from pykraft.common.path_checks import is_dir
from pykraft.toolkit.log.dumps.explain import batch_bytes, explain
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.json_text import json_text


def add_explain(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log explain`."""
    parser.epilog = (
        "example: pykraft log explain /var/kafka/metadata 42\n"
        "Prints every field of the batch that contains the offset: position in the file, bytes, name, value."
        " A secret is printed as [hidden], and its bytes as zeros.\n"
        "Exit code: 0 success, 1 the batch is corrupt, 2 error."
    )
    log_argument(parser)
    parser.add_argument("offset", type=int, metavar="OFFSET", help="offset of any record in the batch")
    json_option(parser, 'print {"position", "bytes", "field", "value"} for each field')
    parser.set_defaults(func=run_explain)


def run_explain(options: argparse.Namespace) -> int:
    """Print the fields of the batch, as far as they can be decoded."""
    log = StoredLog.at(options.log)
    files = list(log.segments) if is_dir(log.root) else [log.root]
    path, position, data = batch_bytes(files, options.offset)
    if not options.json:
        print(f"{path}, batch at byte {position}, {len(data)} bytes")
    code = DONE
    for part in explain(data):
        at = position + part.position
        if part.error:
            code = CHECK_FAILED
        if options.json:
            print(json_text({"position": at, "bytes": part.data.hex(), "field": part.name, "value": part.value}))
        else:
            shown = part.data.hex() if len(part.data) <= 16 else part.data[:14].hex() + "…"
            print(f"{at:>9}  {shown:<33}{'  ' * part.depth}{part.name}{' ' if part.value else ''}{part.value}")
    return code
