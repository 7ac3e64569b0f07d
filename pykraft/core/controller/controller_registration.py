"""ControllerRegistration and UnregisterController: the controllers of the quorum, this one included.

Source: ClusterControlManager.registerController, core/.../ControllerRegistrationManager.scala (Kafka 3.9);
ClusterControlManager.unregisterController (Kafka 4.4).
"""

from collections.abc import Sequence

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.registration import SECURITY_PROTOCOLS
from pykraft.core.controller.releases import EVERY_FEATURE
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ControllerRegistration, Endpoint, FeatureRange
from pykraft.core.image.records import register_controller_record
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.controller_registration_request import ControllerRegistrationRequestData
from pykraft.protocol.messages.controller_registration_response import ControllerRegistrationResponseData
from pykraft.protocol.messages.unregister_controller_request import UnregisterControllerRequestData
from pykraft.protocol.messages.unregister_controller_response import UnregisterControllerResponseData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.unregister_controller_record import UnregisterControllerRecord
from pykraft.protocol.uuids import Uuid


def register_controller(
    ctx: OperationContext, request: ControllerRegistrationRequestData
) -> ControllerResult[ControllerRegistrationResponseData]:
    """Record the features and the listeners of a controller. From 4.0 on, none counts as ready for a migration.

    Raises ApiError UNSUPPORTED_VERSION, INVALID_REGISTRATION.
    """
    version = ctx.image.metadata_version
    if not version.is_controller_registration_supported:
        raise ApiError(
            ErrorCode.UNSUPPORTED_VERSION,
            "The current MetadataVersion is too old to support controller registrations. It is"
            f" {version.text}, and 3.7-IV0 or later is needed.",
        )
    for listener in request.listeners:
        if listener.security_protocol not in SECURITY_PROTOCOLS:
            raise ApiError(
                ErrorCode.INVALID_REGISTRATION,
                f"Listener {listener.name} of controller {request.controller_id} has the unknown security protocol"
                f" {listener.security_protocol}",
            )
    registration = ControllerRegistration(
        id=request.controller_id,
        incarnation_id=request.incarnation_id,
        zk_migration_ready=request.zk_migration_ready and ctx.config.release.has_zookeeper,
        listeners=tuple(Endpoint(e.name, e.host, e.port, e.security_protocol) for e in request.listeners),
        features=tuple(
            FeatureRange(f.name, f.min_supported_version, f.max_supported_version) for f in request.features
        ),
    )
    response = ControllerRegistrationResponseData(error_message=None)
    return ControllerResult(response, [ApiMessageAndVersion(register_controller_record(registration), 0)], atomic=True)


def unregister_controller(
    ctx: OperationContext, request: UnregisterControllerRequestData
) -> ControllerResult[UnregisterControllerResponseData]:
    """Handle UnregisterController (KIP-1312): remove the registration of a decommissioned controller.

    A controller that is still running will register again. Raises ApiError INVALID_REQUEST, UNSUPPORTED_VERSION,
    CONTROLLER_ID_NOT_REGISTERED.
    """
    controller_id, version = request.controller_id, ctx.image.metadata_version
    if controller_id == ctx.config.node_id:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Controller cannot unregister itself while it is active.")
    if not version.is_controller_unregistration_supported:
        raise ApiError(
            ErrorCode.UNSUPPORTED_VERSION,
            "The current MetadataVersion is too old to support controller unregistration. It is"
            f" {version.text}, and 4.4-IV2 or later is needed.",
        )
    if controller_id not in ctx.image.controllers:
        raise ApiError(
            ErrorCode.CONTROLLER_ID_NOT_REGISTERED, f"Controller ID {controller_id} is not currently registered."
        )
    record = UnregisterControllerRecord(controller_id=controller_id)
    response = UnregisterControllerResponseData(error_message=None)
    return ControllerResult(response, [ApiMessageAndVersion(record, 0)], atomic=True)


def own_registration(
    ctx: OperationContext, incarnation_id: Uuid, listeners: Sequence[Endpoint]
) -> ControllerResult[None]:
    """Register this controller in the log, unless its registration is current or the metadata.version is too old."""
    registration = missing_registration(ctx.image, ctx.config, incarnation_id, listeners)
    if registration is None:
        return ControllerResult(None)
    return ControllerResult(None, [ApiMessageAndVersion(register_controller_record(registration), 0)], atomic=True)


def missing_registration(
    image: MetadataImage,
    config: ControllerConfig,
    incarnation_id: Uuid,
    listeners: Sequence[Endpoint],
    *,
    is_voter: bool = True,
) -> ControllerRegistration | None:
    """Return the registration that this controller still needs, or None if it is in the log or unsupported.

    An observer, which never leads, advertises every feature level so that its registration cannot block an upgrade.
    Kafka checks all registered controllers, even stopped ones, and cannot unregister them before 4.4.
    """
    features = config.release.features if is_voter else EVERY_FEATURE
    registration = ControllerRegistration(
        id=config.node_id,
        incarnation_id=incarnation_id,
        zk_migration_ready=config.zookeeper_metadata_migration_enable,
        listeners=tuple(listeners),
        features=tuple(sorted(features, key=lambda feature: feature.name)),
    )
    is_there = image.controllers.get(registration.id) == registration
    return None if is_there or not image.metadata_version.is_controller_registration_supported else registration
