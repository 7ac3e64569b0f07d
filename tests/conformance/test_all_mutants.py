"""Nightly tests that a defect injected for one conformance case does not make unrelated cases fail."""

from pathlib import Path
from typing import Any, Final

import pytest
import trio

import pykraft.testing
from pykraft.conformance.case import KEEPS_OPEN, Case, Option
from pykraft.conformance.controller import groups
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.runner import Selection, run
from pykraft.core.controller.releases import Release
from pykraft.faults.kinds import ON
from tests.conformance import broker_runs as brokers
from tests.conformance.blame import Changes
from tests.conformance.controller_runs import CASES
from tests.support.profile import sampled_for_release

RELEASE: Final = Release(3, 9)
RESPONSE_TIMEOUT_S: Final = 0.5
SESSION_MS: Final = 3000
OPTIONS: Final[dict[str, Any]] = {
    "authorizer_class_name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow_everyone_if_no_acl_found": True,
    "metadata_log_max_record_bytes_between_snapshots": 5000,
    "broker_session_timeout_ms": SESSION_MS,
    "metadata_max_idle_interval_ms": 200,  # A NoOpRecord comes within RESPONSE_TIMEOUT_S.
}

SAMPLE: Final = 4
"""The number of defects of each kind that a release tries. Each runs a whole suite, so all together take hours."""

pytestmark = pytest.mark.nightly


async def failures(case: Case[Controller]) -> list[str]:
    """Run the whole suite with this case's mutant, and describe the failures that the mutant did not cause."""
    async with pykraft.testing.async_controller(release=str(RELEASE), seed=1, **OPTIONS) as c:
        await c.restart()
        settings = Settings(
            [c.address], release=RELEASE, seed=1, timeout_s=RESPONSE_TIMEOUT_S, session_s=SESSION_MS / 1000
        )
        target = await Controller.find(settings)
        rule = ON.make(c.sync.rules, {**case.mutant, "optional": True})
        changes = Changes(lambda: rule.applied)
        # The cases of C-GEN share one run, so a mutant in its traffic may fail any of them.
        selection = Selection(skip=["C-GEN"], release=RELEASE, strict=True, allowed=[Option.DISRUPTIVE])
        return changes.wrongly_blamed(await run(groups(), target, selection, watcher=changes))


@pytest.mark.parametrize(
    "case",
    sampled_for_release([each for each in CASES if each.mutant is not KEEPS_OPEN and each.applies_to(RELEASE)], SAMPLE),
    ids=lambda case: case.id,
)
def test_an_injected_controller_defect_does_not_make_unrelated_cases_fail(case: Case[Controller]) -> None:
    assert trio.run(failures, case) == []


@pytest.mark.parametrize("case", sampled_for_release(brokers.CASES, SAMPLE), ids=lambda case: case.id)
def test_an_injected_broker_defect_does_not_make_unrelated_cases_fail(tmp_path: Path, case: Case[Any]) -> None:
    all_groups = f"{case.id[0]}-*"
    for timing in brokers.TIMINGS:  # On a loaded machine a good broker is too slow for the first.
        blamed = trio.run(brokers.run_cases, tmp_path / str(timing[0]), all_groups, case.mutant, *timing).wrongly_blamed
        unrelated = [each for each in blamed if not each.startswith(f"{case.id}:")]
        if not unrelated:
            break
    assert unrelated == []
