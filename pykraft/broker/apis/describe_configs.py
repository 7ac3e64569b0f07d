"""DescribeConfigs (32): describes the configs of topics and of this broker, reusing the controller's handler code.

pykraft generates its own documentation texts, which refer to Kafka's documentation and say, where known, whether the
config affects pykraft's brokers.
"""

from collections.abc import Callable, Mapping
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.broker.settings import is_obeyed, reason_without_effect
from pykraft.config.values import ConfigType
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData
from pykraft.protocol.messages.describe_configs_response import DescribeConfigsResponseData
from pykraft.server.handlers.describe_configs import describe_in_parts, place_error

_SECTIONS: Final[Mapping[int, str]] = {
    ResourceType.TOPIC: "topicconfigs",
    ResourceType.BROKER: "brokerconfigs",
    ResourceType.GROUP: "groupconfigs",
}


@handles(ApiKey.DESCRIBE_CONFIGS, place_error=place_error)
async def handle(context: ClientContext, request: DescribeConfigsRequestData) -> DescribeConfigsResponseData:
    async def read(describe: Callable[[MetadataImage], DescribeConfigsResponseData]) -> DescribeConfigsResponseData:
        return describe(context.image)

    config = context.services.config
    response = await describe_in_parts(read, config, request, context.authorize)
    if request.include_documentation:
        for result in response.results:
            for entry in result.configs:
                if entry.config_type != ConfigType.UNKNOWN:
                    entry.documentation = _documentation(result.resource_type, entry.name, config.release)
    return response


def _documentation(resource_type: int, name: str, release: Release) -> str:
    """Return a config's documentation text: a link to Kafka's manual, and whether pykraft obeys the config."""
    if resource_type == ResourceType.CLIENT_METRICS:
        return f"KIP-714 explains {name}. It has no effect on pykraft's brokers: they collect no telemetry."
    link = (
        f"https://kafka.apache.org/{release.major}{release.minor}/documentation.html#{_SECTIONS[resource_type]}_{name}"
    )
    text = f"Apache Kafka's manual explains {name} at {link}."
    if resource_type == ResourceType.TOPIC:
        definition = topic_configs(release).get(name)
        name = definition.synonyms[0].name if definition is not None and definition.synonyms else ""
    if resource_type != ResourceType.GROUP and is_obeyed(name):
        return f"{text} pykraft obeys it."
    reason = reason_without_effect(name)
    return text if reason is None else f"{text} It has no effect on pykraft's brokers: {reason}."
