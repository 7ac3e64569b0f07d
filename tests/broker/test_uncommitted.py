"""Tests of the coordinators' responses while writes to their internal topics cannot be committed.

The expected values come from Kafka 3.9.1 and 4.4.0. In tests/wire, `frozen_follower` and `too_few_replicas` compare the
responses to generated requests under the same conditions.
"""

from contextlib import ExitStack, closing, contextmanager, suppress

import pytest

from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey
from pykraft.testing import RejectedError
from tests.support.waiting import until
from tests.wire.replicated_sides import PROBE, WATCHED, pykraft_side
from tests.wire.sides import DEADLINE_S, Side, message, pykraft_cluster
from tests.wire.themes import transactions

pytestmark = pytest.mark.integration

K = ApiKey
UNAVAILABLE = "COORDINATOR_NOT_AVAILABLE"
COMMITTING, DELETED, STEADY, SYNCING = "aimq"
"""Group ids that hash to the same partition of `__consumer_offsets`."""


class Client:
    def __init__(self, side):
        self.side = side

    def send(self, key, version, **fields):
        """Send a request and return the name of the first error in the response, or None.

        Unless a fault is active, retry while the coordinator is unavailable or the request times out.
        """

        def is_final():
            self.response = self.side.exchange(message(key, **fields), version)
            return self.side.state or not {UNAVAILABLE, "REQUEST_TIMED_OUT"}.intersection(error_names(self.response))

        until(is_final, key.name, deadline_s=DEADLINE_S)
        return next(iter(error_names(self.response)), None)

    def commit(self, group, offset):
        topics = [{"name": PROBE, "partitions": [{"committed_offset": offset}]}]
        return self.send(K.OFFSET_COMMIT, 8, group_id=group, topics=topics)

    def offset(self, group, **options):
        error = self.send(
            K.OFFSET_FETCH, 7, group_id=group, topics=[{"name": PROBE, "partition_indexes": [0]}], **options
        )
        return error or self.response.topics[0].partitions[0].committed_offset

    def join(self, group):
        timeouts = {"session_timeout_ms": 600_000, "rebalance_timeout_ms": 600_000}
        self.send(
            K.JOIN_GROUP,
            5,
            group_id=group,
            group_instance_id="i",
            protocol_type="x",
            protocols=[{"name": "p"}],
            **timeouts,
        )
        return {"group_id": group, "generation_id": self.response.generation_id, "member_id": self.response.member_id}


@contextmanager
def client_of(release):
    no_aborts = {"transaction.abort.timed.out.transaction.cleanup.interval.ms": 10**8}
    with pykraft_side(release, {"offsets.commit.timeout.ms": 200} | no_aborts) as side:
        transactions.prepare(side)
        yield Client(side)


OF_KAFKA_4 = [UNAVAILABLE, UNAVAILABLE, UNAVAILABLE, UNAVAILABLE, 1, "NOT_COORDINATOR", 1, "Empty", 2, -1]


@pytest.mark.parametrize(
    ("release", "fault", "expected"),
    [
        ("3.9.1", "freeze", [None, "REQUEST_TIMED_OUT", "REBALANCE_IN_PROGRESS", None, 1, 1, -1, "Dead", 1, -1]),
        ("3.9.1", "raise_minimum", [None, UNAVAILABLE, UNAVAILABLE, None, 1, 1, -1, "Dead", 1, -1]),
        ("4.4.0", "freeze", OF_KAFKA_4),
        ("4.4.0", "raise_minimum", OF_KAFKA_4),
    ],
)
def test_group_requests_get_kafkas_errors_while_the_offsets_partition_cannot_commit(release, fault, expected):
    with client_of(release) as client:
        client.commit(COMMITTING, 1)
        client.commit(DELETED, 1)
        steady, syncing = client.join(STEADY), client.join(SYNCING)
        getattr(client.side, fault)(WATCHED, 9)
        found = [
            client.send(K.DELETE_GROUPS, 2, groups_names=[DELETED]),
            client.commit(COMMITTING, 2),
            client.send(K.SYNC_GROUP, 3, **syncing),
            client.send(K.HEARTBEAT, 3, **steady),
            client.offset(COMMITTING),
            client.offset(COMMITTING, require_stable=True),
            client.offset(DELETED),
            client.side.describe(DELETED).group_state,
        ]
        client.side.heal(WATCHED, 9)
        assert [*found, client.offset(COMMITTING), client.offset(DELETED)] == expected


