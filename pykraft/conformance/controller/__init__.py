"""The test cases for controllers, one module for each group.

A group's module is named after its subject, such as `registration`, `heartbeats`, `topics` or `elections`. Before the
first case, `instruments` checks the APIs and records on which the cases rely, and `other_brokers` that nobody else uses
the cluster. A case takes this way:

1. `pykraft.conformance.runner` calls it with the controller of `target`, whose leader `discovery` has found. `rounds`
   repeats a MUST case with more data and older API versions.
2. The case registers its own `brokers` and creates its own `partitions`, or takes a shared set-up from `situations`.
   `renewals` keeps the brokers' sessions alive meanwhile.
3. The case checks the responses, and the image that `metadata_log` builds from the target's log.
4. After a failure, `effects` looks for an acknowledged change that the log lacks, and `silence` for an API that never
   responds. `suspects` names the APIs and records that can be at fault. The report groups the cases by such causes.

Two groups work differently. `histories` generates requests, and judges each step on the target's own log, so that no
second cluster is needed. The cases of `migration` are the steps of one migration from ZooKeeper.

These invariants hold:

* A case reaches the target only over the wire, or through the user's restart command. `target` removes the case's
  brokers and topics afterwards.
* A case declares the APIs that it needs, so an unfinished controller gets a skip instead of a failure.
* Each case has a mutant: a fault with which it must fail. An id is never used for another case.

Read `pykraft.conformance.case`, the short group `producer_ids`, and `target` first.
"""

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
