"""The test cases for controllers, one module for each group."""

from __future__ import annotations

from importlib import import_module
from typing import Final

from pykraft.conformance.case import Group
from pykraft.conformance.controller.target import Controller

MODULES: Final = (
    "frames",
    "encoding",
    "api_versions",
    "registration",
    "heartbeats",
    "shutdown",
    "fetches",
    "snapshots",
    "votes",
    "quorum",
    "alter_partition",
    "topics",
    "configs",
    "elections",
    "envelope",
    "producer_ids",
    "directories",
    "features",
    "nodes",
    "followers",
    "timeouts",
    "histories.cases",
    "migration",
    "log_contents",
)
"""The modules of controller cases, in the order in which they run."""


def groups() -> list[Group[Controller]]:
    """Return all groups of cases."""
    return [import_module(f"{__name__}.{module}").GROUP for module in MODULES]
