"""B-PID: producer id allocation."""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import trio

from pykraft.conformance.broker.target import POLL_INTERVAL_S, Broker
from pykraft.conformance.case import Group, Level, concurrently, defect, expect, on, one_of, require
from pykraft.conformance.wire import WireConnection, framed
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData

GROUP: Final = Group[Broker]("B-PID", "producer ids")

PRODUCERS: Final = 10
FROM_ZOOKEEPER: Final = range(5000)
"""The producer ids that a migrated broker may still hold from its ZooKeeper-mode controller."""
BLOCK: Final = 20
"""The length to which cases shorten producer id blocks, so that blocks run out soon and have gaps between them."""
BLOCKS: Final = 3
FIELD: Final = "InitProducerIdResponse.producerId"


class Producers:
    """Requests producer ids from the broker, and checks that each is unique and from a valid block.

    `overlaps` controls the next blocks that the controller allocates, with one entry per block. None leaves the block
    valid. A number n makes it start n ids after the start of the last valid block, so that the two overlap.
    """

    def __init__(self, broker: Broker, overlaps: Sequence[int | None] = ()) -> None:
        self.ids: list[int] = []
        self._broker, self._overlaps = broker, list(overlaps)
        self._valid: list[range] = []
        self._spoiled: list[tuple[range, range]] = []
        """Pairs of a deliberately overlapping producer id block and the valid block that it overlaps."""
        broker.on("AllocateProducerIds", change=self._shorten, times=None)

    def _allocated(self) -> list[range]:
        sent = self._broker.requests.sent("AllocateProducerIds")
        blocks = [request.response for request in sent if request.answer is not None]
        return [range(block.producer_id_start, block.producer_id_start + block.producer_id_len) for block in blocks]

    def _shorten(self, _: Request, response: Any) -> None:
        if response.error_code:
            return
        overlap = self._overlaps.pop(0) if self._overlaps else None
        start = response.producer_id_start + BLOCK if overlap is None else self._valid[-1].start + overlap
        response.producer_id_start, response.producer_id_len = start, BLOCK
        block = range(start, start + BLOCK)
        if overlap is None:
            self._valid.append(block)
        else:
            self._spoiled.append((block, self._valid[-1]))

    def _overlapping(self) -> list[range]:
        """Return the deliberately invalid blocks that overlap a block that the broker has used.

        A broker with two requests in flight can read the invalid block first, and then rightly refuses the valid one.
        """
        return [
            spoiled
            for spoiled, valid in self._spoiled
            if any(given in valid and given not in spoiled for given in self.ids)
        ]

    async def use_blocks(self, count: int, *tolerated: ErrorCode) -> None:
        """Send InitProducerId until the broker has obtained `count` more valid id blocks and uses the last one.

        Raises FailedError.
        """
        broker, wanted = self._broker, len(self._valid) + count
        request = InitProducerIdRequestData(transactional_id=None, transaction_timeout_ms=60_000)
        responses = await broker.client.in_each_version(request)
        version, connections = broker.client.version(request), [await broker.client.connect() for _ in range(2)]

        async def pipelined(connection: WireConnection) -> list[Any]:
            await connection.send_bytes(b"".join(framed(connection.encode(request, version)) for _ in range(PRODUCERS)))
            return [await connection.response(ApiKey.INIT_PRODUCER_ID, version) for _ in range(PRODUCERS)]

        progress_s = trio.current_time()
        while True:
            for response in responses:
                expect(response, error_code=one_of(ErrorCode.NONE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, *tolerated))
            if ids := [response.producer_id for response in responses if not response.error_code]:
                progress_s = trio.current_time()
                self._add(ids)
                if len(self._valid) >= wanted and max(ids) >= self._valid[wanted - 1].start:
                    return
            else:
                is_in_time = trio.current_time() - progress_s < broker.settings.timeout_s
                require(is_in_time, "InitProducerId responses", "producer ids", "only errors")
                await trio.sleep(POLL_INTERVAL_S)
            first, second = await concurrently(*(partial(pipelined, connection) for connection in connections))
            responses = first + second

    def _add(self, ids: list[int]) -> None:
        self.ids += ids
        twice = len(self.ids) - len(set(self.ids))
        require(not twice, FIELD, "unique producer ids", f"{twice} duplicates")
        # A request may have been under way when the case began, so the earlier blocks are looked up each time.
        allocated = [*self._valid, *(spoiled for spoiled, _ in self._spoiled), *self._allocated()]
        overlapping = self._overlapping()
        blocks = [block for block in allocated if block not in overlapping]
        if self._broker.MODE == "zk":
            blocks.append(FROM_ZOOKEEPER)
        foreign = [given for given in ids if not any(given in valid for valid in blocks)]
        require(not foreign, FIELD, "only ids of the allocated blocks", foreign)


@GROUP.case(
    "B-PID-01",
    Level.MUST,
    "the broker sends AllocateProducerIds with its BrokerEpoch",
    rule="A broker must get the ids for InitProducerId from the controller, with an AllocateProducerIds that has its "
    "BrokerEpoch.",
    apis="InitProducerId",
    source="ProducerIdManager.sendRequest",
    mutant=on("AllocateProducerIds", change_request={"broker_epoch": 0}),
    symptom="expected producer ids",
)
async def block(broker: Broker) -> None:
    await broker.serving()
    broker.on("AllocateProducerIds", error="NOT_CONTROLLER")
    await Producers(broker).use_blocks(BLOCKS)
    for request in broker.requests.sent("AllocateProducerIds"):
        expect(request.message, broker_epoch=broker.epoch)


@GROUP.case(
    "B-PID-02",
    Level.MUST,
    "InitProducerId returns unique ids from the allocated blocks",
    rule="A broker must give each producer an id of its own, from the blocks that the controller has allocated to the "
    "broker.",
    apis="InitProducerId",
    source="ProducerIdManager.generateProducerId",
    mutant=on("AllocateProducerIds", change={"producer_id_start": 2**40}),
    symptom="ids of the allocated blocks",
)
async def unique(broker: Broker) -> None:
    await broker.serving()
    producers = Producers(broker)
    await producers.use_blocks(BLOCKS)
    broker.on("AllocateProducerIds", error="UNKNOWN_SERVER_ERROR")
    await producers.use_blocks(BLOCKS, ErrorCode.UNKNOWN_SERVER_ERROR)
    await broker.restart_with_data()
    await broker.serving()
    await producers.use_blocks(1)


@GROUP.case(
    "B-PID-03",
    Level.MUST,
    "InitProducerId returns no id twice when a block overlaps the previous one",
    rule="When the controller allocates a block that overlaps one that the broker has used, the broker must not use "
    "it, and must ask for another block.",
    apis="InitProducerId",
    source="ProducerIdManager.handleAllocateProducerIdsResponse",
    mutant=defect("uses_any_block"),
    symptom="duplicates",
)
async def overlapping(broker: Broker) -> None:
    await broker.serving()
    # Kafka's broker accepts a block that begins with the last id of the previous one, so two ids overlap at least.
    overlaps = [None, 0, None, BLOCK - 2, BLOCK // 2, None, -BLOCK // 2, None]
    # A 3.4 broker returns this error to the client whose request gets the overlapping block.
    await Producers(broker, overlaps).use_blocks(overlaps.count(None), ErrorCode.UNKNOWN_SERVER_ERROR)
