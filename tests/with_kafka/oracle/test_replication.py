"""Runs random broker and partition operations in pykraft and in Kafka's managers, comparing records and responses.

The requests come from the conformance suite's generator. This module adds the steps that the suite cannot or must not
take, such as moving the clock and changing cluster-wide settings.
Intentional differences are either not generated or not compared, as comments in the code explain.
"""

from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import Any, Final

import pytest
import trio

from pykraft.conformance.controller.histories.contracts.configs import config_problem
from pykraft.conformance.controller.histories.generator import brokers
from pykraft.conformance.controller.histories.generator.configs import MIN_ISR, UNCLEAN
from pykraft.conformance.controller.histories.generator.history import History, Resources
from pykraft.conformance.controller.histories.generator.openings import OPENINGS
from pykraft.conformance.controller.histories.generator.steps import REPLICATION, wander
from pykraft.conformance.controller.histories.prediction import operate
from pykraft.core.controller.alter_configs import incremental_alter_configs
from pykraft.core.controller.election import balance_partition_leaders, elect_unclean_leaders
from pykraft.core.controller.features import UpgradeType, update_features
from pykraft.core.controller.topics import create_topics, delete_topics
from pykraft.core.controller.unregister import unregister_broker
from pykraft.core.image.metadata_version import ELR_VERSION, MetadataVersion
from pykraft.core.image.model import TopicImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages import (
    alter_partition_reassignments_request,
    delete_topics_request,
    elect_leaders_request,
    incremental_alter_configs_request,
    update_features_request,
)
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequestData,
)
from pykraft.protocol.uuids import uuid_to_text
from tests.core.controller.cluster import CLUSTER_ID, SESSION_MS
from tests.support.profile import NIGHTLY
from tests.with_kafka.oracle.both_sides import BothSides
from tests.with_kafka.oracle.replication_oracle import ReplicationOracle

STEPS: Final = 1_000
UNEVEN_TOPICS_MAX: Final = 6
BROKERS: Final = (1, 2, 3, 4, 5)
CASES: Final = (
    ("3.6.2", 14),
    ("3.6.2", 8),
    ("3.9.1", 21),
    ("3.9.1", 9),
    ("4.1.2", 27),
    ("4.1.2", 27),
    ("4.1.2", 16),
    *((("4.4.0", 33), ("4.4.0", 33)) if NIGHTLY else ()),
)
"""The (Kafka release, metadata.version level) pairs to test."""
FREQUENT: Final = {
    "AlterPartitionReassignmentsRequestData",
    "AlterPartitionRequestData",
    "BrokerHeartbeatRequestData",
    "BrokerRegistrationRequestData",
    "CreateTopicsRequestData",
    "ElectLeadersRequestData",
    "balance",
    "config",
    "fence",
}
"""The kinds of operation that every random sequence must contain."""
TOPIC, BROKER = 2, 4
MANAGED: Final = {
    ApiKey.BROKER_REGISTRATION: 0,
    ApiKey.BROKER_HEARTBEAT: 0,
    ApiKey.UNREGISTER_BROKER: 0,
    ApiKey.ASSIGN_REPLICAS_TO_DIRS: 0,
    ApiKey.ALTER_PARTITION: 2,
    ApiKey.ELECT_LEADERS: 2,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: 0,
    ApiKey.CREATE_TOPICS: 7,
    ApiKey.CREATE_PARTITIONS: 3,
    ApiKey.DELETE_TOPICS: 6,
}
"""The APIs whose requests Kafka's managers can take, each with the oldest version that is compared."""


