"""Tests how a chaos report explains input that is missing from a service's output, and which advice it gives."""

import pickle
from collections import Counter
from dataclasses import replace

import pytest

from pykraft.broker.storage.record_batch import encode_batch, stamped
from pykraft.chaos import faults as f
from pykraft.chaos import remedies
from pykraft.chaos.catch_up import Conclusion
from pykraft.chaos.consumers import Bounds, Fetched
from pykraft.chaos.findings import merged
from pykraft.chaos.history import History
from pykraft.chaos.input_and_output import ReadOutput, WrittenInput
from pykraft.chaos.ledger import Handover, Occasion
from pykraft.chaos.tokens import Input, Tally, Tokens
from pykraft.chaos.verdict import verdict
from pykraft.core.image.model import TopicPartition
from pykraft.core.log.batch import read_header
from pykraft.faults.fields import Fields
from pykraft.protocol.api import ApiKey, request_class, response_class
from tests.chaos.constructed import ID, KEY, NAME, SILENCE, Wire, injected

TOKENS = Tokens(20_000_000)
ORDERS = TopicPartition(b"o" * 16, 0)
COUNT = 20
BOUNDS = Bounds(ORDERS.topic_id, 0, COUNT, COUNT)
RESTART = f.RestartApplication()


class CaughtUp:
    """A stub for the wait at the end of a chaos run. It reports that all clients have caught up."""

    def conclude(self):
        return Conclusion(has_caught_up=True, evidence=[])


class Service(Wire):
    """A simulated service that turns `COUNT` input records into records of topic `t`, and by default commits
    them all.
    """

    def __init__(self, monkeypatch):
        self.written = WrittenInput("orders", TOKENS, [Input(n, ORDERS, n, 1000.0) for n in range(COUNT)])
        super().__init__(monkeypatch, self.written)
        self.faults = []

    def write(self, *numbers, **options):
        for number in numbers:
            self.send(TOKENS.text(number), **options)

    def deliver(self, number):
        records = stamped(encode_batch([(None, TOKENS.text(number).encode())], 0), number, 0)
        response = Fields(
            response_class(ApiKey.FETCH), {"responses": [{"topic": "orders", "partitions": [{"records": records}]}]}
        )
        self.exchange(request_class(ApiKey.FETCH)(), response.new(), "c", 12)

    def meet(self, fault):
        self.faults.append(injected(fault, began_s=self.now_s))

    def hand_over(self, occasion, *, committed, fetched, killed_after_s=None):
        offsets = ({ORDERS: offset} if offset else {} for offset in (committed, fetched))
        self.ledger.handovers.append(Handover(occasion, self.now_s + 0.001, *offsets, killed_after_s))

    def report(self, fetched=COUNT, committed=COUNT, unread=(), **options):
        sent = read_header(encode_batch([(None, b"")] * fetched, 0))
        self.ledger.consumers.on_join("c", "g", ["orders"], 1, self.now_s)
        self.ledger.consumers.on_fetch(("orders", 0), BOUNDS, Fetched("c", 1, self.now_s, 0, [sent]))
        if committed:
            self.ledger.consumers.on_commit(("orders", 0), BOUNDS, "c", "g", committed, self.now_s)
        self.recorder.close({"t": ID, "orders": ORDERS.topic_id})
        copies = Counter(TOKENS.numbers_in(b" ".join(batch for log in self.leaders for batch in log)))
        output = ReadOutput(self.written, ("t",), Tally(copies - Counter(unread), may_hide_repeats=False))
        times = {"begun_s": 1000.0, "ended_s": self.now_s}
        history = History(
            ledger=self.ledger, schedule="s", input=self.written, output=output, faults=self.faults, **times, **options
        )
        history.catch_up = CaughtUp() if committed < COUNT else None
        report = verdict(history)
        assert verdict(pickle.loads(pickle.dumps(history))) == report
        return report


@pytest.fixture
def s(monkeypatch):
    return Service(monkeypatch)


def all_but(*numbers):
    return [number for number in range(COUNT) if number not in numbers]


