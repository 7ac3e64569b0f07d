"""Tests the wording of the statistics in a chaos report."""

import pytest

from pykraft.chaos.report import Figures, figure_lines


@pytest.mark.parametrize(
    ("count", "records", "batches"), [(1, "1 record", "1 batch"), (1200, "1,200 records", "1,200 batches")]
)
def test_report_statistics_use_singular_or_plural_nouns_to_match_their_counts(
    count: int, records: str, batches: str
) -> None:
    figures = Figures(["shop"], ["billing"], count, count, count, 0, 0.2, 0.0, inputs=count)
    assert figure_lines(figures) == [
        f"Producers: {records} acknowledged, {batches} failed; up to 0.2 s between two writes to a partition.",
        f"Consumers: {records} fetched, 0 of them again; up to 0.0 s without a fetch of waiting records.",
        f"Input: {records}.",
    ]
