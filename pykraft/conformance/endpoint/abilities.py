"""The abilities that a report lists for an endpoint, such as storing records. Their names are public."""

from collections.abc import Mapping, Sequence
from typing import Final

from pykraft.protocol.api import ApiKey

K = ApiKey
DESCRIBE_TOPICS: Final = "describe topics"
STORE_RECORDS: Final = "store records"
SERVE_RECORDS: Final = "serve records"
LOOK_UP_OFFSETS: Final = "look up offsets"
KEEP_OFFSETS: Final = "keep committed offsets"
RUN_CLASSIC_GROUPS: Final = "run classic groups"
RUN_KIP_848_GROUPS: Final = "run KIP-848 groups"
ABILITIES: Final[Mapping[str, tuple[Sequence[ApiKey], Sequence[ApiKey]]]] = {
    DESCRIBE_TOPICS: ([K.METADATA], [K.DESCRIBE_CLUSTER, K.DESCRIBE_TOPIC_PARTITIONS]),
    "manage topics": ([K.CREATE_TOPICS, K.DELETE_TOPICS], [K.CREATE_PARTITIONS]),
    "change topic configs": ([K.DESCRIBE_CONFIGS, K.INCREMENTAL_ALTER_CONFIGS], [K.ALTER_CONFIGS]),
    STORE_RECORDS: ([K.PRODUCE], []),
    SERVE_RECORDS: ([K.FETCH], []),
    LOOK_UP_OFFSETS: ([K.LIST_OFFSETS], [K.OFFSET_FOR_LEADER_EPOCH]),
    "delete records": ([K.DELETE_RECORDS], []),
    KEEP_OFFSETS: ([K.OFFSET_COMMIT, K.OFFSET_FETCH], [K.FIND_COORDINATOR, K.OFFSET_DELETE]),
    RUN_CLASSIC_GROUPS: ([K.JOIN_GROUP, K.SYNC_GROUP, K.HEARTBEAT], [K.LEAVE_GROUP]),
    RUN_KIP_848_GROUPS: ([K.CONSUMER_GROUP_HEARTBEAT], [K.CONSUMER_GROUP_DESCRIBE]),
    "manage groups": ([K.DESCRIBE_GROUPS, K.LIST_GROUPS], [K.DELETE_GROUPS]),
    "give out producer ids": ([K.INIT_PRODUCER_ID], [K.DESCRIBE_PRODUCERS]),
    "run transactions": ([K.ADD_PARTITIONS_TO_TXN, K.END_TXN], [K.DESCRIBE_TRANSACTIONS, K.LIST_TRANSACTIONS]),
    "commit offsets in transactions": ([K.ADD_OFFSETS_TO_TXN, K.TXN_OFFSET_COMMIT], []),
}
"""Maps each endpoint feature in a report, such as "manage topics", to (required APIs, related optional APIs)."""
