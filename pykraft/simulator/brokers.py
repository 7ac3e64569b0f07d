"""The brokers and the clients of a simulated migration."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any, Final, Protocol, TypeVar

import trio

from pykraft.controller.errors import ApiError
from pykraft.controller.fencing import process_broker_heartbeat
from pykraft.controller.registration import register_broker
from pykraft.controller.result import ControllerResult, OperationContext
from pykraft.controller.topics import create_topics, delete_topics
from pykraft.fakes.broker.zk_replicas import SimulatedReplicas
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.migration.propagator import ControlRequest, RequestType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.protocol.uuids import random_uuid
from pykraft.simulator.controllers import CLUSTER_ID, Controller

RELEASE: Final = "3.9.1"
HEARTBEAT_INTERVAL_S: Final = 0.5
SILENCE_S_MAX: Final = 6.0
"""Longer than a session: the other broker gets its leaders."""
REQUEST_TIMEOUT_S: Final = 2.0
INTERVALS_S_MAX: Final = (0.02, 1.0)
"""Between two changes of a client."""
OFFSET_MAX: Final = 2**63 - 1
LEVEL: Final = MetadataVersion.IBP_3_9_IV0.value

T = TypeVar("T")


class Controllers(Protocol):
    """Finds the active controller."""

    def ask_active(self) -> Controller | None:
        """One that believes that it leads, if there is any."""


async def _write(
    controllers: Controllers, operation: Callable[[OperationContext], ControllerResult[T]], *, early: bool = False
) -> T | None:
    """What the active controller answers; None if there is none, if it refuses, or if it never answers."""
    controller = controllers.ask_active()
    if controller is not None:
        with trio.move_on_after(REQUEST_TIMEOUT_S):
            try:
                return await controller.writer.write(operation, runs_in_premigration=early)
            except ApiError:
                return None
    return None


class Broker:
    """A broker in ZooKeeper mode that migrates. Now and then it is silent for a while."""

    def __init__(self, broker_id: int, rng: random.Random) -> None:
        self.broker_id = broker_id
        self.replicas = SimulatedReplicas(RELEASE)
        self.is_silent = False
        self._random = rng
        self._incarnation, self._directory = random_uuid(rng), random_uuid(rng)
        self._controller_epoch = -1

    async def run(self, controllers: Controllers) -> None:
        """Register and send heartbeats until cancelled."""
        answer = None
        while answer is None:
            await trio.sleep(HEARTBEAT_INTERVAL_S)
            answer = await _write(controllers, partial(register_broker, request=self._registration()), early=True)
        heartbeat = BrokerHeartbeatRequestData(self.broker_id, answer.broker_epoch, current_metadata_offset=OFFSET_MAX)
        while True:
            if not self.is_silent:
                await _write(controllers, partial(process_broker_heartbeat, request=heartbeat), early=True)
            await trio.sleep(HEARTBEAT_INTERVAL_S)

    async def ask(self, request: Message, version: int, response: type[Any]) -> Any:
        """Answer a controller, and refuse one that was replaced in ZooKeeper."""
        assert isinstance(request, ControlRequest)
        await trio.sleep(self._random.random() / 100)
        if request.controller_epoch < self._controller_epoch:
            return response(error_code=ErrorCode.STALE_CONTROLLER_EPOCH)
        self._controller_epoch = request.controller_epoch
        if isinstance(request, UpdateMetadataRequestData) and request.type == RequestType.FULL:
            self.replicas.leaders.clear()  # Since 3.6.1 a broker forgets what is not in such a request.
        return self.replicas.answer(request, version)

    def knows(self, image: MetadataImage) -> bool:
        """Whether it was sent all that the image has."""
        return self.replicas.leaders == {
            (topic.name, number): state.leader
            for topic in image.topics_by_name.values()
            for number, state in topic.partitions.items()
        }

    def _registration(self) -> BrokerRegistrationRequestData:
        return BrokerRegistrationRequestData(
            broker_id=self.broker_id,
            cluster_id=CLUSTER_ID,
            incarnation_id=self._incarnation,
            listeners=[Listener("PLAINTEXT", "broker", self.broker_id, 0)],
            features=[Feature(FEATURE_NAME, LEVEL, LEVEL)],
            is_migrating_zk_broker=True,
            log_dirs=[self._directory],
        )


class Client:
    """Creates and deletes topics, and remembers what was acknowledged."""

    def __init__(self, rng: random.Random) -> None:
        self._random = rng
        self.created: set[str] = set()
        self.deleted: set[str] = set()

    async def run(self, controllers: Controllers) -> None:
        """Go on until cancelled."""
        for number in count():
            await trio.sleep(self._random.uniform(0, self._random.choice(INTERVALS_S_MAX)))
            if self.created and self._random.random() < 0.4:
                # The newest one may be gone before ZooKeeper has it.
                await self._delete(controllers, self._random.choice((max(self.created), min(self.created))))
            else:
                await self._create(controllers, f"topic-{number:03}")

    async def _create(self, controllers: Controllers, name: str) -> None:
        request = CreateTopicsRequestData([CreatableTopic(name, self._random.randint(1, 3), 2)])
        answer = await _write(controllers, lambda ctx: create_topics(ctx, request, 7))
        if answer is not None and not answer.topics[0].error_code:
            self.created.add(name)

    async def _delete(self, controllers: Controllers, name: str) -> None:
        self.created.remove(name)  # Without an answer, nobody knows.
        request = DeleteTopicsRequestData(topic_names=[name])
        answer = await _write(controllers, lambda ctx: delete_topics(ctx, request, 5))
        if answer is not None and not answer.responses[0].error_code:
            self.deleted.add(name)

    def what_is_lost(self, image: MetadataImage) -> set[str]:
        """Topics that are not as they were acknowledged."""
        return (self.created - image.topics_by_name.keys()) | (self.deleted & image.topics_by_name.keys())
