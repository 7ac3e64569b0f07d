"""`python -m tests.support.nightly.passed FILE` adds the passes of a `tools/test` run to the nightly history.

The nightly run then gives priority to test functions that have never run.
"""

import sys

from tests.support import results
from tests.support.nightly.history import PATH, History, LastRun, current_commit_id
from tests.support.results import PASSED


def note_passed(found, history, commit_id):
    """Record passes from an ordinary test run for tests that no nightly run has tried.

    They get no timestamp and so stay due for a nightly run, because they have not been tested with new seeds.
    """
    untried = (each.name for each in found if each.outcome == PASSED and not history[each.name].tried_s)
    history.save(dict.fromkeys(untried, LastRun(PASSED, commit_id=commit_id)))


if __name__ == "__main__":
    note_passed(results.read(sys.argv[1]), History(PATH), current_commit_id())
