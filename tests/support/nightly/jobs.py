"""Groups tests into jobs of a few minutes, ordered with failed jobs first, then the least recently run. Does no I/O."""

from collections import defaultdict
from typing import NamedTuple

from tests.support.nightly.history import NOT_RUN, LastRun
from tests.support.results import FAILED

JOB_S_MAX = 180.0
"""The longest expected duration of a job. Only a single test, or tests that share a cluster, may exceed it."""
GUESSED_S = {
    "kafka": 20,
    "dependencies": 900,
    "oracle": 2,
    "integration": 1,
    "fast": 0.02,
    "conformance": 300,
    "suite": 60,
}
"""The assumed duration of a test that has never run, by tier. Tests that share a cluster count as 0 instead.

The key order also breaks ties between jobs.
"""
TIERS = tuple(GUESSED_S)


class Job(NamedTuple):
    """A group of tests that run in one process.

    If one of them failed last time, `failed_seed` is that run's seed. It is reused, since a new seed could hide the
    failure.
    """

    entries: list
    failed_seed: int | None
    expected_s: float

    def __str__(self):
        first, others = self.entries[0], len(self.entries) - 1
        return f"{first.tier} {first.name}" + (f" and {others} more" if others else "")


def plan(entries, history):
    """Divide the tests in `entries` into jobs, and return these with failed tests first, then the least recently run.

    Among tests that have never run, one parameter set of every function comes before the other sets. Tests that
    have passed only in CI follow them.
    """
    has_run = {each.function for each in entries if history[each.name] != LastRun()}
    firsts = {each.function: each for each in reversed(entries) if each.function not in has_run}

    def urgency(entry):
        last = history[entry.name]
        is_further_set, has_result = firsts.get(entry.function) != entry, last.outcome != NOT_RUN
        return last.outcome != FAILED, last.tried_s, is_further_set, has_result, TIERS.index(entry.tier)

    groups = defaultdict(list)
    for entry in entries:
        last = history[entry.name]
        if entry.sequence or entry.command:
            groups[entry.sequence or entry.name].append(entry)
        else:
            place = entry.file.rpartition("/")[0] if entry.tier == "fast" else entry.file
            is_first = entry.tier == "fast" or firsts.get(entry.function) == entry
            groups[entry.tier, place, last.outcome, last.seed, is_first].append(entry)
    jobs = [_job(part, history) for group in groups.values() for part in _split(group, history)]
    return sorted(jobs, key=lambda job: min(map(urgency, job.entries)))


def _expected_s(entry, history):
    known_s = history[entry.name].duration_s
    if known_s is not None:
        return known_s
    return 0 if entry.sequence else GUESSED_S[entry.tier]


def _split(group, history):
    part, part_s = [], 0
    for entry in group:
        expected_s = _expected_s(entry, history)
        if part and not entry.sequence and part_s + expected_s > JOB_S_MAX:
            yield part
            part, part_s = [], 0
        part.append(entry)
        part_s += expected_s
    yield part


def _job(entries, history):
    failed = (history[each.name].seed for each in entries if history[each.name].outcome == FAILED)
    return Job(entries, next(failed, None), sum(_expected_s(each, history) for each in entries))
