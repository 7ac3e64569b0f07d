"""BrokerRegistration: validates a broker and registers it in KRaft or ZooKeeper mode.

Source: metadata/.../controller/ClusterControlManager.java, registerBroker.
"""

from itertools import chain
from typing import Final

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.fencing import fence_records
from pykraft.core.controller.heartbeats import SessionStarted
from pykraft.core.controller.partition_change import (
    leader_and_isr_updates,
    partitions_with_elr_member,
    partitions_with_isr_member,
    zk_registration_allowed,
)
from pykraft.core.controller.releases import Release
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, KRAFT_VERSION, MINIMUM_VERSION
from pykraft.core.image.model import BrokerRegistration, ZkMigrationState
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, BrokerFeature, RegisterBrokerRecord
from pykraft.protocol.uuids import uuid_to_text

RESERVED_DIRECTORIES: Final = 100
"""Directory ids below this number are Kafka's own (DirectoryId.reserved)."""

SECURITY_PROTOCOLS: Final = range(4)
"""The valid security protocol ids: PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL."""


def register_broker(
    ctx: OperationContext, request: BrokerRegistrationRequestData
) -> ControllerResult[BrokerRegistrationResponseData]:
    """Register a broker and start its session. It stays fenced until its heartbeats show that it has caught up.

    The emulated release determines the checks, and which state survives when the same incarnation registers again.

    Up to 3.9, the broker epoch is the offset of the RegisterBrokerRecord. If the previous incarnation's session has
    expired but it is still unfenced, it is fenced first, so that it loses its leaderships.

    From 4.0 on, the epoch is the offset of the operation's first record. A new incarnation is removed from every ISR
    without a fencing record. It is also removed from the eligible leader replicas, unless it proves a clean shutdown by
    sending its previous broker epoch.

    A new incarnation must wait until the previous one's session has ended. Up to 3.9, fencing ends a session. From 4.0
    on, a session lasts for the session timeout after the last heartbeat, even after a clean shutdown.

    Raises ApiError: INCONSISTENT_CLUSTER_ID, DUPLICATE_BROKER_REGISTRATION, BROKER_ID_NOT_REGISTERED,
    INVALID_REGISTRATION, UNSUPPORTED_VERSION.
    """
    broker_id, release = request.broker_id, ctx.config.release
    if request.cluster_id != ctx.cluster_id:
        raise ApiError(
            ErrorCode.INCONSISTENT_CLUSTER_ID,
            f"Expected cluster ID {ctx.cluster_id}, but got cluster ID {request.cluster_id}. Correct the cluster.id of"
            f" broker {broker_id} or its controller.quorum.voters.",
        )
    existing = ctx.image.brokers.get(broker_id)
    same_incarnation = existing is not None and existing.incarnation_id == request.incarnation_id
    if not same_incarnation and ctx.heartbeats.has_valid_session(broker_id, ctx.monotonic_ms):
        raise ApiError(
            ErrorCode.DUPLICATE_BROKER_REGISTRATION,
            f"Another broker is registered with that broker id. Give this one another broker.id than {broker_id}, or"
            f" wait for the other's session of {ctx.config.broker_session_timeout_ms} ms to end.",
        )
    _check_mode(ctx, request)
    _check_listeners(ctx, request)
    if ctx.image.metadata_version.is_directory_assignment_supported:
        _check_directories(ctx, request)
    features = _checked_features(ctx, request)

    records: list[ApiMessageAndVersion] = []
    record = _record(ctx, request, features)
    if release.detects_unclean_shutdowns:
        if not same_incarnation:
            is_clean = existing is not None and existing.epoch == request.previous_broker_epoch
            records = _shutdown_records(ctx, broker_id, is_clean=is_clean)
        record.broker_epoch = ctx.next_offset
    else:
        if existing is not None and not same_incarnation and not existing.fenced:
            records = fence_records(ctx, existing)
        record.broker_epoch = ctx.next_offset + len(records)
    if existing is not None and same_incarnation:
        _keep_standing(record, existing, release)
    atomic = not records
    records.append(ApiMessageAndVersion(record, ctx.image.metadata_version.register_broker_record_version))
    response = BrokerRegistrationResponseData(broker_epoch=record.broker_epoch)
    keeps_expiry = same_incarnation and release.keeps_sessions_of_fenced_brokers
    return ControllerResult(response, records, atomic, session=SessionStarted(broker_id, record.fenced, keeps_expiry))


