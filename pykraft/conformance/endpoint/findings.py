"""Classifies a difference between responses: gives it a level, a title, and an id that is the same in every run."""

import hashlib
import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.apis import APIS
from pykraft.conformance.endpoint.comparison import TOO_MANY
from pykraft.conformance.endpoint.consistency import REPEATED
from pykraft.conformance.endpoint.generator.defaults import Unusual
from pykraft.conformance.endpoint.messages import FieldValue
from pykraft.conformance.endpoint.nulls import rejecting_client
from pykraft.conformance.endpoint.outcomes import WAITS, WORDS, Kind, kind_of
from pykraft.conformance.endpoint.own_values import ADDRESS, LEADER_OF_MEMBERS
from pykraft.conformance.endpoint.trees import ABSENT, FieldDifference
from pykraft.protocol.api import ApiKey, api_name

K = ApiKey
ID: Final = re.compile(r"(E-[A-Z]{3})-[0-9A-F]{5}")
TRAILING: Final = "bytes_after_the_end"
"""The `FieldDifference.field` that reports extra bytes after the end of a response."""
_NONE: Final = "NONE"
_PROTECTIVE: Final = frozenset(
    {
        "OFFSET_OUT_OF_RANGE",
        "OUT_OF_ORDER_SEQUENCE_NUMBER",
        "INVALID_PRODUCER_EPOCH",
        "PRODUCER_FENCED",
        "UNKNOWN_MEMBER_ID",
        "ILLEGAL_GENERATION",
        "REBALANCE_IN_PROGRESS",
        "FENCED_INSTANCE_ID",
        "FENCED_MEMBER_EPOCH",
        "STALE_MEMBER_EPOCH",
        "UNRELEASED_INSTANCE_ID",
        "UNSTABLE_OFFSET_COMMIT",
        "TOPIC_ALREADY_EXISTS",
        "NON_EMPTY_GROUP",
    }
)
"""The errors that correct clients rely on. Without them, a client loses its position or escapes fencing."""
_ALIKE: Final = (
    {"PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH"},
    {"UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER"},
    {"INVALID_TXN_STATE", "TRANSACTION_ABORTABLE"},
    {"UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION"},
)
"""Errors that clients handle in the same way."""
_AS_GOOD: Final = (
    ("MEMBER_ID_REQUIRED", _NONE),
    ("INVALID_CONFIG", "UNKNOWN_TOPIC_OR_PARTITION"),
)
"""Pairs of Kafka's error and an acceptable alternative.

For example, Kafka in ZooKeeper mode returns UNKNOWN_TOPIC_OR_PARTITION for an invalid config of a missing topic.
"""
_SHARED_CHECKS: Final = ("INVALID_CONFIG", "INVALID_PRODUCER_ID_MAPPING")
"""Errors that usually come from a validation that several APIs share.

If the target fails to return such an error, that is reported once for the whole group of APIs.
"""
_LISTED_AND_DESCRIBED: Final = ("group_state", "protocol_type", "transaction_state")
_ESSENTIAL: Final = {
    K.METADATA: f"topics partitions leader_id brokers topic_id {ADDRESS}",
    K.CREATE_TOPICS: "topic_id",
    K.DESCRIBE_CLUSTER: ADDRESS,
    K.DESCRIBE_CONFIGS: "error_message",
    K.PRODUCE: f"responses partition_responses base_offset {ADDRESS}",
    K.FETCH: "responses partitions high_watermark last_stable_offset records offset type key value headers"
    f" last_offset_delta preferred_read_replica {ADDRESS}",
    K.LIST_OFFSETS: "topics partitions offset",
    K.DELETE_RECORDS: "low_watermark",
    K.FIND_COORDINATOR: f"coordinators has_node {ADDRESS}",
    K.OFFSET_FETCH: "groups committed_offset metadata",
    K.JOIN_GROUP: f"members metadata protocol_name {LEADER_OF_MEMBERS} new_member_id",
    K.SYNC_GROUP: "assignment",
    K.INIT_PRODUCER_ID: "producer_epoch new_producer_id",
    K.END_TXN: "producer_epoch",
}
"""For each API, the response fields that clients depend on, whatever their settings.

A wrong value in one of them is normally a failure (level MUST), not just a warning.
"""
_NEEDED_BY_CLIENTS: Final = frozenset(
    {
        "topics",
        "partitions",
        "member_id",
        "generation_id",
        "skip_assignment",
        "producer_id",
        "protocol_type",
        "protocol_name",
    }
)
"""The response fields, besides _ESSENTIAL, that clients with default settings depend on.

A wrong, non-empty value in a response to such a client's request is a MUST-level failure.
"""
_ONLY_REPORTED: Final = frozenset({"base_offset", "last_stable_offset", "high_watermark", "error_message"})
"""The fields whose wrong values a client just passes to its application, so that it keeps working.

The exception is a high watermark that is too low; see `stops_clients`.
"""
_LOOK_UPS: Final = {
    -1: ("latest", "for the latest offset"),
    -2: ("earliest", "for the earliest offset"),
    -3: ("largest", "for the largest timestamp"),
}
_STATE_FIELDS: Final = frozenset(
    {
        "base_offset",
        "low_watermark",
        "generation_id",
        "leader",
        "members",
        "group_state",
        "assigned_partitions",
        "topic_partitions",
        "topics",
        "partitions",
        "configs",
        "value",
        "new_member_id",
        "new_producer_id",
        "producer_id",
        "producer_epoch",
        "protocol_name",
    }
)


