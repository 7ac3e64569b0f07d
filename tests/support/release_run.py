"""Run every test of the tiers fast, integration, oracle and kafka once, as a step of a release.

That includes all Kafka releases and parameter sets, but only a few new seeds. One call is a part of that run, and the
next call goes on with the tests that have not passed yet. The results are kept in .test-results/release-VERSION/.
"""

import argparse
import json
import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import zlib
from collections import Counter
from contextlib import suppress

import pykraft
from tests.support import results
from tests.support.nightly import catalog
from tests.support.nightly.history import NOT_RUN, current_commit_id
from tests.support.profile import nightly_environment
from tests.support.results import FAILED, PASSED, SKIPPED, Result

TIERS = ("fast", "integration", "oracle", "kafka")
RESULTS = catalog.HOME / ".test-results"
PARTS = RESULTS / f"release-{pykraft.__version__}"
SEED = 10**6 + zlib.crc32(pykraft.__version__.encode()) % 10**8
"""The first new seed. It is the same in all parts of a release, and another one in the next release."""
ENVIRONMENT = nightly_environment(SEED, "release")


def main():
    for number in (signal.SIGINT, signal.SIGTERM):  # A shell lets its background jobs ignore SIGINT.
        signal.signal(number, signal.default_int_handler)
    parser = _parser()
    options = parser.parse_args()
    if not 0 < options.minutes < math.inf:
        parser.error("--minutes needs a positive number")
    if options.status and options.again:
        parser.error("--status only prints the results, so it cannot be combined with --again")
    deadline_s = time.monotonic() + 60 * options.minutes
    _print(f"release: collecting the tests, with PYKRAFT_SEED={SEED}")
    entries = catalog.selected(catalog.collected(ENVIRONMENT), options.words, TIERS)
    if unmatched := [word for word in options.words if not catalog.selected(entries, [word], TIERS)]:
        parser.error(f"no test matches {' '.join(unmatched)}")
    if options.again:
        make_due(entries, PARTS)
    due = [] if options.status else still_due(entries, recorded(PARTS))
    codes = []
    for tier in TIERS:
        own, left_s = [each for each in due if each.tier == tier], deadline_s - time.monotonic()
        if own and left_s > 0:
            codes.append(run_tier(tier, own, left_s))
    parts = recorded(PARTS)
    _print("\n".join(["", *status(entries, parts)]))
    return 1 if any(codes) or still_due(entries, parts) else 0


def _parser():
    parser = argparse.ArgumentParser(
        "tools/test release",
        description=__doc__,
        epilog="example: tools/test release --again tests/core/log/. Exits with 1 until all chosen tests have passed.",
    )
    option = parser.add_argument
    option("words", nargs="*", metavar="WORD", help=f"only a tier ({', '.join(TIERS)}), or tests named with WORD")
    option("--minutes", type=float, default=45, help="begin no test after this time (default: %(default)s)")
    option("--again", action="store_true", help="forget that these tests have passed, since their code has changed")
    option("--status", action="store_true", help="run nothing: print the results of all parts so far")
    return parser


def run_tier(tier, entries, left_s):
    """Run tests of one tier with its usual workers, keep their results as a part, and return the exit code."""
    latest, part = RESULTS / f"{tier}.jsonl", _new_part(PARTS)
    latest.unlink(missing_ok=True)
    with tempfile.NamedTemporaryFile("w") as selection:
        json.dump([each.name for each in entries], selection)
        selection.flush()
        files = dict.fromkeys(each.file for each in entries)
        command = ["tools/test", tier, f"--selection={selection.name}", f"--session-timeout={left_s:.1f}", *files]
        with subprocess.Popen(command, cwd=catalog.HOME, env=os.environ | ENVIRONMENT) as process:
            try:
                return process.wait()
            finally:
                process.terminate()  # After an interrupt, `tools/test` ends its tests and saves their results.
                process.wait()
                with suppress(FileNotFoundError):
                    shutil.copy(latest, part)


def make_due(entries, directory):
    """Record that tests have to run again, so that their earlier results count in no later call either."""
    part = _new_part(directory)
    for each in entries:
        results.append(part, Result(each.tier, each.name, NOT_RUN, 0, 0))


def _new_part(directory):
    directory.mkdir(parents=True, exist_ok=True)
    return directory / f"{time.time_ns()}_{current_commit_id()}.jsonl"


def recorded(directory):
    """Return the commit and the results of each part in a directory, oldest first."""
    return [(path.stem.partition("_")[2], results.read(path)) for path in sorted(directory.glob("*.jsonl"))]


def _last_results(parts):
    return {result.name: result for _, found in parts for result in found}


def still_due(entries, parts):
    """Return the tests that have neither passed nor been skipped, and those that share a cluster with one of them."""
    ended = {name for name, last in _last_results(parts).items() if last.outcome in (PASSED, SKIPPED)}
    due = {each.sequence or each.name for each in entries if each.name not in ended}
    return [each for each in entries if (each.sequence or each.name) in due]


def status(entries, parts):
    """Yield a line for each part and each tier, for each reason of a skip, and for each test that has ever failed."""
    for commit, found in parts:
        if found and found[0].outcome != NOT_RUN:
            minutes = (max(each.ended_s for each in found) - min(each.begun_s for each in found)) / 60
            yield f"part at {commit}: {len(found)} tests of {found[0].tier} in {minutes:.0f} min"
    names = {each.name for each in entries}
    last = {name: result for name, result in _last_results(parts).items() if name in names}
    for tier in TIERS:
        outcomes = Counter(
            last[each.name].outcome if each.name in last else NOT_RUN for each in entries if each.tier == tier
        )
        if outcomes:
            yield f"{tier:<12} " + ", ".join(f"{outcomes[each]} {each}" for each in (PASSED, FAILED, SKIPPED, NOT_RUN))
    for reason, times in Counter(each.detail for each in last.values() if each.outcome == SKIPPED).items():
        yield f"SKIPPED {times}: {reason}"
    failures = {each.name: commit for commit, found in parts for each in found if each.outcome == FAILED}
    for name in filter(last.__contains__, failures):
        now = f"\n    {last[name].detail}" if last[name].outcome == FAILED else f"; now: {last[name].outcome}"
        yield f"FAILED at {failures[name]}: {name}{now}"


def _print(text):
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("release: interrupted; the results so far are kept")
