"""Fails a randomized test if none of its examples reaches a situation that the test is meant to cover.

The test lists these situations in the mark `reaches`, and calls `reached` when one occurs.
"""

from collections import Counter
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

CORE = {Path(__file__).parents[1] / name for name in ("core", "zookeeper")}
"""The directories in which every Hypothesis test needs the mark `reaches`."""

_counts = Counter()


def reached(situation, condition=True):
    """If `condition` holds, record that the running test has reached a situation listed in its `reaches` mark."""
    if condition:
        _counts[situation] += 1


def pytest_configure(config):
    config.addinivalue_line("markers", "reaches(*situations): fails unless the test calls `reached` for each")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    expected = [situation for mark in item.iter_markers("reaches") for situation in mark.args]
    needs_mark = is_hypothesis_test(getattr(item, "obj", None)) and not CORE.isdisjoint(item.path.parents)
    _counts.clear()
    result = yield
    if needs_mark and not expected:
        pytest.fail("name the situations of this generated test in @pytest.mark.reaches", pytrace=False)
    if expected:
        item.add_report_section("call", "situations", str(dict(_counts)))
    if missed := [situation for situation in expected if not _counts[situation]]:
        pytest.fail(f"no example has reached {missed}: change the generator so that many do", pytrace=False)
    return result