class Symptom(NamedTuple):
    """A class of response differences that share a cause. In the `title`, `{}` stands for the API.

    `wider_ids` are the ids of more general symptoms. Selecting or accepting one of those covers this symptom too.
    """

    id: str
    level: Level
    title: str
    wider_ids: tuple[str, ...] = ()

    def part(self, key: str, words: str) -> Symptom:
        """Return a more specific form of this symptom, with a new id and with `words` appended to its title.

        The id is a hash that includes `key`, so callers must keep their keys stable.
        """
        finer = _id(self.id.rpartition("-")[0], self.id, key)
        return Symptom(finer, self.level, f"{self.title} {words}", (*self.wider_ids, self.id))

    def only_with(self, unusual: Unusual) -> Symptom:
        """Return the variant of this symptom that appears only when a request has the `unusual` value."""
        return self.part(unusual.field, f"only with {camel_case(unusual.field)}={unusual.value}")

    def of_look_up(self, timestamp: int | None) -> Symptom:
        """Narrow this symptom to the kind of ListOffsets lookup that `timestamp` requests. None leaves it unchanged."""
        return self if timestamp is None else self.part(*_LOOK_UPS.get(timestamp, ("time", "for a time")))

    def of_recoverable_request(self, difference: FieldDifference) -> Symptom:
        """Return this symptom as it applies to a request that clients do not depend on.

        If the target has rejected the request, the level is lowered to SHOULD. Otherwise the symptom is unchanged.
        """
        if difference.expected != _NONE:
            return self
        return self.part("recoverable", "for a request that clients can do without")._replace(level=Level.SHOULD)

    def title_for(self, keys: Iterable[int]) -> str:
        """Return the title with the names of these APIs in place of its `{}`."""
        *others, last = map(api_name, keys)
        return self.title.replace("{}", f"{', '.join(others)} or {last}" if others else last, 1)


def symptom(key: ApiKey, difference: FieldDifference, *, is_usual: bool = False) -> Symptom:
    """Classify a difference in a response. `is_usual` means that a client with default settings needs the request."""
    field, expected, actual, _ = difference
    if actual == WAITS and expected == {"error_code": "MEMBER_ID_REQUIRED"}:
        field, expected, actual = "error_code", "MEMBER_ID_REQUIRED", _NONE
    scope, name = api_name(key), field.rpartition(".")[2]
    facts: tuple[str, str]
    if not field:
        facts = kind_of(expected).value, kind_of(actual).value
        level, title = _classify_outcomes(kind_of(expected), kind_of(actual))
    elif client := rejecting_client(difference):
        facts = "a null", ""
        level, title = Level.MUST, f"{{}} has null in {camel_case(name)}, which {client} rejects"
    elif name == "error_code":
        facts = expected, actual
        level, title = _classify_errors(expected, actual)
        if is_usual and actual != _NONE:
            level = Level.MUST
        if _NONE not in facts or expected in _SHARED_CHECKS:
            scope = ""
    else:
        facts = name, ""
        is_needed = is_usual and name in _NEEDED_BY_CLIENTS and expected != ABSENT and actual != ""
        level = Level.MUST if is_needed or name in _ESSENTIAL.get(key, "").split() else Level.SHOULD
        scope = "" if name in _LISTED_AND_DESCRIBED else scope
        if _is_opposite_end(difference):
            level, facts = Level.MUST, (name, "the opposite")
        elif _is_a_choice(key, field) or "Assigning" in (expected, actual):
            level, facts = Level.KAFKA, (name, "a choice")
        title = _title_of_wrong_value(field, expected, actual)
    found = Symptom(_id(APIS[key].group, scope, *facts), level, title)
    if key is K.INIT_PRODUCER_ID and field == "producer_epoch" and actual > expected:
        # A client goes on with either epoch. An epoch that does not rise fences nobody, and keeps the level MUST.
        return found.part("higher", "as it gives a new epoch where Kafka repeats one")._replace(level=Level.KAFKA)
    return found