def test_repeated_failed_attempts_to_fence_a_producer_bump_its_epoch_only_once():
    with client_of("3.9.1") as client:
        new = {"transactional_id": "d", "transaction_timeout_ms": 600_000}
        client.send(K.INIT_PRODUCER_ID, 4, **new)
        old = {"transactional_id": "d", "producer_id": client.response.producer_id, "producer_epoch": 0}
        client.send(K.ADD_OFFSETS_TO_TXN, 3, group_id="d", **old)
        client.side.raise_minimum(WATCHED, 9)
        assert [client.send(K.INIT_PRODUCER_ID, 4, **new) for _ in "ab"] == [UNAVAILABLE] * 2
        client.side.heal(WATCHED, 9)
        assert client.send(K.END_TXN, 3, committed=True, **old) == "PRODUCER_FENCED"
        until(lambda: not client.send(K.INIT_PRODUCER_ID, 4, **new), "the new producer", deadline_s=DEADLINE_S)
        assert client.response.producer_epoch == 2


def test_a_fence_bumps_the_described_epoch_before_its_record_is_replicated():
    with client_of("3.9.1") as client:
        new = {"transactional_id": "d", "transaction_timeout_ms": 1000}
        client.send(K.INIT_PRODUCER_ID, 4, **new)
        old = {"producer_id": client.response.producer_id, "producer_epoch": client.response.producer_epoch}
        assert client.send(K.ADD_OFFSETS_TO_TXN, 3, transactional_id="d", group_id="d", **old) is None
        client.side.freeze(WATCHED, 9)
        assert client.send(K.INIT_PRODUCER_ID, 4, **new) == UNAVAILABLE
        client.send(K.DESCRIBE_TRANSACTIONS, 0, transactional_ids=["d"])
        (described,) = client.response.transaction_states
        assert (described.transaction_state, described.producer_epoch) == ("Ongoing", old["producer_epoch"] + 1)
        client.side.heal(WATCHED, 9)


def test_an_internal_topic_is_not_compacted_while_an_absent_replica_may_diverge(monkeypatch):
    """Compaction could remove the first record of a leader epoch, which is needed to detect divergence.

    A replica that was offline (broker 4) would then miss the epoch's start offset. As the next leader, it would let the
    original leader (broker 1) keep a divergent write.
    """
    monkeypatch.setattr("pykraft.broker.replication.partition.INTERNAL_SEGMENT_BYTES_MAX", 1000)
    offsets = "__consumer_offsets"
    with (
        pykraft_cluster(4, "3.9.1", {"offsets.commit.timeout.ms": 200, "broker.heartbeat.interval.ms": 100}) as c,
        ExitStack() as stack,
    ):

        def lead(*order):
            c.reassign(offsets, 0, order)
            c.wait(lambda image: order[0] in image.topics_by_name[offsets].partitions[0].isr, DEADLINE_S)
            with suppress(RejectedError):  # It leads already.
                c.elect_leader(offsets, 0)
            return Client(stack.enter_context(closing(Side(c.broker(order[0]).address, is_kafka=False))))

        c.create_topic(PROBE, assignments=[[2]])
        c.create_topic(offsets, assignments=[[1, 2, 3, 4]], configs={"cleanup.policy": "compact"})
        (first := lead(1, 2, 3, 4)).commit("a", 1)
        c.broker(4).shut_down(DEADLINE_S)
        with c.inject("pause_replication", broker=2), c.inject("pause_replication", broker=3):
            first.side.state = "paused followers"
            assert first.commit("a", 999) == "REQUEST_TIMED_OUT"
            c.broker(1).pause_replication()  # Or it would truncate during its shutdown.
            c.broker(1).shut_down(DEADLINE_S)
        second = lead(2, 3, 4, 1)
        assert not any(second.commit("b", each) for each in range(40))
        c.broker(4).start()
        assert lead(4, 2, 3, 1).offset("a") == 1
        c.broker(1).resume_replication()
        c.broker(1).start()
        assert lead(1, 2, 3, 4).offset("a") == 1
