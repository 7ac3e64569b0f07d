"""Records a migration procedure with Kafka's controllers, and compares pykraft's outcomes with the recording."""

import tempfile
from functools import partial
from pathlib import Path

import trio

from pykraft.zookeeper.dump import ZnodeDump
from tests.core.migration.procedures.cluster import run_story
from tests.core.migration.procedures.comparison import Comparison
from tests.core.migration.procedures.controllers import KafkaNode, PykraftNode
from tests.core.migration.procedures.generator import first_znodes
from tests.core.migration.stories.recording import loaded_zookeeper


def record(story, host, server, version):
    """Run the migration procedure `story` with Kafka's controllers and return a recording of its outcomes.

    `host` is the result of `start_host`, and `server` is the address of a ZooKeeper server.
    """
    outcomes = []
    _run(story, version, partial(KafkaNode, host), server, outcomes.append)
    return {"story": story, "version": version, "outcomes": outcomes}


def under_pykraft(story, version, *, like_kafka):
    """Run a migration procedure with pykraft. Return the last step's outcome and the reported Kafka problems."""
    outcomes = []
    reported = []
    _run(story, version, partial(PykraftNode, version, like_kafka, reported), None, outcomes.append)
    return outcomes[-1], reported


def compare(recording, *, like_kafka):
    """Repeat a recorded migration procedure with pykraft and an in-memory ZooKeeper, and return the `Comparison`."""
    comparison = Comparison(recording, like_kafka)
    start_node = partial(PykraftNode, recording["version"], like_kafka, comparison.told)
    _run(recording["story"], recording["version"], start_node, None, comparison.add)
    return comparison


def first_zookeeper(server=None):
    tree = {path: ZnodeDump(data, 0, False) for path, data in sorted(first_znodes().items())}
    return trio.run(loaded_zookeeper, server, tree)


def _run(story, version, start_node, server, on_outcome):
    zookeeper = first_zookeeper(server)
    with tempfile.TemporaryDirectory() as directory:
        trio.run(run_story, story, version, start_node, Path(directory), zookeeper, on_outcome)
