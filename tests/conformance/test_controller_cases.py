"""pykraft fails no controller conformance case, and each case detects its mutant (an injected defect).

pykraft emulates Kafka 3.9, or else the first release that the case applies to. With PYKRAFT_PROFILE=nightly, every
release is tested.
"""

from collections.abc import Iterator

import pytest

import pykraft.testing
from pykraft.conformance.case import Case
from pykraft.conformance.controller.fetches import WAIT_MS
from pykraft.conformance.controller.target import SESSION_S, Controller
from pykraft.conformance.report import Verdict
from pykraft.conformance.runner import ATTEMPTS
from pykraft.conformance.terminal import details
from pykraft.core.controller.releases import Release
from pykraft.protocol.api import ApiKey
from tests.conformance import controller_runs
from tests.conformance.blame import unrelated_to
from tests.conformance.controller_runs import (
    CASES,
    MUTANT_TIMEOUT_S,
    RELEASE,
    Controllers,
    UnchangedError,
    each_case,
    run_case,
    shared_controllers,
)


@pytest.fixture(scope="module")
def controllers() -> Iterator[Controllers]:
    with shared_controllers() as chosen:
        yield chosen


@pytest.mark.integration
@each_case
def test_pykraft_fails_no_controller_case(controllers: Controllers, case: Case[Controller], release: Release) -> None:
    result = run_case(controllers(release, case), release, case)
    assert result.verdict in (Verdict.PASS, Verdict.SKIP), "\n".join(details(result, ""))
    depends_on_load = case.id.startswith(("C-TIM", "C-SNP-08"))  # Their set-up waits for sessions or a snapshot.
    if result.verdict is Verdict.PASS and release == RELEASE and not depends_on_load:
        assert result.reason is None, "the case has left out a part of its set-up"


@pytest.mark.sample(every=8)
@pytest.mark.integration
@each_case
def test_each_controller_case_detects_an_injected_defect(
    controllers: Controllers, case: Case[Controller], release: Release
) -> None:
    nodes, mutant = controllers(release, case), case.mutant
    if case.id == "C-TIM-02" and release.apis[ApiKey.BROKER_HEARTBEAT] == (0, 0):
        # The defect is in the oldest version of the heartbeat, which here is also that of the set-up.
        mutant = {**mutant, "nth": next(each.mutant["nth"] for each in CASES if each.id == "C-TIM-03")}
    try:
        timeout_s = MUTANT_TIMEOUT_S + WAIT_MS / 1000 * case.id.startswith("C-FET")
        result = run_case(nodes, release, case, mutant, timeout_s, attempts=1)
    except UnchangedError:
        result = None
    for _ in range(ATTEMPTS):  # A loaded machine may be to blame. Each attempt has a fresh mutant.
        if result is None or unrelated_to(case.mutant, result):
            result = run_case(nodes, release, case, mutant, attempts=1)
    assert not (problem := unrelated_to(case.mutant, result)), "\n".join([problem, *details(result, "")])


@pytest.mark.nightly
@pytest.mark.expiry
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.id)
def test_each_controller_case_detects_an_injected_defect_with_the_default_timeouts(case, monkeypatch):
    monkeypatch.setattr(controller_runs, "SESSION_MS", SESSION_S * 1000)
    monkeypatch.setitem(controller_runs.OPTIONS, "C-TIM", {})
    release = RELEASE if case.applies_to(RELEASE) else controller_runs.releases(case)[0]
    with shared_controllers() as chosen:
        result = run_case(chosen(release, case), release, case, case.mutant, attempts=1)
    assert not (problem := unrelated_to(case.mutant, result)), "\n".join([problem, *details(result, "")])


@pytest.mark.integration
def test_the_case_of_the_last_replica_retries_a_restart_that_is_rejected_at_first():
    def is_restart(request):
        return request.message.broker_id in fenced

    def note_fencing(request):
        fenced.add(request.message.broker_id)

    fenced = set()
    with pykraft.testing.controller(release="3.9", broker_session_timeout_ms=15_000) as c:
        c.on("BrokerHeartbeat", want_fence=True, times=None, change_request=note_fencing)
        rejections = c.on("BrokerRegistration", when=is_restart, times=2, error="DUPLICATE_BROKER_REGISTRATION")
        result = run_case([c], RELEASE, next(case for case in CASES if case.id == "C-HB-11"))
    assert (result.verdict, result.reason, rejections.applied) == (Verdict.PASS, None, 2)


@pytest.mark.parametrize("case_id", ["C-CLU-01", "C-CLU-02"])
@pytest.mark.integration
def test_the_describe_cluster_cases_are_skipped_at_a_metadata_version_without_registered_controllers(case_id):
    with pykraft.testing.controller(release="3.9", inter_broker_protocol_version="3.6") as c:
        assert run_case([c], RELEASE, next(case for case in CASES if case.id == case_id)).verdict is Verdict.SKIP
