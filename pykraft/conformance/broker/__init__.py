"""The test cases for brokers, one module for each group."""

from __future__ import annotations

from importlib import import_module
from typing import Final

from pykraft.conformance.broker.target import Broker
from pykraft.conformance.case import Group

MODULES: Final = (
    "registration",
    "heartbeats",
    "metadata_fetches",
    "metadata",
    "replicas",
    "forwarding",
    "producer_ids",
    "failover",
    "unreliable_connection",
    "connections",
    "transactions",
    "snapshots",
    "directories",
    "shutdown",
)
"""The modules of broker cases, in the order in which they run. A case reuses the previous case's broker if it can."""


def groups() -> list[Group[Broker]]:
    """Return all groups of cases."""
    return [import_module(f"{__name__}.{module}").GROUP for module in MODULES]
