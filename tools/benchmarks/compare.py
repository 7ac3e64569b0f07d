"""Shared benchmark helpers that collect measurements, compare their medians with the goals, and report them."""

import argparse
import json
import math
import os
import platform
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from pykraft.lab import jars
from pykraft.lab.errors import LabError

CACHE: Final = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "pykraft", "bench")
"""Where generated input is kept between runs."""
IMPLEMENTATIONS = ("pykraft", "kafka")
AS_INSTALLED: Final = ("-XX:SharedArchiveFile=",)
"""JVM options that disable the lab's class archive, so that Kafka's start time is that of a normal installation."""
REST_S: Final = 0.3
"""How long a process must use less than 4 % of a core to count as idle."""
REST_WAIT_S_MAX: Final = 120


@dataclass(slots=True)
class Figure:
    """One measured quantity, with the values of each implementation and pykraft's goals.

    `ratio_max` limits pykraft's value divided by that of `baseline`, and `value_max` limits pykraft's value itself.
    """

    name: str
    unit: str
    ratio_max: float | None = None
    value_max: float | None = None
    values: dict[str, list[float]] = field(default_factory=lambda: {impl: [] for impl in IMPLEMENTATIONS})
    baseline: str = "kafka"

    def __post_init__(self) -> None:
        self.values.setdefault(self.baseline, [])

    def median(self, impl: str) -> float:
        """The median of one implementation's runs; NaN when there was none."""
        return statistics.median(self.values[impl]) if self.values[impl] else float("nan")

    @property
    def both(self) -> bool:
        """Whether there are measurements for both pykraft and the baseline that it is compared with."""
        return bool(self.values["pykraft"] and self.values[self.baseline])

    @property
    def ratio(self) -> float:
        """pykraft's median divided by the baseline's; NaN if either was not measured or the baseline's is 0."""
        baseline = self.median(self.baseline)
        return self.median("pykraft") / baseline if baseline else float("nan")

    @property
    def good(self) -> bool:
        """Whether the figure meets its goals. A goal that is absent or was not measured counts as met."""
        return not (self.ratio_max is not None and self.ratio > self.ratio_max) and not (
            self.value_max is not None and self.median("pykraft") > self.value_max
        )

    def to_json(self) -> dict[str, Any]:
        """Return the figure for --json output, with None as the ratio unless both sides were measured."""
        return {
            "name": self.name,
            "unit": self.unit,
            **{impl: {"median": self.median(impl), "runs": values} for impl, values in self.values.items() if values},
            "ratio": self.ratio if self.both else None,
            "ratio_max": self.ratio_max,
            "value_max": self.value_max,
            "good": self.good,
        }


def parser(description: str, runs: int = 3) -> argparse.ArgumentParser:
    """Return an argument parser with the options that the benchmarks share."""
    result = argparse.ArgumentParser(description=description)
    result.add_argument("--runs", type=int, default=runs, help=f"runs of each implementation, alternating ({runs})")
    result.add_argument("--only", choices=IMPLEMENTATIONS, help="measure one implementation only")
    result.add_argument("--kafka", default=jars.DEFAULT_VERSION, metavar="VERSION", help="release of Kafka (3.9.1)")
    result.add_argument("--json", action="store_true", help="the figures as JSON on stdout")
    return result


def alternating_runs(args: argparse.Namespace) -> Iterator[tuple[int, str]]:
    """Yield (run, implementation), alternating the implementations so that background load affects both alike."""
    for run in range(args.runs):
        for impl in IMPLEMENTATIONS:
            if args.only in (None, impl):
                yield run, impl


@contextmanager
def work_folder() -> Iterator[Path]:
    """A temporary folder that is removed afterwards."""
    with tempfile.TemporaryDirectory(prefix="pykraft-bench-") as directory:
        yield Path(directory)


def wait_for_rest(processor_s: Callable[[], float]) -> float:
    """Wait until a process is idle, and return the CPU time that it had used by then. Raises LabError."""
    for _ in range(int(REST_WAIT_S_MAX / REST_S)):
        before_s = processor_s()
        time.sleep(REST_S)
        if processor_s() - before_s < REST_S / 25:
            return before_s
    raise LabError(f"the process is still busy after {REST_WAIT_S_MAX} s")


def progress(text: str) -> None:
    """Print a progress line to stderr."""
    print(text, file=sys.stderr, flush=True)


def report(title: str, figures: list[Figure], *, as_json: bool, notes: dict[str, Any] | None = None) -> int:
    """Print the figures, and return the exit code: 1 if a goal is missed, or else 0."""
    good = all(figure.good for figure in figures)
    machine = f"{os.cpu_count()} cores, {platform.machine()}, Python {platform.python_version()}"
    if as_json:
        content = {
            "benchmark": title,
            "machine": machine,
            "figures": [figure.to_json() for figure in figures],
            "notes": notes or {},
            "good": good,
        }
        print(json.dumps(content, indent=1))
        return 0 if good else 1
    print(f"{title} ({machine})")
    other = "Kafka" if all(figure.baseline == "kafka" for figure in figures) else "baseline"
    width = max([44, *(len(figure.name) + len(figure.unit) + 3 for figure in figures)])
    print(f"  {'':<{width}}{'pykraft':>12}{other:>12}  pykraft / {other}")
    for figure in figures:
        line = f"  {figure.name + ', ' + figure.unit:<{width}}{_number(figure.median('pykraft'))}"
        line += _number(figure.median(figure.baseline))
        if figure.both:
            line += f"  {figure.ratio:.3f}"
        if figure.both and figure.ratio_max is not None:
            line += f"  (goal ≤ {figure.ratio_max:.3f}: {'met' if figure.good else 'MISSED'})"
        if figure.value_max is not None and figure.values["pykraft"]:
            line += f"  (goal ≤ {figure.value_max:.0f} {figure.unit}: {'met' if figure.good else 'MISSED'})"
        print(line)
    for name, value in (notes or {}).items():
        print(f"  {name}: {value}")
    return 0 if good else 1


def _number(value: float) -> str:
    if math.isnan(value):
        return f"{'-':>12}"
    digits = 3 if value < 10 else 1 if value < 1000 else 0
    return f"{value:12.{digits}f}"
