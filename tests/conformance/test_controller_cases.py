"""pykraft fails no controller conformance case, and each case detects its mutant (an injected defect).

pykraft emulates Kafka 3.9, or else the first release that the case applies to. With PYKRAFT_PROFILE=nightly, every
release is tested.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from pykraft.conformance.case import Case
from pykraft.conformance.controller.fetches import WAIT_MS
from pykraft.conformance.controller.target import SESSION_S, Controller
from pykraft.conformance.report import Verdict
from pykraft.conformance.runner import ATTEMPTS
from pykraft.conformance.terminal import details
from pykraft.controller.releases import Release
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


@pytest.mark.integration
@each_case
def test_each_controller_case_detects_an_injected_defect(
    controllers: Controllers, case: Case[Controller], release: Release
) -> None:
    nodes = controllers(release, case)
    try:
        timeout_s = MUTANT_TIMEOUT_S + WAIT_MS / 1000 * case.id.startswith("C-FET")
        result = run_case(nodes, release, case, case.mutant, timeout_s, attempts=1)
    except UnchangedError:
        result = None
    for _ in range(ATTEMPTS):  # A loaded machine may be to blame. Each attempt has a fresh mutant.
        if result is None or unrelated_to(case.mutant, result):
            result = run_case(nodes, release, case, case.mutant, attempts=1)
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
