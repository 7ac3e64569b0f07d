"""The APIs that the suite may send: their group in the report, where they go, and whether they change anything."""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

from pykraft.protocol.api import ApiKey

K = ApiKey


class Route(Enum):
    """The broker that gets a request."""

    ANY = auto()
    EACH = auto()
    CONTROLLER = auto()
    LEADER = auto()
    GROUP = auto()
    TRANSACTION = auto()


class Api(NamedTuple):
    """An API that the suite sends: its report group, its routing, and whether it changes the cluster.

    `versions` excludes the versions with old record formats and those that only brokers send.
    """

    group: str
    route: Route
    changes: bool = False
    versions: range = range(100)


CONNECTION_GROUP: Final = "E-NET"
GROUPS: Final = {
    "E-TOP": "Metadata, topics and configs",
    "E-REC": "Produce, Fetch and log offsets",
    "E-OFF": "Committed offsets",
    "E-GRP": "Classic groups",
    "E-CON": "Consumer groups (KIP-848)",
    "E-TXN": "Producer ids and transactions",
    CONNECTION_GROUP: "The connection",
}
APIS: Final[Mapping[ApiKey, Api]] = {
    K.METADATA: Api("E-TOP", Route.ANY),
    K.DESCRIBE_CLUSTER: Api("E-TOP", Route.ANY),
    K.DESCRIBE_TOPIC_PARTITIONS: Api("E-TOP", Route.ANY),
    K.CREATE_TOPICS: Api("E-TOP", Route.CONTROLLER, changes=True),
    K.CREATE_PARTITIONS: Api("E-TOP", Route.CONTROLLER, changes=True),
    K.DELETE_TOPICS: Api("E-TOP", Route.CONTROLLER, changes=True),
    K.DESCRIBE_CONFIGS: Api("E-TOP", Route.ANY),
    K.ALTER_CONFIGS: Api("E-TOP", Route.CONTROLLER, changes=True),
    K.INCREMENTAL_ALTER_CONFIGS: Api("E-TOP", Route.CONTROLLER, changes=True),
    K.PRODUCE: Api("E-REC", Route.LEADER, changes=True, versions=range(3, 100)),
    K.FETCH: Api("E-REC", Route.LEADER, versions=range(4, 100)),
    K.LIST_OFFSETS: Api("E-REC", Route.LEADER),
    K.DELETE_RECORDS: Api("E-REC", Route.LEADER, changes=True),
    K.OFFSET_FOR_LEADER_EPOCH: Api("E-REC", Route.LEADER),
    K.FIND_COORDINATOR: Api("E-OFF", Route.ANY),
    K.OFFSET_COMMIT: Api("E-OFF", Route.GROUP, changes=True),
    K.OFFSET_FETCH: Api("E-OFF", Route.GROUP),
    K.OFFSET_DELETE: Api("E-OFF", Route.GROUP, changes=True),
    K.JOIN_GROUP: Api("E-GRP", Route.GROUP, changes=True),
    K.SYNC_GROUP: Api("E-GRP", Route.GROUP, changes=True),
    K.HEARTBEAT: Api("E-GRP", Route.GROUP),
    K.LEAVE_GROUP: Api("E-GRP", Route.GROUP, changes=True),
    K.DESCRIBE_GROUPS: Api("E-GRP", Route.GROUP),
    K.LIST_GROUPS: Api("E-GRP", Route.EACH),
    K.DELETE_GROUPS: Api("E-GRP", Route.GROUP, changes=True),
    K.CONSUMER_GROUP_HEARTBEAT: Api("E-CON", Route.GROUP, changes=True),
    K.CONSUMER_GROUP_DESCRIBE: Api("E-CON", Route.GROUP),
    K.INIT_PRODUCER_ID: Api("E-TXN", Route.TRANSACTION, changes=True),
    K.ADD_PARTITIONS_TO_TXN: Api("E-TXN", Route.TRANSACTION, changes=True, versions=range(4)),
    K.ADD_OFFSETS_TO_TXN: Api("E-TXN", Route.TRANSACTION, changes=True),
    K.TXN_OFFSET_COMMIT: Api("E-TXN", Route.GROUP, changes=True),
    K.END_TXN: Api("E-TXN", Route.TRANSACTION, changes=True),
    K.DESCRIBE_PRODUCERS: Api("E-TXN", Route.LEADER),
    K.DESCRIBE_TRANSACTIONS: Api("E-TXN", Route.TRANSACTION),
    K.LIST_TRANSACTIONS: Api("E-TXN", Route.EACH),
}
FOR_ALL_GROUPS: Final = frozenset(
    {
        K.METADATA,
        K.CREATE_TOPICS,
        K.DELETE_TOPICS,
        K.DESCRIBE_CONFIGS,
        K.INCREMENTAL_ALTER_CONFIGS,
        K.FIND_COORDINATOR,
        K.DELETE_GROUPS,
    }
)
"""The APIs that set-up and clean-up need. They are sent even if their own group of cases is skipped."""
TRANSACTIONS_V2_SINCE: Final = {K.PRODUCE: 12, K.END_TXN: 5, K.TXN_OFFSET_COMMIT: 5}
"""The versions that a transactional producer uses only with `transaction.version` 2 (KIP-890)."""
