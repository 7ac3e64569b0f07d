"""Shows where the time of a test run has gone.

`python -m tests.support.durations FILE…` prints the sums of all test files, from the results that `tools/test` keeps.
"""

import sys
from collections import Counter

from tests.support import results


def lines(found, files_max=None):
    """Yield the seconds of the slowest test files. Tests run at the same time, so the sum exceeds the run's time."""
    seconds = Counter()
    for each in found:
        seconds[each.tier, each.name.partition("::")[0]] += each.ended_s - each.begun_s
    yield f"The tests took {seconds.total():.0f} s in sum. The slowest files:"
    for (tier, file), duration_s in seconds.most_common(files_max):
        yield f"{duration_s:7.1f} s  {tier:<12} {file}"


if __name__ == "__main__":
    recorded = [each for path in sys.argv[1:] for each in results.read(path)]
    sys.stdout.writelines(f"{line}\n" for line in lines(recorded))
