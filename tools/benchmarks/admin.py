"""Benchmark topic creation and broker failure on pykraft's and Kafka's controllers, in KRaft and dual-write mode.

Each controller has three simulated brokers that fetch its metadata log. In dual write, the brokers run in ZooKeeper
mode and also receive LeaderAndIsr and UpdateMetadata.

There are three workloads. A client sends CreateTopics to the controller for one topic with 1 000 partitions, and then
for 1 000 topics with one partition each. Finally, a broker that leads 10 000 partitions is fenced, as if its session
had expired. A heartbeat requests the fencing, so that its start time is known.

Each time starts when the request is sent, and its label in the report says when it ends. "answer" ends with the
response, which follows the commit. "records" ends when the brokers have fetched all records of the change. "requests"
ends when they have received all LeaderAndIsr and UpdateMetadata requests. "znodes" ends when the last znode is written.

The part `sizes` repeats the creation and the failure at several cluster sizes. It reports the longest of the times
above per partition, and the controller's memory at the largest size. In dual write, this part measures only pykraft,
because Kafka takes minutes.

Both controllers keep running and are measured in turns. Kafka runs with the JVM options of its start script. The first
rounds are a warm-up and are not counted.
"""

import argparse
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from pykraft.lab import jars
from tools.benchmarks.admin_cluster import FAILING, Cluster, Times, clusters
from tools.benchmarks.compare import IMPLEMENTATIONS, Figure, parser, progress, report, work_folder
from tools.benchmarks.start import resident_mb

KRAFT: Final = "KRaft"
DUAL: Final = "dual"
ONE_TOPIC: Final = "1 topic of 1 000"
MANY_TOPICS: Final = "1 000 topics of 1"
FAILURE: Final = "10 000 leaders lost"
CREATION: Final = "creation"
LOST: Final = "leaders lost"
TOPIC_PARTITIONS: Final = 1_000
LED_PARTITIONS: Final = 10_000
SIZES: Final = (1_000, 10_000, 100_000)
QUICK_SIZES: Final = (1_000, 10_000)
SIZE_RUNS_MIN: Final = 3
SIZE_RUNS_MAX: Final = 7
SIZE_PARTITIONS: Final = 30_000
"""The total number of partitions to aim for across the runs at one cluster size.

The number of runs is this value divided by the size, clamped between SIZE_RUNS_MIN and SIZE_RUNS_MAX.
"""
GROWTH_MAX: Final = 1.2
SETTLE_S: Final = 4.0

ENDS: Final = {"answer_ms": "answer", "records_ms": "records", "rpcs_ms": "requests", "znodes_ms": "znodes"}
"""Maps each field of `Times` to its label in the report. The module's docstring defines the labels."""


class Loads:
    """The measurements of the three workloads (one large topic, many topics, a broker failure) in KRaft or dual-write
    mode.
    """

    def __init__(self, mode: str, ends: tuple[str, ...]) -> None:
        self.mode, self._ends = mode, ends
        self.figures = {
            (load, end): Figure(f"{mode}, {load}: {ENDS[end]}", "ms", ratio_max=1.0)
            for load in (ONE_TOPIC, MANY_TOPICS, FAILURE)
            for end in ends
        }

    def take(self, impl: str, load: str, times: Times) -> None:
        """Record one measurement of a workload for an implementation."""
        for end in self._ends:
            self.figures[load, end].values[impl].append(getattr(times, end))

    def text(self, load: str, times: Times) -> str:
        """Format a workload's times for the progress output."""
        return f"{load}: " + ", ".join(f"{getattr(times, end):.0f}" for end in self._ends) + " ms"


