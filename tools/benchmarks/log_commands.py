"""Measures the `pykraft log` commands on a generated one-week log, as whole processes with their output discarded."""

import argparse
import io
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import redirect_stderr
from operator import attrgetter
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from pykraft import open_log
from pykraft.lab import jars, tools
from pykraft.lab.errors import LabError
from tools.benchmarks.compare import CACHE, Figure, progress
from tools.benchmarks.log_week import cached_week, write_idle_week, write_trimmed
lazy from pykraft.cli.main import main
lazy from pykraft.testing import replay

RATIOS_MAX: Final = {
    "dump": 1 / 3,
    "verify": 1 / 4,
    "stats": 1 / 4,
    "history": 1 / 3,
    "diagnose": 1 / 4,
    "image": 1 / 5,
}
"""The highest acceptable run time of each `log` command, as a fraction of the time of kafka-dump-log."""
SNAPSHOT_RATIO_MAX: Final = 2.0
"""The factor by which `log image` may be slower on a whole log with snapshots than on its newest snapshot."""
IDLE_REPLAY_RATIO_MAX: Final = 3.0
"""The factor by which `Replay.advance()` may be slower than `log verify` on a week of NoOpRecords.

Both are timed in the same process.
"""
TRIMMED_RATIO_MAX: Final = 1.5
"""The factor by which time and memory may grow when nearly all records precede the log's only snapshot."""
SNAPSHOT_RUNS: Final = 3


class Cost(NamedTuple):
    """The wall time, processor time and peak resident memory of a process."""

    seconds: float
    cpu_seconds: float
    memory_mb: float


def week_options(options: argparse.ArgumentParser) -> None:
    """Add the command-line options for the generated one-week log."""
    option = options.add_argument
    option("--weeks", type=float, default=1.0, help="length of the generated log, such as 0.1 (1)")
    option(
        "--snapshots",
        action=argparse.BooleanOptionalAction,
        default=True,
        help="also measure a trimmed log, and image with hourly snapshots, which take 370 MB a week (yes)",
    )
    option("--cache", type=Path, default=CACHE, metavar="DIR", help="where generated weeks are kept (%(default)s)")
    option("--cpu", action="store_true", help="compare processor time on the week, for a busy machine")


def run_command(command: str, log: Path, *options: str) -> Cost:
    """Run a `log` command. Raises LabError."""
    return run_process([sys.executable, "-m", "pykraft", "log", command, str(log), *options])


def run_kafka_dump(segment: Path, version: str) -> Cost:
    """Run kafka-dump-log. Raises LabError."""
    java = [jars.java(), "-cp", jars.class_path(version), tools.DUMP_LOG]
    return run_process([*java, "--cluster-metadata-decoder", "--files", str(segment)])


def run_process(command: list[str]) -> Cost:
    """Run a command without output, and return its cost. Raises LabError."""
    with tempfile.TemporaryFile() as errors:
        begun = time.monotonic()
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=errors)
        _, status, usage = os.wait4(process.pid, 0)
        seconds = time.monotonic() - begun
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode and (process.returncode, command[-2]) != (1, "diagnose"):  # It may find problems.
            errors.seek(0)
            raise LabError(f"{' '.join(command[-3:])} ended with {process.returncode}: {errors.read(2000)!r}")
    return Cost(
        seconds, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / (2**20 if sys.platform == "darwin" else 2**10)
    )


def sample_log(cache: Path, weeks: float, *, snapshots: bool = False) -> Path:
    """Generate a sample log in a separate process, and return its directory.

    Generating it here would inflate the measured commands' peak memory, which is at least that of their parent.
    """
    with ProcessPoolExecutor(1) as pool:
        return pool.submit(cached_week, cache, weeks, snapshots=snapshots).result()


def _idle_replay(weeks: float, clock: Callable[[], float]) -> tuple[float, float, float]:
    """Time three operations on an idle cluster's log, in seconds: `replay()`, `advance()` and `log verify`."""
    with tempfile.TemporaryDirectory() as directory, redirect_stderr(io.StringIO()):
        write_idle_week(data := Path(directory, "data"), weeks)
        begun = clock()
        with replay(data) as served:
            opened = clock()
            served.advance()
            advanced = clock()
        closed = clock()
        main(["log", "verify", str(data)])
        return opened - begun, advanced - opened, clock() - closed


