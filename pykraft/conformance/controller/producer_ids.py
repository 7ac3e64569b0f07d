"""C-PID: AllocateProducerIds."""

from itertools import pairwise
from typing import Final

from pykraft.conformance.case import (
    Group,
    Level,
    expect,
    expect_equal,
    expect_rejections,
    expect_success,
    if_possible,
    on,
    require,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.rejections import error_codes
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.situations import registered_brokers, unregister, unregistered_senders
from pykraft.conformance.controller.target import Controller
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.allocate_producer_ids_response import AllocateProducerIdsResponseData
from pykraft.protocol.uuids import random_uuid

GROUP: Final = Group[Controller]("C-PID", "AllocateProducerIds", runs=in_rounds)
REQUESTS_AT_ONCE: Final = 5


def _require_disjoint(blocks: list[AllocateProducerIdsResponseData]) -> None:
    """Raises FailedError for an empty block, and for blocks that overlap."""
    for block in blocks:
        expect(block, error_code=ErrorCode.NONE)
    ranges = sorted((each.producer_id_start, each.producer_id_len) for each in blocks)
    apart = all(start + length <= following for (start, length), (following, _) in pairwise(ranges))
    require(
        apart and all(start >= 0 < length for start, length in ranges),
        "producerIdStart and producerIdLen",
        "blocks that do not overlap",
        ranges,
    )


@GROUP.case(
    "C-PID-01",
    Level.MUST,
    "each block of producer ids starts after the previous block",
    rule="Each AllocateProducerIds response must have a block of at least one id that begins after the end of the "
    "previous block.",
    apis="BrokerRegistration, BrokerHeartbeat, AllocateProducerIds",
    source="ProducerIdControlManager.generateNextProducerId",
    mutant=on("AllocateProducerIds", change={"producer_id_start": 0}),
)
async def blocks(controller: Controller) -> None:
    first, second = await controller.live_brokers(2)
    responses: list[AllocateProducerIdsResponseData] = []

    async def allocate(broker: Broker) -> None:
        responses.append(await controller.send(AllocateProducerIdsRequestData(broker.id, broker.epoch)))

    for broker in first, first, second, first:
        await allocate(broker)
    if controller.is_varied:  # The broker with the last block restarts, and then leaves.
        await first.fence()
        with if_possible("a restarted broker"):
            if (await first.register(incarnation_id=random_uuid(controller.random))).error_code:
                await unregister(controller, first)  # From 4.0 on, Kafka keeps the session of a fenced broker.
                await first.reincarnate()
            await first.unfence()
            await allocate(first)
            await unregister(controller, first)
        await allocate(second)
    _require_disjoint(responses)
    starts = [block.producer_id_start for block in responses]
    expect_equal("AllocateProducerIdsResponse.producerIdStart", sorted(starts), starts)


@GROUP.case(
    "C-PID-02",
    Level.MUST,
    "AllocateProducerIds with a wrong BrokerEpoch gets STALE_BROKER_EPOCH",
    rule="A controller must reject AllocateProducerIds when the sender is not registered or its BrokerEpoch is stale. "
    "The error should be STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat, AllocateProducerIds",
    source="ClusterControlManager.checkBrokerEpoch",
    mutant=on("AllocateProducerIds", change={"error_code": "NONE"}),
)
async def other_broker_epoch(controller: Controller) -> None:
    senders = await unregistered_senders(controller)
    for broker in await registered_brokers(controller):
        if controller.is_varied:
            expect_success(await controller.send(AllocateProducerIdsRequestData(broker.id, broker.epoch)))
        senders |= {label: (broker.id, epoch) for label, epoch in broker.wrong_epochs().items()}
        requests = {label: AllocateProducerIdsRequestData(*sender) for label, sender in senders.items()}
        expect_rejections(await error_codes(controller, requests), ErrorCode.STALE_BROKER_EPOCH)


@GROUP.case(
    "C-PID-03",
    Level.MUST,
    "concurrent AllocateProducerIds requests get disjoint blocks",
    rule="The blocks of producer ids must not overlap, even when several brokers ask for them at the same time.",
    apis="BrokerRegistration, BrokerHeartbeat, AllocateProducerIds",
    source="ProducerIdControlManager.generateNextProducerId",
    mutant=on("AllocateProducerIds", change={"producer_id_start": 0}),
)
async def concurrent(controller: Controller) -> None:
    brokers = (await controller.live_brokers(2)) * REQUESTS_AT_ONCE
    requests = [AllocateProducerIdsRequestData(broker.id, broker.epoch) for broker in brokers]
    _require_disjoint(await controller.send_concurrently(*requests))