class Managers:
    """Receives a generated history, and gives each request to both Kafka's managers and pykraft."""

    def __init__(self, sides: BothSides) -> None:
        self.sides, self.rng, self.image = sides, sides.rng, sides.image
        features = [Feature(each.name, each.min_version, each.max_version) for each in sides.config.release.features]
        self.history = History(self, Resources("own-", BROKERS, 9), self.rng, CLUSTER_ID, features)
        self.history.had_elr = sides.had_elr

    async def run(self) -> None:
        steps = {
            **REPLICATION,
            self.unusual_heartbeat: 10,
            self.die_and_return: 4,
            self.wait: 3,
            self.fail_between_uneven_topics: 3,
            self.elect_everywhere: 2,
            self.balance: 2,
            self.elect_unclean: 2,
            self.alter_config: 8,
            self.switch_elr: int(self.image.is_elr_enabled),
        }
        await brokers.revive_all(self.history)
        await OPENINGS["unclean restarts"](self.history)
        await wander(self.history, STEPS, steps)

    def versions(self, key: int) -> Sequence[int]:
        apis = self.sides.config.release.apis
        return range(MANAGED[key], apis[key][1] + 1) if key in MANAGED and key in apis else ()

    async def send(self, request: Any, version: int) -> Any:
        match request.API_KEY:
            case ApiKey.BROKER_REGISTRATION:
                request.log_dirs.sort()  # After a failure, Kafka writes the other directories sorted.
            case ApiKey.UNREGISTER_BROKER:
                theirs = self.sides.oracle.do("unregister", broker=request.broker_id)
                what = f"unregister {request.broker_id}"
                return self.sides.run(what, theirs, lambda ctx: unregister_broker(ctx, request), whole=False)
            case ApiKey.DELETE_TOPICS:
                for each in request.topics:
                    if topic := self.image.topics_by_name.get(each.name) or self.image.topics_by_id.get(each.topic_id):
                        self.delete_topic(topic)
                return None
            case ApiKey.CREATE_TOPICS:
                return self.create_topics(request)
            case ApiKey.CREATE_PARTITIONS if request.validate_only:
                return None  # QuorumController drops the records itself.
        return self.sides.ask(request, version, lambda ctx, sent: operate(ctx, sent, version))

    def create_topics(self, request: CreateTopicsRequestData) -> None:
        """Create each topic with its own request, since Kafka gives out the random ids in an arbitrary order."""
        for topic in request.topics:
            if not config_problem(topic.configs):  # Kafka validates configs outside of its managers.
                # Without the right to see them, configs are not described.
                self.sides.ask(
                    CreateTopicsRequestData([topic], validate_only=request.validate_only),
                    7,
                    lambda ctx, sent: create_topics(ctx, sent, 7, lambda operation, *_: operation.name == "CREATE"),
                )

    def delete_topic(self, topic: TopicImage) -> None:
        module = delete_topics_request
        theirs = self.sides.oracle.do("deleteTopic", id=uuid_to_text(topic.id))
        request = module.DeleteTopicsRequestData(topics=[module.DeleteTopicState(None, topic.id)])
        self.sides.run(f"delete {topic.name}", theirs, lambda ctx: delete_topics(ctx, request, 6), whole=False)

    async def outwait_session(self, broker_id: int) -> bool:
        """Let one broker's session expire while the other brokers send heartbeats."""
        for _ in range(4):
            self.sides.tick(SESSION_MS // 4 + 50)
            for other in self.history.brokers():
                if other.id != broker_id:
                    await brokers.heartbeat(self.history, other.id, want_fence=other.fenced)
        return True

    # -- the steps that only this test takes -----------------------------------------------------------------------

    async def unusual_heartbeat(self, history: History) -> None:
        """Send a heartbeat with any combination of fields, which may also take back a shutdown."""
        for broker in history.some(history.brokers(), 1):
            # A broker that may shut down but continues would lead although it must not. Kafka 4.1 would react to that
            # at random moments, because it keeps partitions in its index of eligible leaders when it clears them.
            must_stay = self.sides.is_4 and broker.fenced and broker.in_controlled_shutdown
            loses_directory = len(broker.directories) > 1 and history.chance(0.2)
            await brokers.heartbeat(
                history,
                broker.id,
                current_metadata_offset=self.rng.choice([self.image.offset, broker.registration_offset - 1]),
                want_fence=must_stay or history.chance(0.1),
                want_shut_down=history.chance(0.08),
                offline_log_dirs=history.some(broker.directories, 1) if loses_directory else [],
            )

    async def die_and_return(self, history: History) -> None:
        broker_id = self.rng.choice(BROKERS)
        await self.outwait_session(broker_id)
        self.sides.tick(self.rng.choice([1, SESSION_MS // 3]))
        await brokers.register(history, broker_id, is_clean=history.chance(0.6))
        await brokers.unfence(history, broker_id)

    async def fail_between_uneven_topics(self, history: History) -> None:
        """Fence a broker of two topics without configs, while partition 0 of one has fewer replicas than the rest."""
        active = [each.id for each in history.brokers() if not each.fenced and not each.in_controlled_shutdown]
        number = sum(name.startswith("uneven") for name in self.image.topics_by_name)
        if len(active) < 2 or number == UNEVEN_TOPICS_MAX:
            return
        replicas = self.rng.sample(active, 2)
        self.set_config(BROKER, "", MIN_ISR, "2")
        for name in (f"uneven{number}", f"even{number}"):
            assignments = [CreatableReplicaAssignment(partition, replicas) for partition in range(2)]
            self.create_topics(CreateTopicsRequestData([CreatableTopic(name, -1, -1, assignments)]))
        module = alter_partition_reassignments_request
        shrunk = module.ReassignableTopic(f"uneven{number}", [module.ReassignablePartition(0, replicas[:1])])
        await self.send(module.AlterPartitionReassignmentsRequestData(topics=[shrunk]), 0)
        await brokers.heartbeat(history, replicas[1], want_fence=True)

    async def wait(self, history: History) -> None:
        for _ in range(self.rng.randint(1, 5)):
            self.sides.tick(self.rng.randint(1, SESSION_MS // 3))
            for broker in history.brokers():
                if history.chance(0.9):
                    await brokers.heartbeat(history, broker.id, want_fence=broker.fenced)

    async def elect_everywhere(self, history: History) -> None:
        await history.send(elect_leaders_request.ElectLeadersRequestData(self.rng.choice([0, 0, 1, 1, 5]), None, 1000))

    async def balance(self, history: History) -> None:
        theirs = self.sides.oracle.do("balance")
        self.sides.run("balance", theirs, balance_partition_leaders, whole=False)

    async def elect_unclean(self, history: History) -> None:
        if not self.sides.has_directories:
            # 3.6 has no periodic unclean elections.
            return
        theirs = self.sides.oracle.do("electUnclean")
        self.sides.run("elect unclean", theirs, elect_unclean_leaders, whole=False)

    async def alter_config(self, history: History) -> None:
        rng, found = self.rng, history.some(history.topics(), 1)
        key = rng.choice([MIN_ISR, MIN_ISR, UNCLEAN if self.sides.has_directories else MIN_ISR])
        value = None
        if rng.random() < 0.7:
            value = str(rng.randint(1, 4)) if key == MIN_ISR else rng.choice(["true", "false", "false"])
        kind, name = BROKER, rng.choice(["", "1", "2"])
        if found and rng.random() < 0.7:
            kind, name = TOPIC, found[0].name
        if name.isdigit() and int(name) not in self.image.brokers:
            # Kafka checks that the broker exists outside of its managers.
            return
        self.set_config(kind, name, key, value)

    def set_config(self, kind: int, name: str, key: str, value: str | None) -> None:
        module = incremental_alter_configs_request
        theirs = self.sides.oracle.do("config", type=kind, name=name, key=key, value=value)
        change = module.AlterableConfig(key, 1 if value is None else 0, value)
        request = module.IncrementalAlterConfigsRequestData(
            resources=[module.AlterConfigsResource(kind, name, [change])]
        )
        what = f"config {kind} {name!r} {key}={value}"
        response = self.sides.run(what, theirs, lambda ctx: incremental_alter_configs(ctx, request), whole=False)
        assert response.responses[0].error_code == theirs.error, what

    async def switch_elr(self, history: History) -> None:
        module, level = update_features_request, 0 if self.image.is_elr_enabled else 1
        theirs = self.sides.oracle.do("features", name=ELR_VERSION, level=level, down=level == 0)
        kind = UpgradeType.UPGRADE if level else UpgradeType.SAFE_DOWNGRADE
        request = module.UpdateFeaturesRequestData(
            feature_updates=[module.FeatureUpdateKey(ELR_VERSION, level, upgrade_type=kind)]
        )
        self.sides.run(f"ELR {level}", theirs, lambda ctx: update_features(ctx, request), whole=False)


@pytest.mark.sample("0")
@pytest.mark.parametrize("number", range(len(CASES)))
def test_random_broker_and_partition_operations_give_kafkas_records_and_responses(number: int, tmp_path: Path) -> None:
    version, level = CASES[number]
    with ReplicationOracle(version, tmp_path) as oracle:
        sides = BothSides(oracle, version, level, Random(number))
        trio.run(Managers(sides).run)
        kinds = {text.split(" ")[0] for text in sides.history}
        assert kinds >= FREQUENT
        assert bool(sides.had_elr) is MetadataVersion(level).is_elr_supported
