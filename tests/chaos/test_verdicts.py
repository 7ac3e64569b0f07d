"""The verdict on constructed histories of requests, with a clock that the test sets and without sockets."""

from types import SimpleNamespace

import pytest

from pykraft.broker.network.connection import Exchange
from pykraft.broker.storage.record_batch import encode_batch, stamped, with_crc
from pykraft.chaos import faults as f
from pykraft.chaos.catch_up import CatchUp
from pykraft.chaos.causes import Cause
from pykraft.chaos.consumers import Fetched
from pykraft.chaos.evidence import Doubt
from pykraft.chaos.findings import findings_of, merged
from pykraft.chaos.harms import NoEffect
from pykraft.chaos.recorder import Recorder
from pykraft.image.model import TopicPartition
from pykraft.log.batch import HEADER_SIZE, read_header
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import encode_request, encode_response
from pykraft.protocol.messages.add_offsets_to_txn_request import AddOffsetsToTxnRequestData
from pykraft.protocol.messages.add_partitions_to_txn_request import AddPartitionsToTxnRequestData
from pykraft.protocol.messages.end_txn_request import EndTxnRequestData
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.produce_response import (
    PartitionProduceResponse,
    ProduceResponseData,
    TopicProduceResponse,
)
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.sasl_handshake_request import SaslHandshakeRequestData
from pykraft.protocol.messages.txn_offset_commit_request import TxnOffsetCommitRequestData
from pykraft.testing.chaos.injector import InjectedFault
from tests.chaos.wire import produce_request_of

ID = b"i" * 16
NAME, KEY = ("t", 0), TopicPartition(ID, 0)
IMAGE = SimpleNamespace(topics_by_name={"t": SimpleNamespace(name="t", id=ID)})
BROKER = SimpleNamespace(broker_id=1, metadata_log=SimpleNamespace(image=IMAGE))
SILENCE = "no response"


class Leader(list):
    """A partition and its log, which has one record in each batch."""

    start_offset = size_bytes = 0
    end_offset = high_watermark = last_stable_offset = property(len)
    log = property(lambda self: self)
    state, config = SimpleNamespace(replicas=[1, 2, 3]), SimpleNamespace(min_insync_replicas=2)

    def batches(self, offset, end_offset):
        return self[offset:end_offset]

    def aborted_transactions(self, *_):
        return []


class Wire:
    def __init__(self, monkeypatch, written=None):
        self.now_s, self.leaders, self.port = 1000.0, [Leader(), Leader()], 1
        clock = SimpleNamespace(time=lambda: self.now_s, monotonic=lambda: self.now_s)
        monkeypatch.setattr("pykraft.chaos.recorder.real_time", clock)
        self.recorder = Recorder(lambda key: self.leaders[key.partition] if key.topic_id == ID else None, written)
        self.ledger = self.recorder.ledger

    def exchange(self, request, response, client="p", version=1):
        self.now_s += 0.01
        frames = encode_request(RequestHeaderData(request.API_KEY, version, 1, client), request), None
        if response is not None:
            frames = frames[0], encode_response(request.API_KEY, version, 1, response)
        self.recorder(Exchange(BROKER, f"{client}:{self.port}", self.now_s - 0.005, *frames, False))

    def send(
        self, value, error=None, *, stores=None, at=None, to=0, sequence=None, epoch=0, age_s=0, acks=-1, client="p"
    ):
        """Each attempt has a new timestamp. With `at`, the broker takes it for a retry of the batch there."""
        request, log = produce_request_of([b""], partition=to, acks=acks), self.leaders[to]
        batch = encode_batch([(None, str(value).encode())], int((self.now_s - age_s) * 1000))
        if sequence is not None:
            header = read_header(batch)._replace(
                producer_id=sequence[0], producer_epoch=epoch, base_sequence=sequence[1]
            )
            batch = with_crc(header, batch[HEADER_SIZE:])
        request.topic_data[0].partition_data[0].records = batch
        code = ErrorCode.NONE if error in (None, SILENCE) else ErrorCode[error]
        result = PartitionProduceResponse(to, code, len(log) if at is None else at)
        if (error, at) == (None, None) if stores is None else stores:
            log.append(stamped(batch, len(log), 0))
        response = ProduceResponseData([TopicProduceResponse(name="t", partition_responses=[result])])
        self.exchange(request, None if error == SILENCE or not acks else response, client, 9)

    def fill(self, count):
        for _ in range(count):
            self.send(len(self.leaders[0]))

    def fetch(self, start, end, client="c"):
        fetched = Fetched(client, 1, self.now_s, start, [*map(read_header, self.leaders[0][start:end])], 0, self.now_s)
        self.ledger.consumers.on_fetch(NAME, self.recorder.bounds(KEY), fetched)

    def commit(self, *offsets, group="g"):
        self.ledger.consumers.on_join("c", group, ["t"], 1, self.now_s)
        for each in offsets:
            self.ledger.consumers.on_commit(NAME, self.recorder.bounds(KEY), "c", group, each, self.now_s)

    def writes(self):
        self.recorder.close({"t": ID})
        return list(self.ledger.evidence())

    def stalls(self, meanwhile=lambda: None, stored=(), input_topic="t", is_output_complete=False):
        clients = self.clients = CatchUp(self.ledger, self.now_s + 0.001, 60, 0, input_topic)
        self.recorder.follow_bounds({"t": ID})
        while not clients.is_over(self.now_s, {"t": ID}, dict(stored), self.recorder.count_from):
            self.now_s += 20
            meanwhile()
            self.recorder.follow_bounds({"t": ID})
        self.recorder.read_contents()
        return list(clients.evidence(is_output_complete=is_output_complete))


