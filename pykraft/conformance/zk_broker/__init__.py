"""The test cases for ZooKeeper-mode brokers during a migration, one module for each group."""

from importlib import import_module
from typing import Final

from pykraft.conformance.case import Group
from pykraft.conformance.zk_broker.target import ZkBroker

MODULES: Final = ("registration", "metadata", "replicas", "stopped_replicas")
"""The modules of cases in running order. The first needs an unregistered broker, and the last shuts the broker down."""


def groups() -> list[Group[ZkBroker]]:
    """Return all groups of cases."""
    return [import_module(f"{__name__}.{module}").GROUP for module in MODULES]
