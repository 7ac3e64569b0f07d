"""Faults during dual write that `pykraft migration status` must assess correctly.

Each check gets the `Operator` and a function that returns the status. It returns whether its fault occurred, and leaves
the cluster working.
"""

import json
import socket
from unittest import mock

import trio

from pykraft.client import slow_nodes
from pykraft.toolkit.migration.progress import status_facts
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On
from tests.core.migration.procedures.generator import OTHER_CLUSTER_ID
from tests.core.migration.procedures.printed_advice import blocks

KAFKAS_KEYS = (
    "version",
    "kraft_metadata_offset",
    "kraft_controller_id",
    "kraft_metadata_epoch",
    "kraft_controller_epoch",
)
LESS_THAN_A_FULL_LIMIT_S = 50


def as_kafka_writes(fields):
    """Return the content of /migration with Kafka's order of keys."""
    return json.dumps({key: fields[key] for key in KAFKAS_KEYS})


async def _failover_repairs(operator, status):
    await operator.take("failover")
    assert blocks(await status()) == []


async def dropped_write(operator, status):
    """Check the migration status after ZooKeeper rejects one write and a later write advances /migration.

    Return whether the rejected write was lost, which happens only with `like_kafka`.
    """
    is_deletion, path = operator.rng.random() < 0.5, paths.topic("rejected")
    if is_deletion:
        await operator.take("create-topic", "rejected")
    operator.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.WRITE, path))
    await operator.take("delete-topic" if is_deletion else "create-topic", "rejected")
    await operator.take("create-topic", "accepted")
    is_lost = (operator.znode(path) is not None) == is_deletion
    assert [path in detail for detail in blocks(await status())] == [True] * is_lost
    if is_lost:
        await _failover_repairs(operator, status)
    return is_lost


async def lost_response(operator, status):
    """Check `migration status` after a write to /migration whose response the controller never received.

    The write is simulated, in the form that an idle Kafka controller makes it. Return whether dual write stopped while
    there were ZooKeeper-mode brokers.
    """
    quorum = operator.cluster.quorum
    with mock.patch.object(status_facts, "STANDSTILL_S", 0):
        await quorum.idle(5)
        assert blocks(await status()) == []
        position = {"kraft_metadata_offset": quorum.image.offset, "kraft_metadata_epoch": quorum.image.epoch}
        await operator.cluster.write(paths.MIGRATION, as_kafka_writes(operator.fields(paths.MIGRATION) | position))
        await quorum.idle(5)
        found = await status()
    await operator.take("create-topic", "proof")
    has_stopped = operator.znode(paths.topic("proof")) is None
    endangers_brokers = has_stopped and bool(found["brokers"]["zk"])
    assert ["/migration has not moved" in detail for detail in blocks(found)] == [True] * endangers_brokers
    if has_stopped:
        await _failover_repairs(operator, status)
    return endangers_brokers


async def silent_address(operator, status):
    """Check that the status is unchanged if the first bootstrap address accepts connections but never responds."""
    expected = await status()
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        mock.patch.object(slow_nodes, "HEAD_START_S", 0.05),
        trio.fail_after(LESS_THAN_A_FULL_LIMIT_S),
    ):
        addresses = [f"127.0.0.1:{silent.getsockname()[1]}", *operator.cluster.quorum.addresses]
        assert (await status("--bootstrap-controller", ",".join(addresses)))["stages"] == expected["stages"]
    return True


async def wrong_address(operator, status):
    """Check that the status is blocked and mentions the chroot if --zookeeper does not point to this cluster."""
    found = await status("--zookeeper", operator.rng.choice(["no-chroot", "other-cluster"]))
    assert ["chroot" in detail for detail in blocks(found)] == [True]
    assert "empty data directory" not in json.dumps(found)
    return True


def wrong_zookeeper(address):
    """Return a fake ZooKeeper that holds another cluster if `address` is "other-cluster", and is empty otherwise."""
    zookeeper = FakeZooKeeper()
    if address == "other-cluster":
        zookeeper.create(paths.CLUSTER_ID, json.dumps({"version": "1", "id": OTHER_CLUSTER_ID}))
        zookeeper.create(paths.CONTROLLER, json.dumps({"version": 1, "brokerid": 1, "timestamp": "1"}))
    return zookeeper


HIDDEN_FAULTS = {check.__name__: check for check in (dropped_write, lost_response, silent_address, wrong_address)}
