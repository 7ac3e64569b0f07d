"""Generates request sequences during which the partitions stop committing writes.

A sequence begins on a healthy cluster, and continues with a paused follower or too few in-sync replicas. After the
cluster has healed, it reads back the groups and their offsets.
"""

import time
from functools import partial
from itertools import islice

from pykraft.broker.coordinator.records import partition_for
from pykraft.conformance.endpoint.generator.episodes import OF_MEMBERS, exchange
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey
from tests.wire import episodes, replicated_sides
from tests.wire.comparison import Replay
from tests.wire.replicated_sides import FROZEN, PROBE
from tests.wire.requests import TIMEOUT_MS
from tests.wire.sides import UNUSED_GROUPS, message
from tests.wire.themes import Theme, consumer_groups, transactions

K = ApiKey
HEALTHY_TURNS, FAILING_TURNS = 50, 60
PRODUCE_TIMEOUT_MS, COMMIT_TIMEOUT_MS, TRANSACTION_TIMEOUT_MS = 30, 500, 1000
TIMEOUTS = {
    "COORDINATOR_NOT_AVAILABLE",
    "NOT_COORDINATOR",
    "NOT_ENOUGH_REPLICAS",
    "REBALANCE_IN_PROGRESS",
    "REQUEST_TIMED_OUT",
}


def _call(method, side, request, version):
    """Call the named method of `side`, such as `freeze`, which changes the cluster's state and sends the request."""
    return getattr(side, method)(request, version)


class OverloadError(Exception):
    """The healthy cluster was so slow that a write may have timed out."""


class Phases:
    """A recorder mixin that sends requests before, during and after a period in which partitions cannot commit.

    `failure` selects the cause: a paused follower (FROZEN) or too few in-sync replicas (TOO_FEW).
    """

    failure = None

    def generate(self):
        self.stalled = set()
        """The partitions of __consumer_offsets that are known to have an uncommitted write."""
        try:
            self.set_up()
            self.run_actions(HEALTHY_TURNS)
        except OverloadError:
            self.steps.pop()
            return
        look = message(K.METADATA, topics=[{"name": PROBE}])
        self.send(look, 1, partial(_call, "freeze" if self.failure == FROZEN else "raise_minimum"))
        self.run_actions(FAILING_TURNS)
        self.send(look, 1, partial(_call, "heal"))
        for group_id in sorted({getattr(each.request, "group_id", "") for each in self.steps} - {""}):
            self.send(message(K.OFFSET_FETCH, group_id=group_id, topics=None), 7)
        self.send(message(K.LIST_GROUPS), 3)

    def send(self, request, version, sending=exchange):
        key, state = request.API_KEY, self.kafka.state
        if key == K.PRODUCE and state is None and request.acks in (0, 1):
            request.acks = -1  # Else the next request would race with the follower.
        if key in (K.PRODUCE, K.DELETE_RECORDS) and state == FROZEN:
            request.timeout_ms = PRODUCE_TIMEOUT_MS
        if key == K.JOIN_GROUP and state and self.hides_new_groups:
            self.stall(partition_for(request.group_id, 4))
            sending = exchange
        begun_s = time.monotonic()
        response = super().send(request, version, sending)
        if not state and time.monotonic() - begun_s > COMMIT_TIMEOUT_MS / 1000 and TIMEOUTS & {*error_names(response)}:
            raise OverloadError
        return response

    def stall(self, index):
        """Leave an uncommitted write in a partition of `__consumer_offsets`, so that a waiting JoinGroup times out.

        This is needed because Kafka 4 gives no way to detect a waiting JoinGroup while the partition cannot commit.
        """
        if index < len(UNUSED_GROUPS) and index not in self.stalled:
            self.stalled.add(index)
            topics = [{"name": PROBE, "partitions": [{}]}]
            self.send(message(K.OFFSET_COMMIT, group_id=UNUSED_GROUPS[index], topics=topics), 8)


