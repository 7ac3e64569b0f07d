"""Time each feature at a usual size and at ten times that size, and print the worst growth first.

A time is the median of a few runs, or of many for a job of fixed size. Memory is the rise of the peak resident memory
in the first run. Each stage runs in a process of its own.
"""

import argparse
import gc
import importlib
import json
import logging
import pkgutil
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from multiprocessing import Pipe, get_context
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import pykraft.cli
from pykraft.errors import PykraftError
from pykraft.lab.errors import LabError
from tools.benchmarks.compare import progress, work_folder
from tools.benchmarks.growth.checks import CHECKS, Verdict
from tools.benchmarks.growth.processes import Cost, cost_of, forked
from tools.benchmarks.growth.rows import FIXED, ROWS, Row
from tools.benchmarks.growth.shapes import SHAPES
from tools.benchmarks.growth.stages import Stage, Target

FIXED_RUNS: Final = 21
RUNS_MAX: Final = 5
ENOUGH_S: Final = 0.3
"""A job that is not of fixed size is not repeated once its runs have taken this much processor time."""


class Result(NamedTuple):
    """The cost of a row on one shape, at the usual size and at ten times that size."""

    name: str
    usual: Cost
    large: Cost
    growth_max: float
    why: str

    @property
    def growth(self) -> float:
        return self.large.seconds / max(self.usual.seconds, 1e-6)

    @property
    def is_missed(self) -> bool:
        return self.growth > self.growth_max and not self.why

    def line(self) -> str:
        verdict = "  MISSED" if self.is_missed else f"  ({self.why})" if self.growth > self.growth_max else ""
        times = f"{self.usual.seconds * 1000:9.1f}{self.large.seconds * 1000:10.1f}"
        memory = f"{self.usual.memory_mb:6.0f}{self.large.memory_mb:7.0f}"
        return f"{self.growth:6.1f}{self.growth_max:5.0f}{times}{memory}  {self.name}{verdict}"


def name_of(row: Row, shape: str) -> str:
    """Return the name under which a row is printed and selected."""
    return f"{row.name} [{', '.join(filter(None, (row.stage.__name__.replace('_', ' '), shape)))}]"


def _serve(connection: Connection, parents_end: Connection, stage: Stage, log: Path, scale: int) -> None:
    """Set up a stage, and respond to each row number with the cost of one run, or with its error."""
    parents_end.close()  # So this process notices if its parent is killed.
    logging.getLogger("pykraft").addHandler(logging.NullHandler())
    with work_folder() as folder, ExitStack() as stack:
        stage(target := Target(log, scale, folder, stack))
        gc.collect()
        connection.send(None)
        while (number := connection.recv()) is not None:
            try:
                connection.send(cost_of(partial(ROWS[number].work, target), target.pid))
            except (PykraftError, OSError) as error:
                connection.send(repr(error))


@contextmanager
def _staged(stage: Stage, log: Path, scale: int) -> Iterator[Callable[[int], Cost]]:
    """Run a stage in its own process, and yield a function that runs a row there. That function raises LabError."""
    ours, theirs = Pipe()
    process = get_context("fork").Process(target=_serve, args=(theirs, ours, stage, log, scale))
    process.start()
    theirs.close()

    def run(number: int) -> Cost:
        try:
            ours.send(number)
            found: Cost | str = ours.recv()
        except EOFError, OSError:
            found = "its stage has failed"
        if isinstance(found, str):
            raise LabError(found)
        return found

    try:
        with suppress(EOFError):
            ours.recv()
        yield run
    finally:
        with suppress(OSError):
            ours.send(None)
        process.join()


def _costs(number: int, sizes: list[Callable[[int], Cost]]) -> list[Cost]:
    """Run a row at both sizes in turns, so that other load of the machine affects both alike. Raises LabError."""
    is_fixed, rounds = ROWS[number].growth_max == FIXED, list[list[Cost]]()
    while len(rounds) < (FIXED_RUNS if is_fixed else RUNS_MAX):
        rounds.append([run(number) for run in sizes])
        if not is_fixed and sum(large.seconds for _, large in rounds) > ENOUGH_S:
            break
    return [Cost(median(each.seconds for each in runs), runs[0].memory_mb) for runs in zip(*rounds, strict=True)]


def _write(shape: str, data: Path, scale: int) -> None:
    SHAPES[shape](data, scale)


def measure(pattern: str, scale: int, folder: Path) -> tuple[list[Result], dict[str, Verdict]]:
    """Measure the rows whose name has a match of `pattern`. Return their results, and the errors of the others."""

    @cache
    def log(shape: str, size: int) -> Path:
        data = folder / f"{shape.replace(' ', '-')}-{size}"
        if shape:
            forked(_write, shape, data, size)
        return data

    chosen: dict[tuple[Stage, str], list[int]] = {}
    for number, row in enumerate(ROWS):
        for shape in row.shapes:
            if re.search(pattern, name_of(row, shape)):
                chosen.setdefault((row.stage, shape), []).append(number)
    results, errors = [], {}
    for (stage, shape), numbers in chosen.items():
        with ExitStack() as stack:
            sizes = [stack.enter_context(_staged(stage, log(shape, size), size)) for size in (scale, 10 * scale)]
            for number in numbers:
                row, name = ROWS[number], name_of(ROWS[number], shape)
                try:
                    usual, large = _costs(number, sizes)
                except LabError as error:
                    errors[name] = str(error), False
                    progress(f"{name}: {error}")
                else:
                    results.append(Result(name, usual, large, row.growth_max, row.why))
                    progress(results[-1].line())
    return sorted(results, key=lambda each: (not each.is_missed, -each.growth / each.growth_max)), errors


def main() -> int:
    """Run the benchmark, print the results, and return the exit code."""
    options = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    options.add_argument("pattern", nargs="?", default="", help="measure only the rows whose name has this regex")
    options.add_argument("--scale", type=int, default=1, metavar="N", help="multiply both sizes by N (1)")
    options.add_argument("--json", action="store_true", help="the figures as JSON on stdout")
    args = options.parse_args()
    for module in pkgutil.walk_packages(pykraft.cli.__path__, "pykraft.cli."):
        importlib.import_module(module.name)
    gc.freeze()  # A collection in a forked process would copy the pages of all these modules.
    with work_folder() as folder:
        results, checks = measure(args.pattern, args.scale, folder)
        checks |= {name: forked(check, folder) for name, check in CHECKS.items() if re.search(args.pattern, name)}
    if not results and not checks:
        options.error(f"no row has {args.pattern!r} in its name")
    if args.json:
        rows = [each._asdict() | {"usual": each.usual._asdict(), "large": each.large._asdict()} for each in results]
        print(json.dumps({"rows": rows, "checks": checks}, indent=1))
    else:
        print("growth  max usual ms  large ms usual  large MB", *(each.line() for each in results), sep="\n")
        print(*(f"{name}: {text}{'' if is_met else '  MISSED'}" for name, (text, is_met) in checks.items()), sep="\n")
    return int(any(each.is_missed for each in results) or not all(is_met for _, is_met in checks.values()))


if __name__ == "__main__":
    sys.exit(main())
