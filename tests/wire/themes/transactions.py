"""Generates requests of transactional producers and their consumers, mostly valid and in mixed versions.

After each request that may change a transaction, the transaction is described on both clusters once its markers are
written. No transaction includes a partition of broker 2, which accepts no markers in the Kafka cluster.
"""

from itertools import count

from msgspec.structs import asdict

from pykraft.broker.coordinator.records import partition_for
from pykraft.conformance.endpoint.generator import transactions
from pykraft.conformance.endpoint.generator.episodes import STATE
from pykraft.conformance.endpoint.generator.transactions import READS
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import error_name
from tests.support.waiting import until
from tests.wire.comparison import CHANGE_STATE, Replay
from tests.wire.episodes import Recorder
from tests.wire.requests import TIMEOUT_MS
from tests.wire.sides import DEADLINE_S, message
from tests.wire.themes import Theme

K = ApiKey
HASTY_MS = 1
"""A transaction timeout that expires at once. The comparison waits until the coordinator has aborted it."""
UNKNOWN_ID = 10**6
"""A producer id that no coordinator has given out."""
CHANGES = transactions.CHANGES | {K.WRITE_TXN_MARKERS: 3, K.DELETE_RECORDS: 1}
TOPIC, GROUP, TRANSACTIONAL_ID = 2, 3, 5
ALL, READ, WRITE, DESCRIBE = 2, 3, 4, 8
DENY, ALLOW = 2, 3


def settled(side, request):
    """Poll DescribeTransactions until the transaction is neither completing nor timing out. Return the response."""

    def is_settled():
        responses.append(side.exchange(request, 0))
        [each] = responses[-1].transaction_states
        is_timing_out = each.transaction_state == "Ongoing" and each.transaction_timeout_ms == HASTY_MS
        return not (is_timing_out or each.transaction_state.startswith("Prepare"))

    responses = []
    until(is_settled, "the end of a transaction", lambda: str(responses[-1]), deadline_s=DEADLINE_S, poll_s=0.002)
    return responses[-1]


def names(stem, *, at_broker_2=False):
    """Yield group or transactional ids that start with `stem` and are coordinated by broker 1.

    With `at_broker_2`, yield the ids that broker 2 coordinates instead.
    """
    return (name for n in count() if (partition_for(name := f"{stem}{n}", 4) == 3) == at_broker_2)


