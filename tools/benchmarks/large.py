"""Benchmark the migration of a large cluster from a real ZooKeeper, with pykraft's quorum and with Kafka's.

A cluster a tenth of the size is measured too. Each quorum has three controllers with default timeouts. For each step,
the report shows the wall time and the total CPU time of the three controllers.

Every run starts by copying the metadata from ZooKeeper. Config and ACL changes, failovers and broker restarts follow,
unless --changes 0, --kills 0 or --returns 0 skips them. --size selects one cluster size, and --only selects one
implementation.
"""

import argparse
import os
import sys
from contextlib import nullcontext
from pathlib import Path
from typing import Final

from pykraft.lab import jars
from tools.benchmarks.compare import CACHE, Figure, alternating_runs, parser, progress, report, work_folder
from tools.benchmarks.large_cluster import Cost, LargeCluster, migrated
from tools.benchmarks.large_tree import SIZES, Size, cached_zookeeper

FIRST_COMMIT: Final = "failover until the next commit"
FIRST_COMMIT_RATIO_MAX: Final = 1.25
TURN_MS_MAX: Final = 500
GROWTH_MAX: Final = 12
"""The factor by which CPU time and peak memory may grow when the cluster is ten times as large."""
FOR_EACH_BROKER: Final = "all brokers have metadata"
"""Text in the names of the measurements that include sending the full metadata to every broker.

These measurements are divided by the broker count before the two cluster sizes are compared.
"""
WARM_UP_CHANGES: Final = 5


class Results:
    """The measurements for one cluster size."""

    def __init__(self, size: Size) -> None:
        self.size = size
        self.wall: dict[str, Figure] = {}
        self.processor: dict[str, Figure] = {}
        self.memory = Figure(f"{size.name}: peak memory of a controller", "MB", ratio_max=1.0)
        self.elections = Figure(f"{size.name}: changes of the leader without a kill", "count")
        self.turn = Figure(f"{size.name}: longest turn of the event loop, processor", "ms", value_max=TURN_MS_MAX)

    @property
    def figures(self) -> list[Figure]:
        timed = [figure for row in self.wall for figure in (self.wall[row], self.processor[row])]
        return [*timed, self.memory, self.elections, self.turn]

    def add(self, impl: str, cluster: LargeCluster, costs: dict[str, Cost]) -> None:
        for row, cost in costs.items():
            name, goal = f"{self.size.name}: {row}", FIRST_COMMIT_RATIO_MAX if row == FIRST_COMMIT else 1.0
            self.wall.setdefault(row, Figure(name, "ms", goal)).values[impl].append(cost.wall_s * 1000)
            processor = self.processor.setdefault(row, Figure(f"{name}, processor", "ms"))
            processor.values[impl].append(cost.processor_s * 1000)
            progress(f"{impl:<8}{name:<52}{cost}")
        if longest := max(cluster.long_turns(), default=None):
            self.turn.values[impl] = [max([longest[0], *self.turn.values[impl]])]
            progress(f"{'':<8}longest turn: {longest[0]:.0f} ms in {longest[1]}")


def main() -> int:
    """Benchmark the migration of a large cluster, print the results, and return the exit code."""
    options = parser(__doc__.splitlines()[0], runs=1)
    option = options.add_argument
    option("--size", choices=SIZES, help="measure one size only")
    option("--changes", type=int, default=15, metavar="N", help="changes of a config and of an ACL in a run (15)")
    option("--returns", type=int, default=1, metavar="N", help="restarts of a broker in a run (1)")
    option("--kills", type=int, default=10, metavar="N", help="failovers in a row in a run (10)")
    option("--cache", type=Path, default=CACHE, metavar="DIR", help="where ZooKeeper's data is kept (%(default)s)")
    option("--keep", type=Path, metavar="DIR", help="a new directory that keeps the logs and data of the runs")
    args = options.parse_args()
    jars.ensure(args.kafka, progress)
    sizes = [Results(size) for size in SIZES.values() if args.size in (None, size.name)]
    loads = [os.getloadavg()[0]]
    for results in sizes:
        for run, impl in alternating_runs(args):
            kept = args.keep and args.keep / f"{results.size.name}-{impl}-{run + 1}"
            with nullcontext(kept) if kept else work_folder() as directory:
                _measure(args, impl, directory, results)
            loads.append(os.getloadavg()[0])
    figures = [figure for results in sizes for figure in results.figures]
    if len(sizes) > 1:
        figures += _growth(*sizes)
    notes = {"load average before and after each run": ", ".join(f"{each:.1f}" for each in loads)}
    return report("migration of a large cluster", figures, as_json=args.json, notes=notes)


def _measure(args: argparse.Namespace, impl: str, directory: Path, results: Results) -> None:
    data = cached_zookeeper(args.cache, results.size, args.kafka)
    with migrated(directory, data, results.size, impl, args.kafka) as (cluster, costs):
        cluster.wait_quiet()
        results.add(impl, cluster, costs)
        for number in range(WARM_UP_CHANGES + args.changes if args.changes else 0):
            costs = cluster.change(number)
            results.add(impl, cluster, costs if number >= WARM_UP_CHANGES else {})
        for number in range(args.kills):
            costs = cluster.fail_over(number)
            cluster.wait_quiet()
            results.add(impl, cluster, costs)
        for _ in range(args.returns):
            costs = cluster.restart_broker()
            cluster.wait_quiet()
            results.add(impl, cluster, costs)
        results.memory.values[impl].append(cluster.peak_memory_mb)
        results.elections.values[impl].append(cluster.terms - 1 - args.kills)


def _growth(tenth: Results, large: Results) -> list[Figure]:
    """Return the large cluster's CPU time and memory as multiples of those of the cluster a tenth its size."""
    pairs = {row: (tenth.processor[row], large.processor[row]) for row in large.processor}
    figures = []
    for row, (small, big) in (pairs | {"peak memory": (tenth.memory, large.memory)}).items():
        divisor = large.size.brokers / tenth.size.brokers if FOR_EACH_BROKER in row else 1
        figure = Figure(f"large / tenth: {row}{', for each' if divisor > 1 else ''}", "times", value_max=GROWTH_MAX)
        for impl, values in big.values.items():
            if values and small.median(impl):
                figure.values[impl].append(big.median(impl) / small.median(impl) / divisor)
        figures.append(figure)
    return figures


if __name__ == "__main__":
    sys.exit(main())
