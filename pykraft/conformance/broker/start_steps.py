"""The steps of a broker's start, what Kafka's broker does at each, and how far each case needs them.

Source: BrokerServer.startup, KafkaServer.startup, BrokerLifecycleManager and KafkaRaftClient.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Any, Final, NamedTuple

from pykraft.conformance.case import Case


class Step(IntEnum):
    """A step of a broker's start. Only a ZooKeeper-mode broker has the last two."""

    CONNECT = 1
    REGISTER = 2
    FETCH = 3
    SNAPSHOT = 4
    CATCH_UP = 5
    UNFENCE = 6
    CLIENTS = 7
    ZNODE = 8
    MIGRATE = 9


class Wording(NamedTuple):
    """`failure` completes the words "the broker", and `kafka` completes "Kafka's broker"."""

    failure: str
    kafka: str


WORDING: Final[Mapping[Step, Wording]] = {
    Step.CONNECT: Wording(
        "does not connect",
        "connects to an address of controller.quorum.voters, and sends ApiVersions. Each request begins with its size"
        " in four big-endian bytes. A request in a flexible version has header v2, which ends with tagged fields."
        " An ApiVersions response always has header v0, without them.",
    ),
    Step.REGISTER: Wording(
        "does not register",
        "sends BrokerRegistration with its node id, the ClusterId, one IncarnationId for each start, its listeners, its"
        " range of metadata.version and its LogDirs. It sends it again after an error or a closed connection, until a"
        " response has its BrokerEpoch.",
    ),
    Step.FETCH: Wording(
        "does not fetch the metadata log",
        "sends one Fetch after the other for partition 0 of the metadata topic, with the ClusterId, its id as"
        " ReplicaId, the latest leader epoch that a response has named, the offset after its last record, and the"
        " epoch of that record.",
    ),
    Step.SNAPSHOT: Wording(
        "does not load a snapshot",
        "responds to a SnapshotId in a Fetch response with FetchSnapshot, from position 0 to the snapshot's size. It"
        " then fetches from the snapshot's end offset, with the snapshot's epoch as LastFetchedEpoch.",
    ),
    Step.CATCH_UP: Wording(
        "does not catch up",
        "sends BrokerHeartbeat with the BrokerEpoch of its registration, and the offset of the last record that it has"
        " applied as CurrentMetadataOffset. The response has IsCaughtUp once that offset reaches its"
        " RegisterBrokerRecord.",
    ),
    Step.UNFENCE: Wording(
        "is not unfenced",
        "recovers its logs after a response with IsCaughtUp, and then sends heartbeats without WantFence and without"
        " WantShutDown.",
    ),
    Step.CLIENTS: Wording(
        "does not accept clients",
        "accepts connections at the listeners of its registration once it is unfenced, and responds to ApiVersions.",
    ),
    Step.ZNODE: Wording(
        "is not registered in ZooKeeper",
        "creates the ephemeral znode /brokers/ids/ID below the chroot of zookeeper.connect when it starts.",
    ),
    Step.MIGRATE: Wording(
        "does not accept the KRaft controller",
        "lets the KRaft controller take over /controller, and responds to its UpdateMetadata and LeaderAndIsr.",
    ),
}

_EARLY_CASES: Final = {
    Step.CONNECT: "B-REG-01 B-REG-02 B-REG-03 B-REG-04 B-REG-06 B-REG-07 B-REG-08 B-FET-01"
    " Z-REG-01 Z-REG-02 Z-REG-03 Z-REG-04",
    Step.REGISTER: "B-REG-05 B-REG-09 B-HB-01 B-HB-02 B-CON-01",
}
"""The cases that can test a broker which gets no further than a step. CONNECT includes the first BrokerRegistration."""


def needed_step(case: Case[Any]) -> Step:
    """Return the last step of the start that a case needs."""
    return next((step for step, ids in _EARLY_CASES.items() if case.id in ids.split()), max(Step))
