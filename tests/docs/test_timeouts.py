"""The documented table of default timeouts lists every function with a `timeout_s`, with its actual default."""

import inspect
import re
from pathlib import Path

from pykraft import testing

OWNERS = {
    "any handle": ["Controller", "Cluster"],
    "a rule": ["Rule"],
    "a quorum": ["Quorum"],
    "a cluster": ["Cluster"],
    "an in-memory broker": ["SimulatedBroker"],
    "a replay": ["Replay"],
    "`c.migration`": ["MigrationControl"],
    "a migration": ["KafkaMigration"],
    "a migration's nodes": ["MigratingBroker", "MigratingControllers"],
    "ZooKeeper": ["FakeZooKeeper"],
    "a chaos run": ["ChaosRun"],
}


def test_the_documented_default_timeouts_match_the_code():
    section = (Path(__file__).parents[2] / "docs/reference/testing.md").read_text().partition("### Default timeouts")[2]
    shown = {
        getattr(getattr(testing, owner), call).__qualname__: int(seconds) if seconds.isdigit() else None
        for subject, calls, seconds in re.findall(r"^\| (.*) \| (.*) \| (\d+|no limit) \|$", section, re.MULTILINE)
        for owner in OWNERS[subject.partition(",")[0]]
        for call in re.findall(r"\w+", calls)
    }
    defaults = {}
    for owner in (getattr(testing, name) for name in testing.__all__ if not name.startswith("Async")):
        for name, method in inspect.getmembers(owner, inspect.isfunction):
            timeout = inspect.signature(method).parameters.get("timeout_s")
            if not name.startswith("_") and timeout is not None and timeout.default is not timeout.empty:
                defaults[method.__qualname__] = timeout.default
    assert shown == defaults