class General(Phases, episodes.General):
    apis = OF_MEMBERS | {
        K.PRODUCE,
        K.FETCH,
        K.LIST_OFFSETS,
        K.DELETE_RECORDS,
        K.OFFSET_FOR_LEADER_EPOCH,
        K.DESCRIBE_PRODUCERS,
        K.OFFSET_FETCH,
        K.DESCRIBE_GROUPS,
        K.LIST_GROUPS,
        K.DELETE_GROUPS,
        K.OFFSET_DELETE,
        K.FIND_COORDINATOR,
    }
    weights = episodes.WEIGHTS | {K.PRODUCE: 12, K.FETCH: 5, K.LIST_OFFSETS: 4, K.JOIN_GROUP: 10, K.DELETE_GROUPS: 4}

    def set_up(self):
        for group_id in self.builder.groups[:2]:
            topics = [{"name": self.builder.prefix + "plain", "partitions": [{"committed_offset": 5}]}]
            self.send(message(K.OFFSET_COMMIT, group_id=group_id, topics=topics), 8)


class Transactions(Phases, transactions.Transactions):
    """Generates transactional requests while partitions cannot commit.

    A producer whose write has timed out resends it once and then only reads, since pykraft keeps that write pending.
    """

    def set_up(self):
        super().set_up()
        ids, groups = (transactions.names(self.builder.prefix + each) for each in ("tx-", "group-"))
        self.groups, self.stuck = dict(islice(zip(ids, groups, strict=True), 6)), set()

    def run_actions(self, count):
        for _ in range(count // 2 if self.kafka.state else 2 * count):
            self.id, before = self.rng.choice(list(self.groups)), len(self.steps)
            is_frozen = self.kafka.state == FROZEN
            if self.id in self.stuck:
                self.act(transactions.READS)
            elif self.id in self.known:  # A marker would wait for request.timeout.ms.
                self.act(transactions.CHANGES | transactions.READS | ({K.WRITE_TXN_MARKERS: 0} if is_frozen else {}))
            else:
                self.act({K.INIT_PRODUCER_ID: 1})
            for step in self.steps[before:] if is_frozen else ():
                if {"COORDINATOR_NOT_AVAILABLE", "NOT_ENOUGH_REPLICAS"}.intersection(error_names(step.response)):
                    self.stuck.add(self.id)
                    self.send(step.request, step.version)

    def init_producer_id(self):
        """Return InitProducerId fields with a short transaction timeout, which also limits the coordinator's writes."""
        fields = super().init_producer_id()
        is_valid = fields["transaction_timeout_ms"] in (TIMEOUT_MS, transactions.HASTY_MS)
        return fields | ({"transaction_timeout_ms": TRANSACTION_TIMEOUT_MS} if is_valid else {})

    def wait_stable(self):
        if self.kafka.state is None:
            super().wait_stable()


class ConsumerGroups(Phases, consumer_groups.ConsumerGroupRecorder):
    """Generates KIP-848 group requests while partitions cannot commit.

    The assignor is `range`, because the replay cannot copy Kafka's assignments from outdated group descriptions.
    """

    def set_up(self):
        self.has_patterns = False

    def assignor(self):
        return "range"

    def joining(self):
        return super().joining() | {"member_id": f"m{next(self.numbers)}"}

    def change_topics(self):
        """Leave the topics unchanged, because a new topic would have no follower."""


KINDS = (
    (General, Replay),
    (Transactions, transactions.TransactionsReplay),
    (General, Replay),
    (ConsumerGroups, consumer_groups.ConsumerGroupReplay),
)
"""The (recorder class, replay class) pairs. Each request sequence selects one pair by its seed.

Before Kafka 4, `General` is used instead of `ConsumerGroups`.
"""


def _kind(side, seed):
    kind = KINDS[seed % len(KINDS)]
    return KINDS[0] if kind is KINDS[-1] and 6 not in side.versions[K.DESCRIBE_GROUPS] else kind


def theme(state):
    """Return the `Theme` whose partitions stop committing because of `state`, which is FROZEN or TOO_FEW."""

    def recorder(kafka, served, seed):
        made = _kind(kafka, seed)[0](kafka, served, seed)
        made.failure = state
        return made

    def replay(side, episode):
        return _kind(side, int(episode.prefix.strip("e-")))[1](side, episode)

    def settings(release):
        of_consumers = consumer_groups.settings(release) | {"group.consumer.assignors": "range", "group.max.size": "2"}
        return (of_consumers if release >= "4" else {}) | {
            "offsets.commit.timeout.ms": str(COMMIT_TIMEOUT_MS),
            "transaction.state.log.num.partitions": "4",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms": str(10**8),
        }

    def prepare(side):
        transactions.prepare(side)
        side.wait_replicated()

    recorder.apis = General.apis | Transactions.apis
    return Theme(recorder, replay, settings, prepare, nightly_seeds=16, nightly_failing=500, sides=replicated_sides)
