"""Records a generated migration under Kafka's controller, and repeats the recording under pykraft."""

import uuid
from random import Random

import trio

from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.zookeeper.dump import load_tree
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.ops import make_path
from tests.core.migration.stories.cluster import run_story
from tests.core.migration.stories.controllers import kafka_controller, pykraft_controller
from tests.core.migration.stories.generator import draw_operation, draw_znodes


def record(directory, server, version, seed, steps):
    """Run a generated migration under Kafka's controller and return the recording. `server` is ZooKeeper's address."""
    rng, zookeeper = Random(f"operations {seed}"), trio.run(_loaded, server, seed)

    def draw(image, step):
        return draw_operation(rng, image, step, steps) if step <= steps else None

    with kafka_controller(directory, zookeeper, version) as controller:
        return {"version": version, "seed": seed, "outcomes": run_story(controller, zookeeper, version, draw)}


def repeat(recording, server=None, **options):
    """Repeat a recording's operations on a pykraft controller with `options`, and return their outcomes.

    `server` is the address of a real ZooKeeper. By default an in-memory one is used.
    """
    version, zookeeper = recording["version"], trio.run(_loaded, server, recording["seed"])
    operations = (each["operation"] for each in recording["outcomes"][1:])
    with pykraft_controller(zookeeper, version, **options) as controller:
        return run_story(controller, zookeeper, version, lambda *_: next(operations, None))


async def _loaded(server, seed):
    return await loaded_zookeeper(server, draw_znodes(Random(seed)))


async def loaded_zookeeper(server, tree):
    """Load `tree` into a new chroot of the ZooKeeper at `server`, and return the connect string.

    If `server` is None, load the tree into a `FakeZooKeeper` and return that instead.
    """
    zookeeper = FakeZooKeeper()
    if server is not None:
        async with connected(server) as port:
            await make_path(port, chroot := f"/{uuid.uuid4()}", None)
        zookeeper = server + chroot
    async with connected(zookeeper) as port:
        await load_tree(port, tree)
    return zookeeper
