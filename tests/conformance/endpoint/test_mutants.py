"""The endpoint suite detects each injected broker defect, and usually reports only one or two causes for it."""

import pytest

from pykraft.conformance.endpoint import suite
from pykraft.conformance.endpoint.apis import APIS
from tests.conformance.endpoint.mutants import MUTANTS, mutated
from tests.conformance.endpoint.runs import run

CAUSES_MAX = {
    "ignores sequence numbers": 4,  # Duplicates, gaps, epochs and DescribeProducers.
    "only validates new partitions": 3,  # Metadata, Produce and AddPartitionsToTxn each miss the partition.
    "sets a config that it should delete": 3,  # One cause each for a valid, an invalid and a null value.
}
"""Overrides, by injected defect, the default limit of two failure causes in a report."""


@pytest.mark.integration
@pytest.mark.nightly
@pytest.mark.parametrize("name", MUTANTS)
def test_the_suite_detects_each_injected_broker_defect_and_reports_only_a_few_causes(tmp_path, monkeypatch, name):
    group = APIS[MUTANTS[name].api].group  # The episodes of the other themes do not try the mutant's API.
    monkeypatch.setattr(suite, "THEMES", [each for each in suite.THEMES if group in each.groups])
    with mutated(MUTANTS[name]) as address:
        code, report = run(tmp_path, address, "--strict", "--timeout", "15")
    of_fixed_cases = {case.id for case in suite.CASES}
    titles = [each.title for each in report.causes if of_fixed_cases.isdisjoint(each.cases)]
    assert 1 <= len(titles) <= CAUSES_MAX.get(name, 2), titles
    assert code == 1
