"""One wrong field in a controller's responses or records is the first cause in the report, and mostly the only one."""

import ast
from pathlib import Path

import pytest

from pykraft.conformance import controller
from pykraft.conformance.causes import causes
from pykraft.conformance.controller import effects
from pykraft.conformance.known import KnownFailures
from pykraft.conformance.report import INSTRUMENTS, Verdict
from tests.conformance.changed_fields import Change, Changer, draw, judge, names, results_with, titles

pytestmark = pytest.mark.integration

CASES = ["C-REG-03", "C-REG-17", "C-HB-07", "C-HB-09", "C-FET-01", "C-ISR-11", "C-TOP-18", "C-TOP-20", "C-CLU-03"]
LOW_WATERMARK = Change("Fetch", "responses.partitions.highWatermark", "one less")


def verdicts(results):
    return {each.id: each.verdict for each in results}


@pytest.mark.parametrize(
    "change",
    [
        LOW_WATERMARK,
        Change("Fetch", "responses.partitions.highWatermark", "zero"),
        Change("Fetch", "responses.partitions.records", "zero"),
        Change("DescribeQuorum", "topics.partitions.leaderEpoch", "one more"),
        Change("FeatureLevelRecord", "featureLevel", "one more"),
        Change("BrokerRegistration", "brokerEpoch", "one less"),
        Change("RegisterBrokerRecord", "brokerEpoch", "one less"),
        Change("BrokerHeartbeat", "errorCode", "always an error"),
        Change("BrokerRegistrationChangeRecord", "brokerId", "one more"),
        Change("CreateTopics", "topics", "last entry left out"),
        Change("TopicRecord", "topicId", "zero"),
        Change("PartitionRecord", "isr", "last entry left out"),
        Change("DeleteTopics", "responses.errorCode", "always an error"),
        Change("RemoveTopicRecord", "topicId", "zero"),
        Change("UnregisterBroker", "errorCode", "always an error"),
    ],
    ids=str,
)
def test_a_broken_instrument_is_the_only_cause_and_fails_one_case(change):
    results = results_with(Changer(change), *CASES)
    (title,) = titles(results)
    assert names(title, change), title
    assert [(each.verdict, each.step) for each in results if each.rows] == [(Verdict.FAIL, INSTRUMENTS)]


def test_a_case_that_does_not_need_a_broken_log_goes_on_without_it():
    results = results_with(Changer(LOW_WATERMARK), *CASES)
    assert "highWatermark" in titles(results)[0]
    found = verdicts(results)
    assert (found["C-REG-17"], found["C-HB-07"], found["C-HB-09"]) == (Verdict.FAIL, Verdict.PASS, Verdict.SKIP)


def test_a_broken_instrument_precedes_a_cause_with_more_cases():
    unregistration = Change("UnregisterBroker", "errorCode", "always an error")
    rejections = Change("AllocateProducerIds", "errorCode", "always an error")
    first, second = causes(results_with(Changer(unregistration, rejections), "C-PID", "C-CLU-03"))
    assert (names(first.title, unregistration), names(second.title, rejections)) == (True, True)
    assert len(first.cases) < len(second.cases)


def test_a_broken_instrument_whose_failures_are_known_blocks_no_case():
    deletion = Change("DeleteTopics", "responses.errorCode", "always an error")
    known = KnownFailures(dict.fromkeys(("C-TOP-13", "C-TOP-18"), ""))
    found = verdicts(results_with(Changer(deletion), "C-TOP-13", "C-TOP-18", "C-TOP-20", known=known))
    assert found == {"C-TOP-13": Verdict.KNOWN, "C-TOP-18": Verdict.KNOWN, "C-TOP-20": Verdict.FAIL}


@pytest.mark.parametrize(
    ("change", "cases"),
    [
        (Change("PartitionChangeRecord", "isr", "last entry left out"), "C-HB-09 C-ISR-11 C-CLU-03"),
        (Change("AlterPartitionReassignments", "responses.partitions.errorCode", "always an error"), "C-ELE"),
        (Change("AddRaftVoter", "errorCode", "never an error"), "C-QRM-03"),
        (Change("BrokerHeartbeat", "errorCode", "never an error"), "C-HB-01 C-HB-02 C-REG-12"),
    ],
    ids=str,
)
def test_the_failures_that_one_api_or_record_explains_are_one_cause(change, cases):
    (cause,) = causes(results_with(Changer(change), *cases.split()))
    assert names(cause.title, change), cause.title
    assert cause.title != effects.NOT_FENCED


def test_no_case_drops_the_response_to_a_request_that_prepares_it():
    """`workload` is exempt, because it only gives other cases records to look at."""
    unchecked = {"heartbeat", "register", "alter", "reassign", "elect", "send_concurrently", "creation_results"}
    dropped = [
        f"{path.name}:{node.lineno}"
        for path in Path(controller.__file__).parent.glob("*.py")
        if path.stem != "workload"
        for node in ast.walk(ast.parse(path.read_text("utf-8")))
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Await) and isinstance(node.value.value, ast.Call)
        if ast.unparse(node.value.value.func).rpartition(".")[2] in unchecked
    ]
    assert dropped == []


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_the_first_cause_names_nine_in_ten_random_changes():
    assert judge(draw(seed=1, count=70)[40:])
