"""Starts the ready-made clusters of `pykraft lab up`."""

from collections.abc import Iterable, Sequence
from typing import Any

from pykraft.lab import jars, releases
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.nodes import Node, PykraftNode
from pykraft.lab.quorum import PYKRAFT, Quorum
from pykraft.lab.readiness import FIRST_METADATA_TIMEOUT_S, wait_started, wait_usable


def start_zookeeper_cluster(lab: Lab, brokers: int) -> None:
    """Start ZooKeeper and brokers in ZooKeeper mode. Raises LabError."""
    zookeeper = lab.zookeeper()
    _wait([lab.zk_broker(broker, zookeeper.connect, wait=False) for broker in range(brokers)])


def start_kraft_cluster(lab: Lab, brokers: int, controllers: Sequence[str], arguments: tuple[str, ...] = ()) -> None:
    """Start a controller quorum and KRaft brokers.

    Each entry of `controllers` is `pykraft` or a Kafka version, and `arguments` go to pykraft's command line. Raises
    LabError.
    """
    cluster_id, kinds = new_cluster_id(), {lab.version, *controllers}
    # If all nodes run one Apache Kafka release, its own default metadata.version applies.
    release = None if len(kinds) == 1 else jars.release(releases.oldest([*kinds - {PYKRAFT}]))
    quorum = Quorum(lab, controllers, release=release, arguments=arguments).start(cluster_id)
    _wait([lab.kraft_broker(broker, cluster_id, quorum.voters, wait=False) for broker in range(brokers)])


def connection_settings(lab: Lab) -> dict[str, str]:
    """Return `bootstrap.servers`, and `control` and `control_token` if a pykraft controller has reported them."""
    return {
        "bootstrap.servers": ",".join(node.address for name, node in lab.nodes.items() if name.startswith("broker-")),
        **control_settings(lab.nodes.values()),
    }


def summary(lab: Lab) -> dict[str, Any]:
    """Return what `pykraft lab up --json` prints: the connection settings, the directory and the running nodes."""
    nodes = [
        {"name": node.name, "pid": node.process.pid, "address": node.address, "log": str(node.process.log)}
        for node in lab.nodes.values()
        if node.is_running
    ]
    return {**connection_settings(lab), "folder": str(lab.folder), "nodes": nodes}


def control_settings(nodes: Iterable[Node]) -> dict[str, str]:
    """Return `control` and `control_token` if a pykraft controller among the nodes has reported them."""
    events = [event for node in nodes if isinstance(node, PykraftNode) for event in node.process.events]
    return {name: str(event[name]) for event in events for name in ("control", "control_token") if name in event}


def _wait(brokers: list[Node]) -> None:
    """Wait until clients can use the brokers, whose ids count from 0."""
    for node in brokers:
        node.process.wait_port(node.port)
    wait_started(brokers, FIRST_METADATA_TIMEOUT_S)
    wait_usable(dict(enumerate(brokers)), FIRST_METADATA_TIMEOUT_S)
