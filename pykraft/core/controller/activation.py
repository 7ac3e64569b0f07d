"""The first records of a new leader, and the NoOpRecord of an idle leader.

Source: ActivationRecordsGenerator.java, QuorumController.maybeScheduleNextWriteNoOpRecord (Kafka 3.9), their
predecessors in 3.4 to 3.6, and their successors up to 4.4.
"""

from collections.abc import Sequence
from typing import Final

from pykraft.config.values import is_enabled
from pykraft.core.controller.configs.elr import elr_safety_records
from pykraft.core.controller.copied_by_3_4 import repair_records
from pykraft.core.controller.log_lines import LogLine
from pykraft.core.controller.migration_differences import Difference
from pykraft.core.controller.releases import Release
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.transactions import abort_transaction
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME, MINIMUM_BOOTSTRAP_VERSION, MetadataVersion
from pykraft.core.image.model import NO_PRODUCER_IDS, ZkMigrationState
from pykraft.errors import PykraftError
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord

BOOTSTRAP_TRANSACTION: Final = "Bootstrap records"
ABORT_REASON: Final = "Controller failover"
FINALIZE_FORCE: Final = "pykraft.migration.finalize.force"
"""The setting that finalizes a migration even with registered ZooKeeper-mode brokers, which then get no metadata."""


class ActivationError(PykraftError):
    """The log and the configuration contradict each other: this controller must not lead."""


class EarlyFinalizationError(ActivationError):
    """The configuration would finalize a migration while brokers are registered in ZooKeeper mode."""


def activation_records(
    ctx: OperationContext, bootstrap: Sequence[ApiMessageAndVersion] | None = None
) -> ControllerResult[None]:
    """Return the records that a new leader must write before it serves requests, possibly none.

    - An empty log gets the configured metadata.version, its default feature levels (or the records in `bootstrap`) and
      the migration state.
    - A transaction that an earlier leader left open is aborted.
    - Metadata that Kafka 3.4 or 3.5 copied wrongly from ZooKeeper is repaired.
    - A migration that was disabled is finalized. By default, a registered ZooKeeper-mode broker makes this fail.

    Raises ActivationError.
    """
    image = ctx.image
    records: list[ApiMessageAndVersion] = []
    _check_release(ctx)
    bootstraps = image.is_blank or (image.in_transaction and image.transaction_name == BOOTSTRAP_TRANSACTION)
    if image.in_transaction:
        version = ctx.config.metadata_version if bootstraps else image.metadata_version
        if not version.is_metadata_transaction_supported:
            raise ActivationError(
                f"the log holds the transaction {image.transaction_name!r}, open since offset"
                f" {image.transaction_start_offset}, and metadata.version {version.text} has no transactions to abort"
                " it with: set inter.broker.protocol.version to 3.6-IV1 or later"
            )
        records += abort_transaction(ctx, ABORT_REASON)
    if bootstraps:
        records += _bootstrap_records(ctx, bootstrap)
        return ControllerResult(None, records, atomic=not ctx.config.metadata_version.is_metadata_transaction_supported)
    state = _inferred_migration_state(image)
    if _is_to_be_finalized(ctx, image, state):
        records.append(_migration_state(ZkMigrationState.POST_MIGRATION))
    elif ctx.migration_enabled and state is not image.stable_zk_migration_state:
        records.append(_migration_state(state))
    # They need not be atomic: the next activation writes those that are missing.
    repairs = repair_records(image, ctx.config.release) if state is ZkMigrationState.MIGRATION else []
    return ControllerResult(None, [*records, *repairs], atomic=not repairs)


def _bootstrap_records(
    ctx: OperationContext, bootstrap: Sequence[ApiMessageAndVersion] | None
) -> list[ApiMessageAndVersion]:
    version = ctx.config.metadata_version
    if version < MINIMUM_BOOTSTRAP_VERSION:
        raise ActivationError(
            f"a new log cannot begin with metadata.version {version.text}: set inter.broker.protocol.version to"
            f" {MINIMUM_BOOTSTRAP_VERSION.text} or later"
        )
    if bootstrap is None:
        bootstrap = [_level(name, level) for name, level in version.default_features.items()]
    records = [_level(FEATURE_NAME, version.value), *bootstrap]
    if any(isinstance(message, FeatureLevelRecord) and message.name == ELR_VERSION for message, _ in bootstrap):
        records += elr_safety_records(ctx.image, ctx.config)
    if ctx.migration_enabled:
        _check_can_migrate(ctx, version)
        records.append(_migration_state(ZkMigrationState.PRE_MIGRATION))
    elif ctx.config.release.records_absence_of_migration and version >= ctx.config.release.migration_version_min:
        records.append(_migration_state(ZkMigrationState.NONE))
    if version.is_metadata_transaction_supported:
        begin = ApiMessageAndVersion(BeginTransactionRecord(name=BOOTSTRAP_TRANSACTION), 0)
        return [begin, *records, ApiMessageAndVersion(EndTransactionRecord(), 0)]
    return records


def _level(name: str, level: int) -> ApiMessageAndVersion:
    return ApiMessageAndVersion(FeatureLevelRecord(name=name, feature_level=level), 0)


