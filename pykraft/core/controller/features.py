"""UpdateFeatures: raise and lower the finalized levels of features.

Sources: metadata/.../controller/FeatureControlManager.java and QuorumFeatures.java,
server-common/.../common/{Features,KRaftVersion}.java (Kafka 3.9 to 4.4).
"""

from enum import IntEnum
from functools import partial
from typing import Final

from pykraft.core.controller.configs.elr import elr_safety_records
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import (
    ENTRY_RESPONSE_US,
    Records,
    TimeSlice,
    TimeSliced,
    in_time_slices,
    validated,
)
from pykraft.core.image.metadata_version import (
    ELR_VERSION,
    FEATURE_NAME,
    KRAFT_VERSION,
    MINIMUM_BOOTSTRAP_VERSION,
    MetadataVersion,
)
from pykraft.core.image.model import FeatureRange, ZkMigrationState
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.update_features_request import UpdateFeaturesRequestData
from pykraft.protocol.messages.update_features_response import UpdatableFeatureResult, UpdateFeaturesResponseData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.no_op_record import NoOpRecord

ELR_METADATA_VERSION: Final = MetadataVersion.IBP_4_0_IV1
"""The first metadata.version that supports eligible.leader.replicas.version."""


def upgrades_quorum(request: UpdateFeaturesRequestData, release: Release) -> bool:
    """Whether a request, if it is accepted and no dry run, moves the quorum to kraft.version 1."""
    updates = {update.feature: update.max_version_level for update in request.feature_updates}
    return release.upgrades_running_quorums and updates.get(KRAFT_VERSION, 0) > 0


class UpgradeType(IntEnum):
    """Whether a feature update is an upgrade, a safe downgrade or an unsafe one (FeatureUpdate.UpgradeType)."""

    UPGRADE = 1
    SAFE_DOWNGRADE = 2
    UNSAFE_DOWNGRADE = 3


_UPGRADE_TYPES: Final = frozenset(UpgradeType)
RESULTS_UNTIL_VERSION: Final = 1
"""The last UpdateFeatures version whose response has a result for each feature."""


def update_features(
    ctx: OperationContext, request: UpdateFeaturesRequestData, api_version: int = RESULTS_UNTIL_VERSION
) -> ControllerResult[UpdateFeaturesResponseData]:
    """Handle UpdateFeatures (v0 to v2): set finalized feature levels.

    Up to Kafka 3.9, each feature succeeds or fails independently. From 4.0 on, one invalid update raises ApiError
    INVALID_UPDATE_VERSION for the whole request. AllowDowngrade of v0 is ignored, as in Kafka. If a feature is listed
    twice, the last entry wins.
    """
    release = ctx.config.release
    updates = {update.feature: update for update in request.feature_updates}
    names = sorted(updates)

    def update(ctx: OperationContext, name: str) -> Records:
        level = updates[name].max_version_level
        _check(ctx, name, level, updates[name].upgrade_type)
        if name == ELR_VERSION and level > 0:
            version = updates[FEATURE_NAME].max_version_level if FEATURE_NAME in updates else ctx.image.metadata_version
            if version < ELR_METADATA_VERSION:
                reason = f"It depends on metadata.version {ELR_METADATA_VERSION.text} or later."
                raise _refusal(name, level, reason)
        if name == KRAFT_VERSION and not release.records_kraft_version:
            return [ApiMessageAndVersion(NoOpRecord(), 0)] if updates[name].upgrade_type == UpgradeType.UPGRADE else []
        record = ApiMessageAndVersion(FeatureLevelRecord(name=name, feature_level=level), 0)
        return [*elr_safety_records(ctx.image, ctx.config), record] if name == ELR_VERSION and level > 0 else [record]

    def work(time_slice: TimeSlice) -> TimeSliced[UpdateFeaturesResponseData]:
        refusals, records = yield from validated(time_slice, names, lambda ctx: partial(update, ctx))
        first = next(filter(None, refusals), None)
        if first is not None and release.updates_all_features_or_none:
            raise refusal_of_all(first.code, first.message)
        if not request.validate_only:
            time_slice.write(records)
        response = UpdateFeaturesResponseData(error_message=None)
        updates.clear()  # Frees memory for the response, which can be large.
        if api_version <= RESULTS_UNTIL_VERSION:
            for number, name in enumerate(names):
                if time_slice.is_over(ENTRY_RESPONSE_US):
                    yield
                refusal, refusals[number] = refusals[number], None
                code, message = (ErrorCode.NONE, None) if refusal is None else (refusal.code, refusal.message)
                response.results.append(UpdatableFeatureResult(name, code, message))
        return response

    return in_time_slices(ctx, work)


