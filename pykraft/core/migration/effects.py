"""The effects that the migration driver returns.

A *job* is an effect that works on ZooKeeper in the background. One job runs at a time, and reports its result to the
driver as an event, which the job class's docstring names. That event has the job's number, so that the driver can
ignore the result of a cancelled job.

In DUAL_WRITE and without `like_kafka`, Reconcile and WriteZk leave out the entities that ZooKeeper rejects, and then
store no offset.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.migration.claim_record import LogPosition
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.refused_logs import EpochStart, RefusedLogs
from pykraft.core.migration.states import EMPTY, MigrationDriverState, ZkMigrationLeadershipState


@dataclass(frozen=True, slots=True)
class ReadMigrationState:
    """A job that creates the top-level znodes, and reads `/migration` or creates it with `initial`.

    Its result is MigrationStateRead.
    """

    job: int
    initial: ZkMigrationLeadershipState = EMPTY


@dataclass(frozen=True, slots=True)
class StoreRefusal:
    """A job that records a rejected metadata log in `/pykraft-refused-logs`.

    It first commits a record, which proves that this node still leads. Its result is RefusalStored.
    """

    job: int
    refused_logs: RefusedLogs


@dataclass(frozen=True, slots=True)
class ReviseRefusal:
    """A job that updates the list of rejected metadata logs, `/pykraft-refused-logs`, after taking over ZooKeeper.

    If `refused_logs` is None, the znode is deleted. The job's result is RefusalStored.
    """

    job: int
    refused_logs: RefusedLogs | None


@dataclass(frozen=True, slots=True)
class ReadBrokerIds:
    """A job that reads `/brokers/ids`. Its result is BrokerIdsRead."""

    job: int


@dataclass(frozen=True, slots=True)
class ReadAssignedBrokers:
    """A job that reads all topic assignments from ZooKeeper. Its result is AssignedBrokersRead.

    With `checks_copy`, it also verifies that all znodes can be migrated, unless another precondition already fails.
    A small cluster is verified even while a broker is missing.
    """

    job: int
    checks_copy: bool = True


@dataclass(frozen=True, slots=True)
class Claim:
    """A job that makes this node ZooKeeper's controller, and writes `/migration` to learn its version.

    `first_record`, the first record of this leader's epoch, is stored to identify the metadata log. With `lacks_check`,
    the job first verifies that all znodes can be migrated, unless a KRaft controller still holds `/controller`. Its
    result is Claimed or ClaimRefused.
    """

    job: int
    state: ZkMigrationLeadershipState
    first_record: EpochStart | None = None
    lacks_check: bool = False


@dataclass(frozen=True, slots=True)
class CopyMetadata:
    """A job that copies ZooKeeper's metadata into the metadata log. Its result is Copied."""

    job: int


@dataclass(frozen=True, slots=True)
class Reconcile:
    """A job that makes ZooKeeper equal to the image, and then stores `offset` and `epoch` in `/migration`.

    The image is at that offset or later. The result is Written.
    """

    job: int
    state: ZkMigrationLeadershipState
    offset: int
    epoch: int


@dataclass(frozen=True, slots=True)
class WriteZk:
    """A job that applies operations to ZooKeeper and stores `state` in `/migration`. Its result is Written.

    `reflects` is the position from which the operations were planned, if `state` keeps an earlier one.
    """

    job: int
    state: ZkMigrationLeadershipState
    operations: Sequence[ZkOperation]
    reflects: LogPosition | None = None


Job = (
    ReadMigrationState
    | StoreRefusal
    | ReviseRefusal
    | ReadBrokerIds
    | ReadAssignedBrokers
    | Claim
    | CopyMetadata
    | Reconcile
    | WriteZk
)


@dataclass(frozen=True, slots=True)
class CancelJob:
    """Cancel the running job: its result is not needed any more."""


@dataclass(frozen=True, slots=True)
class SetTimer:
    """Poll the migration driver again at `at_ms`. This replaces any earlier timer."""

    at_ms: int


@dataclass(frozen=True, slots=True)
class SendFullRpcs:
    """Send all metadata to every ZooKeeper-mode broker."""

    zk_controller_epoch: int


@dataclass(frozen=True, slots=True)
class SendDeltaRpcs:
    """Send the changes to the ZooKeeper-mode brokers."""

    delta: MetadataDelta
    zk_controller_epoch: int


@dataclass(frozen=True, slots=True)
class PauseRpcs:
    """Hold back broker requests for changes at or after `from_offset`, including full updates that contain them.

    This replaces the previous pause, and None ends it.
    """

    from_offset: int | None


@dataclass(frozen=True, slots=True)
class HoldDeltaRpcs:
    """Build the broker requests for a delta, but hold them until ReleaseRpcs. Used with `like_kafka`.

    SendFullRpcs and StopRpcs discard held requests.
    """

    delta: MetadataDelta
    zk_controller_epoch: int


@dataclass(frozen=True, slots=True)
class ReleaseRpcs:
    """Send the broker requests that were held back for the oldest ZooKeeper write, or drop them if `is_lost`."""

    is_lost: bool


@dataclass(frozen=True, slots=True)
class StopRpcs:
    """Send nothing more to the brokers: this node is not their controller."""


@dataclass(frozen=True, slots=True)
class StateChanged:
    previous: MigrationDriverState
    state: MigrationDriverState


@dataclass(frozen=True, slots=True)
class ReportWaiting:
    """The driver cannot continue. `reason` names the problem and its fix, and is reported once."""

    reason: str
    defect: Exception | None = field(default=None, compare=False, repr=False)
    """The unexpected exception that caused the wait, if any, so that its traceback can be logged."""


@dataclass(frozen=True, slots=True)
class ReportUnwrittenRelease:
    """Report that replica assignments up to `offset` are sent to brokers although their ZooKeeper write failed."""

    offset: int
    reason: str


@dataclass(frozen=True, slots=True)
class ReportWrites:
    """Report the statistics of a finished ZooKeeper write. `snapshot` marks a full sync, and `lag` is in records."""

    operations: Mapping[str, int]
    offset: int
    lag: int
    duration_ms: int
    snapshot: bool


Effect = (
    Job
    | CancelJob
    | SetTimer
    | SendFullRpcs
    | SendDeltaRpcs
    | PauseRpcs
    | HoldDeltaRpcs
    | ReleaseRpcs
    | StopRpcs
    | StateChanged
    | ReportWaiting
    | ReportUnwrittenRelease
    | ReportWrites
)