def _check_can_migrate(ctx: OperationContext, version: MetadataVersion) -> None:
    """Raise ActivationError if the metadata.version is too old for this Kafka release to begin a migration.

    Release 3.4 is emulated as 3.5 here. The real 3.4 writes no migration state until the copy begins, and then writes a
    value that later releases read as a different state.
    """
    needed = ctx.config.release.migration_version_min
    if version < needed:
        raise ActivationError(
            f"metadata.version {version.text} cannot begin a migration from ZooKeeper in release {ctx.config.release}:"
            f" set inter.broker.protocol.version to {needed.text} or later here and on the brokers, or name the"
            " release of the brokers with --release"
        )


def _check_release(ctx: OperationContext) -> None:
    """Raise ActivationError if the emulated Kafka release lacks the log's metadata.version or migration state."""
    image, release = ctx.image, ctx.config.release
    versions = release.metadata_versions
    version = image.metadata_version if image.features else ctx.config.metadata_version
    if version not in versions:
        what = "holds" if image.features else "is to begin with"
        raise ActivationError(
            f"the log {what} metadata.version {version.text}, and release {release} has"
            f" {versions[0].text} to {versions[-1].text}: give --release {Release.of_metadata_version(version)}"
        )
    state = image.stable_zk_migration_state
    if not release.has_zookeeper and state in (ZkMigrationState.PRE_MIGRATION, ZkMigrationState.MIGRATION):
        raise ActivationError(
            f"the log is in the middle of a migration ({state.name}), which release {release} does not support:"
            " finalize it or roll it back with --release 3.9"
        )


def _inferred_migration_state(image: MetadataImage) -> ZkMigrationState:
    """Return the log's migration state, inferring it where the state reads NONE beside a ZooKeeper-mode broker.

    Kafka 4 writes no state into snapshots. 3.4 writes none there either, and none before its copy begins. The migration
    driver later checks the result against /migration.
    """
    if image.has_finalized_migration:
        return ZkMigrationState.POST_MIGRATION
    state = image.stable_zk_migration_state
    if state is not ZkMigrationState.NONE or not any(each.is_migrating_zk_broker for each in image.brokers.values()):
        return state
    is_copied = image.topics_by_id or image.configs or image.client_quotas or image.producer_ids != NO_PRODUCER_IDS
    return ZkMigrationState.MIGRATION if is_copied else ZkMigrationState.PRE_MIGRATION


def _is_to_be_finalized(ctx: OperationContext, image: MetadataImage, state: ZkMigrationState) -> bool:
    version = image.metadata_version
    if ctx.migration_enabled and not version.is_migration_supported:
        raise ActivationError(
            f"zookeeper.metadata.migration.enable=true needs metadata.version {MetadataVersion.IBP_3_4_IV0.text}, the"
            f" log has {version.text}: set it to false"
        )
    if ctx.migration_enabled and state is ZkMigrationState.NONE:
        remedy = "Set zookeeper.metadata.migration.enable=false"
        if not (image.brokers or image.topics_by_name):
            remedy += ", or give the controller the empty data directory of a new cluster"
        raise ActivationError(f"{LogLine.CREATED_IN_KRAFT_MODE.text()} {remedy}")
    finalizes = state is ZkMigrationState.MIGRATION and version.is_migration_supported and not ctx.migration_enabled
    is_forced = is_enabled(ctx.config.properties.get(FINALIZE_FORCE, ""))
    if finalizes and not is_forced and not ctx.config.differences.as_kafka(Difference.EARLY_FINALIZATION):
        _require_no_zk_broker(image, ctx.config.release)
    return finalizes


def _require_no_zk_broker(image: MetadataImage, release: Release) -> None:
    """Raise EarlyFinalizationError if a broker is still registered in ZooKeeper mode.

    Kafka lacks this check, but finalizing cannot be undone, and such a broker would get no more metadata.
    """
    zk_brokers = [str(id_) for id_, broker in sorted(image.brokers.items()) if broker.is_migrating_zk_broker]
    if zk_brokers and not release.has_zookeeper:
        raise EarlyFinalizationError(
            f"broker {', '.join(zk_brokers)} is registered in ZooKeeper mode, and the log does not show that its"
            f" migration was finalized. Release {release} cannot migrate: finish the migration with --release 3.9. If"
            f" Kafka 4 has already run on this log, it was finalized: then set {FINALIZE_FORCE}=true"
        )
    if zk_brokers:
        raise EarlyFinalizationError(
            "zookeeper.metadata.migration.enable is not true, which would finalize the migration for good, and broker"
            f" {', '.join(zk_brokers)} is still registered in ZooKeeper mode: set it to true (or give --zookeeper),"
            " move these brokers to KRaft mode or unregister those that are gone, then come back; to cut them off"
            f" all the same set {FINALIZE_FORCE}=true"
        )


def _migration_state(state: ZkMigrationState) -> ApiMessageAndVersion:
    return ApiMessageAndVersion(ZkMigrationStateRecord(zk_migration_state=state.value), 0)


def no_op_record(ctx: OperationContext) -> ControllerResult[None]:
    """Write a NoOpRecord to advance an idle log's high watermark, if the metadata.version has that record."""
    if not ctx.image.metadata_version.is_no_op_record_supported:
        return ControllerResult(None)
    return ControllerResult(None, [ApiMessageAndVersion(NoOpRecord(), 0)])
