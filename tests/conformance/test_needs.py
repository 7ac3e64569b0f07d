"""Tests that controller conformance cases declare exactly the APIs and versions that they need.

By default, the cases run with only their oldest declared versions, and only the group C-PID is checked for unneeded
declarations. PYKRAFT_PROFILE=nightly checks every group for those, and adds the slow group C-TIM, the newest versions
and every release.
"""

from dataclasses import replace

import pytest

from pykraft.conformance.case import Group, Level, on
from pykraft.conformance.needs import Need, parse_needs
from pykraft.conformance.report import Verdict
from pykraft.conformance.terminal import details
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from tests.conformance.controller_runs import CASES, RELEASE, declared_versions, releases, run_case, shared_controllers
from tests.support.profile import NIGHTLY

ABOUT_THE_LIST = ("C-AV-01", "C-AV-06", "C-AV-07", "C-AV-08")
"""The cases that check the ApiVersions list itself. They declare no APIs, but fail if any are missing."""
SHORT_TIMEOUT_S = 1.0
GROUPS = sorted({case.id.rpartition("-")[0] for case in CASES})

pytestmark = pytest.mark.integration


def problems(controllers, case, release, *, oldest):
    """Run a case with only its declared APIs on offer, and describe the result if it is unexpected."""
    if any(need.key not in release.apis for need in case.apis):
        return []
    nodes = controllers(release, case)
    result = run_case(nodes, release, case, listed=declared_versions(case, release, oldest=oldest))
    is_fine = result.verdict is Verdict.PASS or (result.verdict is Verdict.SKIP and not result.missing)
    if not is_fine and case.id in ABOUT_THE_LIST:
        is_fine = result.verdict is Verdict.FAIL
    if not is_fine and result.missing:
        is_fine = result.missing == run_case(nodes, release, case).missing  # The release itself lacks a version.
    return [] if is_fine else [f"as {release}:", *details(result, "")]


@pytest.mark.sample(every=5)
@pytest.mark.parametrize("oldest", [True, False] if NIGHTLY else [True])
@pytest.mark.parametrize("group", [each for each in GROUPS if NIGHTLY or each != "C-TIM"])
def test_each_case_runs_with_only_the_apis_that_it_declares(group, oldest):
    with shared_controllers() as controllers:
        found = [
            line
            for case in CASES
            if case.id.startswith(f"{group}-")
            for release in releases(case)
            for line in problems(controllers, case, release, oldest=oldest)
        ]
    assert not found, "\n".join(found)


def superfluous(controllers, case):
    """Return the declared APIs and versions without which the case passes."""
    release = RELEASE if case.applies_to(RELEASE) else releases(case)[0]
    versions, found = declared_versions(case, release, oldest=False), []
    for need in case.apis:
        fewer = {str(need): {key: each for key, each in versions.items() if key != need.key}}
        if need.highest is None and need.lowest > release.apis[need.key][0]:
            fewer[f"v{need.lowest} of {need}"] = versions | {need.key: (need.lowest - 1, need.lowest - 1)}
        for name, listed in fewer.items():
            result = run_case(
                controllers(release, case), release, replace(case, apis=()), None, SHORT_TIMEOUT_S, listed
            )
            if result.verdict is Verdict.PASS:
                found.append(f"{case.id} does not need {name}")
    return found


@pytest.mark.parametrize("group", GROUPS if NIGHTLY else ["C-PID"])
def test_each_case_needs_every_api_and_version_that_it_declares(group):
    with shared_controllers() as controllers:
        cases = [case for case in CASES if case.id.startswith(f"{group}-")]
        assert [each for case in cases for each in superfluous(controllers, case)] == []


def test_missing_and_superfluous_api_declarations_of_a_case_are_detected():
    group = Group("C-TMP", "of a test")

    async def check(controller):
        await controller.send(AllocateProducerIdsRequestData())

    for number, apis in enumerate(("", "AllocateProducerIds, Vote v1+")):
        group.case(f"C-TMP-{number}", Level.MUST, "sends", source="", mutant=on("Vote"), apis=apis)(check)
    too_few, too_many = group
    with shared_controllers() as controllers:
        assert "needs AllocateProducerIds" in "".join(problems(controllers, too_few, RELEASE, oldest=True))
        assert superfluous(controllers, too_many) == [
            "C-TMP-1 does not need Vote v1+",
            "C-TMP-1 does not need v1 of Vote v1+",
        ]


def test_api_requirements_round_trip_through_text():
    text = "Envelope, Fetch v13+, Fetch v12, Produce v3-12"
    assert parse_needs(text)[1:3] == (Need(ApiKey.FETCH, 13), Need(ApiKey.FETCH, 12, 12))
    assert ", ".join(map(str, parse_needs(text))) == text
    with pytest.raises(ValueError, match="such as"):
        parse_needs("Fetch 13")