def _trimmed_ratios(
    args: argparse.Namespace, seconds: Callable[[Cost], float]
) -> Iterator[tuple[str, tuple[float, float, str]]]:
    """Yield (name, (ratio, goal, detail)) for the time and the memory of `history` and `diagnose` on a trimmed week."""
    week = sample_log(args.cache, args.weeks)
    with tempfile.TemporaryDirectory(dir=args.cache) as directory:
        with ProcessPoolExecutor(1) as pool:
            pool.submit(write_trimmed, sample_log(args.cache, args.weeks, snapshots=True), Path(directory)).result()
        for command in ("history", "diagnose"):
            pairs = [(run_command(command, Path(directory)), run_command(command, week)) for _ in range(args.runs)]
            for name, unit, measure in (("time", "s", seconds), ("memory", "MB", attrgetter("memory_mb"))):
                trimmed, whole = (median(map(measure, costs)) for costs in zip(*pairs, strict=True))
                detail = f"{trimmed:.1f} {unit} / {whole:.1f} {unit}"
                yield f"{command}, {name} when trimmed / whole", (trimmed / whole, TRIMMED_RATIO_MAX, detail)


def measure_week(args: argparse.Namespace) -> tuple[list[Figure], dict[str, str], bool]:
    """Measure the `log` commands on a generated one-week log.

    Return the measurements, the report's notes on time and memory ratios, and whether these ratios meet their goals.
    """

    def seconds(cost: Cost) -> float:
        return cost.cpu_seconds if args.cpu else cost.seconds

    week = sample_log(args.cache, args.weeks)
    [segment] = open_log(week).reader.segments
    progress(f"log of {segment.stat().st_size / 1e6:.0f} MB")
    kafka = [] if args.only == "pykraft" else [seconds(run_kafka_dump(segment, args.kafka)) for _ in range(args.runs)]
    figures: list[Figure] = []
    ratios: dict[str, tuple[float, float, str]] = {}
    memory: dict[str, str] = {}
    for command, ratio_max in RATIOS_MAX.items():
        figures.append(figure := Figure(f"{command} of {args.weeks:g} week(s)", "s", ratio_max=ratio_max))
        figure.values["kafka"] = kafka
        if args.only == "kafka":
            continue
        costs = [run_command(command, week) for _ in range(args.runs)]
        figure.values["pykraft"] = [*map(seconds, costs)]
        progress(f"{command} {figure.median('pykraft'):.2f} s")
        memory[f"{command}, peak memory"] = f"{costs[0].memory_mb:.0f} MB"
    if args.snapshots and args.only != "kafka":
        log = open_log(sample_log(args.cache, args.weeks, snapshots=True)).reader
        both, alone = (
            min(seconds(run_command("image", path)) for _ in range(SNAPSHOT_RUNS))
            for path in (log.root, log.checkpoints[-1].path)
        )
        detail = f"{both:.2f} s / {alone:.2f} s"
        ratios["image with snapshots / of the newest snapshot"] = both / alone, SNAPSHOT_RATIO_MAX, detail
        ratios.update(_trimmed_ratios(args, seconds))
    if args.only != "kafka":
        with ProcessPoolExecutor(1) as pool:
            clock = time.process_time if args.cpu else time.monotonic
            open_s, replay_s, verify_s = pool.submit(_idle_replay, args.weeks, clock).result()
        detail = f"opened in {open_s:.2f} s; {replay_s:.2f} s / {verify_s:.2f} s"
        ratios["advance() through idle time / verify"] = replay_s / verify_s, IDLE_REPLAY_RATIO_MAX, detail
    notes = {
        name: f"{detail} = {ratio:.2f} (goal ≤ {goal:g}: {'met' if ratio <= goal else 'MISSED'})"
        for name, (ratio, goal, detail) in ratios.items()
    }
    return figures, memory | notes, all(ratio <= goal for ratio, goal, _ in ratios.values())
