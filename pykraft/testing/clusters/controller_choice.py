"""Chooses the broker that a Metadata or DescribeCluster response reports as the controller.

Kafka picks a random unfenced broker (KRaftMetadataCache.getRandomAliveBrokerId). A test cluster also excludes brokers
that are down or have an injected fault, so that a test's admin client does not hang on one by chance.
"""

from collections.abc import Collection, Iterable, Sequence
from random import Random

from pykraft.broker.broker import SimulatedBroker, clients_of
from pykraft.broker.controller_client.forwarder import FORWARDABLE
from pykraft.faults.requests import RequestRule
from pykraft.faults.rule import Rules


def draw_controller(
    own_id: int, alive: Collection[int], brokers: Iterable[SimulatedBroker], rules: Sequence[Rules], rng: Random
) -> int | None:
    """Choose the controller id for broker `own_id` to report to clients: that of a random healthy broker.

    Returns None if the broker should report itself: no broker is healthy and free of fault rules, or a rule expects an
    admin request at this broker.
    """
    matches = [rule.match for own in rules for rule in own if isinstance(rule, RequestRule) and _is_in_force(rule)]
    if any(match.broker == own_id and match.api in FORWARDABLE for match in matches):
        return None  # The test waits for an admin request at this broker.
    without_rule = set(alive) - {match.broker for match in matches}
    healthy = [
        broker.broker_id for broker in brokers if broker.broker_id in without_rule and clients_of(broker).is_healthy
    ]
    return rng.choice(healthy) if healthy else None


def _is_in_force(rule: RequestRule) -> bool:
    return rule.frequency.times is None or rule.finished < rule.frequency.times
