"""Fixtures for the migration tests, including the fake and real ZooKeeper from `tests/zookeeper`."""

import pytest

from tests.zookeeper.conftest import harness as harness
from tests.zookeeper.conftest import real_harness as real_harness
from tests.zookeeper.conftest import zookeeper_node as zookeeper_node

from .zk_sides import Sides


@pytest.fixture
def sides() -> Sides:
    return Sides()
