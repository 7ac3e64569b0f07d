"""Benchmark a rollback's status poll and a migration rehearsal with many brokers, against an earlier commit.

The part `poll` runs `migration rollback --dry-run` on a cluster in dual write, with a real ZooKeeper. The part
`rehearsal` runs `migration rehearse` on a ZooKeeper dump. CPU time and peak memory are measured for the whole command.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

import trio

from pykraft.broker.background import BackgroundLoop
from pykraft.broker.broker import server_of
from pykraft.client.metadata_log import fetch_request, set_replica
from pykraft.common.wording import some
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.lab import jars
from pykraft.lab.facts import zookeeper_client
from pykraft.lab.ports import HOST
from pykraft.protocol.api import ApiKey
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.zookeeper.dump import ZnodeDump, tree_to_json
from tools.benchmarks import large_tree, tree
from tools.benchmarks.commits import ROOT, unpack
from tools.benchmarks.compare import CACHE, Figure, progress, report, work_folder
from tools.benchmarks.large_cluster import LargeCluster, migrated
from tools.benchmarks.large_listeners import Listeners
from tools.benchmarks.large_tree import Size
from tools.installation.bytecode import compile_all

PARTS: Final = ("poll", "rehearsal")


class Command:
    """Measures the CPU time and memory of a `pykraft migration` command in each of several source trees."""

    def __init__(self, name: str, trees: Mapping[str, Path]) -> None:
        self._name, self._trees = name, trees
        self.processor = Figure(f"{name}, processor time", "s", baseline="before")
        self.memory = Figure(f"{name}, peak memory", "MB", baseline="before")

    def measure(self, folder: Path, arguments: Sequence[str], problem: Callable[[], str] = lambda: "") -> None:
        """Run `pykraft migration ARGUMENTS` in `folder` from each source tree, and record its CPU time and memory.

        Exits with 2 if the command fails, or if `problem` returns a message after the run of this checkout.
        """
        for name, source in self._trees.items():
            command = [sys.executable, "-m", "pykraft", "migration", *arguments]
            environment, output = os.environ | {"PYTHONPATH": str(source)}, folder / "output"
            with output.open("w") as file:
                process = subprocess.Popen(command, cwd=folder, env=environment, stdout=file, stderr=file)
                _, status, usage = os.wait4(process.pid, 0)
                process.returncode = os.waitstatus_to_exitcode(status)
            found = problem() if source == ROOT else ""
            if failure := "has failed" if status else found:
                progress(f"{self._name} of {name} {failure}:\n{output.read_text()[-2000:]}")
                raise SystemExit(2)
            self.processor.values[name].append(usage.ru_utime + usage.ru_stime)
            self.memory.values[name].append(usage.ru_maxrss / 1024)
            progress(f"{self._name} of {name}: {self.processor.values[name][-1]:.1f} s")


def _write_plan(directory: Path, zookeeper: str, brokers: int) -> None:
    lines = [f'zookeeper = "{zookeeper}"']
    for kind, ids in ("controller", range(3000, 3003)), ("broker", range(brokers)):
        commands = ["restart", "check", *(("format", "stop") if kind == "controller" else ())]
        lines += [f"[{kind}s]", f'properties = "{kind}-{{id}}.properties"', *(f'{each} = "true"' for each in commands)]
        lines += [f"[{kind}s.hosts]", *(f'{node_id} = "{kind}-{node_id}"' for node_id in ids)]
    (directory / "plan.toml").write_text("\n".join(lines))


def _write_files_in_migration_mode(directory: Path, cluster: LargeCluster, broker_ports: Mapping[int, int]) -> None:
    voters = ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in cluster.controller_ports.items())
    connect = f"zookeeper.connect={cluster.zookeeper}"
    shared = [
        "zookeeper.metadata.migration.enable=true",
        connect,
        f"controller.quorum.voters={voters}",
        "controller.listener.names=CONTROLLER",
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    ]
    for node_id, port in cluster.controller_ports.items():
        own = ["process.roles=controller", f"node.id={node_id}", f"listeners=CONTROLLER://{HOST}:{port}"]
        (directory / f"controller-{node_id}.properties").write_text("\n".join(own + shared))
    for node_id, port in broker_ports.items():
        own = [f"broker.id={node_id}", f"listeners=PLAINTEXT://{HOST}:{port}"]
        (directory / f"broker-{node_id}.properties").write_text("\n".join(own + shared))
        (directory / f"broker-{node_id}.properties.before-migration").write_text("\n".join([*own, connect]))


def _advertise(zookeeper: str, ports: Mapping[int, int]) -> None:
    client = zookeeper_client(zookeeper)
    client.start()
    for broker_id, port in ports.items():
        client.set(f"/brokers/ids/{broker_id}", tree.registration(port))
    client.stop()
    client.close()


def _fetch_once(cluster: LargeCluster, image: MetadataImage) -> None:
    """Send one Fetch from each broker, so that the quorum lists it as an observer for five minutes.

    The rollback would otherwise treat the broker as disconnected from the controller.
    """
    for broker in cluster.brokers:
        request = fetch_request(image.epoch, image.offset + 1, image.epoch)
        set_replica(request, server_of(broker).channel.version(ApiKey.FETCH), broker.broker_id)
        broker.ask(request)


def _poll(poll: Command, directory: Path, cluster: LargeCluster, runs: int) -> None:
    log = LeadersLog([f"{HOST}:{port}" for port in cluster.controller_ports.values()])
    image = trio.run(log.image)
    listeners = Listeners(image)
    with closing(BackgroundLoop("listeners")) as loop:
        loop.start(listeners.serve)
        _advertise(cluster.zookeeper, listeners.ports)
        _write_plan(directory, cluster.zookeeper, len(listeners.ports))
        _write_files_in_migration_mode(directory, cluster, listeners.ports)
        for _ in range(runs):
            _fetch_once(cluster, image)
            listeners.forget_requests()
            poll.measure(directory, ["rollback", "plan.toml", "--dry-run"], partial(_unhealthy_brokers, listeners))


def _unhealthy_brokers(listeners: Listeners) -> str:
    found = listeners.not_treated_as_healthy()
    return f"has not treated broker {some(found)} as healthy, so its figures are void" if found else ""


def _measure_poll(trees: Mapping[str, Path], size: Size, runs: int) -> list[Figure]:
    poll = Command("a rollback's poll", trees)
    jars.ensure(jars.DEFAULT_VERSION, progress)
    data = large_tree.cached_zookeeper(CACHE, size, jars.DEFAULT_VERSION)
    with (
        work_folder() as directory,
        migrated(directory / "lab", data, size, "pykraft", jars.DEFAULT_VERSION) as (cluster, _),
    ):
        _poll(poll, directory, cluster, runs)
    return [poll.processor, poll.memory]


def _measure_rehearsal(trees: Mapping[str, Path], size: Size, runs: int) -> list[Figure]:
    rehearsal = Command("a rehearsal", trees)
    znodes = {path: ZnodeDump(data, 0, ephemeral=False) for path, data in large_tree.nodes(size)}
    with work_folder() as directory:
        (directory / "dump.json").write_bytes(tree_to_json(znodes))
        _write_plan(directory, f"{HOST}:1", size.brokers)
        for _ in range(runs):
            rehearsal.measure(directory, ["rehearse", "plan.toml", "--dump", "dump.json"])
    return [rehearsal.processor, rehearsal.memory]


def main() -> int:
    """Benchmark a rollback's dry run and a rehearsal, print the results, and return the exit code."""
    options = argparse.ArgumentParser(description=__doc__)
    option = options.add_argument
    option("--part", choices=PARTS, help="measure one part only")
    option("--commit", default="HEAD", help="the commit to compare the working tree with (%(default)s)")
    option("--brokers", type=int, default=100, metavar="N", help="(100)")
    option("--topics", type=int, default=3_000, metavar="N", help="topics of three partitions (3000)")
    option("--runs", type=int, default=1, metavar="N", help="runs of each commit, alternating (1)")
    option("--json", action="store_true", help="the figures as JSON on stdout")
    args = options.parse_args()
    size = Size("cluster", args.brokers, args.topics, acls=0, users=0, kafka_heap_mb=0)
    figures = []
    with work_folder() as directory:
        trees = {"pykraft": ROOT, "before": unpack(args.commit, directory, "pykraft")}
        for source in trees.values():
            compile_all(source / "pykraft")
        for part, measure in zip(PARTS, (_measure_poll, _measure_rehearsal), strict=True):
            if args.part in (None, part):
                figures += measure(trees, size, args.runs)
    return report(f"the orchestrator beside {args.commit}", figures, as_json=args.json)


if __name__ == "__main__":
    sys.exit(main())
