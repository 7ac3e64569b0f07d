"""The routes of `pykraft cluster` that write and read records, and wait for consumer groups."""

from base64 import b64encode
from contextlib import suppress
from typing import Annotated, Final, TypedDict

import msgspec

from pykraft.faults.errors import FaultError
from pykraft.testing.clusters.cluster_handle import Cluster
from pykraft.testing.clusters.cluster_records import LEADERS_TIMEOUT_S
from pykraft.testing.clusters.records import Data, Record
from pykraft.testing.http.lists import Waiting
from pykraft.testing.http.routes import Arguments, Int32, Routes, Seconds, about

RECORDS: Final = Routes("Records and groups of pykraft cluster")


class Header(TypedDict):
    """A header of a record."""

    name: Annotated[str, about("its name", "trace")]
    value: Annotated[str | None, about("its value as text; null if it is null or not UTF-8", "7")]
    value_base64: Annotated[str | None, about("its value in base64", "Nw==")]


class TopicRecord(TypedDict):
    """A record of a topic."""

    topic: Annotated[str, about("the topic", "orders")]
    partition: Annotated[int, about("the partition", 0)]
    offset: Annotated[int, about("the offset", 0)]
    timestamp_ms: Annotated[int, about("the timestamp, in ms since 1970", 1_700_000_000_000)]
    key: Annotated[str | None, about("the key as text; null if it is null or not UTF-8", "ann")]
    key_base64: Annotated[str | None, about("the key in base64", "YW5u")]
    value: Annotated[str | None, about("the value as text; null if it is null or not UTF-8", "tea")]
    value_base64: Annotated[str | None, about("the value in base64", "dGVh")]
    headers: Annotated[list[Header], about("the headers")]


class NewHeader(msgspec.Struct, forbid_unknown_fields=True):
    """A header of a new record."""

    name: Annotated[str, about("its name", "trace")]
    value: Annotated[str | None, about("its value as text")] = None
    value_base64: Annotated[bytes | None, about("its value in base64, instead")] = None


class NewRecord(Arguments):
    topic: Annotated[str, about("the topic")]
    value: Annotated[str | None, about("the value as text; without any, the record is a tombstone")] = None
    value_base64: Annotated[bytes | None, about("the value in base64, instead")] = None
    key: Annotated[str | None, about("the key as text")] = None
    key_base64: Annotated[bytes | None, about("the key in base64, instead")] = None
    headers: Annotated[dict[str, str | None] | list[NewHeader] | None, about("texts by name, or a list")] = None
    partition: Annotated[Int32 | None, about("the partition; by default that of the key")] = None
    wait_s: Annotated[Seconds, about("wait this long for a leader and its followers")] = LEADERS_TIMEOUT_S


class OfTopic(Waiting, kw_only=True):
    topic: Annotated[str, about("the topic")]


class OfGroup(Arguments):
    group: Annotated[str, about("the group id")]
    wait_s: Annotated[Seconds, about("wait this long")] = 0


class AssignedPartition(TypedDict):
    """A partition, and the member of the group that has it."""

    member_id: Annotated[str, about("the member id", "billing-1-4f1c")]
    topic: Annotated[str, about("the topic", "orders")]
    partition: Annotated[int, about("the partition", 0)]


@RECORDS.add("POST /records", example={"topic": "orders", "key": "ann", "value": "tea"})
def produce(cluster: Cluster, arguments: NewRecord) -> TopicRecord:
    """Write a record as a producer with `acks=all` would."""
    given = arguments.headers
    headers = [(each.name, _given(each, "value")) for each in given] if isinstance(given, list) else given
    record = cluster.produce(
        arguments.topic,
        _given(arguments, "value"),
        key=_given(arguments, "key"),
        headers=headers,
        partition=arguments.partition,
        timeout_s=arguments.wait_s,
    )
    return _shown(record)


@RECORDS.add("GET /records", example={"topic": "orders"})
def list_records(cluster: Cluster, arguments: OfTopic) -> list[TopicRecord]:
    """List the records that a `read_committed` consumer gets, or wait for `count` of them."""
    if arguments.needed:
        found = cluster.wait_records(arguments.topic, count=arguments.needed, timeout_s=arguments.wait_s or 0)
    else:
        found = cluster.records(arguments.topic)
    return [_shown(each) for each in found]


@RECORDS.add("GET /groups/assigned", example={"group": "billing"})
def wait_assigned(cluster: Cluster, arguments: OfGroup) -> list[AssignedPartition]:
    """Wait until a consumer group is stable and has an assignment, then list the assigned partitions."""
    members = cluster.wait_assigned(arguments.group, timeout_s=arguments.wait_s).items()
    return [{"member_id": key, "topic": topic, "partition": index} for key, own in members for topic, index in own]


@RECORDS.add("GET /groups/consumed", example={"group": "billing"})
def wait_consumed(cluster: Cluster, arguments: OfGroup) -> None:
    """Wait until a group's commits are past all records of its topics."""
    cluster.wait_consumed(arguments.group, timeout_s=arguments.wait_s)


class Reset(Arguments):
    data: Annotated[bool, about("also remove topics, groups and transactions")] = False
    records: Annotated[bool, about("also empty the topics, and keep them and their groups")] = False


@RECORDS.add("POST /reset")
def reset(cluster: Cluster, arguments: Reset) -> None:
    """Prepare for the next test: remove rules and faults, and start stopped nodes. With `data`, also remove topics,
    groups and transactions, and recreate the initial topics. With `records`, only empty the topics.
    """
    cluster.reset(data=arguments.data, records=arguments.records)


def _given(arguments: NewRecord | NewHeader, name: str) -> Data:
    text: str | None = getattr(arguments, name)
    data: bytes | None = getattr(arguments, f"{name}_base64")
    if text is not None and data is not None and text != _text(data):
        raise FaultError(f"{name} and {name}_base64 differ: give only one of them")
    return text if data is None else data


def _text(data: bytes | None) -> str | None:
    with suppress(UnicodeError):
        return None if data is None else data.decode()
    return None


def _base64(data: bytes | None) -> str | None:
    return None if data is None else b64encode(data).decode()


def _shown(record: Record) -> TopicRecord:
    return {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        "key": _text(record.key),
        "key_base64": _base64(record.key),
        "value": _text(record.value),
        "value_base64": _base64(record.value),
        "headers": [{"name": name, "value": _text(v), "value_base64": _base64(v)} for name, v in record.headers],
    }
