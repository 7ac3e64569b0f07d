"""Checks the instruments with which the cases judge a controller, before the first case.

The instruments are Fetch and DescribeQuorum, the requests that prepare and clean up a case, and their records. A fault
in one of them fails cases about other rules, each with a misleading symptom. The check takes two brokers and a topic
through their lives, and compares only what the cases depend on. `broken_instruments` applies what it finds.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from typing import Any, Final

from pykraft.client.metadata_log import fetch_request
from pykraft.conformance.case import (
    Case,
    FailedError,
    Option,
    SkippedError,
    concurrently,
    expect,
    expect_equal,
    one_of,
    require,
)
from pykraft.conformance.controller import effects
from pykraft.conformance.controller.batches import read_batches
from pykraft.conformance.controller.broken_instruments import Fault
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.metadata_log import UNREADABLE
from pykraft.conformance.controller.other_brokers import require_no_other_brokers
from pykraft.conformance.controller.partitions import expect_partition
from pykraft.conformance.controller.quorum_requests import describe, fetch
from pykraft.conformance.controller.situations import unregister
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.controller.topics import delete_topics
from pykraft.conformance.runner import Examination
from pykraft.conformance.waits import waiting_for
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.log.errors import CorruptBatchError
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.uuids import ZERO_UUID

FETCH: Final = "Fetch"
_FETCHED: Final = "FetchResponse.responses[].partitions[]"
_DESCRIBED: Final = "DescribeQuorumResponse.topics[].partitions[]"


async def examine(controller: Controller, cases: Sequence[Case[Any]]) -> Examination:
    """Check the controller before these cases run. The result has a note for each broken instrument.

    Raises SkippedError if the cluster has brokers of others.
    """
    await require_no_other_brokers(controller)
    needed = {need.key for case in cases if case.needs is not Option.ZOOKEEPER for need in case.apis}
    if controller.log.image.zk_migration_state is ZkMigrationState.PRE_MIGRATION:
        return Examination()  # The controller rightly rejects the requests.
    with waiting_for("the check of Fetch and of the requests that prepare the cases"):
        faults = await _Check(controller, needed).run()
        if faults:  # An election or a stalled machine can fail one attempt.
            with suppress(OSError, FailedError):
                async with controller.case():
                    await controller.follow_election()
                culprits = {each.culprit for each in faults}
                faults = [each for each in await _Check(controller, needed).run() if each.culprit in culprits]
        try:
            async with controller.case():
                with suppress(FailedError):
                    await controller.connect()
        except OSError:
            last = " and ".join(controller.last_apis)
            return Examination(lost_since="the check before the first case" + f", which ended with {last}" * bool(last))
    controller.instruments.faults = faults
    return Examination([f"The check before the first case has found that {each.cause}" for each in faults])


class _Check:
    """One attempt to check the instruments among the `needed` APIs."""

    def __init__(self, controller: Controller, needed: Collection[int]) -> None:
        self._controller = controller
        self._needed = needed
        self._faults: list[Fault] = []
        self._has_log = controller.serves_log

    async def run(self) -> list[Fault]:
        """Return the faults. A step that the controller lacks or gets wrong leaves out those that depend on it."""
        controller = self._controller
        with suppress(OSError):  # `examine` notices a controller that has gone.
            async with controller.case():
                if self._uses(ApiKey.FETCH) or self._uses(ApiKey.DESCRIBE_QUORUM):
                    await self._quorum()
                if self._has_log:
                    with self._step(FETCH):
                        await controller.log.read()
                if self._uses(ApiKey.BROKER_REGISTRATION) and (brokers := await self._register()):
                    await self._metadata_version()
                    if self._uses(ApiKey.BROKER_HEARTBEAT) and await self._unfence(brokers):
                        await self._topic(brokers)
                    await self._unregister(brokers[0])
        return self._faults

    def _uses(self, key: ApiKey) -> bool:
        return key in self._needed and self._controller.offers(key)

    def _step(self, culprit: str, *apis: str) -> ExitStack[bool]:
        """Turn a failure in the block into a fault of `culprit`, which concerns its API unless `apis` are given."""

        def note(_type: object, error: BaseException | None, _traceback: object) -> bool:
            if isinstance(error, FailedError) and error.cause == UNREADABLE:
                error.cause = None
                self._add(FETCH, [FETCH], error)
            elif isinstance(error, FailedError):
                self._add(culprit, apis or [culprit], error)
            return isinstance(error, FailedError | SkippedError)

        step = ExitStack[bool]()
        step.push(note)
        return step

    def _add(self, culprit: str, apis: Collection[str], failure: FailedError) -> None:
        row = str(next(row for row in failure.rows if row.differs)).partition("\n")[0]
        traffic = list(self._controller.traffic)
        earlier = [
            replace(each, time_s=each.time_s - traffic[-1].time_s - 1, connection=-each.connection) for each in traffic
        ]
        cause = failure.cause or f"{culprit} is broken: {row}"
        self._faults.append(Fault(culprit, frozenset(apis), cause, failure, earlier))
        self._has_log &= FETCH not in apis  # What the log shows from here on may follow from this fault.

    async def _shows(self, holds: Callable[[MetadataImage], object], api: str, record: str, cause: str) -> bool:
        """Return whether the log can be trusted, and shows the change that `api` has just acknowledged."""
        if not self._has_log:
            return False
        with self._step(record, api, FETCH):
            if not holds(await self._controller.image()):
                await self._require_whole_log()
                if not holds(await self._controller.image()):
                    raise FailedError(f"a {record} for {api}", "none that applies", "metadata log", cause=cause)
            return True
        return False

    async def _require_whole_log(self) -> None:
        """Raise FailedError if Fetch itself keeps the newest records from the reader of the log."""
        log = self._controller.log
        partition = await log.fetch()
        watermark = partition.high_watermark
        if not partition.records and partition.snapshot_id.epoch < 0 and watermark > log.end_offset:
            raise FailedError(f"records up to offset {watermark}", "none", f"{_FETCHED}.records", cause=UNREADABLE)
        with suppress(CorruptBatchError, ProtocolError):  # The next read of the log reports these.
            ends = [
                batch.header.next_offset
                for batch in read_batches(partition.records or b"")
                if not batch.header.is_control and not isinstance(decode_record(batch.values[0]).message, NoOpRecord)
            ]
            if ends and ends[-1] > watermark:
                wanted = f"{ends[-1]} or above, the offset after an acknowledged record"
                raise FailedError(wanted, watermark, f"{_FETCHED}.highWatermark", cause=UNREADABLE)

    async def _quorum(self) -> None:
        """Check the epoch and the log end offset of DescribeQuorum, at which many cases fetch."""
        controller = self._controller
        if not controller.offers(ApiKey.DESCRIBE_QUORUM):
            return
        with self._step("DescribeQuorum"):
            quorum = await describe(controller)
            ends = [each.log_end_offset for each in quorum.current_voters if each.replica_id == quorum.leader_id]
            require(len(ends) == 1, f"{_DESCRIBED}.currentVoters", "one entry of the leader", f"{len(ends)} entries")
            epoch, end = quorum.leader_epoch, ends[0]
            fetched = None
            with suppress(FailedError, SkippedError):  # The next step checks Fetch.
                fetched = await fetch(controller, fetch_request(epoch, end, epoch)) if self._has_log else None
            if fetched is None:
                return
            if fetched.error_code in (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.UNKNOWN_LEADER_EPOCH):
                if (current := fetched.current_leader.leader_epoch) >= 0:
                    controller.log.leader_epoch = current
                    expect(quorum, leader_epoch=current)
            elif fetched.diverging_epoch.epoch == epoch and 0 < fetched.diverging_epoch.end_offset < end:
                wanted = f"{fetched.diverging_epoch.end_offset}, where Fetch says that the log ends"
                raise FailedError(wanted, end, f"{_DESCRIBED}.currentVoters[].logEndOffset")

    async def _register(self) -> list[Broker]:
        """Return two registered brokers, or none."""
        controller, api, record = self._controller, "BrokerRegistration", "RegisterBrokerRecord"
        with self._step(api):
            brokers = [await controller.broker() for _ in range(2)]
            for broker in brokers:
                expect(await broker.register(), error_code=ErrorCode.NONE)
            if await self._shows(lambda image: broker.id in image.brokers, api, record, effects.NOT_REGISTERED):
                logged = controller.log.image.brokers[broker.id]
                if logged.epoch != broker.epoch and not await self._accepts_epoch(broker):
                    raise FailedError(f"{logged.epoch}, as in the log", broker.epoch, f"{api}Response.brokerEpoch")
                with self._step(record, api, FETCH):
                    expect_equal(f"{record}.brokerEpoch", broker.epoch, logged.epoch)
                    expect_equal(f"{record}.fenced", True, logged.fenced)
            return brokers
        return []

    async def _metadata_version(self) -> None:
        """Check the log's metadata.version, from which cases conclude what the controller has to accept and write."""
        controller = self._controller
        finalized, logged = controller.finalized.get(FEATURE_NAME), controller.log.image.features.get(FEATURE_NAME)
        if not self._has_log or finalized is None or logged == finalized:
            return
        features = [each for each in controller.features if each.name != FEATURE_NAME]
        with suppress(FailedError):  # A registration decides whether ApiVersions or the log is right.
            broker = await controller.broker()
            response = await broker.register(features=[Feature(FEATURE_NAME, finalized, finalized), *features])
            if not response.error_code:
                failure = FailedError(finalized, logged, f"FeatureLevelRecord.featureLevel of {FEATURE_NAME}")
                self._add("FeatureLevelRecord", [FETCH], failure)

    async def _accepts_epoch(self, broker: Broker) -> bool:
        """Return whether a heartbeat confirms the broker epoch of the response, on which the log disagrees."""
        with suppress(FailedError, SkippedError):
            return not (await broker.heartbeat(want_fence=True)).error_code
        return False

    async def _unfence(self, brokers: Sequence[Broker]) -> bool:
        api, record = "BrokerHeartbeat", "BrokerRegistrationChangeRecord"

        def are_unfenced(image: MetadataImage) -> bool:
            return all(each.id in image.brokers and not image.brokers[each.id].fenced for each in brokers)

        with self._step(api):
            await concurrently(*(each.unfence for each in brokers))
            await self._shows(are_unfenced, api, record, effects.NOT_UNFENCED)
            return True
        return False

    async def _topic(self, brokers: Sequence[Broker]) -> None:
        controller, api, name = self._controller, "CreateTopics", None
        if not self._uses(ApiKey.CREATE_TOPICS):
            return
        with self._step(api):
            name = await controller.topic(brokers, brokers[::-1])
            if await self._shows(lambda image: name in image.topics_by_name, api, "TopicRecord", effects.NOT_CREATED):
                self._compare_topic(name, [each.id for each in brokers])
        if name is not None and controller.offers(ApiKey.DELETE_TOPICS):
            api = api_name(ApiKey.DELETE_TOPICS)
            with self._step(api):
                await delete_topics(controller, name)
                await self._shows(
                    lambda image: name not in image.topics_by_name, api, "RemoveTopicRecord", effects.NOT_DELETED
                )

    def _compare_topic(self, name: str, ids: Sequence[int]) -> None:
        """Compare a new topic with the log. Raises FailedError if the response is at fault."""
        log, api = self._controller.log, "CreateTopics"
        logged, returned = log.image.topics_by_name[name], self._controller.topic_ids[name]
        if returned not in (ZERO_UUID, logged.id) or logged.id == ZERO_UUID:
            # The partitions' records decide which of the two ids is right.
            named = {each.message.topic_id for each in log.records if isinstance(each.message, PartitionRecord)}
            if returned not in named and logged.id != ZERO_UUID:
                raise FailedError(logged.id, returned, f"{api}Response.topics[].topicId")
            self._add("TopicRecord", (api, FETCH), FailedError(returned, logged.id, "TopicRecord.topicId"))
            return
        with self._step("PartitionRecord", api, FETCH):
            expect_equal("PartitionRecord.partitionId of a topic", [0, 1], sorted(logged.partitions))
            for index, replicas in enumerate((ids, ids[::-1])):
                expect_partition(logged.partitions[index], replicas=tuple(replicas), isr=ids, leader=one_of(*ids))

    async def _unregister(self, broker: Broker) -> None:
        if self._controller.offers(ApiKey.UNREGISTER_BROKER):
            api = api_name(ApiKey.UNREGISTER_BROKER)
            with self._step(api):
                await unregister(self._controller, broker)
                await self._shows(
                    lambda image: broker.id not in image.brokers,
                    api,
                    "UnregisterBrokerRecord",
                    effects.NOT_UNREGISTERED,
                )
