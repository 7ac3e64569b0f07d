"""Tests the chaos verdict on synthetic request histories, with a fake clock and no sockets."""

import pytest

from pykraft.chaos import faults as f
from pykraft.chaos.catch_up import CatchUp, Phase
from pykraft.chaos.consumers import Bounds, Fetched
from pykraft.chaos.evidence import Doubt
from pykraft.chaos.findings import findings_of, merged
from pykraft.chaos.harms import NoEffect
from pykraft.chaos.stages import StageLog
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.add_offsets_to_txn_request import AddOffsetsToTxnRequestData
from pykraft.protocol.messages.add_partitions_to_txn_request import AddPartitionsToTxnRequestData
from pykraft.protocol.messages.end_txn_request import EndTxnRequestData
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.sasl_handshake_request import SaslHandshakeRequestData
from pykraft.protocol.messages.txn_offset_commit_request import TxnOffsetCommitRequestData
from pykraft.protocol.messages.txn_offset_commit_response import (
    TxnOffsetCommitResponseData,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)
from tests.chaos.constructed import ID, KEY, NAME, SILENCE, Wire, injected


@pytest.fixture
def w(monkeypatch):
    return Wire(monkeypatch)


def kinds(observed):
    """Return the sorted kinds of the observations, with a question mark after each uncertain one."""
    return sorted(f"{each.kinds[0]}?" if isinstance(each, Doubt) else each.kind for each in observed)


def test_an_acks_0_write_counts_as_acknowledged_and_is_reported_as_lost_if_not_stored(w):
    w.send("a", acks=0)
    w.send("b", acks=0, stores=False)
    assert (w.ledger.acknowledged.total(), w.ledger.failed.total(), kinds(w.writes())) == (2, 0, ["lost"])


@pytest.mark.parametrize("earlier", ["another", "a"])
def test_an_idempotent_retry_with_a_new_timestamp_is_matched_by_its_sequence_number(w, earlier):
    w.send(earlier, sequence=(7, 0))
    w.send("a", SILENCE, stores=True, sequence=(7, 1))
    w.send("a", at=1, sequence=(7, 1))
    assert w.writes() == []


def test_reusing_a_sequence_number_across_partitions_is_reported_as_a_duplicate_and_a_lost_record(w):
    w.send("a", SILENCE, stores=True, sequence=(7, 0))
    w.send("a", to=1, sequence=(7, 0))
    w.send("b", at=0, sequence=(7, 0))
    assert [(each.kind, each.partition) for each in w.writes()] == [("duplicated", 1), ("lost", 0)]
    assert "sequence" in w.writes()[1].advice


def test_a_retry_with_a_new_timestamp_is_detected_as_a_duplicate_by_its_content(w):
    w.send("a", SILENCE, stores=True)
    w.send("a")
    assert kinds(w.writes()) == ["duplicated"]


@pytest.mark.parametrize(
    ("others", "found"), [(range(9), ["duplicated"]), ("aaaaaaaaa", ["duplicated?"]), ("bbccddefg", ["duplicated?"])]
)
def test_a_value_resent_after_a_timeout_is_reported_as_duplicated_if_all_other_values_are_unique(w, others, found):
    for each in others:
        w.send(each)
    w.now_s += 5
    w.send("a", age_s=3)
    w.send("a", age_s=1)
    assert kinds(w.writes()) == found


@pytest.mark.parametrize(("pause_s", "found"), [(0, ["duplicated"] * 3), (0.8, ["abandoned?", "duplicated?"])])
def test_equal_records_right_after_a_failed_write_are_reported_as_duplicated(w, pause_s, found):
    w.fill(4)
    w.send("a", SILENCE)
    w.now_s += 4
    for _ in range(4):
        w.send("a")
        w.now_s += pause_s
    assert kinds(w.writes()) == found


def test_a_duplicate_from_a_retry_in_a_new_producer_epoch_is_attributed_to_the_client_library(w):
    w.fill(9)
    for epoch in (0, 1):
        w.now_s = 1005 + epoch
        w.send("a", age_s=3 + epoch, sequence=(7, 0), epoch=epoch)
    [found] = w.writes()
    assert (found.kind, "raised its epoch" in found.advice) == ("duplicated", True)


