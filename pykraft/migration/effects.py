"""The effects that the migration driver returns.

A job is work on ZooKeeper that takes time; one runs at a time. Its docstring ends with the event that is its result.
That event has the job's number, so that the driver can ignore the result of a cancelled job.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from pykraft.image.delta import MetadataDelta
from pykraft.migration.operations import ZkOperation
from pykraft.migration.refused_logs import EpochStart, RefusedLogs
from pykraft.migration.states import EMPTY, MigrationDriverState, ZkMigrationLeadershipState


@dataclass(frozen=True, slots=True)
class ReadMigrationState:
    """Create the top-level paths, read `/migration` or create it with `initial`: MigrationStateRead."""

    job: int
    initial: ZkMigrationLeadershipState = EMPTY


@dataclass(frozen=True, slots=True)
class StoreRefusal:
    """Commit a record, which a deposed leader cannot do, and then write the znode of refused logs: RefusalStored."""

    job: int
    refused_logs: RefusedLogs


@dataclass(frozen=True, slots=True)
class ReviseRefusal:
    """Write the znode of refused logs after a claim, or delete it if there is no content: RefusalStored."""

    job: int
    refused_logs: RefusedLogs | None


@dataclass(frozen=True, slots=True)
class ReadBrokerIds:
    """Read `/brokers/ids`: BrokerIdsRead."""

    job: int


@dataclass(frozen=True, slots=True)
class ReadAssignedBrokers:
    """Read all topic assignments: AssignedBrokersRead.

    With `checks_copy`, also check that all of ZooKeeper can be copied, unless the driver has to wait anyway.
    """

    job: int
    checks_copy: bool = True


@dataclass(frozen=True, slots=True)
class Claim:
    """Become ZooKeeper's controller, and write `/migration` to get its version: Claimed or ClaimRefused.

    With `first_record`, the first record of this leader's epoch, the claim also records which log has made it.
    If the copy `lacks_check`, it is checked first, unless a KRaft controller still holds `/controller`.
    """

    job: int
    state: ZkMigrationLeadershipState
    first_record: EpochStart | None = None
    lacks_check: bool = False


@dataclass(frozen=True, slots=True)
class CopyMetadata:
    """Copy ZooKeeper into the metadata log: Copied."""

    job: int


@dataclass(frozen=True, slots=True)
class Reconcile:
    """Make ZooKeeper equal to the image, which is at `offset` of `epoch` or later, then store that offset: Written."""

    job: int
    state: ZkMigrationLeadershipState
    offset: int
    epoch: int


@dataclass(frozen=True, slots=True)
class WriteZk:
    """Run these operations and store the offset that `state` holds: Written."""

    job: int
    state: ZkMigrationLeadershipState
    operations: Sequence[ZkOperation]


Job: TypeAlias = (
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
    """Poll at `at_ms`; replaces the timer set before."""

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
    """Let the requests for the changes from this offset on wait, and full metadata that includes any of them.

    This replaces the previous pause, and None ends it.
    """

    from_offset: int | None


@dataclass(frozen=True, slots=True)
class HoldDeltaRpcs:
    """With `like_kafka`, keep a change's requests until its ReleaseRpcs. SendFullRpcs and StopRpcs drop them."""

    delta: MetadataDelta
    zk_controller_epoch: int


@dataclass(frozen=True, slots=True)
class ReleaseRpcs:
    """Send the requests of the oldest held change, or drop them if the change `is_lost`."""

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
    """The unexpected error behind the reason, whose traceback belongs in the log."""


@dataclass(frozen=True, slots=True)
class ReportUnwrittenRelease:
    """Brokers get the new replicas up to `offset` although the write to ZooKeeper has failed, for this `reason`."""

    offset: int
    reason: str


@dataclass(frozen=True, slots=True)
class ReportWrites:
    """A Reconcile (`snapshot`) or WriteZk was done in `duration_ms`; `lag` is in records."""

    operations: Mapping[str, int]
    offset: int
    lag: int
    duration_ms: int
    snapshot: bool


Effect: TypeAlias = (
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
