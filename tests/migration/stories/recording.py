"""Records a story under Kafka's controller, and repeats a recorded one under pykraft."""

import uuid
from random import Random

import trio

from pykraft.testing.zookeeper_access import connected
from pykraft.zookeeper.dump import load_tree
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.ops import make_path
from tests.migration.stories.cluster import run_story
from tests.migration.stories.controllers import kafka_controller, pykraft_controller
from tests.migration.stories.generator import draw_operation, draw_znodes


def record(directory, server, version, seed, steps):
    """Run a generated story under Kafka's controller and return the recording. `server` is ZooKeeper's address."""
    rng, zookeeper = Random(f"operations {seed}"), trio.run(_loaded, server, seed)

    def draw(image, step):
        return draw_operation(rng, image, step, steps) if step <= steps else None

    with kafka_controller(directory, zookeeper, version) as controller:
        return {"version": version, "seed": seed, "outcomes": run_story(controller, zookeeper, version, draw)}


def repeat(recording, server=None, **options):
    """Return the outcomes under a pykraft controller with these options. Without a `server`, ZooKeeper is in memory."""
    version, zookeeper = recording["version"], trio.run(_loaded, server, recording["seed"])
    operations = (each["operation"] for each in recording["outcomes"][1:])
    with pykraft_controller(zookeeper, version, **options) as controller:
        return run_story(controller, zookeeper, version, lambda *_: next(operations, None))


async def _loaded(server, seed):
    return await loaded_zookeeper(server, draw_znodes(Random(seed)))


async def loaded_zookeeper(server, tree):
    """Return a ZooKeeper with these znodes: a new chroot of `server`, or without a server one in memory."""
    zookeeper = FakeZooKeeper()
    if server is not None:
        async with connected(server) as port:
            await make_path(port, chroot := f"/{uuid.uuid4()}", None)
        zookeeper = server + chroot
    async with connected(zookeeper) as port:
        await load_tree(port, tree)
    return zookeeper
