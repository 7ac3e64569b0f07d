"""`pykraft log verify`: checks every CRC, offset, epoch and record of a metadata log."""

import argparse

from pykraft.cli.log.common import log_argument, opened, print_json
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, json_option, say
from pykraft.common.progress import Bar
from pykraft.common.wording import counted
from pykraft.toolkit.log.checks.verify import Verifier
from pykraft.toolkit.log.files.text.source import require_binary
from pykraft.toolkit.log.timeline.completeness import note_early_records


def add_verify(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log verify`."""
    parser.epilog = (
        "example: pykraft log verify /var/kafka/metadata\n"
        "Prints a line for each error: file, offset, byte position, reason.\n"
        "Exit code: 0 no errors, 1 errors found, 2 the log cannot be read."
    )
    log_argument(parser, live=True)
    json_option(parser, 'print {"file", "offset", "position", "finding"} for each error')
    parser.set_defaults(func=run_verify)


def run_verify(options: argparse.Namespace) -> int:
    """Print each error in the log, and a summary on stderr."""
    log = opened(options)
    require_binary(log.root, "a check of its bytes")
    count = 0
    with Bar("verify") as bar:
        verifier = Verifier(log, bar)
        for finding in verifier.findings():
            count += 1
            if options.json:
                print_json(finding.to_json())
            else:
                print(finding.line)
    if not count and not verifier.batches:
        raise UsageError(f"{options.log or log.root} has no records to verify")
    note_early_records(log, "the search for contradictions", use="got all other checks")
    files = len(log.segments) + len(log.checkpoints)
    checked = counted(files, "file"), counted(verifier.batches, "batch", "batches"), counted(verifier.records, "record")
    say(f"{', '.join(checked)}: {counted(count, 'finding') if count else 'no findings'}")
    return CHECK_FAILED if count else DONE
