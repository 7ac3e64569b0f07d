"""Defective variants (mutants) of pykraft's broker. Each misreads a request or alters a response."""

from contextlib import contextmanager
from typing import Any, NamedTuple
from unittest.mock import patch

from pykraft.broker.network.dispatch import Dispatcher
from pykraft.broker.storage.record_batch import split_batches, with_crc
from pykraft.core.log.batch import HEADER_SIZE, read_header
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.frame import decode_request, encode_request
from pykraft.protocol.layout import layout
from pykraft.testing import cluster

BROKER_ID = 7
"""The id of the broker that gets the defect. The suite's own broker, in the same process, must stay correct."""


class Mutant(NamedTuple):
    api: K
    before: Any = None
    after: Any = None


def _change(struct, name, change):
    for field in layout(type(struct)):
        value = getattr(struct, field.attr)
        if field.attr == name:
            setattr(struct, name, change(value))
        elif field.struct is not None and value is not None:
            for each in value if field.is_array else [value]:
                _change(each, name, change)


def reads(api, name, change):
    return Mutant(api, before=lambda request: _change(request, name, change))


def writes(api, name, change):
    return Mutant(api, after=lambda _request, response: _change(response, name, change))


def error(api, right, wrong):
    return writes(api, "error_code", lambda code: wrong if code == right else code)


def _without_producer(batch):
    header = read_header(batch)
    if header.attributes & 16:
        return batch
    return with_crc(header._replace(producer_id=-1, producer_epoch=-1, base_sequence=-1), bytes(batch[HEADER_SIZE:]))


def _skip_begun_batch(request, response):
    offsets = {(t.topic or t.topic_id, p.partition): p.fetch_offset for t in request.topics for p in t.partitions}
    for topic in response.responses:
        for partition in topic.partitions:
            offset = offsets.get(
                (topic.topic, partition.partition_index), offsets.get((topic.topic_id, partition.partition_index))
            )
            batches = split_batches(bytes(partition.records or b""))
            partition.records = b"".join(batch for batch in batches if read_header(batch).base_offset >= (offset or 0))


def _leave_instead_of_pausing(request):
    """Without an instance id, the epoch -2 is an invalid request, and accepting that would be a second defect."""
    if request.member_epoch == -2 and request.instance_id is not None:
        request.member_epoch = -1


MUTANTS = {
    "ignores sequence numbers": reads(K.PRODUCE, "records", _without_producer),
    "accepts any acks": reads(K.PRODUCE, "acks", lambda acks: min(acks, 1)),
    "has another error for a large batch": error(K.PRODUCE, E.MESSAGE_TOO_LARGE, E.UNKNOWN_SERVER_ERROR),
    "skips the batch around the fetch offset": Mutant(K.FETCH, after=_skip_begun_batch),
    "has no offset out of range": error(K.FETCH, E.OFFSET_OUT_OF_RANGE, E.NONE),
    "lists no aborted transactions": writes(K.FETCH, "aborted_transactions", lambda _: []),
    "ignores the partition's byte limit": reads(K.FETCH, "partition_max_bytes", lambda _: 1 << 20),
    "lists offsets of open transactions": reads(K.LIST_OFFSETS, "isolation_level", lambda _: 0),
    "finds the first offset for any time": reads(K.LIST_OFFSETS, "timestamp", lambda time: min(time, 0)),
    "deletes one record too few": reads(K.DELETE_RECORDS, "offset", lambda offset: offset - (offset > 0)),
    "creates a topic that it should validate": reads(K.CREATE_TOPICS, "validate_only", lambda _: False),
    "only validates new partitions": reads(K.CREATE_PARTITIONS, "validate_only", lambda _: True),
    "sets a config that it should delete": reads(
        K.INCREMENTAL_ALTER_CONFIGS, "config_operation", lambda o: o * (o != 1)
    ),
    "has no error for an unknown topic": error(K.METADATA, E.UNKNOWN_TOPIC_OR_PARTITION, E.NONE),
    "drops the metadata of offsets": reads(
        K.OFFSET_COMMIT, "committed_metadata", lambda m: m if len(m or "") > 99 else ""
    ),
    "has offset 0 without a commit": writes(K.OFFSET_FETCH, "committed_offset", lambda o: 0 if o == -1 else o),
    "hides a rebalance from heartbeats": error(K.HEARTBEAT, E.REBALANCE_IN_PROGRESS, E.NONE),
    "tells the leader only of one member": writes(K.JOIN_GROUP, "members", lambda members: members[:1]),
    "loses assignments": reads(K.SYNC_GROUP, "assignments", lambda _: []),
    "claims to delete a group with members": error(K.DELETE_GROUPS, E.NON_EMPTY_GROUP, E.NONE),
    "forgets a member instead of fencing it": error(
        K.CONSUMER_GROUP_HEARTBEAT, E.FENCED_MEMBER_EPOCH, E.UNKNOWN_MEMBER_ID
    ),
    "removes a static member that pauses": Mutant(K.CONSUMER_GROUP_HEARTBEAT, before=_leave_instead_of_pausing),
    "commits instead of aborting": reads(K.END_TXN, "committed", lambda _: True),
    "lets a fenced producer believe its commit": error(K.END_TXN, E.PRODUCER_FENCED, E.NONE),
    "returns unstable offsets": reads(K.OFFSET_FETCH, "require_stable", lambda _: False),
}


@contextmanager
def mutated(mutant, release="4.4"):
    """Start a broker with the defect `mutant`, and yield its address."""
    handle = Dispatcher._handle

    async def wrongly(self, context, body):
        if context.api_key != mutant.api or context.services.broker.broker_id != BROKER_ID:
            return await handle(self, context, body)
        if mutant.before:
            mutant.before(body)
            context.frame = encode_request(decode_request(bytes(context.frame)).header, body)
        response = await handle(self, context, body)
        if mutant.after:
            response = type(response).decode(response.encode(context.api_version), context.api_version)
            mutant.after(body, response)
        return response

    with patch.object(Dispatcher, "_handle", wrongly), cluster([BROKER_ID], release=release) as running:
        yield running.bootstrap_servers
