"""Implements the mark `sample`, with which CI runs only some parameter sets of a test, and the nightly run all.

`sample(every=4)` keeps every fourth set. `sample("3.9.1-*")` keeps the sets whose ids match a pattern. The mark has no
effect if the command line chooses tests by a path or with `-k`.
"""

from collections import defaultdict
from fnmatch import fnmatchcase


def outside_the_sample(items):
    """Yield the collected tests that the mark `sample` leaves to the nightly run."""
    sets_by_function = defaultdict(list)
    for item in items:
        if item.get_closest_marker("sample") and not item.get_closest_marker("nightly"):
            sets_by_function[item.nodeid.partition("[")[0]].append(item)
    for sets in sets_by_function.values():
        mark = sets[0].get_closest_marker("sample")
        kept = sample_of([item.callspec.id for item in sets], *mark.args, **mark.kwargs)
        yield from (item for item in sets if item.callspec.id not in kept)


def sample_of(ids, *patterns, every=None):
    """Return the ids that CI runs. If a pattern matches none, all run, so that a renamed id takes no test out of CI."""
    matches = [[each for each in ids if fnmatchcase(each, pattern)] for pattern in patterns]
    if not all(matches):
        return set(ids)
    return set(ids[::every] if every else ()).union(*matches) or set(ids)
