"""Tests how a chaos run sends extra input after its faults to distinguish a stalled service from a lagging one.

The tests use a fake clock.
"""

from dataclasses import replace
from functools import partial

import pytest

from pykraft.chaos.catch_up import CatchUp, Phase
from pykraft.chaos.causes import Cause
from pykraft.chaos.consumers import Fetched
from pykraft.chaos.faults import RestartApplication
from pykraft.chaos.history import History
from pykraft.chaos.input_and_output import ReadOutput, WrittenInput
from pykraft.chaos.service import Service
from pykraft.chaos.tokens import Input, Tokens
from pykraft.chaos.verdict import verdict
from pykraft.core.image.model import TopicPartition
from pykraft.core.log.batch import encode_batch, read_header
from pykraft.protocol.api import response_class
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from tests.chaos.constructed import ID, Wire

TOKENS = Tokens(20_000_000)
ORDERS = TopicPartition(b"o" * 16, 0)
TOPIC_IDS = {"t": ID, "orders": ORDERS.topic_id}
COUNT = 40
LAST = COUNT - 1
CATCH_UP_S = 20


class Run(Wire):
    """A simulated chaos run of a service that gets one input record a second, and fetches it even while hung."""

    def __init__(self, monkeypatch, *, subscribes=True):
        self.written = WrittenInput("orders", TOKENS)
        super().__init__(monkeypatch, self.written)
        self.output = ReadOutput(self.written, ("t",))
        self.end = 0
        self.ledger.consumers.on_join("c", "g", ["orders"] if subscribes else [], 1, self.now_s)

    def store(self, *numbers):
        for number in numbers:
            self.send(TOKENS.text(number))
            self.output.tally.copies[number] += 1

    def commit_through(self, number):
        self.ledger.consumers.on_commit(("orders", 0), self.ledger.bounds[ORDERS], "c", "g", number + 1, self.now_s)

    def order(self, inputs, handle):
        number = self.end
        self.end += 1
        self.now_s += 1
        inputs.append(Input(number, ORDERS, number, self.now_s))
        bounds = self.ledger.bounds[ORDERS] = self.ledger.bounds_of(ORDERS)._replace(end=self.end, stable=self.end)
        sent = read_header(encode_batch([b"order"], base_offset=number, leader_epoch=0, timestamp_ms=0))
        self.ledger.consumers.on_fetch(("orders", 0), bounds, Fetched("c", 1, self.now_s, number, [sent]))
        handle(number)

    def stalled(self, handle, *, has_output=False, allowed=(), faults=(), at_sigterm=lambda: None):
        """Simulate the run, calling `handle` for each input record.

        Return the result of the stall check, and the number of extra input records that the check needed.
        """

        def is_decided():
            return clients.advance(self.now_s, TOPIC_IDS, {}, lambda _, offset: self.end - offset) is Phase.DECIDED

        for _ in range(COUNT):
            self.order(self.written.acknowledged, handle)
        output = self.output if has_output else None
        healed_s = self.now_s
        service = Service(self.ledger, self.written, output, faults)
        clients = CatchUp(self.ledger, healed_s, CATCH_UP_S, 0, "orders", service)
        while not is_decided():
            self.now_s += 1
        self.waited_s = self.now_s - healed_s
        self.now_s = int(self.now_s) + 1
        clients.offer_further_input(self.now_s)
        while not is_decided():
            self.order(self.written.further, handle)
        clients.conclude()
        at_sigterm()
        self.recorder.close(TOPIC_IDS)
        times = {"begun_s": 1000, "ended_s": self.now_s}
        history = History(
            ledger=self.ledger, schedule="s", input=self.written, output=output, catch_up=clients, **times
        )
        history.allowed = set(allowed)
        self.report = verdict(history)
        return next(check.result for check in self.report.checks if check.kind == "stalled"), len(self.written.further)

    def flush(self, *, commits=True):
        self.store(*(number for number in range(self.end) if not self.output.tally.copies[number]))
        if commits:
            self.commit_through(self.end - 1)

    def flushing_at(self, *numbers, commits=True):
        return lambda number: self.flush(commits=commits) if number in numbers else None

    def fault_at(self, number, name="move_leader"):
        """Return a two-second fault that is active when the input record `number` arrives."""
        began_ms = int(self.now_s + number) * 1000
        return Cause(1, name, {}, (), name, began_ms, began_ms + 2000, None, None)

    def restart_at(self, number, signal):
        return replace(
            self.fault_at(number, RestartApplication.name), options=RestartApplication(signal=signal).options
        )

    def in_batches(self, size, *, hangs_at=10**6, commits=True):
        def handle(number):
            if number < hangs_at and number % size == size - 1:
                self.store(*range(number + 1 - size, number + 1))
                if commits:
                    self.commit_through(number)

        return handle


@pytest.fixture
def run(monkeypatch):
    return Run(monkeypatch)


WAYS_TO_SHOW_WORK = pytest.mark.parametrize(("commits", "has_output"), [(True, False), (True, True), (False, True)])


