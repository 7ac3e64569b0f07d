"""The allow-list lets the endpoint suite send only requests that cannot harm other users of the cluster."""

from contextlib import suppress
from random import Random

import pytest

from pykraft.conformance.endpoint.allow_list import AllowList, RefusedError
from pykraft.conformance.endpoint.generator.batches import batch_of, record
from pykraft.conformance.endpoint.messages import message
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.api import response_class
from tests.wire import batches

PRODUCER = {"transactional_id": "own-tx", "producer_id": 7, "producer_epoch": 2}


@pytest.fixture
def allowed():
    made = AllowList("own-")
    issued = response_class(K.INIT_PRODUCER_ID)(producer_id=7, producer_epoch=2)
    made.learn(message(K.INIT_PRODUCER_ID, transactional_id="own-tx"), issued)
    return made


def produce(topic="own-t", records=None, transactional_id=None, **header):
    records = batch_of(record(0, b"v"), 1, 0, **header) if records is None else records
    data = [{"name": topic, "partition_data": [{"records": records}]}]
    return message(K.PRODUCE, transactional_id=transactional_id, topic_data=data), 9


def test_requests_for_the_suites_own_resources_are_allowed_and_those_resources_are_tracked(allowed):
    allowed.check(*produce())
    allowed.check(*produce(transactional_id="own-tx", attributes=16, producer=(7, 2, 0)))
    assert allowed.touched == {"topic": {"own-t"}, "group": set(), "transactional id": {"own-tx"}}


REFUSED = {
    "an internal topic": produce("__consumer_offsets"),
    "another's producer id": produce(producer=(8, 0, 0)),
    "a later epoch": produce(transactional_id="own-tx", attributes=16, producer=(7, 3, 0)),
    "a control batch": produce(attributes=32),
    "a large request": produce(records=batch_of(record(0, bytes(17 << 20)), 1, 0)),
    "a large request without records": (message(K.DELETE_GROUPS, groups_names=["own-" + "g" * 30_000] * 3), 2),
    "another's topic": (message(K.DELETE_TOPICS, topic_names=["own-t", "orders"]), 5),
    "another's topic id": (message(K.DELETE_TOPICS, topics=[{"topic_id": b"\1" * 16}]), 6),
    "a topic that Metadata would create": (message(K.METADATA, topics=[{"name": "orders"}]), 1),
    "another's group": (message(K.DELETE_GROUPS, groups_names=["billing"]), 2),
    "another's transactional id": (message(K.INIT_PRODUCER_ID, transactional_id="billing"), 4),
    "a broker's config": (message(K.ALTER_CONFIGS, resources=[{"resource_type": 4, "resource_name": "own-"}]), 1),
    "many configs to describe": (message(K.DESCRIBE_CONFIGS, resources=[{"resource_type": 4}] * 33), 4),
    "many partitions": (message(K.CREATE_TOPICS, topics=[{"name": "own-t", "num_partitions": 9}]), 7),
    "a long list": (message(K.DELETE_GROUPS, groups_names=["own-g"] * 33), 2),
    "a follower's fetch": (message(K.FETCH, replica_id=1), 12),
    "another's fetch session": (message(K.FETCH, session_id=5), 12),
    **{
        key.name: (message(key), 1)
        for key in (K.WRITE_TXN_MARKERS, K.DELETE_ACLS, K.ALTER_CLIENT_QUOTAS, K.UPDATE_FEATURES, K.ELECT_LEADERS)
    },
}


@pytest.mark.parametrize("name", REFUSED)
def test_the_allow_list_refuses_requests_that_could_affect_other_users_of_the_cluster(allowed, name):
    with pytest.raises(RefusedError):
        allowed.check(*REFUSED[name])


def test_txn_offset_commit_is_allowed_only_between_add_offsets_to_txn_and_end_txn(allowed):
    commit = message(K.TXN_OFFSET_COMMIT, group_id="own-g", **PRODUCER)
    with pytest.raises(RefusedError):
        allowed.check(commit, 3)
    allowed.learn(message(K.ADD_OFFSETS_TO_TXN, group_id="own-g", **PRODUCER), response_class(K.ADD_OFFSETS_TO_TXN)())
    allowed.check(commit, 3)
    allowed.check(message(K.END_TXN, **PRODUCER), 3)
    with pytest.raises(RefusedError):
        allowed.check(commit, 3)


def test_the_allow_list_refuses_to_send_any_malformed_batch(allowed):
    rng, passed = Random(0), set()
    for _ in range(600):
        records, note = batches.generate(rng, 10**12, (-1, -1, -1))
        with suppress(RefusedError):
            allowed.check(*produce(records=records))
            passed.add(note.partition(", ")[2])
    of_time = {"far future", "far past", "no timestamps", "largest timestamp low", "largest timestamp high"}
    tolerated = {"bytes behind the stream"}  # Only with a codec whose decoders ignore them.
    assert passed - of_time - tolerated == {"None", "no key", "large", "leader epoch"}
