"""Every scenario passes, and `pykraft scenario run` reports that."""

import json

import pytest

from pykraft.cli import main
from pykraft.rehearsal.scenarios.cluster import scenario_cluster
from pykraft.rehearsal.scenarios.scenario import ScenarioError, ScenarioRun, ScenarioStep, scenarios


@pytest.mark.integration
@pytest.mark.parametrize("name", scenarios())
def test_every_scenario_runs_to_completion(name: str) -> None:
    steps: list[ScenarioStep] = []
    with scenario_cluster() as cluster:
        scenarios()[name].run(ScenarioRun(steps.append, cluster))
    assert {step.who for step in steps} >= {"operator"}
    assert len(steps) > 2


def test_a_failed_expectation_raises_scenario_error() -> None:
    with scenario_cluster() as cluster:
        stage = ScenarioRun(lambda step: None, cluster)
        with pytest.raises(ScenarioError, match="expectation failed: ZooKeeper has no topics"):
            stage.expect(not stage.topics(), "ZooKeeper has no topics")


def test_the_command_lists_and_runs_scenarios_and_rejects_unknown_ones(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(["scenario", "list", "--json"]) == 0
    names = [json.loads(line)["name"] for line in capsys.readouterr().out.splitlines()]
    assert len(names) == 10
    assert main.main(["scenario", "list"]) == 0
    assert capsys.readouterr().out.count("Simulated brokers only: a real broker takes a minute to fail.") == 1
    assert main.main(["scenario", "run", "finalize-with-zk-broker"]) == 0
    printed = capsys.readouterr().out
    assert "pykraft migration finalize: refuses: brokers 0, 1" in printed
    assert scenarios()["finalize-with-zk-broker"].ends in printed
    assert main.main(["scenario", "run", "precondition-too-late", "--release", "3.9.1"]) == 2
    assert "precondition-too-late has simulated brokers only" in capsys.readouterr().err
    assert main.main(["scenario", "run", "finalize"]) == 2
    assert "there is no scenario finalize; there are dual-write-drift" in capsys.readouterr().err
