"""Benchmark the failover time of pykraft's and Kafka's quorums after the active controller is killed.

Each quorum has three controllers with Kafka's default timeouts. After the SIGKILL, a client keeps sending a config
change to the other two controllers. The failover time ends when one of them has committed the change.
"""

import sys
import time

from pykraft.lab import jars
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST
from pykraft.lab.quorum import PYKRAFT, Quorum
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.protocol.messages.incremental_alter_configs_response import IncrementalAlterConfigsResponseData
from pykraft.transport import BlockingConnection, FrameError
from tools.benchmarks.compare import Figure, alternating_runs, parser, progress, report, work_folder

CONTROLLERS = 3
ANSWER_TIMEOUT_S = 5.0
FAILOVER_TIMEOUT_S = 60.0
RETRY_INTERVAL_S = 0.005
BROKER = 4
"""The config resource type BROKER. With an empty name, it means the cluster-wide default."""


def commits(port: int, value: int) -> bool:
    """Send a config change to the controller at this port, and return whether it was committed."""
    config = AlterableConfig("log.cleaner.threads", 0, str(value))
    request = IncrementalAlterConfigsRequestData([AlterConfigsResource(BROKER, "", [config])])
    try:
        with BlockingConnection(HOST, port, "bench", ANSWER_TIMEOUT_S) as connection:
            response = connection.ask(request, 1, IncrementalAlterConfigsResponseData)
    except OSError, ProtocolError, FrameError:
        return False
    return not response.responses[0].error_code


def fail_over(quorum: Quorum, number: int) -> float:
    """Kill the active controller, and return the seconds until another commits a change.

    The killed controller is restarted afterwards. Raises LabError.
    """
    leader = quorum.wait_leader()
    others = [node for node_id, node in quorum.nodes.items() if node_id != leader]
    quorum.nodes[leader].kill()
    begun = time.monotonic()
    while not any(commits(node.port, 1 + number % 8) for node in others):
        if time.monotonic() > begun + FAILOVER_TIMEOUT_S:
            raise others[0].process.failure(f"has not taken over within {FAILOVER_TIMEOUT_S:.0f} s")
        time.sleep(RETRY_INTERVAL_S)
    seconds = time.monotonic() - begun
    quorum.restart(leader)
    return seconds


def main() -> int:
    """Benchmark the failover of the active controller, print the results, and return the exit code."""
    options = parser(__doc__.splitlines()[0])
    options.add_argument(
        "--kills", type=int, default=5, metavar="N", help="how often a controller is killed in a run (5)"
    )
    options.add_argument(
        "--mixed", action="store_true", help="one controller of pykraft's with two of Kafka's, beside three of Kafka's"
    )
    args = options.parse_args()
    jars.ensure(args.kafka, progress)
    figure = Figure("without a controller", "s", ratio_max=1.0)
    for run, impl in alternating_runs(args):
        implementations = [PYKRAFT if impl == "pykraft" else args.kafka] * CONTROLLERS
        if args.mixed:
            implementations[1:] = [args.kafka] * (CONTROLLERS - 1)
        with work_folder() as directory, Lab(directory, args.kafka) as lab:
            quorum = Quorum(lab, implementations, release=jars.release(args.kafka)).start(new_cluster_id())
            for number in range(args.kills):
                seconds = fail_over(quorum, number)
                progress(f"run {run + 1} {impl:<8} {seconds:6.3f} s")
                figure.values[impl].append(seconds)
    return report("failover of the active controller", [figure], as_json=args.json)


if __name__ == "__main__":
    sys.exit(main())
