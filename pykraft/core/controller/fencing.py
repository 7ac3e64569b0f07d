"""Brokers come and go: heartbeats, unfencing, fencing, controlled shutdown, lost log directories.

Source: ReplicationControlManager.java, processBrokerHeartbeat and the handleBroker… methods (Kafka 3.9; 4.3 for
cordoned log directories).
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Final, cast

from pykraft.core.controller.errors import broker_with_epoch
from pykraft.core.controller.heartbeats import (
    EXPIRY_TRANSITIONS,
    NEVER_REPORTED,
    BrokerControlState,
    RequestedState,
    SessionExpired,
    SessionRenewed,
    StateChange,
)
from pykraft.core.controller.partition_change import (
    leader_and_isr_updates,
    leaderless_partitions,
    partitions_with_isr_member,
)
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration, PartitionRegistration, TopicImage, ZkMigrationState
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.unfence_broker_record import UnfenceBrokerRecord
from pykraft.protocol.uuids import Uuid

PARTITIONS_AT_ONCE: Final = 2_500
"""The maximum number of partitions changed in one time slice (about 20 ms) before other requests are served."""
FENCE = 1
UNFENCE = -1
IN_CONTROLLED_SHUTDOWN = 1
_REGISTRATION_CHANGES = (BrokerRegistrationChangeRecord, FenceBrokerRecord, UnfenceBrokerRecord)


def process_broker_heartbeat(
    ctx: OperationContext, request: BrokerHeartbeatRequestData
) -> ControllerResult[BrokerHeartbeatResponseData]:
    """Handle a BrokerHeartbeat: change the broker's state according to HEARTBEAT_TRANSITIONS, and renew its session.

    Raises ApiError STALE_BROKER_EPOCH.
    """
    broker = broker_with_epoch(ctx.image, request.broker_id, request.broker_epoch)
    states = _states(ctx, broker, request)
    records: list[ApiMessageAndVersion] = []
    if states.next is not states.current and states.next is not BrokerControlState.UNFENCED:
        first_slice = leave_some(ctx, broker, lambda later: process_broker_heartbeat(later, request))
        if first_slice is not None:
            if states.next is BrokerControlState.CONTROLLED_SHUTDOWN:
                first_slice.records[:0] = _shutdown_begins(ctx, broker)
            return first_slice
    if states.next is not states.current:
        if states.next.is_fenced:
            records = fence_records(ctx, broker)
        elif states.next is BrokerControlState.UNFENCED:
            records = _unfence_records(ctx, broker)
        else:
            records = _controlled_shutdown_records(ctx, broker)
    if ctx.image.metadata_version.is_directory_assignment_supported:
        records += _offline_directory_records(ctx, broker, request.offline_log_dirs)
    if ctx.image.metadata_version.is_cordoned_log_dirs_supported and request.cordoned_log_dirs is not None:
        records += _cordoned_directory_records(broker, request.cordoned_log_dirs)
    forgets_offset = ctx.config.release.forgets_offset_on_registration_change and any(
        isinstance(record.message, _REGISTRATION_CHANGES) for record in records
    )
    shuts_down = states.next is BrokerControlState.CONTROLLED_SHUTDOWN
    session = SessionRenewed(
        broker.id,
        fenced=states.next.is_fenced,
        metadata_offset=NEVER_REPORTED if forgets_offset else request.current_metadata_offset,
        shutdown_offset=ctx.next_offset + len(records) - 1 if shuts_down else None,
        outlasts_fencing=ctx.config.release.keeps_sessions_of_fenced_brokers,
    )
    response = BrokerHeartbeatResponseData(
        is_caught_up=request.current_metadata_offset >= broker.registration_offset,
        is_fenced=states.next.is_fenced,
        should_shut_down=states.next is BrokerControlState.SHUTDOWN_NOW,
    )
    rest = None
    if states.current.is_fenced and not states.next.is_fenced and len(ctx.image.leaderless) > PARTITIONS_AT_ONCE:
        rest = partial(
            _lead_some, broker_id=broker.id, left=sorted(ctx.image.leaderless)[PARTITIONS_AT_ONCE:], last=response
        )
    return ControllerResult(response, records, session=session, rest=rest)


def is_renewal(ctx: OperationContext, request: BrokerHeartbeatRequestData) -> bool:
    """Return whether a heartbeat keeps the broker fenced or unfenced as it is, which is the usual case.

    The result is False during a controlled shutdown, or if the broker's registration has uncommitted changes. Changes
    of log directories are not considered. Raises ApiError STALE_BROKER_EPOCH.
    """
    if request.broker_id in ctx.image.changing_brokers:
        return False
    states = _states(ctx, broker_with_epoch(ctx.image, request.broker_id, request.broker_epoch), request)
    return states.next is states.current is not BrokerControlState.CONTROLLED_SHUTDOWN


def _states(ctx: OperationContext, broker: BrokerRegistration, request: BrokerHeartbeatRequestData) -> StateChange:
    return ctx.heartbeats.calculate_next_broker_state(
        broker,
        RequestedState.of(request.want_fence, request.want_shut_down),
        request.current_metadata_offset,
        lambda: ctx.image.leader_counts.get(broker.id, 0) > 0,
    )


def _lead_some(
    ctx: OperationContext, *, broker_id: int, left: Sequence[tuple[Uuid, int]], last: BrokerHeartbeatResponseData
) -> ControllerResult[BrokerHeartbeatResponseData]:
    """Elect leaders for up to PARTITIONS_AT_ONCE leaderless partitions after a broker was unfenced.

    `left` has the partitions still to do; the rest follow in later time slices. `last` is the heartbeat response to
    send at the end.
    """
    broker = ctx.image.brokers.get(broker_id)
    if broker is None or broker.fenced:
        return ControllerResult(last)
    now, later = left[:PARTITIONS_AT_ONCE], left[PARTITIONS_AT_ONCE:]
    topics = ctx.image.topics_by_id
    partitions = [
        (topics[topic_id], number, topics[topic_id].partitions[number])
        for topic_id, number in now
        if (topic_id, number) in ctx.image.leaderless
    ]
    records = leader_and_isr_updates(ctx, partitions, add=broker_id)
    rest = partial(_lead_some, broker_id=broker_id, left=later, last=last) if later else None
    return ControllerResult(last, records, rest=rest)


def renew_session(ctx: OperationContext, request: BrokerHeartbeatRequestData) -> SessionRenewed:
    """Renew a broker's session without changing its state, for a heartbeat that waited too long to be processed.

    Raises ApiError STALE_BROKER_EPOCH.
    """
    broker = broker_with_epoch(ctx.image, request.broker_id, request.broker_epoch)
    outlasts_fencing = ctx.config.release.keeps_sessions_of_fenced_brokers
    return SessionRenewed(broker.id, broker.fenced, request.current_metadata_offset, outlasts_fencing=outlasts_fencing)


def fence_stale_broker(ctx: OperationContext) -> ControllerResult[int | None]:
    """Fence the broker whose session expired first. The response is its id, or None if no session has expired.

    Only one broker is fenced per call, so that the next call's leader elections see the result. From 4.0 on, the
    session of a fenced broker expires too, and the broker gets another fencing record, as in Kafka.
    """
    broker_id = ctx.heartbeats.find_stale_broker(ctx.monotonic_ms)
    if broker_id is None:
        return ControllerResult(None)
    broker = ctx.image.brokers.get(broker_id)
    if broker is not None and broker.fenced and ctx.config.release.keeps_sessions_of_fenced_brokers:
        return ControllerResult(broker_id, fence_records(ctx, broker), session=SessionExpired(broker_id))
    broker = _broker_to_fence(ctx, broker_id)
    if broker is not None and (first_slice := leave_some(ctx, broker, fence_stale_broker)) is not None:
        return first_slice
    return end_session(ctx, broker_id)


def end_session(ctx: OperationContext, broker_id: int) -> ControllerResult[int | None]:
    """Fence a broker as if its session had expired. Its next heartbeat can unfence it.

    All partitions change in one step, as in Kafka, because a live broker could rejoin its ISRs between time slices.
    """
    broker = _broker_to_fence(ctx, broker_id)
    records = [] if broker is None else fence_records(ctx, broker)
    return ControllerResult(broker_id, records, session=SessionExpired(broker_id))


def free_broker_id(ctx: OperationContext, broker_id: int, epoch: int) -> ControllerResult[None]:
    """End the session of a stopped incarnation if it is fenced, so that the next one can register without a wait."""
    broker = ctx.image.brokers.get(broker_id)
    is_over = broker is not None and broker.epoch == epoch and broker.fenced
    return ControllerResult(None, session=SessionExpired(broker_id) if is_over else None)


def _broker_to_fence(ctx: OperationContext, broker_id: int) -> BrokerRegistration | None:
    """Return the registration of a broker whose session ends, or None if it is unregistered or already fenced."""
    broker = ctx.image.brokers.get(broker_id)
    return broker if broker is not None and ctx.heartbeats.current_state(broker) in EXPIRY_TRANSITIONS else None


def replace_silent_leaders(ctx: OperationContext) -> ControllerResult[bool]:
    """Move leadership off a fenced broker that has sent no heartbeat for a session timeout.

    The response says whether any partition changed. Fenced leaders exist only after a migration: brokers keep leading,
    but are fenced until they have read the copied metadata. If one dies before that, it has no session that could
    expire. Kafka's controller waits for it to return.
    """
    if ctx.image.zk_migration_state is ZkMigrationState.PRE_MIGRATION:
        return ControllerResult(False)  # the copy has not begun or is under way
    for broker_id, led in ctx.image.leader_counts.items():
        broker = ctx.image.brokers.get(broker_id)
        if led and broker is not None and broker.fenced and ctx.heartbeats.is_silent(broker_id, ctx.monotonic_ms):
            if (part := leave_some(ctx, broker, replace_silent_leaders)) is not None:
                return part
            records = leader_and_isr_updates(ctx, partitions_with_isr_member(ctx.image, broker_id), remove=broker_id)
            return ControllerResult(bool(records), records)
    return ControllerResult(False)


def leave_some[T](
    ctx: OperationContext, broker: BrokerRegistration, operation: Callable[[OperationContext], ControllerResult[T]]
) -> ControllerResult[T] | None:
    """Remove a broker from the ISRs of PARTITIONS_AT_ONCE partitions, and schedule `operation` again for the rest.

    Returns None if the caller should handle all remaining partitions at once. The partitions that the broker leads come
    last, so that it is still a leader when `operation` runs for the last time.
    """
    if ctx.image.isr_counts.get(broker.id, 0) <= PARTITIONS_AT_ONCE:
        return None
    changing = list(islice(_partitions_to_leave(ctx.image, broker.id), PARTITIONS_AT_ONCE + 1))
    if len(changing) <= PARTITIONS_AT_ONCE:
        return None
    records = leader_and_isr_updates(ctx, changing[:PARTITIONS_AT_ONCE], remove=broker.id)
    if len(records) < PARTITIONS_AT_ONCE:
        return None  # Partitions that do not change would be selected again in every batch.
    return ControllerResult(cast("T", None), records, rest=operation)


def _partitions_to_leave(
    image: MetadataImage, broker_id: int
) -> Iterator[tuple[TopicImage, int, PartitionRegistration]]:
    """Yield the partitions whose ISR contains a broker.

    If there are more than PARTITIONS_AT_ONCE, the partitions that the broker leads come last. In that case a partition
    is skipped if the broker is its only ISR member but not its leader, since it would not change.
    """
    members, led = image.isr_counts.get(broker_id, 0), image.leader_counts.get(broker_id, 0)
    if members <= PARTITIONS_AT_ONCE:
        yield from partitions_with_isr_member(image, broker_id)
        return
    alone = (broker_id,)
    if members > led:
        for topic in image.topics_by_id.values():
            for number, partition in topic.partitions.items():
                if partition.leader != broker_id and broker_id in partition.isr and partition.isr != alone:
                    yield topic, number, partition
    if led:
        for topic in image.topics_by_id.values():
            for number, partition in topic.partitions.items():
                if partition.leader == broker_id:
                    yield topic, number, partition


def fence_records(ctx: OperationContext, broker: BrokerRegistration) -> list[ApiMessageAndVersion]:
    """Return the records that move leadership off a broker, remove it from its ISRs, and then fence it.

    Unless ELR is enabled, it stays in an ISR of which it is the last member.
    """
    records = leader_and_isr_updates(ctx, _partitions_to_leave(ctx.image, broker.id), remove=broker.id)
    if ctx.image.metadata_version.is_broker_registration_change_record_supported:
        change = BrokerRegistrationChangeRecord(broker_id=broker.id, broker_epoch=broker.epoch, fenced=FENCE)
        records.append(ApiMessageAndVersion(change, 0))
    else:
        records.append(ApiMessageAndVersion(FenceBrokerRecord(id=broker.id, epoch=broker.epoch), 0))
    return records


def _unfence_records(ctx: OperationContext, broker: BrokerRegistration) -> list[ApiMessageAndVersion]:
    if ctx.image.metadata_version.is_broker_registration_change_record_supported:
        change = BrokerRegistrationChangeRecord(broker_id=broker.id, broker_epoch=broker.epoch, fenced=UNFENCE)
        unfence = ApiMessageAndVersion(change, 0)
    else:
        unfence = ApiMessageAndVersion(UnfenceBrokerRecord(id=broker.id, epoch=broker.epoch), 0)
    some = islice(leaderless_partitions(ctx.image), PARTITIONS_AT_ONCE)
    return [unfence, *leader_and_isr_updates(ctx, some, add=broker.id)]


def _controlled_shutdown_records(ctx: OperationContext, broker: BrokerRegistration) -> list[ApiMessageAndVersion]:
    left = leader_and_isr_updates(ctx, _partitions_to_leave(ctx.image, broker.id), remove=broker.id)
    return [*_shutdown_begins(ctx, broker), *left]


def _shutdown_begins(ctx: OperationContext, broker: BrokerRegistration) -> list[ApiMessageAndVersion]:
    supported = ctx.image.metadata_version.is_in_controlled_shutdown_state_supported
    if not supported or broker.in_controlled_shutdown:
        return []
    change = BrokerRegistrationChangeRecord(
        broker_id=broker.id, broker_epoch=broker.epoch, in_controlled_shutdown=IN_CONTROLLED_SHUTDOWN
    )
    return [ApiMessageAndVersion(change, 1)]


def _offline_directory_records(
    ctx: OperationContext, broker: BrokerRegistration, offline: list[Uuid]
) -> list[ApiMessageAndVersion]:
    """Return records that remove the replicas in newly offline directories from their ISRs and update the broker.

    If the same heartbeat also removes the broker from its ISRs, these partitions get two records, as in Kafka.
    """
    lost = set(offline).intersection(broker.directories)
    if not lost:
        return []
    records = leader_and_isr_updates(ctx, _partitions_in(ctx.image, broker.id, lost), remove=broker.id)
    left = [directory for directory in broker.directories if directory not in lost]
    change = BrokerRegistrationChangeRecord(broker_id=broker.id, broker_epoch=broker.epoch, log_dirs=left)
    records.append(ApiMessageAndVersion(change, 2))
    return records


def _cordoned_directory_records(broker: BrokerRegistration, cordoned: list[Uuid]) -> list[ApiMessageAndVersion]:
    """Return a record if the broker's cordoned directories have changed. Its first report counts even if empty."""
    if broker.cordoned_directories is not None and set(broker.cordoned_directories) == set(cordoned):
        return []
    change = BrokerRegistrationChangeRecord(
        broker_id=broker.id, broker_epoch=broker.epoch, cordoned_log_dirs=list(cordoned)
    )
    return [ApiMessageAndVersion(change, 3)]


def _partitions_in(
    image: MetadataImage, broker_id: int, directories: set[Uuid]
) -> Iterator[tuple[TopicImage, int, PartitionRegistration]]:
    for topic in image.topics_by_id.values():
        for number, partition in topic.partitions.items():
            if (
                partition.directories
                and broker_id in partition.replicas
                and (partition.directory(broker_id) in directories)
            ):
                yield topic, number, partition
