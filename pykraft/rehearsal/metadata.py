"""The metadata of a real cluster in a lab, to rehearse its migration there."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import trio

from pykraft.fakes.zookeeper.fake import FakeZooKeeper
from pykraft.faults.plan import load_plan
from pykraft.lab.cluster import Lab
from pykraft.ops import zk_survey as survey
from pykraft.ops.orchestrator.cluster import Connect
from pykraft.ops.orchestrator.plan import Plan
from pykraft.rehearsal.real_nodes import RealNodes
from pykraft.rehearsal.simulated_nodes import SimulatedNodes
from pykraft.testing.real_kafka import require_kafka
from pykraft.testing.zookeeper_access import connected
from pykraft.zookeeper.dump import TreeDump, ZnodeDump, load_tree
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper

_LEFT_OUT: Final = re.compile(
    r"/(controller|pykraft-migration.*|brokers/(ids|seqid)/.+|config/brokers/.+|consumers/.+)"
)
"""Who is registered and conducts, and what brokers have of their own: listeners, key stores."""


class Stage(NamedTuple):
    """Where a migration is rehearsed: nodes with a plan, whose files are in `folder`."""

    nodes: SimulatedNodes | RealNodes
    folder: Path
    connect: Connect


def for_lab(tree: Mapping[str, ZnodeDump]) -> TreeDump:
    """What a lab takes of a cluster's znodes; their versions are not needed."""
    return {
        path: ZnodeDump(node.data, 0, ephemeral=False) for path, node in tree.items() if not _LEFT_OUT.fullmatch(path)
    }


@contextmanager
def simulated(tree: Mapping[str, ZnodeDump], plan: Plan, faults: Path | None = None) -> Iterator[Stage]:
    """Simulated brokers and pykraft's controllers, as many as the plan has. `faults` are rules for the controllers."""
    zookeeper = FakeZooKeeper()
    connect = partial(connected, zookeeper)

    async def load() -> None:
        async with connect() as port:
            await load_tree(port, for_lab(tree))

    trio.run(load)
    with tempfile.TemporaryDirectory(prefix="pykraft-rehearsal-") as name:
        folder = Path(name)
        nodes = SimulatedNodes(zookeeper, folder, plan.brokers.hosts, plan.controllers.hosts)
        if faults is not None:
            nodes.on_start = lambda controller: load_plan(faults, controller.rules)
        with nodes:
            yield Stage(nodes, folder, connect)


@contextmanager
def real(tree: Mapping[str, ZnodeDump], plan: Plan, version: str, *, pykraft: bool) -> Iterator[Stage]:
    """Brokers of Apache Kafka's, and its controllers or `pykraft`'s. Raises LabError, NoKafkaError."""
    version = require_kafka(version)
    with tempfile.TemporaryDirectory(prefix="pykraft-rehearsal-") as name, Lab(name, version) as lab:
        address = lab.zookeeper().address

        async def load() -> None:
            async with open_zookeeper(ZooKeeperConfig(connect=address)) as port:
                await load_tree(port, for_lab(tree))

        trio.run(load)
        nodes = RealNodes(lab, address, plan.brokers.hosts, plan.controllers.hosts, pykraft=pykraft)
        yield Stage(nodes, Path(name), lambda: survey.zookeeper(address))
