"""Metadata, from the broker's copy of the metadata log. Source: KRaftMetadataCache.scala."""

from __future__ import annotations

from pykraft.fakes.broker.context import ClientContext
from pykraft.fakes.broker.registry import handles
from pykraft.image.metadata_image import MetadataImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import metadata_response as m
from pykraft.protocol.messages.metadata_request import MetadataRequestData


@handles(ApiKey.METADATA)
async def handle(context: ClientContext, request: MetadataRequestData) -> m.MetadataResponseData:
    """Handle Metadata."""

    def describe(image: MetadataImage) -> m.MetadataResponseData:
        brokers = [
            m.MetadataResponseBroker(each.id, each.listeners[0].host, each.listeners[0].port, each.rack)
            for each in image.brokers.values()
            if not each.fenced
        ]
        names = image.topics_by_name if request.topics is None else [each.name or "" for each in request.topics]
        return m.MetadataResponseData(brokers=brokers, topics=[_topic(image, name) for name in names])

    return describe(context.image)


def _topic(image: MetadataImage, name: str) -> m.MetadataResponseTopic:
    topic = image.topics_by_name.get(name)
    if topic is None:
        return m.MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, name)
    partitions = [
        m.MetadataResponsePartition(
            ErrorCode.LEADER_NOT_AVAILABLE if state.leader < 0 else ErrorCode.NONE,
            number, state.leader, state.leader_epoch, list(state.replicas), list(state.isr),
            [each for each in state.replicas if each not in image.brokers or image.brokers[each].fenced],
        )
        for number, state in topic.partitions.items()
    ]  # fmt: skip
    return m.MetadataResponseTopic(ErrorCode.NONE, name, topic.id, partitions=partitions)