@pytest.fixture
def w(monkeypatch):
    return Wire(monkeypatch)


def kinds(observed):
    """A doubt has a question mark."""
    return sorted(f"{each.kinds[0]}?" if isinstance(each, Doubt) else each.kind for each in observed)


def test_a_write_without_acks_has_not_failed_and_so_can_be_lost(w):
    w.send("a", acks=0)
    w.send("b", acks=0, stores=False)
    assert (w.ledger.acknowledged.total(), w.ledger.failed.total(), kinds(w.writes())) == (2, 0, ["lost"])


@pytest.mark.parametrize("earlier", ["another", "a"])
def test_a_retry_with_a_new_timestamp_is_known_by_its_sequence(w, earlier):
    w.send(earlier, sequence=(7, 0))
    w.send("a", SILENCE, stores=True, sequence=(7, 1))
    w.send("a", at=1, sequence=(7, 1))
    assert w.writes() == []


def test_a_retry_in_another_partition_is_stored_twice_and_costs_the_next_record(w):
    w.send("a", SILENCE, stores=True, sequence=(7, 0))
    w.send("a", to=1, sequence=(7, 0))
    w.send("b", at=0, sequence=(7, 0))
    assert [(each.kind, each.partition) for each in w.writes()] == [("duplicated", 1), ("lost", 0)]
    assert "sequence" in w.writes()[1].advice


def test_a_retry_with_a_new_timestamp_is_known_by_its_content(w):
    w.send("a", SILENCE, stores=True)
    w.send("a")
    assert kinds(w.writes()) == ["duplicated"]


@pytest.mark.parametrize(
    ("others", "found"), [(range(9), ["duplicated"]), ("aaaaaaaaa", []), ("bbccddefg", ["duplicated?"])]
)
def test_a_send_after_the_applications_own_timeout_duplicates_a_content_that_is_otherwise_unique(w, others, found):
    for each in others:
        w.send(each)
    w.now_s += 5
    w.send("a", age_s=3)
    w.send("a", age_s=1)
    assert kinds(w.writes()) == found


@pytest.mark.parametrize(("pause_s", "found"), [(0, ["duplicated"] * 3), (0.8, ["abandoned?", "duplicated?"])])
def test_copies_that_follow_a_failure_without_a_pause_were_queued(w, pause_s, found):
    w.fill(4)
    w.send("a", SILENCE)
    w.now_s += 4
    for _ in range(4):
        w.send("a")
        w.now_s += pause_s
    assert kinds(w.writes()) == found


def test_a_clients_retry_in_a_new_epoch_is_not_put_down_to_the_application(w):
    w.fill(9)
    for epoch in (0, 1):
        w.now_s = 1005 + epoch
        w.send("a", age_s=3 + epoch, sequence=(7, 0), epoch=epoch)
    [found] = w.writes()
    assert (found.kind, "raised its epoch" in found.advice) == ("duplicated", True)