def test_the_findings_for_a_lost_write_and_for_the_resulting_missing_output_are_merged(s):
    s.write(*all_but(7))
    s.meet(f.Isolate(broker=1))
    s.write(7, acks=1, stores=False)
    s.meet(RESTART)
    s.hand_over(Occasion.RESTART, committed=8, fetched=9)
    lost, missing = s.report().findings
    assert (lost.kind, missing.kind, missing.tokens) == ("lost", "missing", [TOKENS.text(7)])
    assert (missing.advice, missing.fault) == (remedies.ACKS_ALL, lost.fault)
    assert len(merged([lost, missing])) == 1
    assert s.report(allowed={"lost"}).findings == [missing]


def check_of_abandoned(s):
    return next(check.result for check in s.report().checks if check.kind == "abandoned")


def retry_with_the_same_timestamp(s, number):
    made_s = s.now_s
    s.write(number, error="NOT_LEADER_OR_FOLLOWER")
    s.write(number, age_s=s.now_s - made_s)


@pytest.mark.parametrize("errors", [(SILENCE, None, None), (None, SILENCE)])
def test_a_failed_write_is_not_reported_if_the_service_reprocesses_the_input_and_output_is_stored(s, errors):
    retry_with_the_same_timestamp(s, 0)
    for error in errors:
        s.deliver(7)
        s.write(7, error=error)
        s.now_s += 2
    s.write(*all_but(0, 7))
    assert s.report().findings == []


def test_a_failed_heartbeat_write_is_reported_as_abandoned_even_if_input_is_redelivered(s):
    retry_with_the_same_timestamp(s, 0)
    s.deliver(7)
    s.send("alive")
    s.send("alive", SILENCE)
    s.deliver(7)
    s.send("alive")
    s.write(*all_but(0))
    assert [found.kind for found in s.report().findings] == ["abandoned"]


@pytest.mark.parametrize(("value", "passes"), [("alive", False), ("audit", False), (TOKENS.text(7), True)])
def test_the_abandoned_write_check_excuses_a_write_cut_off_by_a_restart_only_if_it_has_an_input_id(s, value, passes):
    s.send("alive")
    s.now_s += 0.5
    s.send(value, SILENCE)
    s.recorder.on_restart()
    s.write(*all_but())
    assert (check_of_abandoned(s) == "passed") == passes
    assert s.report().findings == []


@pytest.mark.parametrize(
    ("next_sequence", "after_s", "result"),
    [((1, 1), 0.1, "not_checked"), ((2, 1), 0.1, "failed"), ((3, 0), 5, "failed")],
    ids=["another instance", "the same producer", "a replacement"],
)
def test_another_instances_write_does_not_show_that_a_killed_producer_had_given_up(s, next_sequence, after_s, result):
    s.write(6, sequence=(1, 0))
    s.write(7, error="NOT_LEADER_OR_FOLLOWER", sequence=(2, 0))
    s.now_s += after_s
    s.write(8, sequence=next_sequence)
    s.recorder.on_restart()
    s.write(*all_but(6, 7, 8))
    assert [check.result for check in s.report().checks if check.kind == "abandoned"] == [result]


@pytest.mark.parametrize("is_idempotent", [True, False])
@pytest.mark.parametrize("goes_on", [True, False])
def test_the_retry_of_an_earlier_batch_does_not_show_that_a_killed_producer_had_given_up(s, is_idempotent, goes_on):
    def write(number, **options):
        s.write(number, sequence=(1, number - 6) if is_idempotent else None, **options)

    write(6, error="NOT_LEADER_OR_FOLLOWER")
    write(7, error="NOT_LEADER_OR_FOLLOWER")
    s.now_s += 2
    write(6)
    s.now_s += 2
    if goes_on:
        write(8)
    s.recorder.on_restart()
    s.write(*all_but(6, 7, *[8] * goes_on))
    assert ("abandoned" in {each.kind for each in s.report().findings}) == goes_on


@pytest.mark.parametrize(("after_s", "result"), [(0.1, "not_checked"), (5, "failed")])
def test_a_producer_without_idempotence_is_not_blamed_if_a_kill_may_have_cut_its_backoff(s, after_s, result):
    s.write(6)
    s.write(7, error="NOT_ENOUGH_REPLICAS")
    s.now_s += after_s
    s.write(8)
    s.recorder.on_restart()
    s.write(*all_but(6, 7, 8))
    assert [check.result for check in s.report().checks if check.kind == "abandoned"] == [result]


