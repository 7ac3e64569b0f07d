"""UpdateFeatures (57): v0–2. Raises or lowers metadata.version and other features.

- Each feature is updated by itself; with releases from 4.0 on, all of them or none.
- A request-level error sets the top-level code and message.
- Needs ALTER on the cluster.
- kraft.version 1 moves the voters of the running quorum to the log from 4.1 on; before that it is accepted and nothing
  happens, as in Kafka.
"""

from __future__ import annotations

from pykraft.controller.authorizer import AclOperation
from pykraft.controller.features import update_features, upgrades_quorum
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