def test_an_unanswered_write_that_is_not_retried_is_reported_as_possibly_abandoned(w):
    w.send("a", SILENCE, stores=True)
    w.send("b")
    assert kinds(w.writes()) == ["abandoned?"]


def test_identical_heartbeat_records_are_reported_as_possible_duplicates_only_after_a_failed_write(w):
    for _ in range(3):
        w.fill(5)
        w.send("alive")
        w.now_s += 1
    assert w.writes() == []
    w.send("alive", SILENCE, stores=True)
    w.send("alive")
    assert kinds(w.writes()) == ["duplicated?"]


def test_a_record_whose_retries_all_fail_is_reported_as_abandoned(w):
    for each in "aab":
        w.send(each, "NOT_ENOUGH_REPLICAS")
    w.send("b", to=1)
    assert [(each.kind, each.records) for each in w.writes()] == [("abandoned", 1)]


def test_a_pause_in_writes_is_reported_as_possible_loss_unless_records_from_the_pause_arrive_later(w):
    w.fill(20)
    w.now_s += 5
    w.send("late")
    assert kinds(w.ledger.producers.possible_drops()) == ["abandoned?"]
    w.send("queued", age_s=5)
    assert kinds(w.ledger.producers.possible_drops()) == []


@pytest.mark.parametrize(
    ("is_idempotent", "has_retried", "found"), [(False, False, ["abandoned?"]), (False, True, []), (True, False, [])]
)
def test_a_producer_reconnect_is_reported_as_possible_loss_unless_the_producer_is_known_to_retry(
    w, is_idempotent, has_retried, found
):
    if has_retried:
        w.send("a", "NOT_LEADER_OR_FOLLOWER")
    for number, value in enumerate("ab"):
        w.port += number
        w.send(value, sequence=(7, number) if is_idempotent else None)
    assert kinds(w.ledger.producers.possible_drops()) == found


def test_writes_interrupted_or_repeated_by_a_restart_are_not_findings(w):
    w.send("a", SILENCE, stores=True)
    w.send("b", "NOT_ENOUGH_REPLICAS", to=1)
    w.ledger.transactions.on_records("x", "p", w.now_s, "t", KEY, 0)
    w.recorder.on_restart()
    assert w.stalls() == []
    assert [w.ledger.transactions.has_orphans(lambda _, n=n: n) for n in (0, 2)] == [True, False]
    w.send("a")
    assert kinds(w.writes()) == ["abandoned?"]


@pytest.mark.parametrize(
    ("others", "stores", "found"), [(4, True, ["duplicated"]), (0, True, ["duplicated?"]), (4, False, [])]
)
def test_a_duplicate_from_a_retry_is_reported_even_if_the_record_is_also_resent_after_a_restart(
    w, others, stores, found
):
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
        EndTxnRequestData("x"),
        AddOffsetsToTxnRequestData("x"),
        InitProducerIdRequestData("x"),
        TxnOffsetCommitRequestData("x"),
        AddPartitionsToTxnRequestData(v3_and_below_transactional_id="x"),
    ],
)
def test_a_producer_counts_as_stalled_while_any_of_its_requests_has_no_response(w, sent):
    w.exchange(sent, None)
    assert kinds(w.stalls()) == ["stalled"]
    w.exchange(sent, response_class(sent.API_KEY)())
    assert w.stalls() == []


def test_a_stall_right_after_add_offsets_to_txn_gets_advice_that_cites_librdkafka_bug_5511(w):
    w.ledger.transactions.on_records("x", "p", w.now_s, "t", KEY, 0)
    assert "5511" not in w.stalls()[0].advice
    w.exchange(sent := AddOffsetsToTxnRequestData("x"), response_class(sent.API_KEY)())
    assert "5511" in w.stalls()[0].advice


@pytest.mark.parametrize(
    ("error", "has_hung"), [(None, True), ("NOT_COORDINATOR", True), ("ILLEGAL_GENERATION", False), ("NONE", False)]
)
def test_an_open_transaction_with_a_group_cites_librdkafkas_hang_until_txn_offset_commit_has_ended(w, error, has_hung):
    w.exchange(sent := AddOffsetsToTxnRequestData("x"), response_class(sent.API_KEY)())
    w.ledger.transactions.on_records("x", "p", w.now_s, "t", KEY, 0)
    if error:
        topic = TxnOffsetCommitResponseTopic("t", partitions=[TxnOffsetCommitResponsePartition(0, ErrorCode[error])])
        w.exchange(TxnOffsetCommitRequestData("x"), TxnOffsetCommitResponseData(topics=[topic]))
    (left_open,) = (each for each in w.stalls() if each.kind == "left_open")
    assert ("5511" in left_open.advice) == has_hung


