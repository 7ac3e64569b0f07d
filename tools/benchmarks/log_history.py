"""Measures how long the migration commands take to find the deleted topics and users in a week of log."""

import argparse
import shutil
import sys
from statistics import median
from typing import Final

from tools.benchmarks.compare import Figure, work_folder
from tools.benchmarks.log_commands import Cost, run_command, run_process, sample_log
from tools.benchmarks.log_sample import NODE_ID
from tools.benchmarks.log_week import CLUSTER_ID
lazy from pykraft.testing import controller

_READ_HISTORY: Final = """
import sys, trio
from pykraft.toolkit.migration.log_history.past_records import whole_history
history = trio.run(whole_history, [sys.argv[1]], None, int(sys.argv[2]))
sys.exit(history is None or (history.delta.snapshot_offset or 0) > 1)
"""
_DAY_MS: Final = 86_400_000


def measure_history(args: argparse.Namespace) -> tuple[list[Figure], dict[str, str], bool]:
    """Time the reading of a running controller's whole log, against `log fetch` plus `log verify`.

    Return no figures of Kafka, the report's note, and whether the reading takes no longer than these two commands.
    """

    def seconds(*costs: Cost) -> float:
        return sum(cost.cpu_seconds if args.cpu else cost.seconds for cost in costs)

    checks, commands = [], []
    with work_folder() as directory:
        shutil.copytree(sample_log(args.cache, args.weeks, snapshots=args.snapshots), directory / "data")
        with controller(
            data_directory=directory / "data",
            node_id=NODE_ID,
            cluster_id=CLUSTER_ID,
            broker_session_timeout_ms=_DAY_MS,
            metadata_max_retention_bytes=-1,
            metadata_max_retention_ms=-1,
        ) as running:
            end, copy = running.read(lambda image: image.offset), directory / "copy"
            fetch = [sys.executable, "-m", "pykraft", "log", "fetch", "--bootstrap-controller", running.address]
            for _ in range(args.runs):
                checks.append(seconds(run_process([sys.executable, "-c", _READ_HISTORY, running.address, str(end)])))
                commands.append(seconds(run_process([*fetch, "--to", str(copy)]), run_command("verify", copy)))
                shutil.rmtree(copy)
    check_s, commands_s = median(checks), median(commands)
    is_met = check_s <= commands_s
    note = (
        f"{check_s / commands_s:.2f} ({check_s:.1f} s / {commands_s:.1f} s; goal ≤ 1: {'met' if is_met else 'MISSED'})"
    )
    return [], {"search for deletions / (log fetch + log verify)": note}, is_met
