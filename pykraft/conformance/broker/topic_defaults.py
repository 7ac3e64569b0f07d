"""Finds the topic configs that the suite must set because the broker under test has other defaults than Kafka."""

from typing import Final, NamedTuple

from pykraft.conformance.broker.client import BrokerClient
from pykraft.conformance.case import if_possible
from pykraft.core.image.model import ResourceType
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource


class _TopicConfig(NamedTuple):
    key: str
    value: str


_NEEDED: Final = {
    "min.insync.replicas": _TopicConfig("min.insync.replicas", "1"),  # Cases write with acks=all to an ISR of one.
    "compression.type": _TopicConfig("compression.type", "producer"),  # Cases search fetched bytes for a value.
    "log.message.timestamp.type": _TopicConfig("message.timestamp.type", "CreateTime"),
    "log.cleanup.policy": _TopicConfig("cleanup.policy", "delete"),  # The suite's records have no key.
}
"""The topic configs on which the cases depend, by the broker setting that gives each its default."""


async def needed_overrides(client: BrokerClient, broker_id: int) -> dict[str, str]:
    """Return the topic configs on which the cases depend, and for which the broker reports another default.

    A broker that reports no defaults gets no overrides, because an unfinished one may be unable to read a ConfigRecord.
    """
    overrides = {}
    request = DescribeConfigsRequestData([DescribeConfigsResource(ResourceType.BROKER, str(broker_id), list(_NEEDED))])
    with if_possible("the broker's topic defaults"):
        response = await client.send_if_listed(request)
        for result in response.results if response else ():
            for default in result.configs:
                needed = _NEEDED.get(default.name)
                if needed and default.value not in (None, needed.value):
                    overrides[needed.key] = needed.value
    return overrides
