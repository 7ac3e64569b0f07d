"""The replay guide's test for real brokers recognizes Kafka's log lines. The tier `kafka` runs it on real brokers."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest

GUIDE = Path(__file__).parents[2] / "docs/replay.md"
FAULTS = (
    "ERROR Cluster default configs could not be applied: [message.max.bytes] (kafka.server.DynamicBrokerConfig)",
    "ERROR Encountered metadata publishing fault: Error applying topics delta (LoggingFaultHandler)",
)
HARMLESS = "INFO Updated (kafka.server.DynamicBrokerConfig)", "ERROR Unable to start fetching (state.change.logger)"


@pytest.mark.parametrize("fault", FAULTS, ids=["rejected config", "publishing fault"])
def test_the_recipe_fails_with_the_line_of_a_fault_and_ignores_other_errors(tmp_path, fault):
    [block], recipe = re.findall(r"```python\n(# needs Java\n.*?)```", GUIDE.read_text("utf-8"), re.DOTALL), {}
    exec(block, recipe)
    (log := tmp_path / "broker.log").write_text("".join(f"[12:00:00] {line}\n" for line in (*HARMLESS, fault)))
    with pytest.raises(AssertionError) as raised:
        recipe["assert_no_fault"](SimpleNamespace(process=SimpleNamespace(log=log)))
    assert str(raised.value) == f"[12:00:00] {fault}"
