"""What a broker outside KRaft mode describes differently, because it reads the znodes for each request.

Sources: ConfigHelper and ZkAdminManager (Kafka 3.9).
"""

from pykraft.broker.apis.describe_client_quotas import matching_quotas
from pykraft.config.values import ConfigValueError
from pykraft.core.controller.configs.effective import ConfigSource
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.image.model import ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.describe_client_quotas_request import DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_client_quotas_response import DescribeClientQuotasResponseData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData
from pykraft.protocol.messages.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponseData,
    DescribeConfigsResult,
)
from pykraft.protocol.messages.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequestData
from pykraft.protocol.messages.describe_user_scram_credentials_response import DescribeUserScramCredentialsResponseData
from pykraft.testing.migration.admin_requests.znode_image import CLIENT_ENTITIES, ZnodeImage
from pykraft.zookeeper import paths


def amend(current: ZnodeImage, release: Release, request: Message, response: object) -> None:
    """Change the response of a broker's handler. Raises ApiError."""
    if isinstance(response, DescribeConfigsResponseData):
        for result in response.results:
            if not result.error_code and (error := _config_error(current, release, result)):
                result.error_code, result.error_message, result.configs = error.code, error.message, []
            elif not result.error_code and result.resource_type == ResourceType.TOPIC:
                result.configs += _unknown_keys(current, release, request, result.resource_name)
    elif isinstance(response, DescribeUserScramCredentialsResponseData):
        assert isinstance(request, DescribeUserScramCredentialsRequestData)
        if not request.users:
            response.results.sort(key=lambda each: each.user)
    elif isinstance(response, DescribeClientQuotasResponseData):
        assert isinstance(request, DescribeClientQuotasRequestData)
        response.entries = matching_quotas(current.entities().client_quotas, request)
        if not request.components and (
            damaged := [each for each in current.damaged if each.startswith(CLIENT_ENTITIES)]
        ):
            raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"The znode {min(damaged)} has an invalid value.")


def _unknown_keys(
    current: ZnodeImage, release: Release, request: Message, topic: str
) -> list[DescribeConfigsResourceResult]:
    """Describe the keys in a topic's znode that Kafka does not know. It hides their values, which may be secrets."""
    assert isinstance(request, DescribeConfigsRequestData)
    if unknown := current.entities().topic_configs(topic).keys() - topic_configs(release).keys():
        named = next(each.configuration_keys for each in request.resources if each.resource_name == topic)
        unknown &= {*(named or unknown)}
    source = ConfigSource.DYNAMIC_TOPIC_CONFIG
    return [
        DescribeConfigsResourceResult(name=each, value=None, config_source=source, is_sensitive=True)
        for each in sorted(unknown)
    ]


def _config_error(current: ZnodeImage, release: Release, result: DescribeConfigsResult) -> ApiError | None:
    if result.resource_type == ResourceType.CLIENT_METRICS:
        return ApiError(ErrorCode.INVALID_REQUEST, "ZooKeeper mode has no client metrics.")
    if result.resource_type != ResourceType.TOPIC:
        return None
    path, definitions = paths.topic_config(result.resource_name), topic_configs(release)
    try:
        for key, text in current.entities().topic_configs(result.resource_name).items():
            if key in definitions:
                definitions[key].parse(text)
    except ConfigValueError as error:
        return ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"The znode {path} is invalid: {error}")
    if path in current.damaged:
        return ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"The znode {path} has a value that is not a JSON string.")
    return None