@pytest.mark.parametrize(
    ("failed", "following", "result"),
    [(None, None, "failed"), ((2, 0), (1, 0), "not_checked")],
    ids=["without idempotence", "another instance"],
)
def test_a_record_given_up_long_before_a_restart_is_reported_if_its_producer_went_on(s, failed, following, result):
    s.recorder.on_restart()
    s.write(7, error="NOT_ENOUGH_REPLICAS", sequence=failed)
    s.write(8, sequence=following)
    s.now_s += 7
    s.recorder.on_restart()
    s.write(*all_but(7, 8))
    assert [check.result for check in s.report().checks if check.kind == "abandoned"] == [result]


@pytest.mark.parametrize("has_heartbeats", [False, True])
def test_the_abandoned_write_check_excuses_a_pause_if_output_is_complete_and_nothing_else_is_sent(s, has_heartbeats):
    if has_heartbeats:
        s.send("alive")
    s.write(*all_but(7))
    s.now_s += 40
    s.write(7)
    assert (check_of_abandoned(s) == "passed") != has_heartbeats


def test_output_missing_after_a_failed_write_gets_the_advice_to_retry(s):
    s.write(0, error="NOT_LEADER_OR_FOLLOWER")
    s.write(*all_but(0))
    findings = [(found.kind, found.advice) for found in s.report().findings]
    assert findings == [("abandoned", remedies.RETRY), ("missing", remedies.RETRY)]


@pytest.mark.parametrize("absent", [(8, 9), (2, 5, 7)], ids=["a gap", "holes"])
@pytest.mark.parametrize(
    ("occasion", "killed_after_s"), [(Occasion.RESTART, None), (Occasion.RESTART, 10), (Occasion.REBALANCE, None)]
)
def test_the_report_advises_committing_after_processing_if_committed_input_has_no_output(
    s, absent, occasion, killed_after_s
):
    s.write(*all_but(*absent))
    s.meet(RESTART if occasion is Occasion.RESTART else f.Rebalance())
    s.hand_over(occasion, committed=10, fetched=12, killed_after_s=killed_after_s)
    [found] = s.report().findings
    assert (found.records, found.advice, found.fault, len(found.context)) == (
        len(absent),
        remedies.COMMIT_LAST,
        None,
        1,
    )


@pytest.mark.parametrize(("fetched", "later_s", "times"), [(12, 1, [2, 3]), (8, 1, []), (12, 20, [])])
def test_a_findings_context_lists_the_events_from_the_fetch_until_shortly_after_the_commit(s, fetched, later_s, times):
    s.write(*all_but(8))
    s.now_s = 1001
    s.ledger.on_input_committed(ORDERS, 9, s.now_s)
    for fault, occasion in (f.Rebalance(), Occasion.REBALANCE), (RESTART, Occasion.RESTART):
        s.now_s += later_s
        s.meet(fault)
        s.hand_over(occasion, committed=8, fetched=fetched)
    report = s.report()
    [found] = report.findings
    assert [at_s for at_s, _ in found.context] == times
    assert all(event in str(report) and event in found.message for _, event in found.context)
    assert (s.faults[-1].description in found.message) == bool(times)


def test_the_reports_first_line_has_the_number_of_missing_records(s):
    s.write(*all_but(2, 5, 7))
    assert "3 records" in str(s.report()).splitlines()[0]


def test_an_output_record_that_is_stored_but_not_yet_read_back_is_not_reported_as_missing(s):
    s.write(*all_but(3))
    assert [found.offsets for found in s.report(unread=[7]).findings] == [[(3, 3)]]


def test_a_crash_during_a_fault_gets_restart_loop_advice_even_if_crashes_are_allowed(s):
    s.write(*range(COUNT))
    s.meet(f.PauseApplication())
    crash = {"crash": "instance 2 exited with code 1", "exited_s": s.now_s + 1}
    assert remedies.RESTART_LOOP in s.report(**crash).findings[0].advice
    assert remedies.RESTART_LOOP in s.report(**crash, allowed={"crashed"}).no_verdict


