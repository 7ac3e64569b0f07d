"""Builds records from parts of the image; replaying them gives the same parts again."""

from pykraft.core.image.model import (
    Acl,
    BrokerRegistration,
    ControllerRegistration,
    DelegationToken,
    PartitionRegistration,
)
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, BrokerFeature, RegisterBrokerRecord
from pykraft.protocol.records.register_controller_record import (
    ControllerEndpoint,
    ControllerFeature,
    RegisterControllerRecord,
)
from pykraft.protocol.uuids import Uuid


def register_broker_record(broker: BrokerRegistration) -> RegisterBrokerRecord:
    """Build a broker's RegisterBrokerRecord. Replaying it sets `registration_offset` to the new record's offset."""
    return RegisterBrokerRecord(
        broker_id=broker.id,
        is_migrating_zk_broker=broker.is_migrating_zk_broker,
        incarnation_id=broker.incarnation_id,
        broker_epoch=broker.epoch,
        end_points=[BrokerEndpoint(e.name, e.host, e.port, e.security_protocol) for e in broker.listeners],
        features=[BrokerFeature(f.name, f.min_version, f.max_version) for f in broker.features],
        rack=broker.rack,
        fenced=broker.fenced,
        in_controlled_shutdown=broker.in_controlled_shutdown,
        log_dirs=list(broker.directories),
        cordoned_log_dirs=None if broker.cordoned_directories is None else list(broker.cordoned_directories),
    )


def register_controller_record(controller: ControllerRegistration) -> RegisterControllerRecord:
    return RegisterControllerRecord(
        controller_id=controller.id,
        incarnation_id=controller.incarnation_id,
        zk_migration_ready=controller.zk_migration_ready,
        end_points=[ControllerEndpoint(e.name, e.host, e.port, e.security_protocol) for e in controller.listeners],
        features=[ControllerFeature(f.name, f.min_version, f.max_version) for f in controller.features],
    )


def access_control_entry_record(acl_id: Uuid, acl: Acl) -> AccessControlEntryRecord:
    return AccessControlEntryRecord(
        id=acl_id,
        resource_type=acl.resource_type,
        resource_name=acl.resource_name,
        pattern_type=acl.pattern_type,
        principal=acl.principal,
        host=acl.host,
        operation=acl.operation,
        permission_type=acl.permission_type,
    )


def delegation_token_record(token: DelegationToken) -> DelegationTokenRecord:
    return DelegationTokenRecord(
        owner=token.owner,
        requester=token.requester,
        renewers=list(token.renewers),
        issue_timestamp=token.issue_timestamp_ms,
        max_timestamp=token.max_timestamp_ms,
        expiration_timestamp=token.expiration_timestamp_ms,
        token_id=token.token_id,
    )


def partition_record(
    topic_id: Uuid, number: int, state: PartitionRegistration, assigns_directories: bool
) -> PartitionRecord:
    """Build a partition's PartitionRecord. `assigns_directories` says whether the metadata.version has directories."""
    return PartitionRecord(
        partition_id=number,
        topic_id=topic_id,
        replicas=list(state.replicas),
        isr=list(state.isr),
        removing_replicas=list(state.removing_replicas),
        adding_replicas=list(state.adding_replicas),
        leader=state.leader,
        leader_recovery_state=state.leader_recovery_state,
        leader_epoch=state.leader_epoch,
        partition_epoch=state.partition_epoch,
        directories=list(state.all_directories()) if assigns_directories else [],
        eligible_leader_replicas=list(state.elr) if state.elr else None,
        last_known_elr=list(state.last_known_elr) if state.last_known_elr else None,
    )
