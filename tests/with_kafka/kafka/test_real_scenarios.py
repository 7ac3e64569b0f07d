"""The scenarios in `pykraft.rehearsal.scenarios` also succeed with real brokers and a real ZooKeeper."""

import pytest

from pykraft.rehearsal.scenarios.cluster import scenario_cluster
from pykraft.rehearsal.scenarios.scenario import ScenarioRun, ScenarioStep, scenarios


@pytest.mark.nightly  # three JVMs for each scenario
@pytest.mark.parametrize("name", [name for name, each in scenarios().items() if each.only_simulated is None])
def test_each_scenario_succeeds_with_real_brokers(name: str, kafka_class_path: str) -> None:
    steps: list[ScenarioStep] = []
    with scenario_cluster("3.9.1") as cluster:
        scenarios()[name].run(ScenarioRun(steps.append, cluster))
    assert len(steps) > 2
