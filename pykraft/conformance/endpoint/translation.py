"""Translates the names, ids and epochs of a recorded request sequence for the cluster on which it is replayed."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from pykraft.broker.storage.record_batch import split_batches, with_crc
from pykraft.conformance.endpoint.client import Client
from pykraft.conformance.endpoint.generator.episodes import SentRequest
from pykraft.conformance.endpoint.messages import (
    UNKNOWN_BROKER_ID,
    ApiMessage,
    ApiStruct,
    FieldValue,
    mapped,
    role,
    values,
)
from pykraft.conformance.endpoint.outcomes import Outcome, is_response
from pykraft.core.log.batch import HEADER_SIZE, read_header
from pykraft.protocol.api import ApiKey
from pykraft.protocol.layout import Field

K = ApiKey
_NOT_ISSUED: Final = 1 << 62


class Episode(NamedTuple):
    """A recorded sequence of requests and responses. `topic_names` maps topic ids to names, in order of creation."""

    prefix: str
    now_ms: int
    steps: Sequence[SentRequest]
    topic_names: Mapping[bytes, str]


class Translation:
    """Maps the ids and epochs of recorded requests to those of the cluster on which they are replayed.

    With `is_strict`, a generation id or producer epoch is mapped only if it changed in the same direction as in the
    recording.
    """

    def __init__(self, episode: Episode, client: Client, *, is_strict: bool) -> None:
        self._episode, self._client, self._is_strict = episode, client, is_strict
        self._prefixes = episode.prefix, client.allowed.prefix
        self._members: dict[str, str] = {}
        self._producers = {-1: -1}
        self._epochs: dict[object, list[tuple[int, int]]] = defaultdict(list)
        """The pairs of recorded and actual epochs, by producer id, group id or member id."""

    def of[OutcomeT: (ApiMessage, Outcome)](self, message: OutcomeT, step: SentRequest) -> OutcomeT:
        """Return a copy of a recorded request or response, with the current cluster's names, ids and epochs."""
        if not is_response(message):
            return message
        translated = mapped(message, partial(self._value, getattr(step.request, "group_id", None)))
        has_no_epochs = any(topic.partitions[0].leader_epoch < 0 for topic in self._client.topics.values())
        if step.need is not None and has_no_epochs:  # A real client states an epoch only if it was told one.
            return mapped(translated, lambda _, field, value: -1 if field.attr == "current_leader_epoch" else value)
        return translated

    def pair_ids(self, step: SentRequest, actual: Outcome) -> None:
        """Learn which member ids, producer ids and epochs of the actual response correspond to the recorded ones."""
        recorded, key = step.response, step.request.API_KEY
        if not is_response(recorded) or not is_response(actual):
            return
        if key in (K.JOIN_GROUP, K.DESCRIBE_GROUPS, K.CONSUMER_GROUP_HEARTBEAT):
            old, new = (dict.fromkeys(values(each, step.version, ["member_id"])) for each in (recorded, actual))
            self._members |= zip(
                [each for each in old if each and each not in self._members and each != "unknown"],
                [each for each in new if each and each not in self._members.values() and each != "unknown"],
                strict=False,
            )
        if key == K.DELETE_GROUPS:
            for each in (each for each in recorded.results if not each.error_code):
                self._epochs.pop(each.group_id, None)
        if getattr(recorded, "error_code", 0) or getattr(actual, "error_code", 0):
            return
        if key == K.JOIN_GROUP:
            self._pair(step.request.group_id, recorded.generation_id, actual.generation_id)
        elif key == K.CONSUMER_GROUP_HEARTBEAT:
            self._pair(recorded.member_id, recorded.member_epoch, actual.member_epoch, is_free=True)
            self._epochs.pop(step.request.group_id, None)  # A later classic group counts its generations anew.
        elif key in (K.INIT_PRODUCER_ID, K.END_TXN) and actual.producer_id >= 0:
            self._producers.setdefault(recorded.producer_id, actual.producer_id)
            self._pair(recorded.producer_id, recorded.producer_epoch, actual.producer_epoch)

    def _pair(self, owner: object, recorded: int, actual: int, *, is_free: bool = False) -> None:
        pairs = self._epochs[owner]
        is_in_step = not pairs or _move_alike(recorded - pairs[-1][0], actual - pairs[-1][1])
        if min(recorded, actual) >= 0 and (is_in_step or is_free or not self._is_strict):
            pairs.append((recorded, actual))

    def _epoch(self, owner: object, value: int) -> int:
        if value < 0 or not (pairs := self._epochs[owner]):
            return value
        return dict(pairs).get(value, max(0, value - pairs[-1][0] + pairs[-1][1]))

    def _value(self, group_id: str | None, struct: ApiStruct, field: Field, value: FieldValue) -> FieldValue:
        match role(field):
            case "member_id" | "leader":
                return self._members.get(value, value)
            case "topic_id":
                return self._topic_id(value)
            case "producer_id" | "producer_id_filters":
                return self._producers.get(value, _NOT_ISSUED)
            case "producer_epoch":
                return self._epoch(getattr(struct, field.attr.replace("epoch", "id")), value)
            case "generation_id" | "generation_id_or_member_epoch" | "member_epoch":
                is_of_member = self._epochs[struct.member_id]
                return value and self._epoch(struct.member_id if is_of_member else group_id, value)
            case "current_leader_epoch" | "leader_epoch" | "last_fetched_epoch" if value >= 0:
                return value + max([0, *(each.partitions[0].leader_epoch for each in self._client.topics.values())])
            case "broker_ids" if value != UNKNOWN_BROKER_ID:
                return max(self._client.endpoint.brokers)
            case "records":
                return b"".join(map(self._batch, split_batches(bytes(value))))
        old, new = self._prefixes
        if field.kind == "bytes":
            return bytes(value).replace(old.encode(), new.encode())
        return value.replace(old, new) if field.kind == "string" else value

    def _topic_id(self, value: bytes) -> bytes:
        if (name := self._episode.topic_names.get(value)) is None:
            return value
        recorded = [each for each, own in self._episode.topic_names.items() if own == name]
        actual = [
            each for each, own in self._client.allowed.topic_names.items() if own == name.replace(*self._prefixes)
        ]
        return dict(zip(recorded, actual, strict=False)).get(value, value)

    def _batch(self, batch: bytes) -> bytes:
        header = read_header(batch)
        producer_id = self._producers.get(header.producer_id, _NOT_ISSUED)
        epoch = self._epoch(header.producer_id, header.producer_epoch)
        return with_crc(header._replace(producer_id=producer_id, producer_epoch=epoch), batch[HEADER_SIZE:])


def _move_alike(recorded_change: int, actual_change: int) -> bool:
    """Return whether the recorded and the actual epoch changed in the same direction, regardless of the amount."""
    return actual_change == 0 if recorded_change == 0 else (recorded_change > 0) == (actual_change > 0)
