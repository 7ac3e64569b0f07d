"""Tests how the active controller handles ControllerRegistration requests and writes its own registration."""

import pytest

from pykraft.core.controller.controller_registration import own_registration, register_controller, unregister_controller
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import Endpoint, FeatureRange, ZkMigrationState
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.controller_registration_request import (
    ControllerRegistrationRequestData,
    Feature,
    Listener,
)
from pykraft.protocol.messages.unregister_controller_request import UnregisterControllerRequestData
from tests.core.controller.cluster import Cluster

INCARNATION = bytes([5]) * 16
LISTENERS = [Endpoint("CONTROLLER", "127.0.0.1", 9093, 0)]


def test_c44_a_controller_s_registration_is_written_as_sent() -> None:
    cluster = Cluster()
    request = ControllerRegistrationRequestData(
        3001, INCARNATION, True, [Listener("CONTROLLER", "h", 9093, 1)], [Feature(FEATURE_NAME, 1, 21)]
    )
    assert cluster.run(lambda ctx: register_controller(ctx, request)).error_code == 0
    registered = cluster.image.controllers[3001]
    assert registered.zk_migration_ready
    assert registered.listeners == (Endpoint("CONTROLLER", "h", 9093, 1),)
    assert registered.features == (FeatureRange(FEATURE_NAME, 1, 21),)


@pytest.mark.parametrize(
    ("version", "protocol", "code"),
    [
        (MetadataVersion.IBP_3_6_IV2, 0, ErrorCode.UNSUPPORTED_VERSION),
        (MetadataVersion.IBP_3_7_IV0, 4, ErrorCode.INVALID_REGISTRATION),
    ],
)
def test_an_old_metadata_version_or_unknown_security_protocol_is_rejected(
    version: MetadataVersion, protocol: int, code: ErrorCode
) -> None:
    cluster = Cluster(version)
    request = ControllerRegistrationRequestData(3001, listeners=[Listener("CONTROLLER", "h", 9093, protocol)])
    with pytest.raises(ApiError) as caught:
        cluster.run(lambda ctx: register_controller(ctx, request))
    assert caught.value.code is code


def test_c44_the_controller_writes_its_own_registration_only_when_it_changed() -> None:
    cluster = Cluster(migration=True, state=ZkMigrationState.PRE_MIGRATION)

    def registers(incarnation: bytes = INCARNATION) -> bool:
        cluster.run(lambda ctx: own_registration(ctx, incarnation, LISTENERS))
        return bool(cluster.messages)

    assert registers()
    own = cluster.image.controllers[3000]
    assert own.zk_migration_ready
    assert own.features == (FeatureRange("kraft.version", 0, 1), FeatureRange(FEATURE_NAME, 1, 21))
    assert not registers()
    assert registers(bytes([6]) * 16)


def test_before_3_7_controllers_do_not_register() -> None:
    cluster = Cluster(MetadataVersion.IBP_3_6_IV2)
    cluster.run(lambda ctx: own_registration(ctx, INCARNATION, LISTENERS))
    assert cluster.messages == []


@pytest.mark.parametrize(
    ("version", "controller_id", "code"),
    [
        (MetadataVersion.IBP_4_4_IV2, 3001, ErrorCode.NONE),
        (MetadataVersion.IBP_4_4_IV2, 3002, ErrorCode.CONTROLLER_ID_NOT_REGISTERED),
        (MetadataVersion.IBP_4_4_IV1, 3001, ErrorCode.UNSUPPORTED_VERSION),
        (MetadataVersion.IBP_4_4_IV1, 3000, ErrorCode.INVALID_REQUEST),
    ],
)
def test_unregister_controller_is_supported_from_metadata_version_4_4_iv2_on(
    version: MetadataVersion, controller_id: int, code: ErrorCode
) -> None:
    cluster = Cluster(version)
    cluster.run(lambda ctx: register_controller(ctx, ControllerRegistrationRequestData(3001)))
    request = UnregisterControllerRequestData(controller_id)
    try:
        found = ErrorCode(cluster.run(lambda ctx: unregister_controller(ctx, request)).error_code)
    except ApiError as error:
        found = error.code
    assert found is code
    assert (3001 in cluster.image.controllers) is (code is not ErrorCode.NONE)