def topics(name: str, partitions: int) -> dict[str, int]:
    """Return topic names and partition counts that divide `partitions` into topics of TOPIC_PARTITIONS each."""
    return {f"{name}-{number}": TOPIC_PARTITIONS for number in range(partitions // TOPIC_PARTITIONS)}


def one_round(cluster: Cluster, name: str, *, check_zookeeper: bool) -> dict[str, Times]:
    """Time the creation of one large topic and of many small ones, and a broker failure.

    Delete the topics afterwards.
    """
    one, many = {f"{name}-one": TOPIC_PARTITIONS}, {f"{name}-many-{number}": 1 for number in range(TOPIC_PARTITIONS)}
    led = topics(f"{name}-led", LED_PARTITIONS)
    result = {ONE_TOPIC: cluster.create(one)}
    cluster.delete(list(one))
    result[MANY_TOPICS] = cluster.create(many)
    cluster.delete(list(many))
    cluster.create_led(led, FAILING)
    result[FAILURE] = cluster.fail(FAILING, LED_PARTITIONS)
    if check_zookeeper:
        cluster.check_zookeeper(led, FAILING)
    cluster.revive(FAILING)
    cluster.delete(list(led))
    return result


def measure_loads(args: argparse.Namespace, loads: Loads, folder: Path, *, dual_write: bool) -> list[Figure]:
    """Measure repeated rounds of topic creation and broker failure, alternating between pykraft and Kafka."""
    warmups = args.warmups if not dual_write else args.dual_warmups
    with clusters(folder, wanted(args), args.kafka, dual_write=dual_write) as running:
        for number in range(warmups + args.runs):
            last = number == warmups + args.runs - 1
            for impl, cluster in running.items():
                times = one_round(cluster, f"round-{number}", check_zookeeper=dual_write and last)
                if number >= warmups:
                    for load, each in times.items():
                        loads.take(impl, load, each)
                what = "warm-up" if number < warmups else f"run {number - warmups + 1}"
                progress(f"{loads.mode} {what} {impl:<8} " + "; ".join(loads.text(*each) for each in times.items()))
    return list(loads.figures.values())


@dataclass
class Sizes:
    """The time per partition at each cluster size, and the memory at the largest size, in KRaft or dual-write mode."""

    mode: str
    sizes: tuple[int, ...]
    figures: dict[tuple[str, int], Figure] = field(default_factory=dict)
    memory: Figure = field(init=False)

    def __post_init__(self) -> None:
        self.memory = Figure(f"{self.mode}, memory with {_spaced(self.sizes[-1])}", "MB")
        for load in (CREATION, LOST):
            for size in self.sizes:
                self.figures[load, size] = Figure(f"{self.mode}, {load} of {_spaced(size)}, each", "µs")

    def growth(self, load: str, impl: str) -> float:
        """Return the highest time per partition at any cluster size, divided by that in the smallest cluster."""
        medians = [self.figures[load, size].median(impl) for size in self.sizes]
        return max(medians) / medians[0]

    def notes(self, impls: Sequence[str]) -> tuple[dict[str, str], bool]:
        """Return report notes on how the time per partition grows with size, and whether pykraft meets its goal."""
        notes, good = {}, True
        for load in (CREATION, LOST):
            for impl in impls:
                growth = self.growth(load, impl)
                goal = ""
                if impl == "pykraft":
                    flat = growth <= GROWTH_MAX
                    good = good and flat
                    goal = f" (goal ≤ {GROWTH_MAX}: {'met' if flat else 'MISSED'})"
                notes[f"{self.mode}, {load}, {impl}: most / in the smallest"] = f"{growth:.2f}{goal}"
        return notes, good


def measure_sizes(args: argparse.Namespace, sizes: Sizes, impls: Sequence[str], folder: Path) -> None:
    """Measure the time per partition of topic creation and broker failure at each cluster size.

    Each time runs until the brokers, and in dual write ZooKeeper, have the whole change. Warm-up runs are not counted.
    """
    dual_write = sizes.mode == DUAL
    with clusters(folder, impls, args.kafka, dual_write=dual_write) as running:
        for number, (size, counts) in enumerate(size_plan(sizes.sizes)):
            for impl, cluster in running.items():
                led = topics(f"size-{number}", size)
                created = sum(each.last_ms for each in cluster.create_led(led, FAILING)) * 1000 / size
                if size == sizes.sizes[-1]:
                    sizes.memory.values[impl].append(_resident_mb(cluster))
                lost = cluster.fail(FAILING, size).last_ms * 1000 / size
                cluster.revive(FAILING)
                cluster.delete(list(led))
                progress(
                    f"{sizes.mode}, {_spaced(size)} partitions{'' if counts else ', warm-up'} {impl:<8} "
                    f"{CREATION} {created:.1f} µs each; {LOST} {lost:.1f} µs each"
                )
                if counts:
                    sizes.figures[CREATION, size].values[impl].append(created)
                    sizes.figures[LOST, size].values[impl].append(lost)


def size_plan(sizes: Sequence[int]) -> list[tuple[int, bool]]:
    """Return (cluster size, is measured) for each run.

    The warm-ups come first. Small sizes get more runs, because their times vary more.
    """
    runs = [
        (size, True) for size in sizes for _ in range(max(SIZE_RUNS_MIN, min(SIZE_RUNS_MAX, SIZE_PARTITIONS // size)))
    ]
    return [(sizes[0], False), (sizes[1], False), *runs]


def _spaced(number: int) -> str:
    return f"{number:,}".replace(",", " ")


def _resident_mb(cluster: Cluster) -> float:
    time.sleep(SETTLE_S)
    return resident_mb(cluster.node.process.pid)


def wanted(args: argparse.Namespace) -> list[str]:
    """The implementations to measure."""
    return [impl for impl in IMPLEMENTATIONS if args.only in (None, impl)]


def options(arguments: list[str] | None = None) -> argparse.Namespace:
    """Parse the command line."""
    result = parser(__doc__.splitlines()[0])
    result.epilog = "example: tools/bench admin --quick --parts kraft"
    result.add_argument("--warmups", type=int, default=10, metavar="N", help="rounds that do not count (10)")
    result.add_argument("--dual-warmups", type=int, default=3, metavar="N", help="the same in dual write (3)")
    result.add_argument("--parts", default="kraft,dual,sizes", metavar="P[,P]", help="kraft, dual, sizes (all)")
    result.add_argument(
        "--quick", action="store_true", help="one warm-up, one run, no size above 10 000: a rough measurement"
    )
    args = result.parse_args(arguments)
    args.parts = args.parts.split(",")
    if unknown := set(args.parts) - {"kraft", "dual", "sizes"}:
        result.error(f"no such part: {', '.join(sorted(unknown))}")
    if args.quick:
        args.warmups = args.dual_warmups = args.runs = 1
    return args


def main() -> int:
    """Benchmark topic creation and broker fencing, print the results, and return the exit code."""
    args = options()
    jars.ensure(args.kafka, progress)
    figures: list[Figure] = []
    notes: dict[str, Any] = {}
    good = True
    parts: dict[str, Callable[[Path], list[Figure]]] = {
        "kraft": lambda directory: measure_loads(
            args, Loads(KRAFT, ("answer_ms", "records_ms")), directory, dual_write=False
        ),
        "dual": lambda directory: measure_loads(args, Loads(DUAL, tuple(ENDS)), directory, dual_write=True),
    }
    for part, measure in parts.items():
        if part in args.parts:
            with work_folder() as directory:
                figures += measure(directory)
    if "sizes" in args.parts:
        for mode, impls in ((KRAFT, wanted(args)), (DUAL, [impl for impl in wanted(args) if impl == "pykraft"])):
            sizes = Sizes(mode, QUICK_SIZES if args.quick else SIZES)
            if impls:
                with work_folder() as directory:
                    measure_sizes(args, sizes, impls, directory)
                more, flat = sizes.notes(impls)
                notes |= more
                good = good and flat
                figures += [*sizes.figures.values(), sizes.memory]
    notes["not counted before"] = f"{args.warmups} rounds, {args.dual_warmups} in dual write"
    code = report("topics and broker failures", figures, as_json=args.json, notes=notes)
    return code or (0 if good else 1)


if __name__ == "__main__":
    sys.exit(main())
