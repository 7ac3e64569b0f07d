"""ApiVersions (18): v0–3, from release 3.9 on v0–4, from 4.4 on v0–5. Lists the release's APIs and features.

- Any other version gets a v0 response with UNSUPPORTED_VERSION (35) and the one entry for ApiVersions (KIP-511).
- v3+: a client software name or version that is not [a-zA-Z0-9] with dots and dashes inside gets INVALID_REQUEST (42).
- Features with minimum 0 (kraft.version) are listed only from v4 on, because clients before 3.9 reject them.
- v5: a request with only one of ClusterId and NodeId gets INVALID_REQUEST. Unlike a broker, a controller does not
  compare these ids with its own.
- ZkMigrationReady is `zookeeper.metadata.migration.enable`, from 3.5 on. Finalized features are listed from 3.6 on,
  without those at level 0.
Source: ApiVersionsRequest.java, ApiVersionsResponse.java, ApiVersionManager.scala.
"""

import re

from pykraft.core.image.metadata_version import KRAFT_VERSION
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import (
    ApiVersion,
    ApiVersionsResponseData,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)
from pykraft.server.registry import handles
from pykraft.server.services import FinalizedFeatures, RequestContext, Services

_SOFTWARE = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?")


def is_valid(request: ApiVersionsRequestData, version: int) -> bool:
    """Return whether Kafka accepts an ApiVersions request.

    From v3 on, the client's software name and version must be well-formed. ClusterId and NodeId must be both set or
    both unset.
    """
    has_software = _SOFTWARE.fullmatch(request.client_software_name) and _SOFTWARE.fullmatch(
        request.client_software_version
    )
    return (version < 3 or bool(has_software)) and (request.cluster_id is None) == (request.node_id == -1)


@handles(ApiKey.API_VERSIONS)
async def handle(context: RequestContext, request: ApiVersionsRequestData | None) -> ApiVersionsResponseData:
    services, config, version = context.services, context.services.config, context.api_version
    lowest, highest = services.apis[ApiKey.API_VERSIONS]
    if request is None:
        only = [ApiVersion(api_key=ApiKey.API_VERSIONS, min_version=lowest, max_version=highest)]
        return ApiVersionsResponseData(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=only)
    if not is_valid(request, version):
        return ApiVersionsResponseData(error_code=ErrorCode.INVALID_REQUEST)
    release = config.release
    finalized = services.features if release.advertises_finalized_features else FinalizedFeatures()
    return ApiVersionsResponseData(
        api_keys=[
            ApiVersion(api_key=key, min_version=first, max_version=last) for key, (first, last) in services.apis.items()
        ],
        supported_features=[
            SupportedFeatureKey(name=each.name, min_version=each.min_version, max_version=each.max_version)
            for each in release.features
            if version >= 4 or each.min_version > 0
        ],
        finalized_features_epoch=finalized.offset,
        finalized_features=[
            FinalizedFeatureKey(name=name, max_version_level=level, min_version_level=level)
            for name, level in _levels(services, finalized).items()
            if level > 0
        ],
        zk_migration_ready=config.zookeeper_metadata_migration_enable and release.advertises_migration_readiness,
    )


def _levels(services: Services, finalized: FinalizedFeatures) -> dict[str, int]:
    """Return the finalized feature levels, adding kraft.version, which comes from the quorum instead of a record."""
    levels = services.config.release.finalized_levels(finalized.levels)
    if services.quorum.kraft_version > 0:
        levels[KRAFT_VERSION] = services.quorum.kraft_version
    return levels
