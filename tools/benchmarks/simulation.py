"""Benchmark the simulated migration beside real brokers, an earlier commit, an idle test cluster and a larger size."""

import argparse
import compileall
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any, Final, NamedTuple

from pykraft.lab import jars
from tools.benchmarks.commits import ROOT, unpack
from tools.benchmarks.compare import Figure, progress, report, work_folder

RUN: Final = Path(__file__).with_name("simulation_run.py")
GROWTH_MAX: Final = 13


class Job(NamedTuple):
    """A function of `simulation_run` with its arguments, for this checkout or for the earlier commit."""

    name: str
    arguments: dict[str, Any]
    is_earlier: bool = False


class Comparison(NamedTuple):
    """A job beside its baseline. A limit is the largest ratio that meets the goal, and None if there is no goal."""

    title: str
    job: Job
    baseline: Job
    time_limit: float | None
    processor_limit: float | None


def _migration(brokers: int, partitions: int, *, is_earlier: bool = False) -> Job:
    return Job("migration", {"brokers": brokers, "partitions": partitions}, is_earlier)


PARTS: Final = {
    "application": Comparison(
        "an application, beside real brokers",
        Job("application", {"simulated": True}),
        Job("application", {"simulated": False}),
        1 / 8,
        1 / 10,
    ),
    "small": Comparison(
        "3 partitions, beside the commit", _migration(2, 3), _migration(2, 3, is_earlier=True), 0.7, None
    ),
    "large": Comparison(
        "2,000 partitions, beside the commit", _migration(2, 2000), _migration(2, 2000, is_earlier=True), None, 2
    ),
    "idle": Comparison(
        "idle, beside a cluster", Job("idle_migration", {"brokers": 3}), Job("idle_cluster", {"brokers": 3}), None, 2
    ),
    "brokers": Comparison("20 brokers, beside 2", _migration(20, 3), _migration(2, 3), None, GROWTH_MAX),
    "partitions": Comparison("2,000 partitions, beside 200", _migration(2, 2000), _migration(2, 200), None, GROWTH_MAX),
}


def _measure(comparison: Comparison, earlier: Path, runs: int) -> list[Figure]:
    figures = [
        Figure(f"{comparison.title}: time", "s", comparison.time_limit, baseline="other"),
        Figure(f"{comparison.title}: processor time", "s", comparison.processor_limit, baseline="other"),
    ]
    for _ in range(runs):
        for side, job in ("pykraft", comparison.job), ("other", comparison.baseline):
            tree = earlier if job.is_earlier else ROOT
            environment = os.environ | {"PYTHONPATH": str(tree), "PYKRAFT_JARS": str(jars.cache_folder())}
            command = [sys.executable, "-P", str(RUN), job.name, json.dumps(job.arguments)]
            cost = json.loads(subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout)
            progress(f"{comparison.title}, {side}: {cost[0]:.2f} s, and {cost[1]:.2f} s of processor time")
            for figure, value in zip(figures, cost, strict=True):
                figure.values[side].append(value)
    return figures


def main() -> int:
    """Run the comparisons, print the results, and return the exit code."""
    options = argparse.ArgumentParser(description=__doc__)
    option = options.add_argument
    option("--part", choices=PARTS, action="append", help="measure this part only; may be repeated")
    option("--commit", default="1758c2f7", help="the commit whose brokers had no records (%(default)s)")
    option("--runs", type=int, default=3, metavar="N", help="runs of each side, alternating (3)")
    option("--json", action="store_true", help="the figures as JSON on stdout")
    args = options.parse_args()
    with work_folder() as directory:
        earlier = unpack(args.commit, directory, "pykraft")
        for tree in ROOT, earlier:
            compileall.compile_dir(tree / "pykraft", quiet=1)
        figures = [each for part in args.part or PARTS for each in _measure(PARTS[part], earlier, args.runs)]
    return report("the simulated migration", figures, as_json=args.json)


if __name__ == "__main__":
    sys.exit(main())