def _shutdown_records(ctx: OperationContext, broker_id: int, *, is_clean: bool) -> list[ApiMessageAndVersion]:
    """Return the leader and ISR changes for the shutdown of a broker's previous incarnation (handleBrokerShutdown)."""
    in_sync = partitions_with_isr_member(ctx.image, broker_id)
    if is_clean or not ctx.image.is_elr_enabled:
        return leader_and_isr_updates(ctx, in_sync, remove=broker_id)
    eligible = partitions_with_elr_member(ctx.image, broker_id)
    return leader_and_isr_updates(ctx, chain(in_sync, eligible), unclean_shutdown=broker_id)


def _keep_standing(record: RegisterBrokerRecord, existing: BrokerRegistration, release: Release) -> None:
    if release.keeps_state_of_same_incarnation:
        record.fenced = existing.fenced
        record.in_controlled_shutdown = existing.in_controlled_shutdown
    if release.keeps_epoch_of_same_incarnation:
        record.broker_epoch = existing.epoch


def _check_mode(ctx: OperationContext, request: BrokerRegistrationRequestData) -> None:
    broker_id = request.broker_id
    if request.is_migrating_zk_broker and not (ctx.config.release.has_zookeeper and zk_registration_allowed(ctx)):
        raise ApiError(
            ErrorCode.BROKER_ID_NOT_REGISTERED,
            "Controller does not support registering ZK brokers. For that it needs"
            " zookeeper.metadata.migration.enable=true and metadata.version 3.4-IV0 or later, and has"
            f" {str(ctx.migration_enabled).lower()} and {ctx.image.metadata_version.text}.",
        )
    if (
        ctx.config.release.makes_kraft_brokers_wait_for_migration
        and not request.is_migrating_zk_broker
        and ctx.image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
    ):
        raise ApiError(
            ErrorCode.BROKER_ID_NOT_REGISTERED,
            "Controller is in pre-migration mode and cannot register KRaft brokers until the metadata migration is"
            f" complete. Start broker {broker_id} in ZooKeeper mode with zookeeper.metadata.migration.enable=true.",
        )


def _check_listeners(ctx: OperationContext, request: BrokerRegistrationRequestData) -> None:
    wanted = ctx.config.inter_broker_listener_name
    if (
        ctx.config.release.requires_inter_broker_listener
        and request.is_migrating_zk_broker
        and all(listener.name != wanted for listener in request.listeners)
    ):
        raise ApiError(
            ErrorCode.INVALID_REGISTRATION,
            f"Broker does not have the current inter.broker.listener {wanted}. The listeners of broker"
            f" {request.broker_id} and inter.broker.listener.name of the controller must agree.",
        )
    for listener in request.listeners:
        if listener.security_protocol not in SECURITY_PROTOCOLS:
            raise ApiError(
                ErrorCode.INVALID_REGISTRATION,
                f"Listener {listener.name} of broker {request.broker_id} has the unknown security protocol"
                f" {listener.security_protocol}",
            )


def _check_directories(ctx: OperationContext, request: BrokerRegistrationRequestData) -> None:
    broker_id, directories = request.broker_id, request.log_dirs
    if not directories:
        raise ApiError(
            ErrorCode.INVALID_REGISTRATION,
            f"No directories specified in request. metadata.version {ctx.image.metadata_version.text} needs them.",
        )
    if any(int.from_bytes(directory) < RESERVED_DIRECTORIES for directory in directories):
        raise ApiError(ErrorCode.INVALID_REGISTRATION, "Reserved directory ID in request")
    if len(set(directories)) != len(directories):
        raise ApiError(ErrorCode.INVALID_REGISTRATION, "Duplicate directory ID in request")
    for other in ctx.image.brokers.values():
        if other.id != broker_id:
            for directory in directories:
                if directory in other.directories:
                    raise ApiError(
                        ErrorCode.INVALID_REGISTRATION,
                        f"Broker {other.id} is already registered with directory {uuid_to_text(directory)}",
                    )


