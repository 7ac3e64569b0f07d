"""Run a benchmark on this checkout and on earlier commits, to detect regressions in time or memory.

Each commit runs its own version of the benchmark on its own code, and measures only pykraft. The commits take turns.
Results with the same name are compared by their medians. Options that are not listed here are passed to the benchmark.
"""

import argparse
import json
import math
import os
import re
import statistics
import subprocess
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from pykraft.lab import jars
from tools.benchmarks.commits import unpack
from tools.benchmarks.compare import progress, work_folder
from tools.installation.bytecode import compile_all

ROOT: Final = Path(__file__).parents[2]
NOW: Final = "now"
RATIO_MAX: Final = 1.05
ALONE: Final = {
    **dict.fromkeys(
        ("start", "cluster", "log", "migrate", "failover", "large", "admin"), ("--only", "pykraft", "--runs", "1")
    ),
    "codec": ("--peers", "", "--rounds", "1"),
}
"""The options that run each benchmark once, for pykraft only. In all these benchmarks, lower figures are better."""
_TIME: Final = re.compile(r"([\d.]+) s\b")

Runs = Mapping[str, Sequence[float]]
"""Maps the name of each measurement to its values, one per run."""


class Row(NamedTuple):
    """The values of one measurement at an earlier commit and in this checkout."""

    name: str
    before: Sequence[float]
    now: Sequence[float]

    @property
    def ratio(self) -> float:
        """The current median divided by the earlier commit's median. A count that stays 0 has the ratio 1."""
        before, now = statistics.median(self.before), statistics.median(self.now)
        return now / before if before else math.inf if now else 1.0

    def __str__(self) -> str:
        mark = "  WORSE" if self.ratio > RATIO_MAX else ""
        return f"  {self.name:<68}{_spread(self.before):>24}{_spread(self.now):>24}{self.ratio:7.2f}{mark}"


def rows(before: Runs, now: Runs) -> list[Row]:
    """Return a comparison row for each figure that both commits have measured."""
    return [Row(name, before[name], values) for name, values in now.items() if name in before]


def figures(printed: Mapping[str, Any]) -> dict[str, float]:
    """Extract pykraft's measurements from a benchmark's --json output, including notes that begin with a duration."""
    if "cases" in printed:
        ways = ("encode", "decode")
        return {f"{each['name']}, {way}, µs": each[f"{way}_us"]["pykraft"] for each in printed["cases"] for way in ways}
    found = {f"{each['name']}, {each['unit']}": each["pykraft"]["median"] for each in printed["figures"]}
    times = {name: _TIME.match(str(note)) for name, note in printed["notes"].items()}
    return found | {f"{name}, s": float(time[1]) for name, time in times.items() if time}


def _spread(values: Sequence[float]) -> str:
    return f"{statistics.median(values):.4g} ({min(values):.4g}-{max(values):.4g})"


def _measure(tree: Path, benchmark: str, options: Sequence[str]) -> dict[str, float]:
    compile_all(tree / "pykraft")
    command = [sys.executable, "-m", f"tools.benchmarks.{benchmark}", "--json", *ALONE[benchmark], *options]
    environment = os.environ | {"PYTHONPATH": str(tree), "PYKRAFT_JARS": str(jars.cache_folder())}
    done = subprocess.run(command, cwd=tree, env=environment, capture_output=True, text=True, check=False)
    if not done.stdout:
        progress(f"{benchmark} ended with {done.returncode}, and without figures:\n{done.stderr}")
        raise SystemExit(2)
    return figures(json.loads(done.stdout))


def main() -> int:
    """Run a benchmark here and at earlier commits. Return 1 if a result here is more than 5 % higher."""
    parser = argparse.ArgumentParser(
        prog="tools/bench against",
        description=__doc__,
        epilog="example: tools/bench against HEAD~3 admin --parts kraft",
        allow_abbrev=False,
    )
    parser.add_argument("commits", metavar="COMMIT[,COMMIT]", help="as git names them")
    parser.add_argument("benchmark", choices=ALONE)
    parser.add_argument("--turns", type=int, default=5, help="how often each commit is measured (5)")
    parser.add_argument("--json", action="store_true", help="the values of each commit as JSON on stdout")
    args, options = parser.parse_known_args()
    commits = args.commits.split(",")
    runs: dict[str, dict[str, list[float]]] = {name: defaultdict(list) for name in (*commits, NOW)}
    with work_folder() as directory:
        trees = {name: unpack(name, directory / str(number)) for number, name in enumerate(commits)} | {NOW: ROOT}
        for turn in range(1, args.turns + 1):
            for name, tree in trees.items():
                progress(f"turn {turn} of {args.turns}: {name}")
                for figure, value in _measure(tree, args.benchmark, options).items():
                    runs[name][figure].append(value)
    tables = {commit: rows(runs[commit], runs[NOW]) for commit in commits}
    if not all(tables.values()):
        progress(f"nothing was compared, because the commits have no figure of {args.benchmark} in common")
        return 2
    if args.json:
        print(json.dumps(runs, indent=1))
    else:
        for commit, table in tables.items():
            print(f"{args.benchmark + ': median (least-most)':<70}{commit:>24}{NOW:>24}  ratio", *table, sep="\n")
    return int(any(row.ratio > RATIO_MAX for table in tables.values() for row in table))


if __name__ == "__main__":
    sys.exit(main())
