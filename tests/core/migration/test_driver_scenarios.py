"""Runs the scenario files of the migration driver. `driver_harness.py` lists their commands."""

from pathlib import Path

from tests.core.migration.driver_harness import DriverHarness
from tests.support.trace_files.runner import check, scenarios


@scenarios(__file__)
def test_the_driver_produces_the_trace_in_each_scenario_file(path: Path, rewrite: bool) -> None:
    check(path, DriverHarness(), rewrite=rewrite)
