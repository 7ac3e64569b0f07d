"""Metadata (3): the brokers and topics of this broker's image. Source: KafkaApis.scala, KRaftMetadataCache.scala.

- A missing topic is created if the request and auto.create.topics.enable allow it. As in Kafka, the response that
  causes the creation has UNKNOWN_TOPIC_OR_PARTITION.
- Needs DESCRIBE on a topic; to create it, CREATE on the cluster or the topic.
"""

from collections.abc import Collection
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.metadata.metadata_cache import missing_topic_error, nodes, offline_replicas
from pykraft.broker.registry import handles
from pykraft.broker.topic_creation import TopicCreator
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.authorizer import AclOperation, AclResourceType, authorized_operations
from pykraft.core.controller.describe_cluster import cluster_operations
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, PartitionRegistration
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import metadata_response as m
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.protocol.uuids import ZERO_UUID
from pykraft.server.services import RequestError

AUTO_CREATE: Final = "auto.create.topics.enable"
LISTENER_NOT_FOUND_SINCE: Final = 6
TOPIC_IDS_SINCE: Final = 12


def _place_error(context: object, request: MetadataRequestData, error: RequestError) -> m.MetadataResponseData:
    topics = [m.MetadataResponseTopic(error.code, each.name or "", each.topic_id) for each in request.topics or ()]
    return m.MetadataResponseData(topics=topics, error_code=error.code)


@handles(ApiKey.METADATA, place_error=_place_error, settings=(AUTO_CREATE,), injects=True)
async def handle(context: ClientContext, request: MetadataRequestData) -> m.MetadataResponseData:
    if (startup := context.services.startup) is not None:
        await startup.wait()
    image, broker, version = context.image, context.services.broker, context.api_version
    alive = nodes(image, context.requester.listener)
    response = m.MetadataResponseData(
        brokers=[m.MetadataResponseBroker(node.id, node.host, node.port, node.rack) for node in alive.values()],
        cluster_id=broker.cluster_id,
        controller_id=context.services.controller_id(alive, may_draw=context.gets_random_controller),
    )
    if request.include_cluster_authorized_operations:
        response.cluster_authorized_operations = cluster_operations(context.authorize)
    if request.topics is None or (version == 0 and not request.topics):
        names = [name for name in image.topics_by_name if _may(context, AclOperation.DESCRIBE, name)]
    else:
        names = _allowed_names(context, request.topics, response.topics)
    creates = request.allow_auto_topic_creation and context.services.config.properties.boolean(
        AUTO_CREATE, default=True
    )
    missing = []
    for name in names:
        topic = _describe(image, alive, name, version)
        if context.injected is not None and _inject(context, topic):
            response.topics.append(topic)
            continue
        if topic.error_code and creates and not _may_create(context, name):
            topic.error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        elif request.include_topic_authorized_operations:
            topic.topic_authorized_operations = authorized_operations(context.authorize, AclResourceType.TOPIC, name)
        if creates and topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            missing.append(name)
        response.topics.append(topic)
    if context.injected is not None and context.injected.topic is None:
        for topic in response.topics:
            topic.error_code = context.injected.code
        if not response.topics or context.injected.code is ErrorCode.REBOOTSTRAP_REQUIRED:
            response.error_code = context.injected.code
    if missing:
        await context.part(TopicCreator).create(context, missing)
    return response


def _inject(context: ClientContext, topic: m.MetadataResponseTopic) -> bool:
    """Put the injected error into a topic's metadata. Return True if the whole topic fails, so it is not created."""
    if code := context.injected_error(topic.name):
        topic.error_code, topic.partitions = code, []
        return True
    for partition in topic.partitions:
        if code := context.injected_error(topic.name, partition.partition_index):
            partition.error_code = code
            if code in (ErrorCode.LEADER_NOT_AVAILABLE, ErrorCode.LISTENER_NOT_FOUND):
                partition.leader_id = NO_LEADER
    return False


def _may(context: ClientContext, operation: AclOperation, topic: str) -> bool:
    return context.authorize(operation, AclResourceType.TOPIC, topic)


def _may_create(context: ClientContext, topic: str) -> bool:
    return context.may_on_cluster(AclOperation.CREATE) or _may(context, AclOperation.CREATE, topic)


def _allowed_names(
    context: ClientContext, wanted: list[MetadataRequestTopic], rejected: list[m.MetadataResponseTopic]
) -> list[str]:
    """Return the topics that the client may describe, and add the others to `rejected`.

    If the request has topic ids, its names are ignored.
    """
    version, names = context.api_version, []
    topic_ids = dict.fromkeys(each.topic_id for each in wanted if each.topic_id != ZERO_UUID)
    if version < TOPIC_IDS_SINCE and (topic_ids or any(each.name is None for each in wanted)):
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Topic IDs are not supported in requests for version {version}")
    for topic_id in topic_ids:
        topic = context.image.topics_by_id.get(topic_id)
        if topic is not None and _may(context, AclOperation.DESCRIBE, topic.name):
            names.append(topic.name)
        else:
            error = ErrorCode.UNKNOWN_TOPIC_ID if topic is None else ErrorCode.TOPIC_AUTHORIZATION_FAILED
            rejected.append(m.MetadataResponseTopic(error, None, topic_id))
    if not topic_ids:
        for name in dict.fromkeys(each.name or "" for each in wanted):
            if _may(context, AclOperation.DESCRIBE, name):
                names.append(name)
            else:
                rejected.append(m.MetadataResponseTopic(ErrorCode.TOPIC_AUTHORIZATION_FAILED, name))
    return names


def _describe(image: MetadataImage, alive: Collection[int], name: str, version: int) -> m.MetadataResponseTopic:
    topic = image.topics_by_name.get(name)
    if topic is None:
        return m.MetadataResponseTopic(missing_topic_error(name), name, is_internal=name in INTERNAL_TOPICS)
    partitions = [_partition(image, alive, index, state, version) for index, state in topic.partitions.items()]
    return m.MetadataResponseTopic(ErrorCode.NONE, name, topic.id, name in INTERNAL_TOPICS, partitions)


def _partition(
    image: MetadataImage, alive: Collection[int], index: int, state: PartitionRegistration, version: int
) -> m.MetadataResponsePartition:
    replicas, isr = ([each for each in ids if version or each in alive] for ids in (state.replicas, state.isr))
    if state.leader in alive:
        error = ErrorCode.NONE if len(replicas) == len(state.replicas) else ErrorCode.REPLICA_NOT_AVAILABLE
    elif state.leader in image.brokers and version >= LISTENER_NOT_FOUND_SINCE:
        error = ErrorCode.LISTENER_NOT_FOUND
    else:
        error = ErrorCode.LEADER_NOT_AVAILABLE
    leader = state.leader if state.leader in alive else NO_LEADER
    offline = offline_replicas(image, alive, state)
    return m.MetadataResponsePartition(error, index, leader, state.leader_epoch, replicas, isr, offline)
