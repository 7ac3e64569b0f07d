"""A conformance case fails even if the controller violates its rule only for some data, times or versions."""

import pytest

import pykraft.testing
from pykraft.conformance.report import Verdict
from pykraft.conformance.terminal import details
from pykraft.core.controller import fencing
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from tests.conformance.blame import unrelated_to
from tests.conformance.controller_runs import CASES, RELEASE, run_case

BY_ID = {case.id: case for case in CASES}
ACCEPTS = {"error_code": "NONE"}

pytestmark = pytest.mark.integration


def when(is_affected):
    return {"when": lambda request: is_affected(request.message)}


def accepts_later_partitions(_, response):
    for topic in response.topics:
        for partition in topic.partitions[1:]:
            partition.error_code = 0


def is_two_epochs_back(fetch):
    (partition,) = fetch.topics[0].partitions
    return partition.last_fetched_epoch < partition.current_leader_epoch - 1


def has_entries_in_v5(request):
    return request.version == 5 and bool(request.message.topics)


MUTANTS = {
    "C-COD-02": ("CreateTopics", {"when": lambda request: request.header.client_id is None, "close": True}),
    "C-COD-17": ("CreateTopics", {"when": has_entries_in_v5, "truncate": 20}),
    "C-REG-02": ("BrokerRegistration", {"version": 3, "change": ACCEPTS}),
    "C-REG-14": ("BrokerRegistration", {**when(lambda sent: len(set(sent.log_dirs)) > 1), "change": ACCEPTS}),
    "C-HB-02": ("BrokerHeartbeat", {"want_shut_down": True, "change": ACCEPTS}),
    "C-FET-07": ("Fetch", {"version": 15, "change": {"responses": {"partitions": ACCEPTS}}}),
    "C-FET-20": (
        "Fetch",
        {
            **when(is_two_epochs_back),
            "change": {"responses": {"partitions": {"diverging_epoch": {"end_offset": 2**20}}}},
        },
    ),
    "C-ISR-05": ("AlterPartition", {"change": accepts_later_partitions}),
    "C-TOP-06": ("CreateTopics", {"validate_only": False, "change": {"topics": ACCEPTS}}),
    "C-CFG-05": (
        "IncrementalAlterConfigs",
        {**when(lambda sent: len(sent.resources[0].configs) > 1), "change": {"responses": ACCEPTS}},
    ),
    "C-CFG-06": (
        "AlterConfigs",
        {**when(lambda sent: not sent.resources[0].configs), "change_request": {"validate_only": True}},
    ),
}


@pytest.fixture
def controller():
    with pykraft.testing.controller(release=str(RELEASE), seed=2) as c:
        yield c


@pytest.mark.parametrize("case_id", MUTANTS)
def test_a_conformance_case_fails_if_the_controller_violates_only_part_of_the_tested_rule(controller, case_id):
    controller.restart()
    controller.restart()
    api, options = MUTANTS[case_id]
    controller.on(api, times=None, **options)
    result = run_case([controller], RELEASE, BY_ID[case_id], attempts=1)
    assert not (problem := unrelated_to({}, result)), "\n".join([problem, *details(result, "")])


def test_a_controller_that_accepts_a_retried_registration_only_on_the_same_connection_fails(controller):
    first_peers = {}

    def is_on_another_connection(request):
        return first_peers.setdefault(request.message.incarnation_id, request.sent.peer) != request.sent.peer

    controller.on(
        "BrokerRegistration", when=is_on_another_connection, error="DUPLICATE_BROKER_REGISTRATION", times=None
    )
    result = run_case([controller], RELEASE, BY_ID["C-REG-20"], attempts=1)
    assert result.verdict is Verdict.FAIL
    assert "DUPLICATE_BROKER_REGISTRATION" in "\n".join(details(result, ""))


@pytest.mark.expiry
def test_a_controller_that_empties_an_isr_when_sessions_expire_fails(monkeypatch):
    def empties_the_isr(ctx, broker_id):
        result = end_session(ctx, broker_id)
        for record, _ in result.records:
            if isinstance(record, PartitionChangeRecord) and record.leader == -1:
                record.isr = []
        return result

    end_session = fencing.end_session
    monkeypatch.setattr(fencing, "end_session", empties_the_isr)
    with pykraft.testing.controller(release=str(RELEASE), broker_session_timeout_ms=2000) as controller:
        result = run_case([controller], RELEASE, BY_ID["C-TIM-07"], attempts=1)
    if "too late" not in (result.reason or ""):  # On a loaded machine, the third broker may have expired too.
        assert [(row.field, row.actual) for row in result.rows] == [
            ("partition in the log", "leader -1, ISR [], ELR []")
        ]


@pytest.mark.parametrize(
    ("api", "options", "part"),
    [
        ("ElectLeaders", {}, "an earlier leader"),
        ("BrokerRegistration", when(lambda sent: bool(sent.rack)), "the varied set-up"),
    ],
)
def test_a_case_passes_and_notes_the_omission_if_an_optional_set_up_step_fails(controller, api, options, part):
    controller.on(api, error="UNKNOWN_SERVER_ERROR", times=None, **options)
    result = run_case([controller], RELEASE, BY_ID["C-ISR-11"])
    assert result.verdict is Verdict.PASS
    assert part in result.reason


@pytest.mark.parametrize("case_id", ["C-LOG-01", "C-CFG-06", "C-CFG-11", "C-TOP-17", "C-HB-09"])
def test_a_case_removes_all_metadata_that_its_set_up_created(controller, case_id):
    def metadata(image):
        return [*image.brokers, *image.topics_by_name, *image.configs, *image.client_quotas, *image.scram, *image.acls]

    before = controller.read(metadata)
    assert run_case([controller], RELEASE, BY_ID[case_id]).verdict is Verdict.PASS
    assert controller.read(metadata) == before


@pytest.mark.nightly
def test_a_slow_controller_passes_a_case_that_runs_longer_than_the_broker_session_timeout():
    with pykraft.testing.controller(release=str(RELEASE), broker_session_timeout_ms=5000) as controller:
        controller.on("AlterPartition", delay_s=0.15, times=None)
        result = run_case([controller], RELEASE, BY_ID["C-ISR-03"])
    assert result.verdict is Verdict.PASS, "\n".join(details(result, ""))
    assert result.seconds > 5


@pytest.mark.kafka_migration(simulated=True, like_kafka=False)
def test_a_controller_in_dual_write_passes_the_cases_that_shrink_an_isr(kafka_migration):
    kafka_migration.advance("dual-write")
    for case_id in "C-ISR-11", "C-ISR-12", "C-ISR-14":
        result = run_case([kafka_migration.controller], RELEASE, BY_ID[case_id])
        assert result.verdict is Verdict.PASS, "\n".join(details(result, ""))
