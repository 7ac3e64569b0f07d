"""UpdateFeatures (57): v0–2. Raises or lowers metadata.version and other features.

- Before release 4.0, each feature update succeeds or fails separately. From 4.0 on, all succeed or none does.
- A request-level error sets the top-level code and message.
- Needs ALTER on the cluster.
- From release 4.1 on, upgrading kraft.version to 1 stores the running quorum's voter set in the log. Earlier releases
  accept that upgrade but do nothing, as in Kafka.
"""

from __future__ import annotations

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.features import update_features, upgrades_quorum
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.update_features_request import UpdateFeaturesRequestData
from pykraft.protocol.messages.update_features_response import UpdateFeaturesResponseData
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext


@handles(ApiKey.UPDATE_FEATURES, place_error=top_level_error, needs=AclOperation.ALTER, forwardable=True)
async def handle(context: RequestContext, request: UpdateFeaturesRequestData) -> UpdateFeaturesResponseData:
    services = context.services
    response = await services.writer.write(
        lambda ctx: update_features(ctx, request, context.api_version), name="updateFeatures"
    )
    if upgrades_quorum(request, services.config.release) and not services.quorum.kraft_version:
        await services.quorum.upgrade_kraft_version(services.writer)
    return response
