"""The brokers and the clients of a simulated migration."""

import random
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any, Final, Protocol

import trio

from pykraft.broker.controller_client.identity import BrokerIdentity
from pykraft.broker.metadata.zk_replica_rules import ReplicaRules
from pykraft.broker.metadata.zk_replicas import SimulatedReplicas
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.fencing import process_broker_heartbeat
from pykraft.core.controller.registration import register_broker
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.topics import create_topics, delete_topics
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.migration.propagator import ControlRequest
from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.uuids import random_uuid
from pykraft.simulator.controllers import CLUSTER_ID, Controller

HEARTBEAT_INTERVAL_S: Final = 0.5
SILENCE_S_MAX: Final = 6.0
"""A broker's longest pause in heartbeats. It exceeds the session timeout, so that leaders can move."""
REQUEST_TIMEOUT_S: Final = 2.0
INTERVALS_S_MAX: Final = (0.02, 1.0)
"""Upper limits for a client's random pause between two requests. One is picked at random for each pause."""
LEVEL: Final = MetadataVersion.IBP_3_9_IV0.value


class Controllers(Protocol):
    """Finds the active controller."""

    def find_active(self) -> Controller | None:
        """Return a controller that believes it is the leader, if there is one."""


async def _write[T](
    controllers: Controllers, operation: Callable[[OperationContext], ControllerResult[T]], *, early: bool = False
) -> T | None:
    """Run a write operation on the active controller and return the response.

    Return None if no controller is active, or if the operation fails or times out.
    """
    controller = controllers.find_active()
    if controller is not None:
        with trio.move_on_after(REQUEST_TIMEOUT_S):
            try:
                return await controller.writer.write(operation, runs_in_premigration=early)
            except ApiError:
                return None
    return None


class MigratingBroker:
    """A simulated ZooKeeper-mode broker in migration mode. It sends no heartbeats while `is_silent` is set."""

    def __init__(self, broker_id: int, rng: random.Random) -> None:
        self.broker_id = broker_id
        self.replicas = SimulatedReplicas(ReplicaRules(broker_id))
        self.is_silent = False
        self._random = rng
        self._identity = BrokerIdentity(
            broker_id,
            CLUSTER_ID,
            [Feature(FEATURE_NAME, LEVEL, LEVEL)],
            random_uuid(rng),
            random_uuid(rng),
            ("broker", broker_id),
            is_migrating_zk_broker=True,
        )

    async def run(self, controllers: Controllers) -> None:
        """Register and send heartbeats until cancelled."""
        response = None
        while response is None:
            await trio.sleep(HEARTBEAT_INTERVAL_S)
            register = partial(register_broker, request=self._identity.registration())
            response = await _write(controllers, register, early=True)
        heartbeat = self._identity.heartbeat_request(broker_epoch=response.broker_epoch)
        while True:
            if not self.is_silent:
                await _write(controllers, partial(process_broker_heartbeat, request=heartbeat), early=True)
            await trio.sleep(HEARTBEAT_INTERVAL_S)

    async def ask(self, request: Message, version: int, response: type[Any]) -> Any:
        """Handle LeaderAndIsr, UpdateMetadata or StopReplica as a Kafka broker would, and return the response."""
        assert isinstance(request, ControlRequest)
        await trio.sleep(self._random.random() / 100)
        return self.replicas.apply(request, version)

    def knows(self, image: MetadataImage) -> bool:
        """Return whether the broker's partition leaders and hosted replicas match the image."""
        states = {
            (topic.name, number): (topic.id, state)
            for topic in image.topics_by_name.values()
            for number, state in topic.partitions.items()
        }
        own = {
            key: (id_, each.partition_epoch, each.isr)
            for key, (id_, each) in states.items()
            if self.broker_id in each.replicas
        }
        held = {
            key: (self.replicas.logs[key], each.partition_epoch, tuple(each.isr))
            for key, each in self.replicas.partitions.items()
        }
        return held == own and self.replicas.leaders == {key: each.leader for key, (_, each) in states.items()}


class TopicClient:
    """Creates and deletes topics, and remembers what was acknowledged."""

    def __init__(self, rng: random.Random) -> None:
        self._random = rng
        self.created: set[str] = set()
        self.deleted: set[str] = set()

    async def run(self, controllers: Controllers) -> None:
        """Create and delete topics until cancelled."""
        for number in count():
            await trio.sleep(self._random.uniform(0, self._random.choice(INTERVALS_S_MAX)))
            if self.created and self._random.random() < 0.4:
                # The newest one may be gone before ZooKeeper has it.
                await self._delete(controllers, self._random.choice((max(self.created), min(self.created))))
            else:
                await self._create(controllers, f"topic-{number:03}")

    async def _create(self, controllers: Controllers, name: str) -> None:
        request = CreateTopicsRequestData([CreatableTopic(name, self._random.randint(1, 3), 2)])
        response = await _write(controllers, lambda ctx: create_topics(ctx, request, 7))
        if response is not None and not response.topics[0].error_code:
            self.created.add(name)

    async def _delete(self, controllers: Controllers, name: str) -> None:
        self.created.remove(name)  # Without a response, the outcome is unknown.
        request = DeleteTopicsRequestData(topic_names=[name])
        response = await _write(controllers, lambda ctx: delete_topics(ctx, request, 5))
        if response is not None and not response.responses[0].error_code:
            self.deleted.add(name)

    def what_is_lost(self, image: MetadataImage) -> set[str]:
        """Return the topics whose acknowledged creation or deletion is not in the image."""
        return (self.created - image.topics_by_name.keys()) | (self.deleted & image.topics_by_name.keys())
