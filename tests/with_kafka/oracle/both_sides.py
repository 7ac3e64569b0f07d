"""Runs each operation in Kafka's controller managers and in pykraft, and compares their records and responses."""

import json
from collections.abc import Callable
from random import Random
from typing import Any

from msgspec.structs import replace

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.fencing import fence_stale_broker
from pykraft.core.controller.heartbeats import BrokerHeartbeatManager
from pykraft.core.controller.releases import Release
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME, MetadataVersion
from pykraft.protocol.jsonconv import to_json
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.uuids import Uuid, uuid_to_text
from tests.core.controller.cluster import CLUSTER_ID, SESSION_MS
from tests.with_kafka.kafka.comparison import comparable
from tests.with_kafka.oracle.replication_oracle import Answer, ReplicationOracle

Operation = Callable[[OperationContext], ControllerResult[Any]]


class BothSides:
    """Runs operations in both Kafka and pykraft. Once their records match, Kafka's are applied to pykraft's image."""

    def __init__(self, oracle: ReplicationOracle, version: str, level: int, rng: Random) -> None:
        self.release = version.rpartition(".")[0]
        config = ControllerConfig.from_properties({"node.id": "3000"})
        self.config = replace(config, release=Release.from_text(self.release))
        self.oracle, self.rng = oracle, rng
        self.image = MetadataImage()
        self.heartbeats = BrokerHeartbeatManager(SESSION_MS)
        self.monotonic_ms = 1_000_000_000
        self.history: list[str] = []
        self.had_elr: set[Uuid] = set()
        levels = {FEATURE_NAME: level}
        if self.is_4 and MetadataVersion(level).is_elr_supported:
            levels[ELR_VERSION] = 1
        start = [
            ApiMessageAndVersion(FeatureLevelRecord(name=name, feature_level=value), 0)
            for name, value in levels.items()
        ]
        oracle.replay(start)
        self.apply(start)
        oracle.do("activate")

    @property
    def is_4(self) -> bool:
        return self.release.startswith("4")

    @property
    def has_directories(self) -> bool:
        """Whether this Kafka release's metadata records have log directory ids, as they do from 3.7 on."""
        return self.release != "3.6"

    def apply(self, records: list[ApiMessageAndVersion]) -> None:
        for record in records:
            self.image.apply(record.message, self.image.offset + 1, 1)
        self.had_elr.update(topic_id for topic_id, _ in self.image.with_elr)

    def run(self, what: str, theirs: Answer, operation: Operation, version: int = 0, *, whole: bool = True) -> Any:
        """Run a controller operation in pykraft, and assert that it writes the records in Kafka's result `theirs`.

        With `whole`, the responses must match too. Return pykraft's response, or None if both reject the request with
        the same error.
        """
        self.history.append(what)
        ctx = OperationContext(
            image=self.image,
            config=self.config,
            heartbeats=self.heartbeats,
            cluster_id=CLUSTER_ID,
            next_offset=self.image.offset + 1,
            now_ms=1_700_000_000_000,
            monotonic_ms=self.monotonic_ms,
            rng=self.rng,
        )
        try:
            result: ControllerResult[Any] = operation(ctx)
        except ApiError as error:
            self._require(int(error.code) == theirs.error, theirs, f"error {error}")
            return None
        if whole:
            self._require(theirs.response is not None, theirs, result.response)
            ours = comparable(to_json(result.response, version))
            self._require(ours == comparable(theirs.response), theirs, ours)
        ids = {
            mine.message.topic_id: other.message.topic_id
            for mine, other in zip(result.records, theirs.records, strict=False)
            if isinstance(mine.message, TopicRecord) and isinstance(other.message, TopicRecord)
        }
        expected = theirs.records
        if self.is_4 and what.startswith(("BrokerRegistration", "unregister")):
            expected = self._without_strays(expected)
        mine = _texts(result.records, ids)
        self._require(mine == _texts(expected, {}), theirs, mine)
        self.apply(theirs.records)
        if result.session is not None:
            self.heartbeats.apply(result.session, self.monotonic_ms)
        return result.response

    def _without_strays(self, records: list[ApiMessageAndVersion]) -> list[ApiMessageAndVersion]:
        """Drop the superfluous PartitionChangeRecords that Kafka writes when a broker registers or is unregistered.

        These are duplicates, and changes to partitions whose ISR and ELR both lack the broker. Kafka 4.1 writes them
        because its index of eligible leaders keeps stale entries after a ClearElrRecord. pykraft does not.
        """
        kept: list[ApiMessageAndVersion] = []
        for record in records:
            message, last = record.message, records[-1].message
            if isinstance(message, PartitionChangeRecord) and message.topic_id in self.had_elr:
                assert isinstance(last, (RegisterBrokerRecord, UnregisterBrokerRecord))
                partition = self.image.partition(message.topic_id, message.partition_id)
                assert partition is not None
                if last.broker_id not in (*partition.isr, *partition.elr) or record in kept:
                    continue
            kept.append(record)
        return kept

    def _require(self, holds: bool, theirs: Answer, ours: Any) -> None:
        if not holds:
            recent = "\n".join(self.history[-12:])
            raise AssertionError(f"after {len(self.history)} steps:\n{recent}\nKafka: {theirs}\npykraft: {ours}")

    def ask(
        self,
        request: Message,
        version: int,
        operation: Callable[[OperationContext, Any], ControllerResult[Any]],
    ) -> Any:
        """Send a request to Kafka's managers and to pykraft, compare the results, and return pykraft's response."""
        self.tick(1)
        theirs = self.oracle.ask(request, version)
        sent = type(request).decode(request.encode(version), version)
        what = f"{type(request).__name__} v{version} {json.dumps(to_json(request, version))}"
        return self.run(what, theirs, lambda ctx: operation(ctx, sent), version)

    def tick(self, ms: int) -> None:
        """Advance the time, and fence brokers when their session ends."""
        until_ms = self.monotonic_ms + ms
        while True:
            expiry_ms = self.heartbeats.next_expiry_ms()
            step_ms = until_ms if expiry_ms is None else min(until_ms, expiry_ms)
            self.oracle.do("advance", ms=step_ms - self.monotonic_ms)
            self.monotonic_ms = step_ms
            while True:
                theirs = self.oracle.do("fence")
                if theirs.more and not theirs.records:
                    continue  # Kafka also has sessions for outdated broker epochs, whose end changes nothing.
                fenced = self.run(f"fence at {step_ms}", theirs, fence_stale_broker, whole=False)
                if not theirs.more and fenced is None:
                    break
            if step_ms == until_ms:
                return


def _texts(records: list[ApiMessageAndVersion], ids: dict[Uuid, Uuid]) -> list[str]:
    """Return the records as sorted strings. `ids` maps pykraft's random topic ids to Kafka's, which replace them."""
    texts = []
    for message, version in records:
        text = json.dumps(to_json(message, version), sort_keys=True)
        for mine, other in ids.items():
            text = text.replace(uuid_to_text(mine), uuid_to_text(other))
        texts.append(f"{type(message).__name__} v{version} {text}")
    return sorted(texts)