@pytest.mark.parametrize(
    ("ended_before_s", "number"), [([-1], 1), ([2], 1), ([30], None), ([2, -1], 2), ([2, 3], None), ([-1, -1], None)]
)
def test_an_application_crash_is_blamed_on_a_fault_only_if_a_single_fault_is_active_or_recent(
    s, ended_before_s, number
):
    s.write(*range(COUNT))
    for own_number, before_s in enumerate(ended_before_s, 1):
        s.faults.append(replace(injected(f.Isolate(broker=1)), number=own_number, ended_ms=(1060 - before_s) * 1000))
    [found] = s.report(crash="the application exited with code 3", exited_s=1060).findings
    assert (found.fault_number, bool(found.fault), bool(found.context)) == (number, bool(number), True)


def test_a_crash_during_several_faults_lists_them_as_context_and_blames_none(s):
    s.write(*range(COUNT))
    for fault in f.PauseApplication(), f.Isolate(broker=1), f.Rebalance():
        s.now_s += 1
        s.meet(fault)
    [found] = s.report(crash="instance 2 exited with code 1", exited_s=s.now_s - 0.5).findings
    assert (found.kind, found.fault, found.fault_number) == ("crashed", None, None)
    assert [event for _, event in found.context] == [fault.description for fault in s.faults[:2]]


@pytest.mark.parametrize("committed", [0, 10])
def test_the_report_advises_a_log_search_if_input_was_fetched_but_has_no_output_and_no_commit(s, committed):
    s.write(*range(12))
    s.meet(f.Rebalance())
    s.hand_over(Occasion.REBALANCE, committed=committed, fetched=15)
    s.hand_over(Occasion.END_OF_RUN, committed=committed, fetched=COUNT)
    [found] = s.report(committed=committed).findings
    assert (found.offsets, found.fault, found.advice) == ([(12, 19)], None, remedies.SEARCH_LOG)


def test_output_written_to_an_undeclared_topic_gets_advice_to_add_that_topic(s):
    s.write(*all_but(3, 4))
    s.write(3, to=1)
    s.ledger.writes[KEY._replace(partition=1)].topic = "rejected"
    found = {
        finding.advice: (finding.offsets, "rejected" in finding.what)
        for finding in s.report(committed=10, unread=[3]).findings
    }
    assert found == {remedies.ADD_OUTPUT: ([(3, 3)], True), remedies.COMMIT_LAST: ([(4, 4)], False)}


def test_a_service_that_omits_every_other_record_gets_advice_about_intentional_filtering(s):
    s.write(*range(0, COUNT, 2))
    assert "drops records on purpose" in s.report().findings[0].advice


def test_the_report_advises_acks_all_and_a_log_search_if_the_last_output_records_were_lost(s):
    s.write(*range(17))
    s.write(18, 19, acks=1, stores=False)
    assert {found.advice for found in s.report(committed=10).findings} == {remedies.ACKS_ALL, remedies.SEARCH_LOG}


@pytest.mark.parametrize(("committed", "remedy"), [(COUNT, remedies.COMMIT_LAST), (0, remedies.SEARCH_LOG)])
def test_committing_after_processing_is_advised_only_if_a_missing_records_offset_was_committed(s, committed, remedy):
    s.write(*all_but(0, 1))
    s.meet(RESTART)
    s.hand_over(Occasion.RESTART, committed=0, fetched=2)
    assert [found.advice for found in s.report(committed=committed).findings] == [remedy]


def test_the_report_advises_offset_reset_earliest_if_starting_at_the_log_end_skipped_records(s):
    s.write(*all_but(1, 3, 5))
    s.ledger.consumers.on_start_at_end(("orders", 0), BOUNDS, "c", "g", 6, s.now_s)
    assert {found.advice for found in s.report().findings} == {remedies.EARLIEST}


@pytest.mark.parametrize(("commits", "skipped"), [((), []), ((10,), [(3, 4)])])
def test_a_jump_to_the_log_end_is_reported_as_skipped_records_only_if_the_group_commits_offsets(
    monkeypatch, commits, skipped
):
    wire = Wire(monkeypatch)
    wire.fill(10)
    wire.commit()
    wire.fetch(0, 3)
    wire.ledger.consumers.on_start_at_end(NAME, wire.recorder.bounds(KEY), "c", "g", 7, wire.now_s)
    wire.fetch(7, 10)
    wire.commit(*commits)
    wire.recorder.close({"t": ID})
    assert [(found.start, found.records) for found in wire.ledger.skipped()] == skipped


