"""Defines for each API the parts of a response in which the tested cluster may differ from Kafka.

A rule is called with each struct of a response as a dictionary, innermost first, and returns the part to compare.
"""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from pykraft.conformance.endpoint.messages import ApiMessage, ApiStruct, FieldValues
from pykraft.protocol.api import ApiKey

K = ApiKey
MAX_TIMESTAMP: Final = -3
type Compared = FieldValues


class ComparisonContext(NamedTuple):
    """The context in which a struct of a response is compared: the request and the enclosing topic.

    `wanted` returns the request's entry for a partition of the topic, or None. `is_truncated` is true if DeleteRecords
    was sent for the topic.
    """

    request: ApiMessage
    topic: str
    wanted: Callable[[int], ApiStruct | None]
    is_truncated: bool


def _without(found: Compared, *names: str) -> Compared:
    return {name: value for name, value in found.items() if name not in names}


def _metadata(found: Compared, place: ComparisonContext) -> Compared:
    """Ignore the topics of a Metadata response if the request asked only for the brokers."""
    return _without(found, "topics") if place.request.topics == [] else found


def _create_topics(found: Compared, place: ComparisonContext) -> Compared:
    """Accept any positive default partition count, and ignore the id of a topic that is only validated."""
    has_default_size = any(topic.num_partitions == -1 and not topic.assignments for topic in place.request.topics)
    if has_default_size and found.get("num_partitions", 0) > 0:
        found = found | {"num_partitions": "1 or more"}
    return _without(found, "has_topic_id") if place.request.validate_only else found


def _delete_topics(found: Compared, place: ComparisonContext) -> Compared:
    """Reduce a DeleteTopics result to its topic and error code, since it may have the name, the id or both."""
    return {"name": place.topic, "error_code": found["error_code"]} if "name" in found else found


def _fetch(found: Compared, place: ComparisonContext) -> Compared:
    """Ignore the last stable offset, unless the Fetch is read_committed."""
    return found if place.request.isolation_level else _without(found, "last_stable_offset")


def _list_offsets(found: Compared, place: ComparisonContext) -> Compared:
    """Drop the fields of a ListOffsets result that cannot be compared.

    If no offset was found, the timestamp and epoch mean nothing. After DeleteRecords, Kafka may return the offset of a
    deleted record for MAX_TIMESTAMP.
    """
    if (listed := found.get("old_style_offsets")) is not None:  # Version 0, from which the suite wants one offset.
        return {"offset": listed[0] if len(listed) == 1 else str(listed)} | _without(found, "old_style_offsets")
    if "offset" not in found:
        return found
    wanted = place.wanted(found["partition_index"])
    if wanted and wanted.timestamp == MAX_TIMESTAMP and place.is_truncated:
        return _without(found, "offset", "timestamp", "leader_epoch")
    offset_first = {"offset": found["offset"]} | found
    return offset_first if found["offset"] >= 0 else _without(offset_first, "timestamp", "leader_epoch")


def _leave_group(found: Compared, place: ComparisonContext) -> Compared:
    """Accept the error of a single leaving member either in its entry or at the top level, as in older versions."""
    if len(place.request.members) > 1:
        return found
    return dict(found["members"][0]) if found.get("members") and found["error_code"] == "NONE" else found


def _describe_groups(found: Compared, _: ComparisonContext) -> Compared:
    """Ignore the protocol and assignments of a group that is not Stable, since it may show the old ones or none."""
    if found.get("group_state", "Stable") == "Stable":
        return found
    members = [member | {"member_assignment": b"", "member_metadata": b""} for member in found["members"]]
    return _without(found, "protocol_data") | {"members": members}


def _consumer_group_describe(found: Compared, _: ComparisonContext) -> Compared:
    """Treat Stable and Reconciling as one state, and add the union of the target assignments for comparison.

    Members may reach their assignment sooner or later, but together they must get the same partitions.
    """
    if "members" not in found:
        return found
    shares = (topic for member in found["members"] for topic in member["target_assignment"]["topic_partitions"])
    assigned = sorted(f"{topic['name']}-{index}" for topic in shares for index in topic["partitions"])
    is_working = found["group_state"] in ("Stable", "Reconciling")
    state = "Stable or Reconciling" if is_working else found["group_state"]
    return {"group_state": state, "assigned_partitions": assigned} | _without(found, "group_state")


def _transactions(found: Compared, _: ComparisonContext) -> Compared:
    """Identify a listed transaction by its transactional id alone.

    A differing producer id is then reported as a wrong value, not as a missing entry.
    """
    if "transactional_id" not in found:
        return found
    names = {"name": found["transactional_id"], "producer": found["producer_id"]}
    return names | _without(found, "transactional_id", "producer_id")


def _find_coordinator(found: Compared, _: ComparisonContext) -> Compared:
    """Compare only whether a coordinator was found, since any broker may be the coordinator."""
    return _without(found, "node_id") | {"has_node": found["node_id"] >= 0} if "node_id" in found else found


ALLOWANCES: Final[Mapping[int, Callable[[Compared, ComparisonContext], Compared]]] = {
    K.METADATA: _metadata,
    K.CREATE_TOPICS: _create_topics,
    K.DELETE_TOPICS: _delete_topics,
    K.FETCH: _fetch,
    K.LIST_OFFSETS: _list_offsets,
    K.FIND_COORDINATOR: _find_coordinator,
    K.LEAVE_GROUP: _leave_group,
    K.DESCRIBE_GROUPS: _describe_groups,
    K.CONSUMER_GROUP_DESCRIBE: _consumer_group_describe,
    K.DESCRIBE_TRANSACTIONS: _transactions,
    K.LIST_TRANSACTIONS: _transactions,
}