def test_a_producer_that_does_not_retry_may_have_dropped_records(w):
    w.send("a", SILENCE, stores=True)
    w.send("b")
    assert kinds(w.writes()) == ["abandoned?"]


def test_equal_heartbeats_are_no_duplicates_and_hide_their_retries(w):
    for _ in range(3):
        w.fill(5)
        w.send("alive")
        w.now_s += 1
    assert w.writes() == []
    w.send("alive", SILENCE, stores=True)
    w.send("alive")
    assert kinds(w.writes()) == ["duplicated?"]


def test_a_record_that_no_retry_stores_is_abandoned(w):
    for each in "aab":
        w.send(each, "NOT_ENOUGH_REPLICAS")
    w.send("b", to=1)
    assert [(each.kind, each.records) for each in w.writes()] == [("abandoned", 1)]


def test_a_pause_in_which_no_record_waited_may_hide_dropped_records(w):
    w.fill(20)
    w.now_s += 5
    w.send("late")
    assert kinds(w.ledger.producers.possible_drops()) == ["abandoned?"]
    w.send("queued", age_s=5)
    assert kinds(w.ledger.producers.possible_drops()) == []


@pytest.mark.parametrize(
    ("is_idempotent", "has_retried", "found"), [(False, False, ["abandoned?"]), (False, True, []), (True, False, [])]
)
def test_a_closed_connection_may_hide_a_request_that_was_not_retried(w, is_idempotent, has_retried, found):
    if has_retried:
        w.send("a", "NOT_LEADER_OR_FOLLOWER")
    for number, value in enumerate("ab"):
        w.port += number
        w.send(value, sequence=(7, number) if is_idempotent else None)
    assert kinds(w.ledger.producers.possible_drops()) == found


def test_what_a_restart_interrupts_or_repeats_is_no_finding(w):
    w.send("a", SILENCE, stores=True)
    w.send("b", "NOT_ENOUGH_REPLICAS", to=1)
    w.ledger.transactions.on_records("x", "p", w.now_s, "t", KEY, 0)
    w.recorder.on_restart()
    assert w.stalls() == []
    assert [w.ledger.transactions.has_orphans(lambda _, n=n: n) for n in (0, 2)] == [True, False]
    w.send("a")
    assert w.writes() == []


@pytest.mark.parametrize(
    ("others", "stores", "found"), [(4, True, ["duplicated"]), (0, True, ["duplicated?"]), (4, False, [])]
)
def test_processing_again_after_a_restart_does_not_hide_a_retry(w, others, stores, found):
    w.fill(others)
    w.send("a", SILENCE, stores=stores)
    w.send("a")
    w.recorder.on_restart()
    w.now_s += 10
    w.send("a")
    assert [each for each in kinds(w.writes()) if each != "abandoned?"] == found


@pytest.mark.parametrize(
    "sent",
    [
        EndTxnRequestData("x"), AddOffsetsToTxnRequestData("x"), InitProducerIdRequestData("x"),
        TxnOffsetCommitRequestData("x"), AddPartitionsToTxnRequestData(v3_and_below_transactional_id="x"),
    ],
)  # fmt: skip
def test_a_producer_can_be_stuck_on_any_request(w, sent):
    w.exchange(sent, None)
    assert kinds(w.stalls()) == ["stalled"]
    w.exchange(sent, response_class(sent.API_KEY)())
    assert w.stalls() == []


def test_a_hang_before_the_offsets_of_a_transaction_names_the_clients_bug(w):
    w.ledger.transactions.on_records("x", "p", w.now_s, "t", KEY, 0)
    assert "5511" not in w.stalls()[0].advice
    w.exchange(sent := AddOffsetsToTxnRequestData("x"), response_class(sent.API_KEY)())
    assert "5511" in w.stalls()[0].advice


def test_only_a_successor_clears_a_failed_producer(w):
    w.send("a", sequence=(7, 0))
    w.send("b", sequence=(8, 0))
    w.send("c", "NOT_ENOUGH_REPLICAS", sequence=(8, 1))
    w.send("d", sequence=(7, 1))
    assert kinds(w.stalls()) == ["stalled"]
    w.send("c", client="new")
    assert w.stalls() == []