def test_a_group_that_was_added_to_an_ended_transaction_does_not_count_for_the_next_one(w):
    w.exchange(sent := AddOffsetsToTxnRequestData("x"), response_class(sent.API_KEY)())
    w.exchange(sent := EndTxnRequestData("x"), response_class(sent.API_KEY)())
    w.ledger.transactions.on_records("x", "p", w.now_s, "t", KEY, 0)
    assert "5511" not in w.stalls()[0].advice


def test_a_failed_producer_counts_as_stalled_until_a_new_producer_replaces_it(w):
    w.send("a", sequence=(7, 0))
    w.send("b", sequence=(8, 0))
    w.send("c", "NOT_ENOUGH_REPLICAS", sequence=(8, 1))
    w.send("d", sequence=(7, 1))
    assert kinds(w.stalls()) == ["stalled"]
    w.send("c", client="new")
    assert w.stalls() == []


def test_a_fenced_producer_is_not_reported_as_stalled_if_it_was_replaced_and_the_output_is_complete(w):
    w.send("a", "INVALID_PRODUCER_EPOCH", sequence=(7, 0))
    assert kinds(w.stalls()) == ["stalled"]
    w.exchange(sent := InitProducerIdRequestData("next"), response_class(sent.API_KEY)())
    assert w.stalls(is_output_complete=True) == []
    assert "stalled" in kinds(w.stalls(input_topic=None))


def read_orders(w):
    w.ledger.consumers.on_fetch(("orders", 0), Bounds(b"o" * 16, 0, 0, 0), Fetched("c", 1, w.now_s, 0))
    w.ledger.consumers.on_commit(("orders", 0), Bounds(b"o" * 16, 0, 0, 0), "c", "g", 0, w.now_s)


@pytest.mark.parametrize(
    ("has_other_input", "commits", "has_stalled"),
    [(True, (), False), (True, (1, 2), True), (False, (), True)],
    ids=["changelog", "repartition topic", "only topic"],
)
def test_a_partly_read_topic_is_reported_as_a_stall_unless_it_is_a_changelog(w, has_other_input, commits, has_stalled):
    w.fill(40)
    w.fetch(0, 3)
    w.commit(*commits)
    if has_other_input:
        read_orders(w)
    assert ("stalled" in kinds(w.stalls(input_topic="orders"))) == has_stalled


def test_starting_at_the_end_of_a_changelog_is_not_reported_as_skipping_records(w):
    w.fill(10)
    w.commit()
    read_orders(w)
    w.fetch(0, 3)
    w.ledger.consumers.on_start_at_end(NAME, w.recorder.bounds(KEY), "c", "g", 10, w.now_s)
    assert w.writes() + w.ledger.skipped() == []


@pytest.mark.parametrize("is_retried", [True, False])
def test_a_run_waits_for_the_retry_at_one_partition_although_another_takes_writes(w, is_retried):
    w.send("a", SILENCE)
    clients = CatchUp(w.ledger, w.now_s, 60, 0, None)
    w.send("b", to=1)

    def phase_after(seconds):
        w.now_s += seconds
        return clients.advance(w.now_s, {"t": ID}, {}, w.recorder.count_from)

    assert phase_after(1) is Phase.PRODUCERS
    if is_retried:
        w.send("a")
    assert phase_after(0 if is_retried else 1) is Phase.DECIDED
    assert kinds(w.writes()) == ([] if is_retried else ["abandoned"])


def test_the_checks_for_stalls_and_abandoned_writes_are_inconclusive_if_a_producer_goes_silent(w):
    w.fill(1)
    assert [each.kinds for each in w.stalls(input_topic=None)] == [("stalled", "abandoned")]
    assert w.stalls(lambda: w.fill(1), input_topic=None) == []