class Transactions(Recorder, transactions.Transactions):
    length = 150
    apis = frozenset({*CHANGES, *READS})

    def set_up(self):
        prefix = self.builder.prefix
        ids, groups = names(f"{prefix}tx-"), names(f"{prefix}group-")
        self.groups = {next(ids): next(groups) for _ in range(3)}
        self.elsewhere, self.known = next(names(f"{prefix}tx-", at_broker_2=True)), {}
        self.topics = [prefix + each for each in ("plain", "plain", self.rng.choice(["strict", "stamped", "packed"]))]
        for _ in range(5):
            self.kafka.exchange(message(K.INIT_PRODUCER_ID, transactional_id=None), 0)

    def run_action(self):
        self.id = self.rng.choice(list(self.groups))
        if self.rng.random() < 0.03:
            self.act_without_permission()
        else:
            self.act(CHANGES | READS if self.id in self.known else {K.INIT_PRODUCER_ID: 1, K.END_TXN: 0.2})

    def choose(self, weights):
        key = super().choose(weights)
        if key in (K.PRODUCE, K.TXN_OFFSET_COMMIT) and self.state and self.state.transaction_timeout_ms == HASTY_MS:
            return K.INIT_PRODUCER_ID  # The write would race with the timeout.
        return key

    def observe(self):
        [state] = settled(self.kafka, message(K.DESCRIBE_TRANSACTIONS, transactional_ids=[self.id])).transaction_states
        super().observe()
        if state.transaction_state != "Ongoing":
            self.wait_stable()

    def wait_stable(self):
        """Wait until the group's offsets are stable, because Kafka 3 applies a transaction marker with a delay."""
        offsets = message(K.OFFSET_FETCH, group_id=self.groups[self.id], topics=None, require_stable=True)
        until(
            lambda: not any(p.error_code for t in self.kafka.exchange(offsets, 7).topics for p in t.partitions),
            "stable offsets",
            deadline_s=DEADLINE_S,
            poll_s=0.002,
        )

    def act_without_permission(self):
        kind, name, operation = self.rng.choice(
            [
                (TRANSACTIONAL_ID, self.id, WRITE),
                (TRANSACTIONAL_ID, self.id, DESCRIBE),
                (TOPIC, self.topics[0], WRITE),
                (TOPIC, self.topics[0], DESCRIBE),
                (TOPIC, self.topics[0], READ),
                (GROUP, self.groups[self.id], READ),
            ]
        )
        acl = {
            "resource_type": kind,
            "resource_name": name,
            "resource_pattern_type": 3,
            "principal": "User:*",
            "host": "*",
        }
        creations = [
            acl | {"operation": ALL, "permission_type": ALLOW},
            acl | {"operation": operation, "permission_type": DENY},
        ]
        self.send(message(K.CREATE_ACLS, creations=creations), 3)
        describing = dict.fromkeys((K.DESCRIBE_TRANSACTIONS, K.LIST_TRANSACTIONS, K.FIND_COORDINATOR), 1)
        for _ in range(4):
            self.act(describing if operation == DESCRIBE else dict.fromkeys(CHANGES, 1))
        everything = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
        everything |= dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
        self.send(message(K.DELETE_ACLS, filters=[everything]), 3)

    # -- values --------------------------------------------------------------------------------------------------

    def producer(self, rate=0.15):
        producer_id, epoch = (self.state.producer_id, self.state.producer_epoch) if self.state else (UNKNOWN_ID, 0)
        wrong = (producer_id, epoch - 1), (producer_id, epoch - 1), (producer_id, epoch + 1), (UNKNOWN_ID, epoch)
        return self.pick([(producer_id, epoch)], *wrong, rate=rate)

    def any_id(self):
        return self.pick([self.id], "", self.elsewhere, next(names(f"{self.builder.prefix}absent-")), rate=0.06)

    def sequence(self, last, following, *, is_first):
        return self.pick([0 if is_first else following], last, following + 1, 0, rate=0.15)

    def fetch_bytes(self, topic):
        return self.pick([1 << 20], 1, 200, rate=0.3) if topic == self.topics[0] else 1 << 20

    # -- requests ------------------------------------------------------------------------------------------------

    def fields_by_api(self):
        own = {K.WRITE_TXN_MARKERS: self.write_txn_markers, K.DELETE_RECORDS: self.delete_records}
        return super().fields_by_api() | own

    def init_producer_id(self):
        self.send(message(K.INIT_PRODUCER_ID, transactional_id=None), 0)  # The replay catches up with Kafka's ids.
        timeout_ms = self.pick([TIMEOUT_MS], HASTY_MS, HASTY_MS, 0, 900_001, rate=0.2)
        producer_id, epoch = self.pick([(-1, -1), self.producer(0.4)]) if self.version >= 3 else (-1, -1)
        name = self.pick([self.id], "", self.elsewhere, rate=0.06)
        return {
            "transactional_id": name,
            "transaction_timeout_ms": timeout_ms,
            "producer_id": producer_id,
            "producer_epoch": epoch,
        }

    def add_partitions_to_txn(self):
        wrong = ("absent", 0), (self.topics[0], 9), *[("__consumer_offsets", 0)] * (self.version < 4)
        topics = [{"name": topic, "partitions": indexes} for topic, indexes in self.partitions(*wrong)]
        fields = self.identity() | {"topics": self.pick([topics], [], rate=0.02)}
        if self.version < 4:
            return {f"v3_and_below_{name}": value for name, value in fields.items()}
        return {"transactions": [fields | {"verify_only": self.rng.random() < 0.3}]}

    def produce(self):
        added = self.added()
        chosen = {self.pick(added or [self.partition()], self.partition(), (self.topics[0], 2), rate=0.2) for _ in "ab"}
        producer, topics, is_transactional = self.producer(), {}, self.rng.random() < 0.93
        for topic, index in sorted(chosen)[: self.pick([1], 2, rate=0.3)]:
            is_new = (topic, index) not in added
            producer = self.pick([producer], (UNKNOWN_ID + 1, 0), (-1, -1), rate=0.02)
            if self.state and producer[1] > self.state.producer_epoch and not (is_transactional and is_new):
                producer = UNKNOWN_ID, 0  # It would be stored, and Kafka's coordinator would never get its marker in.
            records = self.batch((topic, index), producer, 16 * is_transactional)
            topics.setdefault(topic, []).append({"index": index, "records": records})
        name = self.pick([self.id], None, next(names(f"{self.builder.prefix}absent-")), rate=0.04)
        data = [self.topic(topic, 13) | {"partition_data": each} for topic, each in topics.items()]
        return {"transactional_id": name, "acks": self.pick([-1], 1), "timeout_ms": 60_000, "topic_data": data}

    def txn_offset_commit(self):
        fields = super().txn_offset_commit()
        if fields["transactional_id"] == self.elsewhere:
            fields["transactional_id"] = self.id
        has_offsets = self.state and any(each.topic == "__consumer_offsets" for each in self.state.topics)
        if has_offsets and fields["producer_epoch"] > self.state.producer_epoch:
            fields["producer_id"] = UNKNOWN_ID  # As in `produce`.
        if self.version >= 3:
            fields |= self.pick([{}], {"generation_id": 1}, {"member_id": "unknown"}, {"group_instance_id": "i"})
        return fields

    def write_txn_markers(self):
        producer_id, epoch = self.producer(0.3)
        coordinator_epoch = self.pick([0], -1, rate=0.3)
        if not self.state or producer_id == UNKNOWN_ID or epoch > self.state.producer_epoch:
            producer_id, coordinator_epoch = UNKNOWN_ID, self.rng.randrange(3)
        wrong = ("absent", 0), (self.topics[0], 2)
        marker = {
            "producer_id": producer_id,
            "producer_epoch": epoch,
            "coordinator_epoch": coordinator_epoch,
            "transaction_result": self.rng.random() < 0.3,
            "transaction_version": self.rng.choice([0, 2]),
            "topics": [{"name": topic, "partition_indexes": indexes} for topic, indexes in self.partitions(*wrong)],
        }
        return {"markers": self.pick([[marker]], [], rate=0.05)}

    def delete_records(self):
        topic, index = self.partition()
        offset = self.builder.ends.get(
            (topic, index), 0
        )  # The end of a batch: within one, Kafka 4 rounds the LSO down.
        return {
            "topics": [{"name": topic, "partitions": [{"partition_index": index, "offset": offset}]}],
            "timeout_ms": 60_000,
        }

    def describe_transactions(self):
        return {
            "transactional_ids": list(dict.fromkeys([self.any_id(), self.pick(list(self.groups), "", self.elsewhere)]))
        }

    def list_transactions(self):
        states = ["Ongoing", "Empty", "CompleteAbort", "CompleteCommit", "Dead", "PrepareEpochFence", "ongoing"]
        patterns = "", ".*tx-[01]", "tx", "(", "(?=e).*"
        return {
            "state_filters": self.rng.sample(states, self.pick([0], 1, 3, rate=0.5)),
            "producer_id_filters": self.pick([[]], [self.producer()[0]], rate=0.3),
            "duration_filter": self.pick([-1], 10**9, rate=0.3) if self.version >= 1 else -1,
            "transactional_id_pattern": self.pick([None], *patterns, rate=0.6) if self.version >= 2 else None,
        }


