"""Runs the migration conformance cases (C-MIG) against pykraft's controller and an in-memory ZooKeeper."""

import json
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Final

import trio

import pykraft.testing
from pykraft.conformance.case import Option
from pykraft.conformance.controller.migration.steps import GROUP
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Result
from pykraft.conformance.runner import Selection, run
from pykraft.core.controller.releases import Release
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import Create, ZooKeeperPort
from tools.manual.conformance_matrix import MIGRATION_SETTINGS

CLUSTER_ID: Final = "X-9PC9aZTaKjyjLnbX3gmA"


@contextmanager
def migrating(
    zookeeper: FakeZooKeeper, release: Release, start=pykraft.testing.controller, **other_settings
) -> Iterator:
    """Write the cluster id to `zookeeper`, then yield a controller or quorum that migrates from it."""

    async def fill() -> None:
        cluster_id = json.dumps({"version": "1", "id": CLUSTER_ID}).encode()
        await zookeeper.connect().multi([Create("/cluster", None), Create("/cluster/id", cluster_id)])

    trio.run(fill)
    settings = {name.replace(".", "_"): value for name, value in MIGRATION_SETTINGS.items()} | other_settings
    # The suite has seed 1.
    with start(release=str(release), zookeeper=zookeeper, seed=2, **settings) as c:
        yield c


def run_cases(
    c: pykraft.testing.Controller | pykraft.testing.Quorum,
    zookeeper: FakeZooKeeper,
    release: Release,
    chosen: Sequence[str],
    timeout_s: float,
    allowed: Sequence[Option] = (Option.ZOOKEEPER, Option.DISRUPTIVE),
    quiet_s: float = 0.1,
) -> list[Result]:
    """Run the chosen migration cases against a controller or quorum, and return their results."""
    is_quorum = isinstance(c, pykraft.testing.Quorum)
    nodes = list(c.controllers.values()) if is_quorum else [c]

    @asynccontextmanager
    async def connected() -> AsyncIterator[ZooKeeperPort]:
        yield zookeeper.connect()

    async def run_them() -> list[Result]:
        selection = Selection(run=chosen, release=release, strict=True, allowed=allowed)
        settings = Settings(
            [node.address for node in nodes],
            cluster_id=c.cluster_id,
            release=release,
            seed=1,
            timeout_s=timeout_s,
            quiet_s=quiet_s,
            zookeeper=connected,
            restart=partial(trio.to_thread.run_sync, lambda: (c.leader if is_quorum else c).restart()),
            is_selected=selection.allows,
        )
        return await run([GROUP], await Controller.find(settings), selection)

    return trio.run(run_them)
