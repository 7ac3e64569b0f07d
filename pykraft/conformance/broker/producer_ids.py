"""B-PID: producer id allocation."""

from __future__ import annotations

from typing import Any, Final

from pykraft.conformance.broker.target import Broker
from pykraft.conformance.case import Group, Level, defect, expect, on, one_of, require
from pykraft.conformance.wire import framed
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData

GROUP: Final = Group[Broker]("B-PID", "producer ids")

PRODUCERS: Final = 50
BLOCK: Final = 1_000
"""The number of ids in a block. Source: ProducerIdsBlock.java."""


async def new_ids(broker: Broker, count: int, *expected: ErrorCode) -> list[int]:
    """Send `count` pipelined InitProducerId requests and return the ids.

    There are fewer ids while the broker has no block, and for each `expected` error.
    """
    request = InitProducerIdRequestData(transactional_id=None, transaction_timeout_ms=60_000)
    await broker.client.send(request)  # The first request negotiates the API versions.
    connection, version = await broker.client.connect(), broker.client.version(request)
    await connection.send_bytes(b"".join(framed(connection.encode(request, version)) for _ in range(count)))
    responses = [await connection.response(ApiKey.INIT_PRODUCER_ID, version) for _ in range(count)]
    for each in responses:
        expect(each, error_code=one_of(ErrorCode.NONE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, *expected))
    return [each.producer_id for each in responses if not each.error_code]


async def some_ids(broker: Broker) -> list[int]:
    """Return some producer ids as soon as the broker has a block. Raises FailedError."""

    async def check() -> list[int]:
        ids = await new_ids(broker, PRODUCERS)
        require(ids, "InitProducerId responses", "producer ids", "COORDINATOR_LOAD_IN_PROGRESS")
        return ids

    return await broker.eventually(check)


@GROUP.case(
    "B-PID-01", Level.MUST, "the broker sends AllocateProducerIds with its BrokerEpoch",
    rule="A broker must get the ids for InitProducerId from the controller, with an AllocateProducerIds that has its "
    "BrokerEpoch.",
    apis="InitProducerId",
    source="ProducerIdManager.sendRequest",
    mutant=on("AllocateProducerIds", change_request={"broker_epoch": 0}), symptom="expected producer ids",
)  # fmt: skip
async def block(broker: Broker) -> None:
    await broker.serving()
    await some_ids(broker)
    expect((await broker.next("AllocateProducerIds")).message, broker_epoch=broker.epoch)


@GROUP.case(
    "B-PID-02", Level.MUST, "InitProducerId returns unique ids from the allocated blocks",
    rule="A broker must give each producer an id of its own, from the blocks that the controller has allocated to the "
    "broker.",
    apis="InitProducerId",
    source="ProducerIdManager.generateProducerId",
    mutant=on("AllocateProducerIds", change={"producer_id_start": 2**40}), symptom="ids of the allocated blocks",
)  # fmt: skip
async def unique(broker: Broker) -> None:
    await broker.serving()
    ids = await some_ids(broker)
    require(len(set(ids)) == len(ids), "InitProducerIdResponse.producerId", "unique producer ids", sorted(ids))
    blocks = [each.response for each in broker.requests.sent("AllocateProducerIds") if each.answer is not None]
    given = {each.producer_id_start + number for each in blocks for number in range(each.producer_id_len)}
    require(
        given.issuperset(ids),
        "InitProducerIdResponse.producerId",
        "only ids of the allocated blocks",
        sorted(set(ids) - given),
    )


@GROUP.case(
    "B-PID-03", Level.MUST, "InitProducerId returns no id twice when a block overlaps the previous one",
    rule="When the controller allocates a block that overlaps the previous one, a broker must not use it, and must ask "
    "for another block.",
    apis="InitProducerId",
    source="ProducerIdManager.handleAllocateProducerIdsResponse",
    mutant=defect("uses_any_block"), symptom="duplicates",
)  # fmt: skip
async def overlapping(broker: Broker) -> None:
    def overlap(_: Request, response: Any) -> None:
        response.producer_id_start = ids[0]

    await broker.serving()
    ids = await some_ids(broker)
    rule = broker.on("AllocateProducerIds", change=overlap)
    # A 3.4 broker returns this error to the client whose request gets the overlapping block.
    ids += await new_ids(broker, BLOCK, ErrorCode.UNKNOWN_SERVER_ERROR)
    await broker.fired(rule)
    ids += await some_ids(broker)
    twice = {each for each in ids if ids.count(each) > 1} if len(set(ids)) < len(ids) else set()
    require(not twice, "InitProducerIdResponse.producerId", "unique producer ids", f"{len(twice)} duplicates")
    require(
        max(ids) >= ids[0] + BLOCK, "InitProducerIdResponse.producerId", "ids of a later block", f"{max(ids)} at most"
    )
