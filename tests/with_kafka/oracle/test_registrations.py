"""Valid and invalid registrations of all kinds, compared with Kafka's own ClusterControlManager."""

from pathlib import Path
from random import Random
from typing import Any, Final

import pytest

from pykraft.core.controller.fencing import process_broker_heartbeat
from pykraft.core.controller.registration import register_broker
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.uuids import random_uuid
from tests.core.controller.cluster import CLUSTER_ID, directory_of
from tests.support.profile import chosen
from tests.with_kafka.oracle.both_sides import BothSides
from tests.with_kafka.oracle.replication_oracle import ReplicationOracle

API_VERSIONS: Final = (0, 1, 2, 3, 4, 4, 4, 4)
REGISTRATIONS: Final = 600


def _registration(rng: Random, sides: BothSides) -> BrokerRegistrationRequestData:
    """Return a random BrokerRegistration request whose fields are mostly valid, so that every check is reached."""

    def seldom(usual: Any, *others: Any) -> Any:
        return usual if rng.random() < 0.85 else rng.choice(others)

    id_ = rng.randint(1, 3)
    before = sides.image.brokers.get(id_)
    own = [directory_of(id_), directory_of(id_, 1)]
    level = sides.image.metadata_version.value
    other = directory_of(id_ % 3 + 1)
    return BrokerRegistrationRequestData(
        broker_id=id_,
        cluster_id=seldom(CLUSTER_ID, "another", ""),
        incarnation_id=before.incarnation_id if before and rng.random() < 0.5 else random_uuid(rng),
        listeners=[Listener("PLAINTEXT", f"broker{id_}", 9092, seldom(0, 1, 3))],
        features=[
            *seldom(
                [Feature(FEATURE_NAME, 1, level)], [], [Feature(FEATURE_NAME, 1, 7)], [Feature(FEATURE_NAME, 30, 40)]
            ),
            *seldom([Feature(ELR_VERSION, 0, 1)], [], [Feature(ELR_VERSION, 0, 0)]),
            *seldom([], [Feature("a.feature", 0, 1)], [Feature("a.feature", 1, 2)], [Feature("kraft.version", 1, 1)]),
        ],
        rack=rng.choice([None, "a", "b"]),
        is_migrating_zk_broker=seldom(False, True),
        log_dirs=seldom(own, own[:1], [], [own[0]] * 2, [own[0], other], [bytes(15) + b"\x63"], [bytes(15) + b"\x64"]),
        previous_broker_epoch=rng.choice([-1, -1, before.epoch if before else 3]),
    )


def _without_what_it_has_not(request: BrokerRegistrationRequestData, version: int) -> BrokerRegistrationRequestData:
    """The request without the fields that this version does not have."""
    if version < 1:
        request.is_migrating_zk_broker = False
    if version < 2:
        request.log_dirs = []
    if version < 3:
        request.previous_broker_epoch = -1
    return request


@pytest.mark.sample("3.9.1-*")
@pytest.mark.parametrize(("version", "level"), chosen(("3.9.1", 21), ("4.1.2", 27), nightly=[("3.9.1", 8)]))
def test_broker_registrations_are_accepted_and_rejected_as_by_kafka(version: str, level: int, tmp_path: Path) -> None:
    with ReplicationOracle(version, tmp_path) as oracle:
        rng = Random(62)
        sides = BothSides(oracle, version, level, rng)
        accepted = 0
        for _ in range(REGISTRATIONS):
            api_version = rng.choice(API_VERSIONS)
            request = _without_what_it_has_not(_registration(rng, sides), api_version)
            if sides.ask(request, api_version, register_broker) is None:
                continue
            accepted += 1
            broker = sides.image.brokers[request.broker_id]
            if rng.random() < 0.7:
                heartbeat = BrokerHeartbeatRequestData(
                    broker_id=broker.id, broker_epoch=broker.epoch, current_metadata_offset=sides.image.offset
                )
                sides.ask(heartbeat, 1, process_broker_heartbeat)
        assert REGISTRATIONS / 10 < accepted < REGISTRATIONS * 3 / 4
