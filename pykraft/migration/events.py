"""The events that the migration driver takes. The result of a job has the job's number (see `effects`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import TypeAlias

from pykraft.image.delta import MetadataDelta
from pykraft.migration.claim_record import Stored as StoredClaimRecord
from pykraft.migration.entity_znodes import Spellings
from pykraft.migration.refused_logs import Stored
from pykraft.migration.states import MigrationDriverState, ZkMigrationLeadershipState
from pykraft.zookeeper import znodes


class ZkFailure(Enum):
    """Why a job failed. Only FENCED is final for this term of leadership; the others are tried again."""

    CONNECTION = "no connection to ZooKeeper"
    AUTH = "ZooKeeper rejected the credentials"
    FENCED = "another controller took over in ZooKeeper"
    ZNODE = "a znode cannot be used"
    REFUSED = "ZooKeeper rejected a request"
    METADATA = "the metadata log rejected the records"
    REPRODUCED = "a problem of Kafka's controller is reproduced"
    DEFECT = "a bug in this controller"


@dataclass(frozen=True, slots=True)
class Poll:
    """Sent at the start, by the timer, and when ZooKeeper can be reached again."""


@dataclass(frozen=True, slots=True)
class LeaderChanged:
    """The KRaft leader of a new epoch; None when there is none. `log_epochs` has each epoch of this node's log with
    its first offset, and `epoch_timestamps_ms` the timestamp of that record."""

    leader_id: int | None
    epoch: int
    log_epochs: Sequence[tuple[int, int]] = ()
    epoch_timestamps_ms: Mapping[int, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class MetadataChanged:
    """Committed records changed the image. `delta` None: the image was loaded as a whole."""

    delta: MetadataDelta | None
    is_latest: bool = True
    """False if no write is to be planned yet, because further changes may follow. A later event then plans it."""


@dataclass(frozen=True, slots=True)
class ZooKeeperResponded:
    """ZooKeeper has responded to a read that was sent after `offset` of the metadata log was committed."""

    offset: int


@dataclass(frozen=True, slots=True)
class HeldBefore:
    """A test has the driver do nothing in these states, once it has come there, until the next such event."""

    states: frozenset[MigrationDriverState]


@dataclass(frozen=True, slots=True)
class MigrationStateRead:
    """`/migration` was read, or created. `last_claim` is the content of `/controller`.

    `claim_record` is None if a later claim has made it void. `written_after_claim_ms` is the time from the last write
    of `/controller` to that of `/migration`, by ZooKeeper's clock.
    """

    job: int
    state: ZkMigrationLeadershipState
    last_claim: znodes.Controller | None = None
    refused_logs: Stored = None
    claim_record: StoredClaimRecord = None
    written_after_claim_ms: int = 0


@dataclass(frozen=True, slots=True)
class RefusalStored:
    """The znode of refused logs has this content now."""

    job: int
    refused_logs: Stored


@dataclass(frozen=True, slots=True)
class BrokerIdsRead:
    """The brokers registered in ZooKeeper, each with its address as text ("" when it cannot be read)."""

    job: int
    brokers: Mapping[int, str]


@dataclass(frozen=True, slots=True)
class AssignedBrokersRead:
    """Which brokers have replicas, each with a partition as an example; and topics that have no id.

    `scram_users` and `tokens` are those in ZooKeeper, if metadata.version has no record for them.
    """

    job: int
    replicas: Mapping[int, str]
    topics_without_id: Sequence[str]
    scram_users: Sequence[str] = ()
    tokens: Sequence[str] = ()
    is_copy_checked: bool = True
    """Whether the job has also found that all of ZooKeeper can be copied."""


@dataclass(frozen=True, slots=True)
class Claimed:
    """This node is ZooKeeper's controller now; `state` has the ZooKeeper epoch and all versions."""

    job: int
    state: ZkMigrationLeadershipState


@dataclass(frozen=True, slots=True)
class ClaimRefused:
    """The claim cannot be made, or lost a race. `reason` names the problem and its fix."""

    job: int
    reason: str


@dataclass(frozen=True, slots=True)
class Copied:
    """The copy is committed; (offset, epoch) is that of its last record."""

    job: int
    offset: int
    epoch: int


@dataclass(frozen=True, slots=True)
class Written:
    """All of a Reconcile or WriteZk is in ZooKeeper. `operations` counts them by type.

    Only a Reconcile has `spellings`.
    """

    job: int
    state: ZkMigrationLeadershipState
    operations: Mapping[str, int]
    spellings: Spellings | None = None


@dataclass(frozen=True, slots=True)
class JobFailed:
    """A job failed. The requests that it sent may or may not have been applied."""

    job: int
    failure: ZkFailure
    reason: str


Event: TypeAlias = (
    Poll
    | LeaderChanged
    | MetadataChanged
    | ZooKeeperResponded
    | HeldBefore
    | MigrationStateRead
    | RefusalStored
    | BrokerIdsRead
    | AssignedBrokersRead
    | Claimed
    | ClaimRefused
    | Copied
    | Written
    | JobFailed
)
