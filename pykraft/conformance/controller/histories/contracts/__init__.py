"""What each API demands of every controller: what it accepts and rejects, what it writes, and what it leaves alone.

The contracts do not run pykraft's operations. They leave a controller its choice of leader, placement and error.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from pykraft.conformance.controller.histories.contracts import access, brokers, configs, partitions, topics
from pykraft.conformance.controller.histories.contracts.entry import Entry
from pykraft.conformance.controller.histories.step import Step
from pykraft.protocol.api import ApiKey

_CONTRACTS: Final[Mapping[ApiKey, Callable[[Step], Iterable[Entry]]]] = {
    ApiKey.BROKER_REGISTRATION: brokers.registration,
    ApiKey.BROKER_HEARTBEAT: brokers.heartbeat,
    ApiKey.UNREGISTER_BROKER: brokers.unregistration,
    ApiKey.ASSIGN_REPLICAS_TO_DIRS: brokers.directory_assignments,
    ApiKey.ALLOCATE_PRODUCER_IDS: brokers.producer_ids,
    ApiKey.ALTER_PARTITION: partitions.isr_changes,
    ApiKey.ELECT_LEADERS: partitions.elections,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: partitions.reassignments,
    ApiKey.LIST_PARTITION_REASSIGNMENTS: partitions.listing,
    ApiKey.CREATE_TOPICS: topics.creations,
    ApiKey.CREATE_PARTITIONS: topics.added_partitions,
    ApiKey.DELETE_TOPICS: topics.deletions,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: configs.changes,
    ApiKey.ALTER_CONFIGS: configs.changes,
    ApiKey.CREATE_ACLS: access.acl_creations,
    ApiKey.DELETE_ACLS: access.acl_deletions,
    ApiKey.ALTER_CLIENT_QUOTAS: access.quota_changes,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: access.credential_changes,
}


def entries_of(step: Step) -> list[Entry]:
    """Split a step into its entries, whose number and order depend only on the request."""
    return list(_CONTRACTS[step.api](step))