def _checked_features(ctx: OperationContext, request: BrokerRegistrationRequestData) -> list[BrokerFeature]:
    """Check that a broker supports the finalized feature levels, and return the features to register."""
    release = ctx.config.release
    finalized = {FEATURE_NAME: MINIMUM_VERSION.value, **release.finalized_levels(ctx.image.features)}
    if ctx.kraft_version and (_lists_dynamic_quorum(request) or not _accepts_static_quorum_broker(ctx, request)):
        finalized[KRAFT_VERSION] = ctx.kraft_version
    listed = list(request.features)
    lacks_version = all(feature.name != FEATURE_NAME for feature in listed)
    if lacks_version and not release.requires_metadata_version:
        # Brokers that send no range support the first metadata.version only.
        listed.append(Feature(FEATURE_NAME, MINIMUM_VERSION.value, MINIMUM_VERSION.value))
    for feature in listed:
        if feature.name in finalized or release.checks_features_without_level:
            _check_feature(feature, finalized.get(feature.name, 0))
    if lacks_version and release.requires_metadata_version:
        raise ApiError(ErrorCode.INVALID_REGISTRATION, "Request features do not contain 'metadata.version'")
    if release.requires_finalized_features:
        for name in finalized.keys() - {feature.name for feature in listed}:
            _check_feature(Feature(name, 0, 0), finalized[name])
    return [BrokerFeature(f.name, f.min_supported_version, f.max_supported_version) for f in listed]


def _lists_dynamic_quorum(request: BrokerRegistrationRequestData) -> bool:
    return any(feature.name == KRAFT_VERSION and feature.max_supported_version > 0 for feature in request.features)


def _accepts_static_quorum_broker(ctx: OperationContext, request: BrokerRegistrationRequestData) -> bool:
    """Whether a broker that does not support kraft.version 1 may register although the log is at that version.

    Kafka rejects such a broker. But without quorum settings, pykraft selects kraft.version 1 on its own, so it accepts
    the broker while there is a single voter. Once accepted, the broker can register again after voters are added.
    """
    is_static_in_effect = ctx.config.leaves_quorum_open and len(ctx.controller_ids) <= 1
    return is_static_in_effect or request.broker_id in static_quorum_brokers(ctx.image)


def static_quorum_brokers(image: MetadataImage) -> list[int]:
    """Return the ids of the registered brokers that do not support kraft.version 1."""
    return sorted(
        broker.id
        for broker in image.brokers.values()
        if not any(feature.name == KRAFT_VERSION and feature.max_version > 0 for feature in broker.features)
    )


def _check_feature(feature: Feature, level: int) -> None:
    if not feature.min_supported_version <= level <= feature.max_supported_version:
        raise ApiError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"Unable to register because the broker does not support finalized version {level} of {feature.name}. The"
            f" broker wants a version between {feature.min_supported_version} and {feature.max_supported_version},"
            " inclusive. Use a broker release, or for a broker in ZooKeeper mode an inter.broker.protocol.version, that"
            " matches.",
        )


def _record(
    ctx: OperationContext, request: BrokerRegistrationRequestData, features: list[BrokerFeature]
) -> RegisterBrokerRecord:
    return RegisterBrokerRecord(
        broker_id=request.broker_id,
        is_migrating_zk_broker=request.is_migrating_zk_broker,
        incarnation_id=request.incarnation_id,
        end_points=[BrokerEndpoint(e.name, e.host, e.port, e.security_protocol) for e in request.listeners],
        features=features,
        rack=request.rack,
        fenced=True,
        log_dirs=list(request.log_dirs) if ctx.image.metadata_version.is_directory_assignment_supported else [],
    )