def test_records_missing_after_two_restarts_are_merged_into_one_finding_that_lists_both_restarts(s):
    s.write(*all_but(2, 12, 13, 14))
    for committed in (3, 15):
        s.now_s += 1
        s.meet(RESTART)
        s.hand_over(Occasion.RESTART, committed=committed, fetched=committed)
    [flaw] = merged(s.report().findings)
    assert (flaw.offsets, len(flaw.context)) == ([(2, 2), (12, 14)], 2)
    assert flaw.tokens == [TOKENS.text(number) for number in (2, 12, 13)]


def test_a_record_that_was_never_fetched_is_reported_without_cause_or_advice(s):
    s.write(*all_but(19))
    s.meet(RESTART)
    [found] = s.report(fetched=19).findings
    assert ("never fetched" in found.message, found.fault, found.advice) == (True, None, None)


def test_a_restart_is_blamed_only_for_repeated_records_beyond_the_committed_offset(s):
    s.write(*range(COUNT), 2, 11)
    s.meet(RESTART)
    s.hand_over(Occasion.RESTART, committed=10, fetched=12)
    assert [found.offsets for found in s.report(is_exactly_once=True).findings if found.fault] == [[(11, 11)]]


def test_a_record_resent_to_another_partition_after_a_restart_is_not_counted_as_a_retry(s):
    s.write(*all_but(7))
    s.write(7, error=SILENCE, stores=True)
    s.write(7)
    s.recorder.on_restart()
    s.port += 1
    s.write(7, to=1)
    assert [(found.records, found.advice) for found in s.report().findings] == [(1, remedies.IDEMPOTENCE)]


@pytest.mark.parametrize(
    ("delivered", "value", "keeps_timestamp", "result"),
    [
        ((7, 7), TOKENS.text(7), False, "not_checked"),
        ((7, 7), "no token", False, "not_checked"),
        ((7, 7), TOKENS.text(7), True, "failed"),
        ((6, 6, 7), TOKENS.text(7), False, "failed"),
        ((7,), "no token", False, "failed"),
    ],
)
def test_output_repeated_after_a_redelivery_is_not_assumed_to_be_a_retry(s, delivered, value, keeps_timestamp, result):
    s.write(*all_but(7))
    for number in delivered:
        s.deliver(number)
    s.now_s = 1001
    s.send(value, SILENCE, stores=True)
    s.now_s = 1002
    s.send(value, age_s=int(keeps_timestamp))
    assert [check.result for check in s.report().checks if check.kind == "duplicated"] == [result]


@pytest.mark.parametrize(
    ("other_instances", "later_deliveries", "result"),
    [((), 1, "failed"), ((), 2, "not_checked"), (("127.0.0.1:1",), 1, "not_checked")],
)
def test_a_delivery_to_a_process_that_has_ended_does_not_excuse_a_retry_of_its_successor(
    s, other_instances, later_deliveries, result
):
    s.write(*all_but(7))
    s.deliver(7)
    s.recorder.on_restart(other_instances)
    s.port += 1
    s.now_s = 1001
    for _ in range(later_deliveries):
        s.deliver(7)
    s.send(TOKENS.text(7), SILENCE, stores=True)
    s.now_s = 1002
    s.write(7)
    assert [check.result for check in s.report().checks if check.kind == "duplicated"] == [result]


def test_two_unanswered_writes_after_a_restart_may_be_the_results_of_two_processes(s):
    s.write(*all_but(7))
    s.deliver(7)
    s.recorder.on_restart()
    s.port += 1
    s.deliver(7)
    for _ in range(2):
        s.now_s += 1
        s.send(TOKENS.text(7), SILENCE, stores=True)
    assert [check.result for check in s.report().checks if check.kind == "duplicated"] == ["not_checked"]


def test_the_duplicate_check_does_not_pass_if_a_slow_write_is_repeated_around_a_restart(s):
    s.write(*all_but(7))
    s.write(7, 7, age_s=2)
    s.recorder.on_restart()
    s.port += 1
    s.write(7)
    assert [check.result for check in s.report().checks if check.kind == "duplicated"] != ["passed"]


def test_a_fault_while_the_application_is_restarting_is_reported_as_without_effect(s):
    s.write(*range(COUNT))
    s.meet(f.Isolate(broker=1))
    s.now_s += 1
    s.recorder.on_restart()
    s.now_s += 1
    s.meet(f.Isolate(broker=2))
    assert [row.took_effect for row in s.report().faults] == [True, False]
