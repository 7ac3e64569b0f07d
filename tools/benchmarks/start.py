"""Benchmark the start-up time and idle memory of pykraft's and Kafka's controllers.

Each controller is the only voter and starts on a new directory. Kafka's directory is formatted beforehand. A client
retries ApiVersions until it succeeds, and the time runs from process start to the last byte of that response. Memory is
the VmRSS after the controller has been idle for a while.

pykraft and its libraries run from compiled bytecode, as they do after a pip installation.
"""

import sys
import time
from pathlib import Path

from pykraft.lab import jars
from pykraft.lab.cluster import Lab, Node, new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.lab.ports import HOST
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.transport import BlockingConnection
from tools.benchmarks.compare import AS_INSTALLED, Figure, alternating_runs, parser, progress, report, work_folder
from tools.installation.bytecode import compile_all

RESPONSE_TIMEOUT_S = 60.0
RETRY_INTERVAL_S = 0.002
HELLO = ApiVersionsRequestData(client_software_name="bench", client_software_version="1")


def wait_for_response(node: Node) -> None:
    """Send ApiVersions until a response arrives. Raises LabError at the deadline, or when the process has ended."""
    deadline = node.process.begun + RESPONSE_TIMEOUT_S
    while True:
        try:
            with BlockingConnection(HOST, node.port, "bench", 5.0) as connection:
                if not connection.ask(HELLO, 3, ApiVersionsResponseData).error_code:
                    return
        except OSError:
            pass  # not listening yet, or closed while it starts
        if not node.process.running:
            raise node.process.failure(f"ended with {node.process.returncode} before it responded")
        if time.monotonic() > deadline:
            raise node.process.failure(f"has not responded to ApiVersions within {RESPONSE_TIMEOUT_S:.0f} s")
        time.sleep(RETRY_INTERVAL_S)


def resident_mb(pid: int, which: str = "VmRSS") -> float:
    """Return a process's resident memory in MB, or its peak if `which` is VmHWM."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(f"{which}:"):
            return int(line.split()[1]) / 1024
    raise LabError(f"process {pid} has no {which}")


def start(lab: Lab, impl: str) -> tuple[Node, float]:
    """Start pykraft's or Kafka's controller, and return the node and the seconds until its first response."""
    if impl == "pykraft":
        node: Node = lab.pykraft(3000, cluster_id=new_cluster_id(), wait=False)
    else:
        node = lab.kraft_controller(3000, new_cluster_id(), jvm_options=AS_INSTALLED, wait=False)
    wait_for_response(node)
    return node, time.monotonic() - node.process.begun


def main() -> int:
    """Benchmark a controller's start-up time and memory, print the results, and return the exit code."""
    options = parser(__doc__.splitlines()[0])
    options.add_argument("--idle", type=float, default=4.0, metavar="S", help="seconds before memory is read (4)")
    args = options.parse_args()
    jars.ensure(args.kafka, progress)
    compile_all()
    time_figure = Figure("start to first ApiVersions response", "s")
    memory_figure = Figure("resident memory", "MB", ratio_max=1 / 3)
    for run, impl in alternating_runs(args):
        with work_folder() as directory, Lab(directory, args.kafka) as lab:
            node, seconds = start(lab, impl)
            time.sleep(args.idle)
            memory_mb = resident_mb(node.process.pid)
        progress(f"run {run + 1} {impl:<8} {seconds:6.3f} s  {memory_mb:6.1f} MB")
        time_figure.values[impl].append(seconds)
        memory_figure.values[impl].append(memory_mb)
    return report("start of a controller", [time_figure, memory_figure], as_json=args.json)


if __name__ == "__main__":
    sys.exit(main())
