"""The verdicts on a migration are the same in run after run."""

import pytest

from tests.chaos.migrating.runs import SERVICE, command_of, report_of

pytestmark = [pytest.mark.nightly, pytest.mark.integration, pytest.mark.timeout(1800)]


@pytest.mark.parametrize("kind", ["correct", "one-address", "go", pytest.param("java", marks=pytest.mark.oracle)])
def test_a_correct_service_passes_each_of_five_runs(tmp_path, kind):
    command, options = command_of(kind, tmp_path), ["--exactly-once"] * (kind == "go")
    reports = [report_of(tmp_path, command, "--schedule", "migration", *SERVICE, *options) for _ in range(5)]
    assert [each["findings"] for each in reports] == [[]] * 5


@pytest.mark.parametrize(
    ("kind", "options", "finding", "stages"),
    [
        ("no-retries", (), "abandoned", {"dual-write", "kraft-brokers"}),
        ("brokers-from-zookeeper", (*SERVICE, "--restarts", 4), "crashed", {"kraft-brokers"}),
        ("topics-through-zookeeper", SERVICE, "crashed", {"dual-write", "kraft-brokers"}),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_a_faulty_service_fails_nine_of_ten_runs_in_its_stage(tmp_path, kind, options, finding, stages):
    command = command_of(kind, tmp_path)
    reports = [report_of(tmp_path, command, "--schedule", "migration", *options) for _ in range(10)]
    found = [{each["stage"] for each in report["findings"] if each["kind"] == finding} for report in reports]
    # A client can go on sending to a former leader for seconds, so later stages may have findings too.
    assert sum(bool(each & stages) and not each & {"zookeeper", "quorum"} for each in found) >= 9, found


@pytest.mark.parametrize("seed", range(1, 7))
def test_a_correct_service_passes_a_seed_that_mixes_faults_with_the_stages(tmp_path, seed):
    report = report_of(tmp_path, command_of("correct", tmp_path), "--mode", "zookeeper", "--seed", seed, *SERVICE)
    assert report["findings"] == []
    assert report["stages"][-1]["name"] == "finalized"