def refusal_of_all(code: ErrorCode, reason: str) -> ApiError:
    """Return the error of a request that changes nothing because one of its features is refused."""
    return ApiError(code, f"The update failed for all features since the following feature had an error: {reason}")


def _check(ctx: OperationContext, name: str, level: int, upgrade_type: int) -> None:
    """Validate the update of one feature to `level`. Raises ApiError INVALID_UPDATE_VERSION."""
    if upgrade_type not in _UPGRADE_TYPES:
        raise _refusal(name, level, "The controller does not support the given upgrade type.")
    if level < 0:
        raise _refusal(name, level, "A feature version cannot be less than 0.")
    if not ctx.config.release.knows_feature(name):
        raise _refusal(name, level, f"Feature {name} not found.")
    reason = _reason_not_supported(ctx, name, level)
    if reason is not None:
        raise _refusal(name, level, reason)
    current = _current(ctx, name)
    if level < current and upgrade_type == UpgradeType.UPGRADE:
        # Kafka's FeatureCommandTest compares the whole text.
        reason = (
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe"
            " downgrade."
        )
        raise _refusal(name, level, reason)
    if level > current and upgrade_type != UpgradeType.UPGRADE:
        raise _refusal(name, level, f"Can't downgrade to a newer version. It is {current} now.")
    if name == FEATURE_NAME:
        _check_metadata_version(ctx, MetadataVersion(level), upgrade_type)
    if name == KRAFT_VERSION and level < ctx.kraft_version:
        raise _refusal(name, level, "Can't downgrade the version of this feature.")


def _current(ctx: OperationContext, name: str) -> int:
    if name == FEATURE_NAME:
        return ctx.image.metadata_version
    if name == KRAFT_VERSION and ctx.kraft_version:
        return ctx.kraft_version
    return ctx.config.release.finalized_levels(ctx.image.features).get(name, 0)


def _reason_not_supported(ctx: OperationContext, name: str, level: int) -> str | None:
    """Return a message that names the first node without support for a feature level, or None.

    This controller is checked first, then the brokers, then the other controllers.
    """
    own_id = ctx.config.node_id
    nodes = [(f"Local controller {own_id}", ctx.config.release.features)]
    nodes += [(f"Broker {broker.id}", broker.features) for broker in ctx.image.brokers.values()]
    checks_controllers = ctx.image.metadata_version.is_controller_registration_supported
    if checks_controllers:
        nodes += [
            (f"Controller {controller.id}", controller.features)
            for controller in ctx.image.controllers.values()
            if controller.id != own_id
        ]
    missing_is_level_0 = ctx.config.release.treats_missing_features_as_level_0
    for node, features in nodes:
        supported = next((feature for feature in features if feature.name == name), FeatureRange(name, 0, 0))
        must_be_known = node.startswith("Broker") and not missing_is_level_0
        if not supported.min_version <= level <= supported.max_version or (must_be_known and supported not in features):
            if supported.max_version == 0:
                return f"{node} does not support this feature."
            bounds = sorted({supported.min_version, supported.max_version})
            return f"{node} only supports versions {'-'.join(map(str, bounds))}"
    if checks_controllers:
        for voter in sorted(ctx.controller_ids - ctx.image.controllers.keys() - {own_id}):
            return f"controller {voter} has not registered, and may not support this feature"
    return None


def _check_metadata_version(ctx: OperationContext, wanted: MetadataVersion, upgrade_type: int) -> None:
    current, reason = ctx.image.metadata_version, None
    changed = any(MetadataVersion(level).did_metadata_change for level in range(wanted + 1, current + 1))
    if ctx.image.zk_migration_state in (ZkMigrationState.PRE_MIGRATION, ZkMigrationState.MIGRATION):
        reason = "Unable to modify metadata.version while a ZK migration is in progress. Finalize it first."
    elif wanted < MINIMUM_BOOTSTRAP_VERSION:
        reason = f"Unable to set a metadata.version less than {MINIMUM_BOOTSTRAP_VERSION.text}"
    elif changed and upgrade_type == UpgradeType.UNSAFE_DOWNGRADE:
        reason = "Unsafe metadata downgrade is not supported in this version."
    elif changed:
        reason = "Refusing to perform the requested downgrade because it might delete metadata information."
    if reason is not None:
        subject = f"Invalid metadata.version {wanted.value}"
        if changed and ctx.config.release.names_both_levels_of_refused_downgrade:
            subject = f"Unsupported metadata.version downgrade from {current.value} to {wanted.value}"
        raise ApiError(ErrorCode.INVALID_UPDATE_VERSION, f"{subject}. {reason}")


def _refusal(name: str, level: int, reason: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_UPDATE_VERSION, f"Invalid update version {level} for feature {name}. {reason}")
