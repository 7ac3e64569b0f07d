"""The preconditions of the migration's steps. Each check returns None, or a message with the problem and its fix.

Source: KRaftMigrationDriver.java, QuorumFeatures.java (Kafka 3.9).
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from pykraft.common.wording import some
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.log_lines import LogLine
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration import claim_record, refused_logs
from pykraft.core.migration.refused_logs import EpochStart
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.zookeeper import znodes

_OLDER_LOG_ADVICE: Final = (
    "this data directory is older than ZooKeeper, and continuing would undo the later changes, new topics included."
    " Roll back, or continue from the newest data directory. For that, stop all voters and keep a copy of the newest"
    " directory. On every other voter, set __cluster_metadata-0 aside and put a copy of the newest one in its place."
    " Start no voter until all have that copy: voters with this log or with an empty one can elect each other, and"
    " overwrite the newest log. To continue from this directory anyway, set kraft_metadata_epoch to 0 in /migration"
)


RESTORE_TOPIC_ID: Final = (
    "read the id from the file partition.metadata in a replica's directory, and write it into the topic's znode as"
    ' "topic_id", with "version":3. Do so before any broker restarts: a new controller may assign another id, and'
    " brokers then discard the topic's messages"
)
ASSIGN_TOPIC_IDS: Final = (
    f"{RESTORE_TOPIC_ID}. Only if no replica has that file, set inter.broker.protocol.version to 2.8 or later on all"
    " brokers, then delete /controller; the newly elected controller gives every topic an id"
)
START_CONTROLLER: Final = "start it, or check its log"
RESTART_BROKERS: Final = (
    "restart each, one at a time and while no partition is under-replicated, with"
    " zookeeper.metadata.migration.enable=true, controller.listener.names and"
    " controller.quorum.voters (or controller.quorum.bootstrap.servers) naming this controller"
)


def has_metadata(image: MetadataImage) -> bool:
    """Whether the image has any metadata yet; an empty image has no migration state."""
    return image.offset >= 0 and bool(image.features)


def is_in_use(image: MetadataImage) -> bool:
    """Return whether the metadata has any broker or topic, which starting with an empty data directory would lose."""
    return bool(image.brokers or image.topics_by_name)


def no_migration_possible(image: MetadataImage) -> str | None:
    """Return a message if the cluster was created in KRaft mode or its migration is finalized, or else None."""
    if image.zk_migration_state is ZkMigrationState.NONE:
        return (
            "the metadata log belongs to a cluster that was created in KRaft mode (ZkMigrationState NONE): start"
            " with zookeeper.metadata.migration.enable=false"
        ) + ("" if is_in_use(image) else ", or with an empty data directory")
    if image.zk_migration_state is ZkMigrationState.POST_MIGRATION:
        return (
            "the migration is finalized (ZkMigrationState POST_MIGRATION), ZooKeeper is no longer updated:"
            " remove zookeeper.metadata.migration.enable and zookeeper.connect"
        )
    return None


def left_from_another_attempt(image: MetadataImage, stored: ZkMigrationLeadershipState) -> str | None:
    """Return a message if the log and `/migration` (`stored`) disagree on whether the metadata was copied.

    If only `/migration` records a copy, continuing would empty ZooKeeper. If only the log does, a rollback has deleted
    `/migration`, and continuing would undo the later changes in ZooKeeper. A crash just after the copy was committed
    passes this check, because `/migration` then already has the controller's epoch.
    """
    if image.zk_migration_state is ZkMigrationState.PRE_MIGRATION and stored.initial_migration_complete:
        return (
            f"znode /migration says that controller {stored.kraft_controller_id} has migrated this ZooKeeper already"
            f" (up to offset {stored.kraft_metadata_offset}), but this metadata log has no copy of it: after a"
            " rollback delete /migration to migrate again; otherwise start with the data directory of that migration"
        )
    if image.zk_migration_state is ZkMigrationState.MIGRATION and stored.kraft_controller_epoch < 0:
        return (
            "this metadata log holds the copy of an earlier migration, but znode /migration was deleted since, as in a"
            " rollback. Only if a broker is the controller again and no broker is in KRaft mode,"
            " start with an empty data directory, which begins a new copy. Otherwise keep this directory, and roll back"
            " with `pykraft migration rollback`"
        )
    return None


def quorum_not_ready(image: MetadataImage, voter_ids: Iterable[int]) -> str | None:
    """Return a message if the metadata.version or any voter is not ready to migrate, or else None."""
    version = image.metadata_version
    if not version.is_migration_supported:
        return f"metadata.version {version.text} is too low for a migration: it must be 3.4-IV0 or later"
    if not version.is_controller_registration_supported:
        return None
    for voter in sorted(voter_ids):
        registration = image.controllers.get(voter)
        if registration is None:
            return f"controller {voter} has not registered with the quorum: {START_CONTROLLER}"
        if not registration.zk_migration_ready:
            return (
                f"controller {voter} is not ready to migrate: set zookeeper.metadata.migration.enable=true and"
                " zookeeper.connect on that controller and restart it"
            )
    return None


def brokers_not_registered(image: MetadataImage, in_zookeeper: Mapping[int, str]) -> str | None:
    """Return a message unless ZooKeeper has brokers and all of them are registered here in migration mode."""
    if not in_zookeeper:
        return (
            "no broker is registered in ZooKeeper (/brokers/ids has no children): start the ZooKeeper-mode brokers,"
            " and check that this controller's zookeeper.connect names their ensemble and chroot"
        )
    if not image.brokers:
        return (
            f"no broker has registered with this controller, ZooKeeper has {_brokers(in_zookeeper)}: {RESTART_BROKERS}"
        )
    missing = {id_: text for id_, text in in_zookeeper.items() if id_ not in image.brokers}
    if missing:
        return f"{_brokers(missing)} not registered with this controller, only in ZooKeeper: {RESTART_BROKERS}"
    in_kraft_mode = {id_: text for id_, text in in_zookeeper.items() if not image.brokers[id_].is_migrating_zk_broker}
    if in_kraft_mode:
        return (
            f"{_brokers(in_kraft_mode)} registered with this controller in KRaft mode and in ZooKeeper as well:"
            " two brokers share an id, or the broker's previous ZooKeeper session has not expired yet"
        )
    return None


def kafkas_line_for_missing_brokers(image: MetadataImage, in_zookeeper: Collection[int]) -> str | None:
    """Return what Kafka logs while brokers have not registered with the quorum, or None if all have."""
    if not image.brokers:
        return LogLine.NO_BROKERS_IN_KRAFT.text()
    migrating = {broker_id for broker_id, broker in image.brokers.items() if broker.is_migrating_zk_broker}
    missing = sorted(set(in_zookeeper) - migrating)
    return LogLine.BROKERS_MISSING.text(ids=missing) if missing else None


def brokers_out_of_reach(image: MetadataImage, listener: str, protocol: SecurityProtocol) -> str | None:
    """Return a message if a ZooKeeper-mode broker lacks `listener` or uses another security protocol on it."""
    brokers = {id_: broker.listener(listener) for id_, broker in image.brokers.items() if broker.is_migrating_zk_broker}
    without = {id_: "" for id_, endpoint in brokers.items() if endpoint is None}
    if without:
        return (
            f"{_brokers(without)} registered without a listener {listener}: set this controller's"
            " inter.broker.listener.name to the brokers' inter-broker listener"
        )
    others = {
        id_: f"{SecurityProtocol(end.security_protocol).name} at {end.host}:{end.port}"
        for id_, end in brokers.items()
        if end and end.security_protocol != protocol
    }
    if others:
        return (
            f"{_brokers(others)} registered the inter-broker listener {listener} with another security protocol than"
            f" this controller's {protocol.name}: give the controller the brokers' listener.security.protocol.map,"
            " ssl.* and sasl.* settings"
        )
    return None


def replicas_not_registered(image: MetadataImage, replicas: Mapping[int, str]) -> str | None:
    """Return a message if a broker with replicas is not registered in migration mode. It may be fenced."""
    missing = {
        id_: partition
        for id_, partition in replicas.items()
        if id_ not in image.brokers or not image.brokers[id_].is_migrating_zk_broker
    }
    if not missing:
        return None
    return (
        f"{_brokers(missing)} not registered with this controller but has replicas: {RESTART_BROKERS}; if a broker is"
        " decommissioned, reassign its replicas (kafka-reassign-partitions) before the migration"
    )


def topics_without_id(topics: Sequence[str]) -> str | None:
    """Return a message that these topics cannot be migrated without a topic id, or None if there are none."""
    if not topics:
        return None
    return f"topic {some(sorted(topics))} has no topic_id in ZooKeeper: {ASSIGN_TOPIC_IDS}"


def contents_without_record(version: MetadataVersion, scram_users: Sequence[str], tokens: Sequence[str]) -> str | None:
    """Return a message if ZooKeeper has SCRAM credentials or tokens for which `version` has no record type.

    Brokers at that metadata.version could not read the records: they have an older, unused schema for the same record
    type id.
    """
    kinds = (
        (version.is_scram_supported, scram_users, "SCRAM credentials of user", MetadataVersion.IBP_3_5_IV2),
        (version.is_delegation_token_supported, tokens, "delegation token", MetadataVersion.IBP_3_6_IV2),
    )
    for supported, names, what, needed in kinds:
        if names and not supported:
            return (
                f"ZooKeeper has the {what} {some(sorted(names))}, for which metadata.version {version.text} has no"
                f" record: upgrade the brokers, raise inter.broker.protocol.version to {needed.text} or later on all"
                " of them, and restart this controller at that level with an empty data directory; or delete these"
                " credentials"
            )
    return None


def log_behind_zookeeper(image: MetadataImage, state: ZkMigrationLeadershipState) -> str | None:
    """Return a message if the image is behind the offset in `/migration`, so that writing it would undo changes."""
    if (image.epoch, image.offset) >= (state.kraft_metadata_epoch, state.kraft_metadata_offset):
        return None
    return (
        f"ZooKeeper was written up to offset {state.kraft_metadata_offset} of epoch {state.kraft_metadata_epoch}, and"
        " the metadata log has not reached that. If this lasts, the data directory is older than ZooKeeper: start with"
        " the newest data directory, or roll back"
    )


def log_diverged_from_zookeeper(log_epochs: Sequence[tuple[int, int]], state: ZkMigrationLeadershipState) -> str | None:
    """Return a message if the log lacks the committed record that `/migration` names, as a restored backup may.

    `log_epochs` has each epoch of the log with its first offset. Call this before the leader writes to ZooKeeper in its
    own epoch. A record before the log start offset is assumed to match.
    """
    offset = state.kraft_metadata_offset
    epoch = state.kraft_metadata_epoch
    if not log_epochs or not state.initial_migration_complete or epoch <= 0:
        return None
    epoch_in_log = max((known for known, first_offset in log_epochs if first_offset <= offset), default=epoch)
    if epoch_in_log == epoch and epoch < state.kraft_controller_epoch:
        return None
    return (
        f"ZooKeeper was written up to offset {offset} of epoch {epoch}, and the metadata log lacks that record:"
        f" {_OLDER_LOG_ADVICE}"
    )


def log_lacks_written(
    log_epochs: Sequence[tuple[int, int]],
    stored: ZkMigrationLeadershipState,
    record: claim_record.Stored,
    leader_epoch: int,
) -> str | None:
    """Return a message if the log of a new leader lacks a record that `/migration` or `/pykraft-claiming-log` names."""
    for each in stored, claim_record.with_written(stored, record):
        if reason := log_diverged_from_zookeeper(log_epochs, each.with_leader(each.kraft_controller_id, leader_epoch)):
            return reason
    return None


def log_lacks_last_claim(
    log_epochs: Sequence[tuple[int, int]], stored: ZkMigrationLeadershipState, leader_epoch: int
) -> str | None:
    """Return a message if the log lacks the epoch of the last leader that claimed ZooKeeper, as a backup may.

    An interrupted sync leaves changes in ZooKeeper that are newer than the offset in `/migration` (`stored`). But a
    leader stores its epoch there before any change, and only after it has committed a record of that epoch.
    """
    if not log_epochs or not stored.guards_against_older_logs:
        return None
    claimed_epoch = stored.kraft_controller_epoch
    epochs = [epoch for epoch, _ in log_epochs]
    is_before_log_start = claimed_epoch < min(epochs)
    if claimed_epoch < leader_epoch and (claimed_epoch in epochs or is_before_log_start):
        return None
    return _lacks_last_leader(stored)


def log_has_other_identity(
    log: Sequence[EpochStart],
    stored: ZkMigrationLeadershipState,
    record: claim_record.Stored,
    claim: znodes.Controller | None,
    written_after_claim_ms: int,
) -> str | None:
    """Return a message if ZooKeeper was claimed by a leader with a different metadata log.

    This is decided from `/pykraft-claiming-log` (`record`) if possible, or else from the timestamp in `/controller`
    (`claim`).
    """
    claimant = record.claimant_of(stored) if isinstance(record, claim_record.ClaimRecord) else None
    if claimant is not None:
        return log_did_not_claim(log, stored, claimant)
    return log_repeats_claimed_epoch(log, stored, claim, written_after_claim_ms)


def log_did_not_claim(
    log: Sequence[EpochStart], stored: ZkMigrationLeadershipState, claimant: claim_record.Claimant
) -> str | None:
    """Return a message if the log lacks the first record of `claimant`, the leader that `/migration` names.

    The check is skipped if the operator has accepted data loss.
    """
    if stored.is_loss_accepted or claim_record.may_have_had(log, claimant.first_record):
        return None
    return (
        f"controller {claimant.controller_id} has claimed ZooKeeper in epoch {claimant.first_record.epoch} with another"
        f" metadata log, as znode {claim_record.PATH} says. This log is from a backup, from an earlier attempt, or from"
        f" before an accepted loss: {_OLDER_LOG_ADVICE}"
    )


def claim_record_unreadable(stored: ZkMigrationLeadershipState, record: claim_record.Stored) -> str | None:
    """Return a message if `/pykraft-claiming-log` is unreadable, since it may name another metadata log.

    The check is skipped if the operator has accepted data loss.
    """
    if not isinstance(record, refused_logs.Unreadable) or stored.is_loss_accepted:
        return None
    return (
        f"znode {claim_record.PATH}, which says which metadata log has claimed ZooKeeper, cannot be read"
        f" ({record.reason}). Delete that znode only if this is the newest data directory. Otherwise"
        f" {_OLDER_LOG_ADVICE}"
    )


def log_repeats_claimed_epoch(
    log: Sequence[EpochStart],
    stored: ZkMigrationLeadershipState,
    claim: znodes.Controller | None,
    written_after_claim_ms: int = 0,
) -> str | None:
    """Return a message if the log began the epoch that `/migration` names only after that znode was last written.

    A leader begins its epoch before it writes ZooKeeper, so such a log is a backup that reached the same epoch later.
    The time of the write is the timestamp in `/controller` (`claim`) plus `written_after_claim_ms`. The timestamp alone
    is not enough: after an accepted data loss, a controller may have kept writing under the lost log's claim. The log's
    first epoch is ignored, because its beginning may have been deleted.
    """
    epoch = stored.kraft_controller_epoch
    if claim is None or claim.kraft_controller_epoch != epoch or not stored.guards_against_older_logs:
        return None
    written_ms = claim.timestamp_ms + max(0, written_after_claim_ms)
    is_repeated = any(start.epoch == epoch and written_ms < start.timestamp_ms for start in log[1:])
    return _lacks_last_leader(stored) if is_repeated and claim.timestamp_ms > 0 else None


def log_refused_before(
    log: Sequence[EpochStart], stored: ZkMigrationLeadershipState, refusal: refused_logs.Stored
) -> str | None:
    """Return a message if `/pykraft-refused-logs` lists this metadata log or is unreadable.

    A refused log stays refused, whatever was appended to it since.
    """
    if refusal is None or not stored.guards_against_older_logs:
        return None
    if isinstance(refusal, refused_logs.Unreadable):
        return (
            f"a metadata log was refused as older than ZooKeeper, and znode {refused_logs.PATH}, which says which one,"
            f" cannot be read ({refusal.reason}). Delete that znode only if this is the newest data directory."
            f" Otherwise {_OLDER_LOG_ADVICE}"
        )
    if refused_logs.is_refused(log, refusal, stored):
        return f"this metadata log was refused before, as znode {refused_logs.PATH} says: {_OLDER_LOG_ADVICE}"
    return None


def _lacks_last_leader(stored: ZkMigrationLeadershipState) -> str:
    return (
        f"ZooKeeper was last written by controller {stored.kraft_controller_id} in epoch"
        f" {stored.kraft_controller_epoch}, and the metadata log lacks the records of that leader: {_OLDER_LOG_ADVICE}"
    )


def _brokers(named: Mapping[int, str]) -> str:
    texts = [f"{id_} ({text})" if text else str(id_) for id_, text in sorted(named.items())]
    return f"broker {some(texts)}"
