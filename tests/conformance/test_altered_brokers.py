"""A wrong field in a broker's requests fails the conformance case that checks it, and no unrelated group of cases.

These defects differ from the mutants that the cases themselves declare.
"""

from pathlib import Path
from typing import Final

import pytest
import trio

from pykraft.conformance.broker.target import RESPONSE_TIMEOUT_S
from pykraft.conformance.case import Mutant, on
from pykraft.conformance.report import Verdict, outcome
from tests.conformance.broker_runs import run_cases

ALTERED: Final[dict[str, Mutant]] = {
    "B-HB-05": on("BrokerHeartbeat", every=5, change_request={"broker_epoch": 3}),
    "B-HB-06": on("BrokerHeartbeat", want_fence=False, every=7, change_request={"current_metadata_offset": 1}),
    "B-ISR-01": on("AlterPartition", change_request={"topics": {"partitions": {"partition_epoch": 99}}}),
    "B-SHD-06": on("BrokerRegistration", change_request={"previous_broker_epoch": 5}),
}
"""Broker defects, by the id of the case that must detect each."""
ALSO_AFFECTED: Final = {
    # These cases check the epoch of heartbeats too.
    "B-HB-05": {"B-REG-09": "brokerEpoch", "B-LDR-01": "brokerEpoch"},
    # This case elects a follower that the broker must have added to the ISR.
    "B-ISR-01": {"B-APP-02": "PREFERRED_LEADER_NOT_AVAILABLE"},
}
"""For each defect, the cases of other groups that may notice it, and the symptom that each must then name."""
QUIET_PERIOD_S: Final = 0.4
"""The simulated broker's own timeouts are multiples of this period, and must not expire on a busy machine.

It drops a follower from the ISR after 1.5 periods, which must be well above the longest stall that the runner does
not notice (STALL_S).
"""

pytestmark = pytest.mark.nightly


@pytest.mark.parametrize("case", ALTERED)
def test_the_broker_suite_detects_a_defect_injected_into_the_brokers_requests(tmp_path: Path, case: str) -> None:
    results = trio.run(run_cases, tmp_path, "B-*", ALTERED[case], RESPONSE_TIMEOUT_S, QUIET_PERIOD_S).results
    failed = {each.id: outcome(each) for each in results if each.verdict is not Verdict.PASS}
    assert case in failed
    explained = [id_ for id_, symptom in ALSO_AFFECTED.get(case, {}).items() if symptom in failed.get(id_, "")]
    related = case.rpartition("-")[0], *explained
    unrelated = [f"{id_}: {text}" for id_, text in failed.items() if not id_.startswith(related)]
    assert not unrelated, "\n".join(unrelated)
