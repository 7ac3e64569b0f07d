"""UpdateFeatures (57): v0–2. Raises or lowers metadata.version and other features.

- Before release 4.0, each feature update succeeds or fails separately. From 4.0 on, all succeed or none does.
- A request-level error sets the top-level code and message.
- Needs ALTER on the cluster.
- From release 4.1 on, upgrading kraft.version to 1 stores the running quorum's voter set in the log. Earlier releases
  accept that upgrade but do nothing, as in Kafka. The other features are checked before the quorum is upgraded, and
  written after that, so a refusal by either side changes nothing.
"""

from msgspec.structs import replace

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.features import refusal_of_all, update_features, upgrades_quorum
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.update_features_request import UpdateFeaturesRequestData
from pykraft.protocol.messages.update_features_response import UpdateFeaturesResponseData
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext


@handles(ApiKey.UPDATE_FEATURES, place_error=top_level_error, needs=AclOperation.ALTER, forwardable=True)
async def handle(context: RequestContext, request: UpdateFeaturesRequestData) -> UpdateFeaturesResponseData:
    services = context.services

    async def update(request: UpdateFeaturesRequestData) -> UpdateFeaturesResponseData:
        return await services.writer.write(
            lambda ctx: update_features(ctx, request, context.api_version), name="updateFeatures"
        )

    if upgrades_quorum(request, services.config.release) and not services.quorum.kraft_version:
        await update(replace(request, validate_only=True))
        try:
            await services.quorum.upgrade_kraft_version(services.writer, validate_only=request.validate_only)
        except ApiError as error:
            if error.code is ErrorCode.INVALID_UPDATE_VERSION:
                raise refusal_of_all(error.code, error.message) from None
            raise
    return await update(request)
