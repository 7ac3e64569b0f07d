"""A broker that somebody else has changed: the whole run finds it with the right case, and blames no other group."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pytest
import trio

from pykraft.conformance.case import Mutant, on
from pykraft.conformance.report import Verdict
from tests.conformance.broker_runs import QUICK, run_cases

ALTERED: Final[dict[str, Mutant]] = {
    "B-HB-05": on("BrokerHeartbeat", every=5, change_request={"broker_epoch": 3}),
    "B-HB-06": on("BrokerHeartbeat", want_fence=False, every=7, change_request={"current_metadata_offset": 1}),
    "B-ISR-01": on("AlterPartition", change_request={"topics": {"partitions": {"partition_epoch": 99}}}),
    "B-SHD-06": on("BrokerRegistration", change_request={"previous_broker_epoch": 5}),
}
"""By the case that has to find it."""

pytestmark = pytest.mark.nightly  # takes a minute


@pytest.mark.parametrize("case", ALTERED)
def test_the_right_case_finds_it(tmp_path: Path, case: str) -> None:
    results = trio.run(run_cases, tmp_path, "B-*", ALTERED[case], *QUICK).results
    failed = [each.id for each in results if each.verdict is not Verdict.PASS]
    assert case in failed
    # What an epoch is for is seen after a change of the controller, too.
    assert {each.rpartition("-")[0] for each in failed} <= {case.rpartition("-")[0], "B-LDR"}
