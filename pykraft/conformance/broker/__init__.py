"""The test cases for brokers, one module for each group.

A group's module is named after its subject, such as `registration`, `heartbeats`, `snapshots` or `shutdown`. The broker
under test has one of pykraft's controllers, which a case steers:

1. `target` starts the broker through `process`, and holds it at the stage of its lifecycle that the case needs.
   `needed_settings` has the settings that it gets, and `cluster` adds simulated peer brokers. Before the first case,
   it takes the broker through the `start_steps`. `start_watch` tells when a start is stuck, which `starts` remembers.
2. The case provokes the broker with fault rules. `feed` and `records` edit the metadata that the broker fetches, and
   `redirects` moves the quorum's leadership.
3. The case checks the broker's `requests` to the controller, and what a `client` sees. `topic` creates topics and
   checks Metadata, Produce and Fetch for them, and `topic_defaults` has the topic configs on which the cases depend.
4. `lost_roles` has the table of a broker's `duties` after it has lost a leadership or a replica, for both modes.

These invariants hold:

* A case's rules and topics end with it. After a failure the broker is killed, so the next case has a new incarnation.
* A start can take long, so a case restarts the broker only if it needs an earlier stage or other properties.
* Each case has one of the `mutants`: a fault with which it must fail.

Read `target`, and then the group `heartbeats`.
"""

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
