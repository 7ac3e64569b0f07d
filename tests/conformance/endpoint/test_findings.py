"""Tests which differences from Kafka the endpoint suite reports, and the id and severity that each gets."""

import pytest

from pykraft.broker.storage.record_batch import stamped
from pykraft.conformance.endpoint.comparison import TOO_MANY, View
from pykraft.conformance.endpoint.findings import TRAILING, symptom
from pykraft.conformance.endpoint.generator.batches import batch_of, record
from pykraft.conformance.endpoint.messages import message
from pykraft.conformance.endpoint.nulls import rejected_nulls
from pykraft.conformance.endpoint.outcomes import CLOSED, NO_RESPONSE, SILENT, WAITS, WORDS, Kind, Unanswered
from pykraft.conformance.endpoint.trees import ABSENT, FieldDifference
from pykraft.faults.fields import Fields
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.api import response_class


@pytest.mark.parametrize(
    ("key", "field", "expected", "actual", "id_", "level"),
    [
        (K.HEARTBEAT, "error_code", "UNKNOWN_MEMBER_ID", "GROUP_ID_NOT_FOUND", "E-GRP-533A4", "MUST"),
        (K.SYNC_GROUP, "error_code", "UNKNOWN_MEMBER_ID", "GROUP_ID_NOT_FOUND", "E-GRP-533A4", "MUST"),
        (K.JOIN_GROUP, "", {}, NO_RESPONSE, "E-GRP-4CE92", "MUST"),
        (K.CREATE_TOPICS, "topics.error_code", "INVALID_CONFIG", "NONE", "E-TOP-DD5C8", "SHOULD"),
        (K.JOIN_GROUP, "leader", "a", "b", "E-GRP-85EE8", "KAFKA"),
        (K.JOIN_GROUP, "", {}, CLOSED, "E-GRP-A0A92", "MUST"),
        (K.JOIN_GROUP, "", {}, WAITS, "E-GRP-E62AB", "SHOULD"),
        (K.JOIN_GROUP, "", WAITS, {}, "E-GRP-2382E", "SHOULD"),
        (K.JOIN_GROUP, "", {"error_code": "MEMBER_ID_REQUIRED"}, WAITS, "E-GRP-397EE", "KAFKA"),
        (K.FETCH, "", {}, Unanswered(Kind.UNDECODABLE, "too short"), "E-REC-1218C", "MUST"),
        (K.PRODUCE, "", CLOSED, SILENT, "E-REC-C06FD", "SHOULD"),
        (K.PRODUCE, "", SILENT, CLOSED, "E-REC-E5CFD", "MUST"),
        (K.FETCH, TRAILING, 0, 4, "E-REC-F7101", "SHOULD"),
        (K.FETCH, f"responses.partitions.{TOO_MANY}", 0, 4, "E-REC-E0914", "SHOULD"),
        (K.FETCH, "responses", {}, ABSENT, "E-REC-DFE14", "MUST"),
        (K.LIST_OFFSETS, "topics.partitions.offset", 3, 1, "E-REC-8C34F", "MUST"),
        (K.DESCRIBE_TRANSACTIONS, "transaction_state", "CompleteAbort", "CompleteCommit", "E-TXN-1C402", "MUST"),
    ],
)
def test_finding_ids_and_levels_do_not_depend_on_wording(key, field, expected, actual, id_, level, monkeypatch):
    for kind in Kind:
        monkeypatch.setitem(WORDS, kind, "other words")
    assert symptom(key, FieldDifference(field, expected, actual, ""))[:2] == (id_, level)


def fetched(*sizes, value=b"v"):
    bodies = [b"".join(record(at, value) for at in range(size)) for size in sizes]
    records = b"".join(stamped(batch_of(bodies[at], size, 0), sum(sizes[:at]), 0) for at, size in enumerate(sizes))
    return Fields(response_class(K.FETCH), {"responses": [{"topic": "t", "partitions": [{"records": records}]}]}).new()


@pytest.mark.parametrize(
    ("actual", "fields"),
    [(fetched(1, 2), []), (fetched(1), []), (fetched(), ["offset"]), (fetched(3, value=b"w"), ["value"])],
)
def test_a_fetch_response_may_rebatch_or_shorten_the_records_but_must_not_be_empty(actual, fields):
    view = View(message(K.FETCH, topics=[{"topic": "t", "partitions": [{}]}]), 12, "", 0, {})
    assert [each.field.rpartition(".")[2] for each in view.differences(fetched(3), actual)] == fields


@pytest.mark.parametrize(
    ("key", "version", "topics", "partition", "is_failure"),
    [
        (K.FETCH, 12, "responses", {"records": None, "error_code": 1}, False),
        (K.FETCH, 12, "responses", {"records": None}, True),
        (K.FETCH, 12, "responses", {"records": b"", "aborted_transactions": None}, False),
        (K.OFFSET_FETCH, 7, "topics", {"metadata": None}, False),
        (K.DESCRIBE_TOPIC_PARTITIONS, 0, "topics", {"eligible_leader_replicas": [], "last_known_elr": None}, True),
        (K.DESCRIBE_TOPIC_PARTITIONS, 0, "topics", {"eligible_leader_replicas": None, "last_known_elr": []}, True),
    ],
)
def test_a_null_response_field_is_a_failure_only_if_a_real_client_rejects_it(
    key, version, topics, partition, is_failure
):
    response = Fields(response_class(key), {topics: [{"partitions": [partition]}]}).new()
    assert [symptom(key, null).level for null in rejected_nulls(response, version)] == ["MUST"] * is_failure