@pytest.mark.parametrize(
    ("commits", "found"),
    [((1, 2, 3), ["stalled"]), ((), ["stalled?"]), ((15, 30), ["stalled?"]), ((39,), ["stalled?"]), ((1, 40), [])],
)
def test_a_group_that_fetched_all_records_is_reported_as_stalled_if_its_commits_stop_far_behind(w, commits, found):
    w.fill(40)
    w.fetch(0, 40)
    w.commit(*commits)
    assert kinds(w.stalls()) == found
    assert w.stalls(is_output_complete=True) == []


@pytest.mark.parametrize(("commits", "is_blamed"), [((1, 2, 40, 3), True), ((1, 2, 40, 3, 4), False)])
def test_a_stall_is_blamed_on_a_backward_offset_commit_unless_the_group_advanced_afterwards(w, commits, is_blamed):
    w.fill(40)
    w.fetch(0, 40)
    w.commit(*commits)
    [stall] = w.stalls()
    assert ("back from 40 to 3" in stall.what, "still owns" in stall.advice) == (is_blamed, is_blamed)


def test_failing_commits_are_reported_as_a_stall_unless_the_offsets_were_stored(w):
    w.fill(40)
    w.fetch(0, 40)
    w.commit()
    w.ledger.consumers.on_failed_commit(NAME, w.recorder.bounds(KEY), "c", "g", 40, w.now_s)
    assert kinds(w.stalls(is_output_complete=True)) == ["stalled"]
    assert w.stalls(stored={"g": {NAME: 40}}) == []


def test_a_group_that_still_commits_slowly_is_reported_only_as_possibly_stalled(w):
    offsets = iter(range(1, 40))
    w.fill(40)
    w.commit(0)
    w.fetch(0, 30)
    assert kinds(w.stalls(lambda: w.commit(next(offsets)))) == ["stalled?"]


@pytest.mark.parametrize(("outputs", "kind"), [(40, "stalled?"), (5, "stalled")])
def test_a_group_that_stops_polling_is_not_reported_as_stalled_while_its_output_grows(w, outputs, kind):
    found = iter(range(40))
    w.fill(40)
    w.commit(0, 2)
    w.fetch(0, 40)
    assert kinds(w.stalls(lambda: w.clients.on_output(w.now_s, min(next(found), outputs)))) == [kind]


def test_stalls_are_tracked_per_group_even_if_the_groups_share_a_client_id(w):
    w.fill(40)
    w.fetch(0, 40)
    w.commit(10, group="audit")
    w.commit(40, group="billing")
    assert [(each.kind, each.group, each.records) for each in w.stalls()] == [("stalled", "audit", 30)]


@pytest.mark.parametrize(("reads", "has_stalled"), [(1, False), (20, True)])
def test_a_consumer_without_a_group_counts_as_stalled_only_if_it_was_tailing_the_partition(w, reads, has_stalled):
    for each in range(reads):
        w.fill(1)
        w.fetch(each, each + 1)
    w.fill(20)
    assert ("stalled" in kinds(w.stalls())) == has_stalled


def test_a_second_sasl_handshake_on_a_connection_is_recorded_as_a_reauthentication(w):
    for client in "aab":
        w.exchange(SaslHandshakeRequestData("PLAIN"), None, client)
    assert w.ledger.reauthenticated == {"a"}


def test_a_finding_blames_only_a_fault_that_took_effect_and_could_cause_it(w):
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
    assert [each.fault for each in findings_of(w.writes(), impossible, 0, StageLog())] == [None, None]
    [found] = merged(findings_of(w.writes(), [injected(lost), *impossible], 0, StageLog()))
    assert (found.records, found.fault) == (2, "Produce requests lose their response (once)")


@pytest.mark.parametrize(("pause_s", "is_doubted"), [(0.01, True), (5, False)])
def test_equal_records_in_a_burst_after_a_failure_may_be_retries_although_the_record_is_also_a_heartbeat(
    w, pause_s, is_doubted
):
    w.fill(4)
    w.send("alive")
    w.now_s += 5
    w.send("alive", "NOT_LEADER_OR_FOLLOWER")
    w.now_s += 5
    for _ in range(3):
        w.send("alive")
        w.now_s += pause_s
    assert ("duplicated?" in kinds(w.writes())) == is_doubted