@WAYS_TO_SHOW_WORK
@pytest.mark.parametrize(("size", "further"), [(1, 0), (10, 0), (15, 5)])
def test_the_stall_check_stops_sending_extra_input_once_the_service_processes_another_batch(
    run, size, further, commits, has_output
):
    assert run.stalled(run.in_batches(size, commits=commits), has_output=has_output) == ("passed", further)
    assert (run.report.findings, run.report.no_verdict) == ([], None)


@WAYS_TO_SHOW_WORK
@pytest.mark.parametrize(("size", "undone"), [(1, 1), (15, 10)])
def test_a_service_that_hangs_at_the_last_record_is_reported_as_stalled(run, size, undone, commits, has_output):
    handle = run.in_batches(size, hangs_at=LAST, commits=commits)
    assert run.stalled(handle, has_output=has_output) == ("failed", CATCH_UP_S)
    assert [(finding.kind, finding.records) for finding in run.report.findings] == [("stalled", undone)]


def test_extra_input_for_the_stall_check_is_excluded_from_input_counts_and_missing_records(run):
    def handle(number):
        if number == COUNT + 2:
            run.store(*range(COUNT), number, number)

    assert run.stalled(handle, has_output=True) == ("passed", 3)
    figures = run.report.figures
    assert (figures.inputs, figures.inputs_found, figures.inputs_repeated, run.report.findings) == (COUNT, COUNT, 0, [])
    assert figures.further_inputs == 3
    assert "Further input after the healing: 3 records." in str(run.report)


@pytest.mark.parametrize("commits", [True, False])
def test_a_hung_service_is_reported_as_stalled_even_if_it_flushes_all_output_at_sigterm(run, commits):
    handle, flush = run.flushing_at(0, commits=commits), partial(run.flush, commits=commits)
    assert run.stalled(handle, has_output=True, at_sigterm=flush)[0] == "failed"
    assert ({finding.kind for finding in run.report.findings}, run.report.figures.inputs_found) == ({"stalled"}, COUNT)


@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.parametrize("restarts_at", [(), (10,)])
def test_the_stall_check_is_inconclusive_for_a_service_that_flushes_only_on_shutdown(run, commits, restarts_at):
    faults = [run.restart_at(number, "SIGTERM") for number in restarts_at]
    handle, flush = run.flushing_at(*restarts_at, commits=commits), partial(run.flush, commits=commits)
    assert run.stalled(handle, has_output=True, faults=faults, at_sigterm=flush)[0] == "not_checked"
    assert (run.report.findings, run.report.no_verdict) == ([], None)


@pytest.mark.parametrize(
    ("pause_s", "fault_at", "expected"), [(25, 35, "not_checked"), (25, 10, "failed"), (15, 35, "failed")]
)
def test_the_stall_check_is_inconclusive_if_the_service_also_paused_without_a_fault(run, pause_s, fault_at, expected):
    handle, faults = run.flushing_at(0, 1, 2, 3, 3 + pause_s), [run.fault_at(fault_at)]
    assert run.stalled(handle, has_output=True, faults=faults, at_sigterm=run.flush)[0] == expected
    assert run.report.no_verdict is None


@pytest.mark.parametrize(
    ("signal", "flushes_at", "commits", "expected"),
    [
        ("SIGTERM", (10,), False, "not_checked"),
        ("SIGTERM", (10,), True, "not_checked"),
        ("SIGKILL", (10,), False, "failed"),
        ("SIGTERM", (10, 20), False, "failed"),
        ("SIGTERM", (10, 20), True, "failed"),
    ],
)
def test_a_service_that_flushes_only_at_sigterm_is_not_reported_as_stalled(run, signal, flushes_at, commits, expected):
    """The service's output goes to a database instead of Kafka. It commits offsets only at shutdown, if at all."""

    def store_all():
        run.output.tally.copies.update(set(range(run.end)) - set(run.output.tally.copies))

    def handle(number):
        if number in flushes_at:
            store_all()
        if number == 10 and commits:
            run.commit_through(number)

    run.output.topics, run.ledger.first_use_s = (), run.now_s
    restart = run.restart_at(10, signal)
    assert run.stalled(handle, has_output=True, faults=[restart], at_sigterm=store_all)[0] == expected
    assert run.report.no_verdict is None


@pytest.mark.parametrize("stores_at_once", [False, True])
def test_one_failed_commit_of_a_rarely_committing_service_is_not_reported_as_a_stall(run, stores_at_once):
    def handle(number):
        if stores_at_once:
            run.flush(commits=False)
        run.flushing_at(0, 1, 2, 3, 28)(number)
        if number == 35:
            run.ledger.consumers.commits["g"].failed_s = run.now_s

    assert run.stalled(handle, has_output=True, faults=[run.fault_at(35)], at_sigterm=run.flush)[0] == "not_checked"
    assert (run.report.findings, run.report.no_verdict) == ([], None)


