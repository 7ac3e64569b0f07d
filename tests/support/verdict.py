"""Prints the summary of `tools/test`: the slowest files, each tier, each failure with its command, and the totals.

`python -m tests.support.verdict FILE` summarizes the results in FILE, and exits with 1 unless the run has passed.

`python -m tests.support.verdict FILE TIER COMMAND…` runs one step, and records its result in FILE if the command does
not do so itself.
"""

import shlex
import subprocess
import sys
import time
from collections import Counter

from tests.support import durations, results
from tests.support.results import FAILED, NIGHTLY_ONLY, PASSED, SKIPPED, Result

TESTS_FAILED, PYTEST_SELECTED_NOTHING = 1, 5
SLOWEST_FILES = 15


def run_step(path, tier, command):
    """Run one step of `tools/test`, and append a result to `path` if the command does not record its own.

    A linter counts as one test. A test runner that fails without reporting a failed test counts as one failure.
    """
    before, begun_s = len(results.read(path)), time.time()
    code = subprocess.call(command)
    outcomes = {each.outcome for each in results.read(path)[before:]}
    has_failed = code != 0 and (tier, code) != ("pytest", PYTEST_SELECTED_NOTHING)
    text = shlex.join(each for each in command if not each.startswith("--record="))
    # Steps run at the same time, so a failure that appears during a linter's run or before a crash may be another's.
    is_recorded = tier != "lint" and code == TESTS_FAILED and FAILED in outcomes
    if has_failed and not is_recorded:
        results.append(path, Result(tier, f"{tier}, with exit code {code}", FAILED, begun_s, time.time(), text))
    elif tier == "lint":
        results.append(path, Result(tier, text, PASSED, begun_s, time.time()))


def count(found, outcome):
    return sum(each.count for each in found if each.outcome == outcome)


def counts(found):
    """Return `N passed, N failed, N skipped`."""
    return ", ".join(f"{count(found, outcome)} {outcome}" for outcome in (PASSED, FAILED, SKIPPED))


def lines(found):
    """Yield the lines of the summary that ends a test run."""
    for tier in dict.fromkeys(each.tier for each in found):
        own = [each for each in found if each.tier == tier]
        duration_s = max(each.ended_s for each in own) - min(each.begun_s for each in own)
        yield f"{tier:<12} {counts(own)} ({duration_s:.0f} s)"
    if nightly := count(found, NIGHTLY_ONLY):
        yield f"`tools/test nightly` has {nightly} more tests, and more seeds and releases of the others."
    for reason, times in Counter(each.detail for each in found if each.outcome == SKIPPED).items():
        yield f"SKIPPED {times}: {reason}"
    yield from (each.detail for each in found if each.outcome == PASSED and each.detail)
    yield from (f"FAILED {each.name}\n    {each.detail}" for each in found if each.outcome == FAILED)
    yield counts(found)


def main(path, tier=None, *command):
    if tier is not None:
        run_step(path, tier, command)
        return 0
    found = results.read(path)
    sys.stdout.writelines(f"{line}\n" for line in ("", *durations.lines(found, SLOWEST_FILES), "", *lines(found)))
    return 1 if count(found, FAILED) or not count(found, PASSED) else 0


if __name__ == "__main__":
    try:
        sys.exit(main(*sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)