def _id(group: str, *facts: str) -> str:
    return f"{group}-{hashlib.sha256(' '.join(facts).encode()).hexdigest()[:5].upper()}"


def stops_clients(difference: FieldDifference) -> bool:
    """Return whether a MUST-level difference from Kafka keeps a real client from working.

    For example, a high watermark that is too low stops kafka-go, which does not read beyond it.
    """
    if rejecting_client(difference):  # librdkafka gets its records after several attempts.
        return False
    name = difference.field.rpartition(".")[2]
    return name not in _ONLY_REPORTED or (name == "high_watermark" and difference.actual < difference.expected)


def splits_states(difference: FieldDifference) -> bool:
    """Return whether this difference may leave the target and the reference cluster in different states."""
    field, expected, actual, _ = difference
    if field.endswith("error_code"):
        return not {_NONE, "MEMBER_ID_REQUIRED"}.isdisjoint([expected, actual])
    if field.endswith("transaction_state"):
        return "Ongoing" in (expected, actual) or _is_opposite_end(difference)
    if field.endswith("log_append_time_ms"):
        return bool(expected != -1)
    if field == "assignment":  # A coordinator may repeat an assignment.
        return expected is not None
    return not field or field.rpartition(".")[2] in _STATE_FIELDS


def camel_case(field: str) -> str:
    """Return a field's name as Kafka writes it in JSON."""
    return re.sub(r"_(\w)", lambda found: found[1].upper(), field)


def _is_opposite_end(difference: FieldDifference) -> bool:
    return all(each in (difference.expected, difference.actual) for each in ("CompleteAbort", "CompleteCommit"))


def _is_a_choice(key: ApiKey, field: str) -> bool:
    """Return whether a coordinator may choose the field freely: the group leader, or a KIP-848 assignment."""
    is_of_consumers = key in (K.CONSUMER_GROUP_HEARTBEAT, K.CONSUMER_GROUP_DESCRIBE)
    return field == "leader" or (is_of_consumers and "assignment" in field)


def _classify_outcomes(expected: Kind, actual: Kind) -> tuple[Level, str]:
    if (expected, actual) == (Kind.CLOSED, Kind.SILENT):
        return Level.SHOULD, "{} with acks=0 fails, but the connection stays open"
    if (expected, actual) == (Kind.SILENT, Kind.UNDECODABLE):
        return Level.MUST, "{} with acks=0 gets a response"
    if expected is Kind.WAITS:
        return Level.SHOULD, "{} does not wait for the other members"
    if actual is Kind.WAITS:
        return Level.SHOULD, "{} waits where Kafka responds at once"
    if (expected, actual) == (Kind.SILENT, Kind.NO_RESPONSE):
        return Level.MUST, "{} with acks=0 leaves the next request without a response"
    request = "{} with acks=0" if expected is Kind.SILENT else "{}"
    return Level.KAFKA if expected is Kind.CLOSED else Level.MUST, f"{request} gets {WORDS[actual]}"


def _classify_errors(expected: str, actual: str) -> tuple[Level, str]:
    if expected == _NONE:
        is_cautious = actual == "GROUP_SUBSCRIBED_TO_TOPIC"  # Kafka learns of a subscription only after the rebalance.
        return Level.SHOULD if is_cautious else Level.MUST, f"{{}} gets {actual} where Kafka succeeds"
    title = f"{{}} {'succeeds' if actual == _NONE else f'gets {actual}'} where Kafka returns {expected}"
    is_optional = expected == "UNKNOWN_SERVER_ERROR" or (expected, actual) in _AS_GOOD
    if is_optional or any({expected, actual} <= each for each in _ALIKE):
        return Level.KAFKA, title
    return Level.MUST if expected in _PROTECTIVE and actual not in _PROTECTIVE else Level.SHOULD, title


def _title_of_wrong_value(field: str, expected: FieldValue, actual: FieldValue) -> str:
    name = camel_case(field.rpartition(".")[2])
    if field == TRAILING:
        return "{} has bytes after the end of its response"
    if field == REPEATED:
        return "{} has the same entry twice"
    if field in ("new_member_id", "new_producer_id"):
        return "{} gives the same id to two clients"
    if field == ADDRESS:
        return "{} gives another address for a broker than Metadata did"
    if field.endswith(TOO_MANY):
        return "{} returns more batches than its byte limits allow"
    if ".records." in field:
        return "{} returns other records" if name == "offset" else f"{{}} returns a record with another {name}"
    if ABSENT in (expected, actual):
        return f"{{}} {'lacks an' if actual == ABSENT else 'has an extra'} entry in {name}"
    return f"{{}} has another value in {name}"