class TransactionsReplay(Replay):
    change_state = CHANGE_STATE | CHANGES.keys()

    def send(self, step):
        if step.note == STATE:
            return settled(self.side, step.request)
        response = super().send(step)
        while step.request.API_KEY == K.INIT_PRODUCER_ID and step.request.transactional_id is None:
            if not 0 <= response.producer_id < step.response.producer_id:
                break
            response = super().send(step)
        return response

    def normal(self, step, response, ids):
        key = getattr(response, "API_KEY", None)
        if key == K.DESCRIBE_TRANSACTIONS:
            return {"transaction_states": [_described(each) for each in response.transaction_states]}
        found = super().normal(step, response, ids)
        if key == K.LIST_TRANSACTIONS:
            states, prefix = found["transaction_states"], self.episode.prefix
            found["transaction_states"] = [each for each in states if each["transactional_id"].startswith(prefix)]
            found["unknown_state_filters"] = sorted(found["unknown_state_filters"])
        return found


def _described(state):
    return asdict(state) | {
        "error_code": error_name(state.error_code),
        "transaction_start_time_ms": min(state.transaction_start_time_ms, 1),
        "topics": sorted((each.topic, index) for each in state.topics for index in each.partitions),
    }


def prepare(side):
    """Create `__transaction_state`, of which broker 2 leads a quarter, and wait for the coordinators to load."""
    side.create_topic("__transaction_state", [1, 1, 1, 2])
    request = message(K.DESCRIBE_TRANSACTIONS, transactional_ids=["d", "e", "f"])  # Of partitions 0, 1 and 2.
    until(
        lambda: {each.error_code for each in side.exchange(request, 0).transaction_states} == {105},  # Not found.
        "the coordinators",
        deadline_s=DEADLINE_S,
    )


THEME = Theme(
    recorder=Transactions,
    replay=TransactionsReplay,
    settings=lambda _release: {
        "transaction.state.log.num.partitions": "4",
        "transaction.abort.timed.out.transaction.cleanup.interval.ms": "20",
    },
    prepare=prepare,
    ci_seeds=3,
    nightly_seeds=40,
    nightly_requests=8_000,
)