def test_a_silent_producer_is_not_checked(w):
    w.fill(1)
    assert [each.kinds for each in w.stalls(input_topic=None)] == [("stalled", "abandoned")]
    assert w.stalls(lambda: w.fill(1), input_topic=None) == []


@pytest.mark.parametrize(
    ("commits", "found"),
    [((1, 2, 3), ["stalled"]), ((), ["stalled?"]), ((15, 30), ["stalled?"]), ((39,), ["stalled?"]), ((1, 40), [])],
)
def test_a_group_that_fetches_everything_is_known_by_its_commits(w, commits, found):
    w.fill(40)
    w.fetch(0, 40)
    w.commit(*commits)
    assert kinds(w.stalls()) == found
    assert w.stalls(is_output_complete=True) == []


def test_a_group_whose_commits_all_fail_has_stalled_unless_they_took_effect(w):
    w.fill(40)
    w.fetch(0, 40)
    w.commit()
    w.ledger.consumers.on_failed_commit(NAME, w.recorder.bounds(KEY), "c", "g", 40, w.now_s)
    assert kinds(w.stalls(is_output_complete=True)) == ["stalled"]
    assert w.stalls(stored={"g": {NAME: 40}}) == []


def test_a_slow_group_has_not_stalled(w):
    offsets = iter(range(1, 40))
    w.fill(40)
    w.commit(0)
    w.fetch(0, 30)
    assert kinds(w.stalls(lambda: w.commit(next(offsets)))) == ["stalled?"]


@pytest.mark.parametrize(("outputs", "kind"), [(40, "stalled?"), (5, "stalled")])
def test_a_group_within_one_long_poll_has_not_stalled_while_its_output_grows(w, outputs, kind):
    found = iter(range(40))
    w.fill(40)
    w.commit(0, 2)
    w.fetch(0, 40)
    assert kinds(w.stalls(lambda: w.clients.on_output(w.now_s, min(next(found), outputs)))) == [kind]


def test_commits_tell_groups_with_one_client_id_apart(w):
    w.fill(40)
    w.fetch(0, 40)
    w.commit(10, group="audit")
    w.commit(40, group="billing")
    assert [(each.kind, each.group, each.records) for each in w.stalls()] == [("stalled", "audit", 30)]


@pytest.mark.parametrize(("reads", "has_stalled"), [(1, False), (20, True)])
def test_a_reader_without_a_group_has_to_go_on_only_if_it_followed_the_partition(w, reads, has_stalled):
    for each in range(reads):
        w.fill(1)
        w.fetch(each, each + 1)
    w.fill(20)
    assert ("stalled" in kinds(w.stalls())) == has_stalled


def test_a_second_handshake_on_a_connection_is_a_reauthentication(w):
    for client in "aab":
        w.exchange(SaslHandshakeRequestData("PLAIN"), None, client)
    assert w.ledger.reauthenticated == {"a"}


def injected(fault, note=None, began_s=999):
    found = InjectedFault(1, fault, None)
    found.began_ms, found.note, found.description = began_s * 1000, note, fault.describe("broker 1")
    return Cause.of(found)


def test_a_cause_took_effect_and_can_have_the_effect_and_is_printed_once(w):
    for each in (0, 1):
        w.send(each, SILENCE, stores=True, to=each)
        w.send(each, to=each)
    lost = f.On(rule={"api": "Produce", "lose_response": True})
    impossible = [
        injected(lost, NoEffect.NO_MATCH),
        injected(lost, began_s=1001),
        injected(f.On(rule={"api": "Fetch", "truncate": 5})),
        injected(f.On(rule={"api": "Produce", "error": "NOT_ENOUGH_REPLICAS"})),
        injected(f.HoldFetches(broker=1)),
        injected(f.On(rule=lost.rule | {"client_id": "another"})),
        injected(f.MoveCoordinator()),
    ]
    assert [each.fault for each in findings_of(w.writes(), impossible, 0)] == [None, None]
    [found] = merged(findings_of(w.writes(), [injected(lost), *impossible], 0))
    assert (found.records, found.fault) == (2, "Produce requests lose their response (once)")
