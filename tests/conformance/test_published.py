"""The published conformance reports match the current case definitions, and their README is up to date."""

from pykraft.client.api_versions import NodeApiVersions
from pykraft.conformance.catalog import all_groups
from pykraft.conformance.needs import unmet
from tools.manual.conformance_matrix import PUBLISHED, TABLES, page, published


def test_the_published_readme_is_up_to_date_with_the_reports():
    assert (PUBLISHED / "README.md").read_text("utf-8") == page(), "run tools/generate"


def test_every_published_case_keeps_its_id_and_level():
    cases = {case.id: case for group in all_groups() for case in group}
    reports = published().values()
    assert len(reports) == sum(len(table.columns) for table in TABLES.values())
    for result in (each for report in reports for each in report.cases):
        assert cases[result.id].level == result.level, result.id


def test_published_reports_mark_a_case_as_skipped_if_the_controller_lacks_a_required_api():
    cases = {case.id: case for group in all_groups() for case in group}
    for report in (each for name, each in published().items() if name.startswith("controllers/")):
        versions = NodeApiVersions(report.target.api_versions)
        lacking = {each.id: unmet(cases[each.id].apis, versions) for each in report.cases if each.verdict != "skip"}
        assert not {id_: names for id_, names in lacking.items() if names}, report.command
