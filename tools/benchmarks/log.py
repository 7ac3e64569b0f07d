"""Benchmark reading, loading, appending to and replaying the metadata log, against Kafka's tools and controller.

The main part, `week`, runs the `pykraft log` commands on a generated log that covers one week of a cluster (see
log_commands.py). The part `recovery` measures `log survey` and `log recover` (see log_recovery.py). The part `history`
measures the search of the migration commands for deleted topics and users (see log_history.py).

The part `partitions` uses a log with many partitions in large batches. It times each dump tool as a whole process, with
the output discarded. It then starts each controller on that log, and measures the time from process start until a
heartbeat gets a response other than NOT_CONTROLLER. The controller's memory is read afterwards.

Two more measurements in that part cover only pykraft: the time to append records in batches, split into CRC, encoding
and fsync, and the memory that a replayed log takes.
"""

import json
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from pykraft.lab import jars
from pykraft.lab.cluster import Lab, Node, new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.lab.ports import HOST
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.transport import BlockingConnection
from tools.benchmarks.compare import AS_INSTALLED, Figure, alternating_runs, parser, progress, report, work_folder
from tools.benchmarks.log_commands import measure_week, run_command, run_kafka_dump, week_options
from tools.benchmarks.log_history import measure_history
from tools.benchmarks.log_recovery import measure_recovery
from tools.benchmarks.log_sample import NODE_ID, Cluster, write_log
from tools.benchmarks.start import resident_mb

ACTIVE_TIMEOUT_S = 180.0
RETRY_INTERVAL_S = 0.005
MEMORY_PER_PARTITION_MAX = 600
WIDE = Cluster(partitions=200_000, partitions_per_topic=50, brokers=100, record_version=0)
"""A sample cluster with so many brokers that few partitions have the same replicas, in the format of Kafka 3.6."""

# Each script runs in its own process, so that one measurement's memory does not count towards the other.
_REPLAY = """
import json, sys
from pathlib import Path
from pykraft.common.progress import Bar
from pykraft.toolkit.log.files.reader import StoredLog
from tools.benchmarks.start import resident_mb
import os, time
before, begun = resident_mb(os.getpid()), time.perf_counter()
with Bar("replay") as bar:
    image = StoredLog.at(Path(sys.argv[1])).image(progress=bar)
seconds = time.perf_counter() - begun
print(json.dumps({"bytes": (resident_mb(os.getpid()) - before) * 1024 * 1024, "partitions": image.partition_count,
                  "records": image.offset + 1, "seconds": seconds}))
"""
_APPEND = """
import json, os, sys, time
from pathlib import Path
from pykraft.core.log import batch, metadata_log
from tools.benchmarks.log_sample import Cluster, values
spent = {"crc": 0.0, "encode": 0.0, "fsync": 0.0}
def timed(module, name, what):
    inner = getattr(module, name)
    def call(*arguments, **options):
        begun = time.perf_counter()
        try:
            return inner(*arguments, **options)
        finally:
            spent[what] += time.perf_counter() - begun
    setattr(module, name, call)
timed(batch, "crc32c", "crc")
timed(metadata_log, "sync_data", "fsync")
records, size = int(sys.argv[2]), int(sys.argv[3])
made = list(values(Cluster(records, 100)))[:records]
with metadata_log.MetadataLog.open(Path(sys.argv[1])) as log:
    begun = time.perf_counter()
    for first in range(0, records, size):
        started, crc = time.perf_counter(), spent["crc"]
        data = batch.encode_batch(made[first:first + size], base_offset=log.end_offset, leader_epoch=1,
                                  timestamp_ms=1795255047007)
        spent["encode"] += time.perf_counter() - started - (spent["crc"] - crc)
        log.append([data])
    seconds = time.perf_counter() - begun
print(json.dumps({"seconds": seconds, **spent}))
"""


def dump(impl: str, log: Path, version: str) -> float:
    """Return the seconds that `pykraft log dump` or kafka-dump-log takes on a log, including its start-up."""
    return (run_command("dump", log) if impl == "pykraft" else run_kafka_dump(log, version)).seconds


def wait_active(node: Node) -> float:
    """Wait until the node is the active controller, and return the seconds since its start. Raises LabError."""
    deadline = node.process.begun + ACTIVE_TIMEOUT_S
    while True:
        try:
            if _heartbeat_error(node.port) != ErrorCode.NOT_CONTROLLER:
                return time.monotonic() - node.process.begun
        except OSError:
            pass  # not listening yet
        if not node.process.running:
            raise node.process.failure(f"ended with {node.process.returncode} before it was active")
        if time.monotonic() > deadline:
            raise node.process.failure(f"is not active within {ACTIVE_TIMEOUT_S:.0f} s")
        time.sleep(RETRY_INTERVAL_S)


def _heartbeat_error(port: int) -> int:
    """Send a heartbeat for an unregistered broker, and return the response's error code."""
    request = BrokerHeartbeatRequestData(broker_id=999, broker_epoch=1)
    with BlockingConnection(HOST, port, "bench", 10.0) as connection:
        return connection.ask(request, 1, BrokerHeartbeatResponseData).error_code


