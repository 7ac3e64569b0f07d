"""Tests how `tools/bench against` compares two benchmark runs and flags regressions."""

import pytest

from tools.benchmarks import against
from tools.benchmarks.against import figures, rows
from tools.benchmarks.compare import Figure


def test_benchmarks_present_in_both_runs_are_compared_by_their_medians() -> None:
    before = {"same": [10.0, 10.0, 1.0], "worse": [10.0, 10.0, 99.0], "gone": [1.0]}
    now = {"same": [10.4, 10.4, 99.0], "worse": [10.6, 10.6, 1.0], "new": [1.0]}
    assert [(row.name, str(row).endswith("WORSE")) for row in rows(before, now)] == [("same", False), ("worse", True)]


def test_only_pykrafts_measurements_are_read_from_a_benchmark_report() -> None:
    figure = Figure("start", "s", values={"pykraft": [0.3], "kafka": [2.0]})
    assert figures({"figures": [figure.to_json()], "notes": {}}) == {"start, s": 0.3}


def test_durations_are_also_extracted_from_the_free_text_notes_of_a_benchmark_report() -> None:
    notes = {"append": "0.07 s (crc 1%)", "growth": 1.06, "not counted before": "10 rounds", "kept": "3 segments"}
    assert figures({"figures": [], "notes": notes}) == {"append, s": 0.07}


@pytest.mark.parametrize(("commits", "code"), [("same", 0), ("renamed", 2), ("same,renamed", 2)])
def test_a_comparison_fails_if_a_commit_has_no_figure_in_common_with_the_checkout(commits, code, monkeypatch, capsys):
    measured = {against.ROOT: {"start, s": 1.0}, "same": {"start, s": 1.0}, "renamed": {"launch, s": 1.0}}
    monkeypatch.setattr(against, "unpack", lambda commit, directory: commit)
    monkeypatch.setattr(against, "_measure", lambda tree, benchmark, options: measured[tree])
    monkeypatch.setattr("sys.argv", ["against", commits, "start", "--turns", "1"])
    assert against.main() == code
    assert ("nothing was compared" in capsys.readouterr().err) == bool(code)
