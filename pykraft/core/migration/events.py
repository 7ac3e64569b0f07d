"""The events that the migration driver takes. The result of a job has the job's number (see `effects`)."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.migration.claim_record import Stored as StoredClaimRecord
from pykraft.core.migration.entity_znodes import Spellings
from pykraft.core.migration.refused_logs import Stored
from pykraft.core.migration.states import MigrationDriverState, ZkMigrationLeadershipState
from pykraft.zookeeper import znodes


class ZkFailure(Enum):
    """Why a job of the migration driver failed.

    Without `like_kafka`, FENCED stops the driver until the next leader change, and the other failures are retried.
    """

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
    """Makes the driver retry its current step. It is sent at startup, by the timer and after ZooKeeper reconnects."""


@dataclass(frozen=True, slots=True)
class LeaderChanged:
    """The KRaft leader or its epoch has changed. `leader_id` is None if there is no leader.

    `log_epochs` has (epoch, first offset) for each epoch in this node's log, and `epoch_timestamps_ms` the timestamp of
    each epoch's first record.
    """

    leader_id: int | None
    epoch: int
    log_epochs: Sequence[tuple[int, int]] = ()
    epoch_timestamps_ms: Mapping[int, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class MetadataChanged:
    """Committed records have changed the image. `delta` is None if the whole image was loaded."""

    delta: MetadataDelta | None
    is_latest: bool = True
    """False if more changes may follow immediately. The driver then defers planning the ZooKeeper write."""


@dataclass(frozen=True, slots=True)
class ZooKeeperResponded:
    """ZooKeeper has responded to a read that was sent after `offset` of the metadata log was committed."""

    offset: int


@dataclass(frozen=True, slots=True)
class HeldBefore:
    """An event for tests that makes the migration driver pause at each of `states`. It replaces any earlier set."""

    states: frozenset[MigrationDriverState]


@dataclass(frozen=True, slots=True)
class MigrationStateRead:
    """The result of reading or creating `/migration`, with the content of the related znodes.

    `last_claim` is the content of `/controller`. `claim_record` is that of `/pykraft-claiming-log`, or None if a later
    takeover has made it stale. `written_after_claim_ms` is the time from the last write of `/controller` to that of
    `/migration`, by ZooKeeper's clock.
    """

    job: int
    state: ZkMigrationLeadershipState
    last_claim: znodes.Controller | None = None
    refused_logs: Stored = None
    claim_record: StoredClaimRecord = None
    written_after_claim_ms: int = 0


@dataclass(frozen=True, slots=True)
class RefusalStored:
    """`/pykraft-refused-logs` was written or deleted, and `refused_logs` is its new content."""

    job: int
    refused_logs: Stored


@dataclass(frozen=True, slots=True)
class BrokerIdsRead:
    """The brokers registered in ZooKeeper, each with its address as text ("" when it cannot be read)."""

    job: int
    brokers: Mapping[int, str]


@dataclass(frozen=True, slots=True)
class AssignedBrokersRead:
    """The topic assignments were read from ZooKeeper. `replicas` maps each assigned broker to a sample partition.

    `scram_users` and `tokens` list ZooKeeper's credentials for which the metadata.version has no record type.
    """

    job: int
    replicas: Mapping[int, str]
    topics_without_id: Sequence[str]
    scram_users: Sequence[str] = ()
    tokens: Sequence[str] = ()
    is_copy_checked: bool = True
    """Whether the job has also verified that all of ZooKeeper's metadata can be migrated."""
    znode_problem: str | None = None
    """Why a znode cannot be migrated, if the job has found that while a broker was missing."""


@dataclass(frozen=True, slots=True)
class Claimed:
    """This node has become ZooKeeper's controller.

    `state` has the ZooKeeper controller epoch and the znode versions.
    """

    job: int
    state: ZkMigrationLeadershipState


@dataclass(frozen=True, slots=True)
class ClaimRefused:
    """Claiming `/controller` is not possible, or lost a race. `reason` names the problem and its fix."""

    job: int
    reason: str


@dataclass(frozen=True, slots=True)
class Copied:
    """The metadata copied from ZooKeeper is committed. `offset` and `epoch` are those of its last record."""

    job: int
    offset: int
    epoch: int


@dataclass(frozen=True, slots=True)
class Written:
    """A Reconcile or WriteZk job has finished. `operations` counts its writes by type.

    Only a Reconcile reports `spellings`, the user and client znodes with non-standard escaping.
    """

    job: int
    state: ZkMigrationLeadershipState
    operations: Mapping[str, int]
    spellings: Spellings | None = None
    rejected: Mapping[str, str] = field(default_factory=dict)
    """The reason for each entity that the job has left out (see `rejected_entities`).

    If there is one, the job has not stored the offset of `state` in `/migration`.
    """
    has_own_changes: bool = False
    """Whether the job may itself have changed the metadata, for a marked deletion or a late write."""


@dataclass(frozen=True, slots=True)
class JobFailed:
    """A job failed. The requests that it sent may or may not have been applied."""

    job: int
    failure: ZkFailure
    reason: str


Event = (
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
