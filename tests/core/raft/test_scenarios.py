"""Runs the scenario files of a single-voter quorum. `quorum_harness.py` lists their commands."""

from pathlib import Path

from tests.core.raft.quorum_harness import QuorumHarness
from tests.support.trace_files.runner import check, scenarios


@scenarios(__file__)
def test_a_sole_voter_produces_the_trace_in_each_scenario_file(path: Path, rewrite: bool) -> None:
    check(path, QuorumHarness(), rewrite=rewrite)
