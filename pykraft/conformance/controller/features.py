"""C-FEA: UpdateFeatures. All requests have ValidateOnly, so no feature changes."""

from typing import Any, Final

from pykraft.conformance.case import Group, Level, expect, expect_all, expect_errors, on, require
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.target import Controller
from pykraft.core.controller.features import RESULTS_UNTIL_VERSION, UpgradeType
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData

GROUP: Final = Group[Controller]("C-FEA", "UpdateFeatures", runs=in_rounds)
UPDATED: Final = on("UpdateFeatures", change={"error_code": "NONE", "results": {"error_code": "NONE"}})
VALIDATE_ONLY_SINCE_VERSION: Final = 1
FAR_ABOVE: Final = 50


async def level(controller: Controller) -> int:
    """Return the finalized metadata.version."""
    return int((await controller.image()).metadata_version)


async def update(controller: Controller, name: str, to: int, kind: int = UpgradeType.UPGRADE) -> Any:
    """Send UpdateFeatures for one feature with ValidateOnly, and return the response."""
    feature = FeatureUpdateKey(feature=name, max_version_level=to, upgrade_type=kind)
    return await controller.send(UpdateFeaturesRequestData(feature_updates=[feature], validate_only=True))


def error(response: Any) -> int:
    """Return the top-level error code, or else the feature's: releases differ in which one they set."""
    return int(response.error_code or next((each.error_code for each in response.results), 0))


@GROUP.case(
    "C-FEA-01",
    Level.SHOULD,
    "an unsupported level, feature or UpgradeType gets INVALID_UPDATE_VERSION",
    rule="A controller should accept an update of metadata.version to its current level, and reject an unsupported "
    "level, an unknown feature or an unknown UpgradeType with INVALID_UPDATE_VERSION.",
    apis="UpdateFeatures v1+, Fetch v13+",
    source="FeatureControlManager.updateFeatures",
    mutant=UPDATED,
)
async def updates(controller: Controller) -> None:
    now = await level(controller)
    found = {
        "the current level": error(await update(controller, FEATURE_NAME, now)),
        "50 levels above": error(await update(controller, FEATURE_NAME, now + FAR_ABOVE)),
        "an unknown feature": error(await update(controller, "no.such.version", 1)),
        "an unknown UpgradeType": error(await update(controller, FEATURE_NAME, now, 0)),
    }
    wanted = {**dict.fromkeys(found, ErrorCode.INVALID_UPDATE_VERSION), "the current level": ErrorCode.NONE}
    expect_errors(wanted, found)


@GROUP.case(
    "C-FEA-02",
    Level.MUST,
    "an UPGRADE to a lower metadata.version gets INVALID_UPDATE_VERSION",
    rule="A controller must reject an update that lowers metadata.version with INVALID_UPDATE_VERSION when its "
    "UpgradeType is UPGRADE.",
    apis="UpdateFeatures v1+, Fetch v13+",
    source="FeatureControlManager.updateFeature",
    mutant=UPDATED,
)
async def lower(controller: Controller) -> None:
    codes = {
        f"level {to}": error(await update(controller, FEATURE_NAME, to)) for to in range(1, await level(controller))
    }
    expect_all(codes, ErrorCode.INVALID_UPDATE_VERSION)


@GROUP.case(
    "C-FEA-03",
    Level.KAFKA,
    "an UpdateFeatures error is top-level or per feature, as in the Kafka release",
    rule="Up to 3.9, Kafka's controller reports a rejected feature update in that feature's result. From 4.0 on it "
    "sets the top-level error code and returns no results.",
    apis="UpdateFeatures v1+, Fetch v13+",
    source="FeatureControlManager.updateFeatures",
    mutant=on("UpdateFeatures", change={"error_code": "UNKNOWN_SERVER_ERROR"}),
)
async def error_position(controller: Controller) -> None:
    to = await level(controller) + FAR_ABOVE
    feature = FeatureUpdateKey(feature=FEATURE_NAME, max_version_level=to)
    request = UpdateFeaturesRequestData(feature_updates=[feature], validate_only=True)
    for version in controller.each_version(request.API_KEY, VALIDATE_ONLY_SINCE_VERSION):
        response = await controller.send(request, version)
        if controller.release.updates_all_features_or_none or version > RESULTS_UNTIL_VERSION:
            expect(response, error_code=ErrorCode.INVALID_UPDATE_VERSION, results=[])
        else:
            expect(response, error_code=ErrorCode.NONE)
            codes = [each.error_code for each in response.results]
            require(
                codes == [ErrorCode.INVALID_UPDATE_VERSION],
                "UpdateFeaturesResponse.results[].errorCode",
                ErrorCode.INVALID_UPDATE_VERSION,
                codes,
            )
