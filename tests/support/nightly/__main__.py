"""Run the tests with more releases and new seeds, for a limited time: failed tests first, then the oldest results.

The last result of each test is kept in .nightly/ across commits, so that successive runs get through all tests.
"""

import argparse
import math
import random
import signal
import sys
import time
from collections import Counter

from tests.support import verdict
from tests.support.nightly import catalog
from tests.support.nightly.catalog import selected
from tests.support.nightly.history import NOT_RUN, PATH, History, current_commit_id
from tests.support.nightly.jobs import TIERS, plan
from tests.support.nightly.runner import run_job
from tests.support.results import FAILED, PASSED, SKIPPED

SEEDS = range(10**6, 10**9)
FILES_SHOWN_MAX = 20


def main():
    # A shell lets its background jobs ignore SIGINT, and the jobs would inherit that.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    parser = _parser()
    options = parser.parse_args()
    if not 0 < options.minutes < math.inf:
        parser.error("--minutes needs a positive number")
    deadline_s = time.monotonic() + 60 * options.minutes
    _print("nightly: collecting the tests")
    entries = selected(catalog.entries(), options.words, TIERS)
    if unmatched := [word for word in options.words if not selected(entries, [word], TIERS)]:
        parser.error(f"no test matches {' '.join(unmatched)}")
    history, found = History(PATH), []
    if not options.status:
        found = run(plan(entries, history), history, random.choice(SEEDS), deadline_s)
    _print("\n".join(["", *status(entries, history, None if options.status else FILES_SHOWN_MAX)]))
    if not options.status:
        _print(verdict.counts(found) if found else f"no test has ended in {options.minutes:g} minutes: give more")
    has_failed = any(history[each.name].outcome == FAILED for each in entries)
    return 1 if has_failed or not (found or options.status) else 0


def _parser():
    parser = argparse.ArgumentParser(
        "tools/test nightly",
        description=__doc__,
        epilog="example: tools/test nightly --minutes 30 migration recover. Exits with 1 while any test is failing.",
    )
    option = parser.add_argument
    option("words", nargs="*", metavar="WORD", help=f"only a tier ({', '.join(TIERS)}), or tests named with WORD")
    option("--minutes", type=float, default=240, help="the time budget (default: %(default)s)")
    option("--status", action="store_true", help="run nothing: print the failures and all files that have not run")
    return parser


def run(jobs, history, new_seed, deadline_s):
    """Run each job that is expected to end before the deadline, and return the results."""
    found = []
    for number, job in enumerate(jobs, 1):
        if (left_s := deadline_s - time.monotonic()) > job.expected_s:
            seed = new_seed if job.failed_seed is None else job.failed_seed
            _print(f"nightly: job {number} of {len(jobs)}, {left_s / 60:.0f} min left, PYKRAFT_SEED={seed}: {job}")
            found += run_job(job, history, seed, current_commit_id(), left_s)
    return found


def status(entries, history, files_max=None):
    """Yield lines about the last results: counts by tier, the test functions that have not run, and the failures."""
    for tier in TIERS:
        if runs := [history[each.name] for each in entries if each.tier == tier]:
            outcomes = Counter(each.outcome for each in runs)
            counts = ", ".join(f"{outcomes[each]} {each}" for each in (PASSED, FAILED, SKIPPED, NOT_RUN))
            oldest = min((each for each in runs if each.commit_id), key=lambda each: each.tried_s, default=None)
            yield f"{tier:<12} {counts}" + (f"; the oldest result is of {oldest.commit_id}" if oldest else "")
    left = [each for each in entries if history[each.name].outcome not in (PASSED, FAILED)]
    has_run = {each.function for each in entries if history[each.name].outcome in (PASSED, FAILED)}
    functions = dict.fromkeys(each.function for each in left if each.function not in has_run)
    yield f"not run or skipped: {len(functions)} test functions, and {len(left)} parameter sets in all"
    files = list(Counter(each.partition("::")[0] for each in functions).items())
    yield from (f"    {count} in {file}" for file, count in files[:files_max])
    if files_max is not None and files[files_max:]:
        yield f"    --status lists {len(files) - files_max} more files"
    for each in entries:
        if (last := history[each.name]).outcome == FAILED:
            yield f"FAILED at {last.commit_id}: {each.name}\n    {last.detail}"


def _print(text):
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("nightly: interrupted; the results so far are kept")