def start(impl: str, data: Path, cluster_id: str, args: Any) -> tuple[float, float]:
    """Start a controller on a copy of a log.

    Return the seconds until it is active, and its resident MB after idling.
    """
    with work_folder() as directory, Lab(directory, args.kafka) as lab:
        home = directory / f"controller-{NODE_ID}" / "data"
        shutil.copytree(data, home)
        if impl == "pykraft":
            node: Node = lab.pykraft(NODE_ID, cluster_id=cluster_id, wait=False)
        else:
            node = lab.kraft_controller(NODE_ID, cluster_id, heap_mb=args.heap, jvm_options=AS_INSTALLED, wait=False)
        seconds = wait_active(node)
        time.sleep(args.idle)
        return seconds, resident_mb(node.process.pid)


def child(script: str, *arguments: str) -> dict[str, Any]:
    """Run a Python script in a subprocess and return its JSON output. Its progress bar on stderr stays visible."""
    done = subprocess.run([sys.executable, "-c", script, *arguments], stdout=subprocess.PIPE, check=False)
    if done.returncode:
        raise LabError(f"a measuring process ended with {done.returncode}")
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def alone(folder: Path, args: Any) -> tuple[dict[str, str], bool]:
    """Measure pykraft's log appends and replay. Return the report notes, and whether the memory goal is met."""
    appended = child(_APPEND, str(folder / "append"), str(args.append), str(args.batch))
    total = appended["seconds"]
    shares = ", ".join(f"{name} {appended[name] / total:.0%}" for name in ("crc", "encode", "fsync"))
    notes = {f"append {args.append} records, {args.batch} a batch": f"{total:.2f} s ({shares})"}
    big = write_log(folder / "big", Cluster(args.replay, args.topic), new_cluster_id())
    replayed = child(_REPLAY, str(big))
    each = replayed["bytes"] / replayed["partitions"]
    good = each <= MEMORY_PER_PARTITION_MAX
    verdict = "met" if good else "MISSED"
    notes[f"replay of {replayed['records']} records"] = (
        f"{replayed['seconds']:.1f} s, {each:.0f} bytes a partition (goal ≤ {MEMORY_PER_PARTITION_MAX}: {verdict})"
    )
    return notes, good


def main() -> int:
    """Benchmark reading and writing the metadata log, print the results, and return the exit code."""
    options = parser(__doc__.splitlines()[0])
    options.add_argument(
        "--part", choices=("week", "partitions", "recovery", "history"), help="measure one sample only"
    )
    week_options(options)
    options.add_argument("--partitions", type=int, default=200_000, help="PartitionRecords in the log (200000)")
    options.add_argument("--topic", type=int, default=100, help="partitions of a topic (100)")
    options.add_argument("--append", type=int, default=100_000, help="records to append (100000)")
    options.add_argument("--batch", type=int, default=1000, help="records of an appended batch (1000)")
    options.add_argument("--replay", type=int, default=2_000_000, help="partitions to replay (2000000)")
    options.add_argument("--heap", type=int, default=1024, metavar="MB", help="heap of Kafka's controller (1024)")
    options.add_argument("--idle", type=float, default=2.0, metavar="S", help="seconds before memory is read (2)")
    args = options.parse_args()
    if args.only != "pykraft" and args.part not in ("recovery", "history"):
        jars.ensure(args.kafka, progress)
    figures: list[Figure] = []
    notes: dict[str, str] = {}
    good = True
    parts = {
        "week": measure_week,
        "recovery": measure_recovery,
        "partitions": measure_partitions,
        "history": measure_history,
    }
    for name, measure in parts.items():
        if args.part in (None, name):
            more, more_notes, is_met = measure(args)
            figures, notes, good = figures + more, notes | more_notes, good and is_met
    code = report("the metadata log", figures, as_json=args.json, notes=notes)
    return code or (0 if good else 1)


def measure_partitions(args: Any) -> tuple[list[Figure], dict[str, str], bool]:
    """Benchmark a log with many partitions.

    Return the measurements, the report's notes, and whether the memory goal for a replay is met.
    """
    figures = [
        Figure(f"dump of {args.partitions} partitions", "s", ratio_max=1 / 3),
        Figure(f"dump, {WIDE.brokers} brokers, topics of {WIDE.partitions_per_topic}", "s", ratio_max=1 / 3),
        Figure("start to active on it", "s", ratio_max=1 / 4),
        Figure("resident memory then", "MB", ratio_max=1 / 3),
    ]
    with work_folder() as directory:
        cluster_id = new_cluster_id()
        log = write_log(directory / "data", Cluster(args.partitions, args.topic), cluster_id)
        wide = write_log(directory / "wide", WIDE, cluster_id)
        progress(f"log of {log.stat().st_size / 1e6:.1f} MB")
        for run, impl in alternating_runs(args):
            seconds, wide_seconds = dump(impl, log, args.kafka), dump(impl, wide, args.kafka)
            active, memory_mb = start(impl, directory / "data", cluster_id, args)
            progress(
                f"run {run + 1} {impl:<8} dump {seconds:6.3f} s, {wide_seconds:6.3f} s  active {active:6.3f} s"
                f"  {memory_mb:6.1f} MB"
            )
            for figure, value in zip(figures, (seconds, wide_seconds, active, memory_mb), strict=True):
                figure.values[impl].append(value)
        notes, good = alone(directory, args) if args.only != "kafka" else ({}, True)
    return figures, notes, good


if __name__ == "__main__":
    sys.exit(main())
