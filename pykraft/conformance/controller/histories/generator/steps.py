"""The mix of random steps in a history."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from pykraft.conformance.controller.histories.generator import access, brokers, configs, partitions, topics
from pykraft.conformance.controller.histories.generator.history import History

type Action = Callable[[History], Awaitable[None]]
REPLICATION: Final[Mapping[Action, int]] = {
    brokers.any_heartbeat: 12,
    brokers.any_revival: 9,
    brokers.any_restart: 3,
    brokers.any_registration: 3,
    brokers.any_repeated_registration: 2,
    brokers.any_unregistration: 1,
    brokers.any_assignment: 4,
    brokers.any_directory_failure: 1,
    partitions.any_isr_change: 10,
    partitions.any_invalid_isr_change: 4,
    partitions.any_catch_up: 5,
    partitions.any_election: 7,
    partitions.any_reassignment: 7,
    partitions.any_cancellation: 3,
    topics.any_creation: 5,
    topics.any_deletion: 1,
    topics.any_added_partitions: 3,
}
"""The steps that change brokers and partitions, with their weights."""
EVERYTHING: Final[Mapping[Action, int]] = {
    **REPLICATION,
    brokers.any_producer_ids: 2,
    partitions.any_listing: 3,
    topics.any_placement: 2,
    configs.any_change: 5,
    configs.any_replacement: 2,
    access.any_acl_creation: 1,
    access.any_acl_deletion: 1,
    access.any_quota_change: 1,
    access.any_credential_change: 1,
}
"""All steps, with their weights."""


async def wander(history: History, count: int, weights: Mapping[Action, int] = EVERYTHING) -> None:
    """Take `count` random steps, each of which sends one request or a few."""
    for action in history.rng.choices(list(weights), list(weights.values()), k=count):
        await action(history)
