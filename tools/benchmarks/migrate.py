"""Benchmark the copy of ZooKeeper's metadata into the metadata log, on pykraft's and Kafka's controllers.

Each run starts its own ZooKeeper with the same znodes, a new controller, and three simulated brokers in migration mode.

The copy is one metadata transaction, and it is timed in two ways. Each controller reports the time from the
transaction's start until its end is committed. The benchmark also takes the difference between the log timestamps of
the BeginTransactionRecord and the EndTransactionRecord, which both implementations write in the same way.
"""

import shutil
import sys
import time
from pathlib import Path

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.core.log.batch import Batch, iter_batches
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, Node
from pykraft.lab.errors import LabError
from pykraft.lab.ports import HOST
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.rehearsal.lab_migrate.watch import Status, Watch
from tools.benchmarks import tree
from tools.benchmarks.compare import Figure, alternating_runs, parser, progress, report, work_folder

HEAP_MB = 1024
MIGRATION_TIMEOUT_S = 600.0
POLL_INTERVAL_S = 0.05
GOAL_RATIO = 1 / 8
GOAL_PARTITIONS = 5_000


def main() -> int:
    """Benchmark the metadata copy from ZooKeeper, print the results, and return the exit code."""
    options = parser(__doc__.splitlines()[0])
    options.add_argument(
        "--partitions",
        type=_sizes,
        default=[GOAL_PARTITIONS],
        metavar="N[,N]",
        help="sizes of the tree, 25 partitions to a topic (5000)",
    )
    args = options.parse_args()
    jars.ensure(args.kafka, progress)
    figures = []
    for partitions in args.partitions:
        with work_folder() as directory:
            figures += _measure(args, partitions, directory)
    flat = [figure for figure in figures if figure.unit == "µs"]
    notes = {
        f"{impl}, cost per partition, largest tree / smallest": round(flat[-1].median(impl) / flat[0].median(impl), 2)
        for impl in ("pykraft", "kafka")
        if len(flat) > 1 and args.only in (None, impl)
    }
    return report("copy from ZooKeeper", figures, as_json=args.json, notes=notes)


def _sizes(text: str) -> list[int]:
    return [int(part) for part in text.split(",")]


def _measure(args: object, partitions: int, directory: Path) -> list[Figure]:
    version: str = args.kafka  # type: ignore[attr-defined]
    goal = GOAL_RATIO if partitions == GOAL_PARTITIONS else None
    own = Figure(f"copy of {partitions} partitions", "ms", goal)
    logged = Figure(f"copy of {partitions}, by the log's times", "ms")
    each = Figure(f"one of {partitions} partitions", "µs")
    ready = Figure(f"registered to dual write, {partitions}", "s")
    template, cluster_id = _make_template(directory, version, partitions)
    records: dict[str, set[int]] = {"pykraft": set(), "kafka": set()}
    for run, impl in alternating_runs(args):  # type: ignore[arg-type]
        place = directory / f"{impl}-{run}"
        shutil.copytree(template, place / "zookeeper/data")
        status, log_ms, seconds = _migrate(impl, place, version, cluster_id)
        assert status.copy_ms is not None
        assert status.copied_records is not None
        progress(
            f"{partitions} partitions, run {run + 1} {impl:<8} {status.copy_ms:8.0f} ms  {log_ms:8.0f} ms by the log  "
            f"{status.copied_records} records  dual write after {seconds:.1f} s"
        )
        own.values[impl].append(status.copy_ms)
        logged.values[impl].append(log_ms)
        each.values[impl].append(status.copy_ms * 1000 / partitions)
        ready.values[impl].append(seconds)
        records[impl].add(status.copied_records)
        shutil.rmtree(place)
    if len(set.union(*records.values())) > 1:
        raise LabError(f"the implementations did not copy the same number of records: {records}")
    return [own, logged, each, ready]


def _make_template(directory: Path, version: str, partitions: int) -> tuple[Path, str]:
    """Fill a new ZooKeeper with a cluster of this size, and return its data directory and the cluster id."""
    begun = time.monotonic()
    with Lab(directory / "template", version) as lab:
        zookeeper = lab.zookeeper(heap_mb=HEAP_MB)
        cluster_id = tree.load(zookeeper.address, partitions)
        zookeeper.stop()
    progress(f"{partitions} partitions written into a ZooKeeper in {time.monotonic() - begun:.1f} s")
    return directory / "template/zookeeper/data", cluster_id


def _migrate(impl: str, directory: Path, version: str, cluster_id: str) -> tuple[Status, float, float]:
    """Run one migration.

    Return its final status, the duration of the metadata copy in ms according to the log's timestamps, and the seconds
    until dual write.
    """
    with Lab(directory, version) as lab:
        zookeeper = lab.zookeeper(heap_mb=HEAP_MB)
        if impl == "pykraft":
            controller: Node = lab.pykraft(3000, zookeeper=zookeeper.address)
        else:
            controller = lab.kraft_controller(3000, cluster_id, zookeeper=zookeeper.address, heap_mb=HEAP_MB)
        watch = Watch([controller], zookeeper.address, lambda _: None, lambda _: None)
        brokers = [
            SimulatedBroker(each, cluster_id, (HOST, controller.port), kind="zookeeper", fetches=False)
            for each in range(tree.BROKERS)
        ]
        watch.start()
        begun = time.monotonic()
        try:
            with running(brokers):
                controller.process.wait_for(
                    lambda: watch.status.state == "DUAL_WRITE", "reached DUAL_WRITE", MIGRATION_TIMEOUT_S
                )
        finally:
            watch.stop()
        seconds = time.monotonic() - begun
        return watch.status, _logged_ms(controller.folder / "data"), seconds


def _logged_ms(data: Path) -> float:
    """Return how long the metadata copy from ZooKeeper took, from the log timestamps of its transaction."""
    begun = None
    for segment in sorted((data / "__cluster_metadata-0").glob("*.log")):
        for batch in iter_batches(segment.read_bytes()):
            # The second byte of a record is its API key; all of these keys are below 128.
            keys = set() if batch.header.is_control else {value[1] for value in batch.values}
            if BeginTransactionRecord.API_KEY in keys and _begins_copy(batch):
                begun = batch.header.base_timestamp_ms
            if EndTransactionRecord.API_KEY in keys and begun is not None:
                return float(batch.header.max_timestamp_ms - begun)
    raise LabError(f"the log in {data} holds no whole copy")


def _begins_copy(batch: Batch) -> bool:
    messages = (decode_record(value).message for value in batch.values)
    return any(isinstance(each, BeginTransactionRecord) and each.name == "ZK Migration" for each in messages)


if __name__ == "__main__":
    sys.exit(main())
