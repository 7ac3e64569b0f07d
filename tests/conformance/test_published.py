"""The published reports in docs/conformance/ fit the current cases, and their page is up to date."""

from pykraft.conformance.catalog import all_groups
from pykraft.conformance.report import SUITE, load
from tools.conformance_matrix import PUBLISHED, page


def test_the_page_is_generated_from_the_reports():
    assert (PUBLISHED / "README.md").read_text("utf-8") == page(), "run tools/conformance --page-only"


def test_every_published_case_keeps_its_id_and_level():
    cases = {case.id: case for group in all_groups() for case in group}
    reports = [load(path) for path in PUBLISHED.glob("*/*.json.gz")]
    assert {report.suite for report in reports} == {SUITE}
    for result in (each for report in reports for each in report.cases):
        assert cases[result.id].level == result.level, result.id