def test_the_report_counts_the_inputs_found_in_each_output_topic_and_notes_an_empty_topic(run):
    def handle(number):
        run.send(TOKENS.text(number))
        run.commit_through(number)
        tokens = [TOKENS.text(each).encode() for each in range(number + 1)]
        run.output.tally = TOKENS.count(tokens[:1], [], tokens[1:] * 2)

    run.output.topics = "t", "audit", "rejected"
    run.stalled(handle, has_output=True)
    assert run.report.figures.inputs_by_topic == {"t": 1, "audit": 0, "rejected": LAST}
    assert f"Output: 1 in t, 0 in audit, {LAST} in rejected." in str(run.report)
    assert (["audit" in note for note in run.report.notes], run.report.findings) == ([True], [])


@pytest.mark.parametrize("has_output", [False, True])
def test_the_stall_check_is_inconclusive_if_the_commit_interval_exceeds_the_catch_up_time(run, has_output):
    assert run.stalled(run.in_batches(35), has_output=has_output) == ("not_checked", CATCH_UP_S)
    assert (run.report.findings, bool(run.report.no_verdict)) == ([], has_output)


def test_the_stall_check_is_inconclusive_for_a_consumer_without_commits_or_an_output_topic(run):
    assert run.stalled(run.store) == ("not_checked", 0)


def test_the_stall_check_is_inconclusive_if_no_client_fetches_an_added_partition(run):
    run.written.initial_partitions = 1
    run.written.acknowledged.append(Input(999, ORDERS._replace(partition=1), 0, run.now_s))
    assert run.stalled(run.in_batches(1)) == ("not_checked", 0)
    assert run.report.no_verdict is None


@pytest.mark.parametrize("has_output", [False, True])
def test_a_group_that_never_fetches_one_of_its_partitions_has_stalled(run, has_output):
    run.written.initial_partitions = 2
    assert run.stalled(run.in_batches(1), has_output=has_output) == ("failed", 0)
    assert [(finding.kind, finding.partition) for finding in run.report.findings] == [("stalled", 1)]
    assert run.waited_s >= CATCH_UP_S


@pytest.mark.parametrize(
    ("has_input", "allowed", "has_verdict"), [(True, [], False), (True, ["stalled"], True), (False, [], True)]
)
def test_a_chaos_run_is_inconclusive_if_input_goes_to_a_partition_without_a_consumer(
    monkeypatch, has_input, allowed, has_verdict
):
    run = Run(monkeypatch, subscribes=False)
    run.written.initial_partitions = 2
    if has_input:
        run.written.acknowledged.append(Input(999, ORDERS._replace(partition=1), 0, run.now_s))
    assert run.stalled(run.in_batches(1), allowed=allowed) == ("not_checked", 0)
    assert (run.report.no_verdict is None) == has_verdict


def test_the_stall_check_passes_without_a_final_commit_if_all_input_reached_the_output(run):
    def handle(number):
        run.store(number)
        if number == 3:
            run.commit_through(number)

    assert run.stalled(handle, has_output=True) == ("passed", 0)


def test_dropped_last_records_are_reported_as_missing_and_not_as_a_stall(run):
    def handle(number):
        if number not in range(COUNT - 5, COUNT):
            run.store(number)

    run.stalled(handle, has_output=True)
    assert [(finding.kind, finding.records) for finding in run.report.findings] == [("missing", 5)]


@pytest.mark.parametrize(
    ("passes_filter", "works_again", "expected"),
    [
        pytest.param(range(99), True, ("passed", 1), id="gives up one write"),
        pytest.param(range(99), False, ("failed", CATCH_UP_S), id="never writes again"),
        pytest.param((3, LAST), True, ("not_checked", CATCH_UP_S), id="gets no further work"),
    ],
)
def test_the_stall_check_sends_extra_input_to_see_whether_a_producer_recovers_from_a_failed_write(
    run, passes_filter, works_again, expected
):
    def handle(number):
        if number == LAST:
            run.send(TOKENS.text(number), "NOT_ENOUGH_REPLICAS")
        elif number in passes_filter and (number < LAST or works_again):
            run.store(number)
        run.commit_through(number)

    assert run.stalled(handle) == expected


def test_a_producer_is_reported_as_stalled_if_its_writes_still_fail_after_more_input_is_sent(run):
    def handle(number):
        if number in (LAST, LAST + 5):
            run.send(TOKENS.text(number), "NOT_ENOUGH_REPLICAS")
        run.commit_through(number)

    assert run.stalled(handle) == ("failed", CATCH_UP_S)


@pytest.mark.parametrize(("has_output", "further"), [(False, 1), (True, 0)])
def test_the_stall_check_passes_without_waiting_if_a_fenced_producer_was_replaced(run, has_output, further):
    def handle(number):
        run.store(number)
        run.commit_through(number)
        if number == LAST:
            run.send("audit", "INVALID_PRODUCER_EPOCH")
            run.exchange(sent := InitProducerIdRequestData("next"), response_class(sent.API_KEY)())

    assert (run.stalled(handle, has_output=has_output), run.waited_s) == (("passed", further), 0)
