"""Runs the scenario files of one voter in a quorum of three. `voter_harness.py` lists their commands."""

from pathlib import Path

from tests.core.raft.voters.voter_harness import VoterHarness
from tests.support.trace_files.runner import check, scenarios


@scenarios(__file__)
def test_one_of_three_voters_produces_the_trace_in_each_scenario_file(path: Path, rewrite: bool) -> None:
    check(path, VoterHarness(), rewrite=rewrite)
