"""A simulated client that makes random metadata changes during a migration, with admin and broker requests."""

from contextlib import suppress
from random import Random
from typing import Final

import trio

from pykraft.broker.replication.isr import alter_partition_request
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.tokens import token_hmac
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.message import Message
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.create_delegation_token_request import CreateDelegationTokenRequestData
from pykraft.protocol.messages.expire_delegation_token_request import ExpireDelegationTokenRequestData
from pykraft.protocol.messages.renew_delegation_token_request import RenewDelegationTokenRequestData
from pykraft.simulator.admin_changes import draw_change
from pykraft.simulator.brokers import REQUEST_TIMEOUT_S, Controllers
from pykraft.simulator.controllers import TOKEN_SECRET
from pykraft.testing.controllers import admin

INTERVALS_S_MAX: Final = (0.01, 0.5)
ALTER_PARTITION_VERSION: Final = 3


async def make_changes(controllers: Controllers, rng: Random) -> None:
    """Send random metadata changes to the active controller until cancelled, and ignore the responses."""
    while True:
        await trio.sleep(rng.uniform(0, rng.choice(INTERVALS_S_MAX)))
        if (controller := controllers.find_active()) is not None:
            with trio.move_on_after(REQUEST_TIMEOUT_S), suppress(ApiError):
                if (request := await controller.writer.read(lambda image: _draw(rng, image))) is not None:
                    await admin.execute(controller.server, request)


def _draw(rng: Random, image: MetadataImage) -> Message | None:
    if not image.topics_by_name:
        return None
    return rng.choices([draw_change, _isr_change, _token_change, _producer_ids], [15, 3, 2, 1])[0](rng, image)


def _isr_change(rng: Random, image: MetadataImage) -> Message | None:
    topic = rng.choice(list(image.topics_by_name.values()))
    number, state = rng.choice(list(topic.partitions.items()))
    if state.leader not in image.brokers:
        return None
    members = state.replicas if len(state.isr) < len(state.replicas) else [state.leader]
    isr = {each: image.brokers[each].epoch for each in members}
    changes = {TopicPartition(topic.id, number): (state, isr)}
    return alter_partition_request(state.leader, isr[state.leader], changes, ALTER_PARTITION_VERSION, image)


def _token_change(rng: Random, image: MetadataImage) -> Message:
    requests: list[Message] = [CreateDelegationTokenRequestData(max_lifetime_ms=-1)]
    for hmac in (token_hmac(TOKEN_SECRET, each) for each in image.delegation_tokens):
        requests += [RenewDelegationTokenRequestData(hmac, -1), ExpireDelegationTokenRequestData(hmac, -1)]
    return rng.choice(requests)


def _producer_ids(rng: Random, image: MetadataImage) -> Message:
    broker = rng.choice(list(image.brokers.values()))
    return AllocateProducerIdsRequestData(broker.id, broker.epoch)
