"""Curator's usual recipes do the same with the in-memory ZooKeeper as with a real one."""

import subprocess
from pathlib import Path

import pytest

from pykraft.lab import jars
from tests.lab.helpers import ensure_more

pytestmark = [pytest.mark.kafka, pytest.mark.nightly]


def test_curators_mutex_latch_namespace_and_cache_work_unchanged(zookeeper_node, listening):
    class_path = ensure_more(jars.DEFAULT_VERSION, "curator", [("org.apache.curator", "curator-recipes", "5.9.0")])
    command = jars.java(), "-cp", class_path, Path(__file__).parent / "curator/Recipes.java"
    real, simulated = (
        subprocess.run([*command, each.address], capture_output=True, text=True, timeout=300, check=True).stdout
        for each in (zookeeper_node, listening)
    )
    assert simulated == real
    assert (real.count("true"), real.count("NODE_")) == (3, 4)
