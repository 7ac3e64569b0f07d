"""Minimal broker listeners that serve one shared metadata image, so that a rollback can check the brokers."""

from collections import defaultdict
from contextlib import suppress
from functools import partial
from itertools import cycle, filterfalse
from typing import Any

import trio

from pykraft.common.ports import open_listeners
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.lab.ports import HOST
from pykraft.protocol.api import ApiKey, spec
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_request, encode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages import metadata_response as metadata
from pykraft.protocol.messages import offset_for_leader_epoch_response as epochs
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
from pykraft.toolkit.migration.orchestrator.observation.following import SAMPLED_TOPICS_MAX, hosted_topics
from pykraft.transport import FrameStream


class Listeners:
    """One listener for each broker of an image. `ports` is by broker id."""

    def __init__(self, image: MetadataImage) -> None:
        self._image = image
        self._controller_ids = cycle(image.brokers)
        self.ports: dict[int, int] = {}
        self._requested_topics: defaultdict[int, set[str]] = defaultdict(set)

    def forget_requests(self) -> None:
        self._requested_topics = defaultdict(set)

    def not_treated_as_healthy(self) -> list[int]:
        """Return the brokers that the rollback did not treat as healthy, judging by its Metadata requests.

        The rollback queries a healthy broker for the topics that it hosts and a sample of the others. A suspect broker
        is queried for every topic, and a broker that does not seem to follow the controller is not queried for any.
        """
        hosted = hosted_topics(self._image)

        def is_healthy(broker_id: int) -> bool:
            requested, own = self._requested_topics[broker_id], hosted.get(broker_id, set())
            return bool(requested) and own <= requested and len(requested - own) <= SAMPLED_TOPICS_MAX

        return sorted(filterfalse(is_healthy, self._image.brokers))

    async def serve(self, task_status: trio.TaskStatus[None]) -> None:
        async with trio.open_nursery() as nursery:
            for broker_id in self._image.brokers:
                (listener,) = await open_listeners(HOST, 0)
                self.ports[broker_id] = listener.socket.getsockname()[1]
                nursery.start_soon(trio.serve_listeners, partial(self._respond, broker_id), [listener])
            task_status.started()

    async def _respond(self, broker_id: int, stream: trio.SocketStream) -> None:
        frames = FrameStream(stream)
        with suppress(trio.BrokenResourceError):
            while frame := await frames.read():
                header, _, request = decode_request(frame)
                key, version = header.request_api_key, header.request_api_version
                response = self._response(broker_id, ApiKey(key), request)
                await frames.write(encode_response(key, version, header.correlation_id, response))

    def _response(self, broker_id: int, key: ApiKey, request: Any) -> Message:
        if key is ApiKey.METADATA:
            names = [topic.name for topic in request.topics]
            self._requested_topics[broker_id].update(names)
            return self._metadata(names)
        if key is ApiKey.OFFSET_FOR_LEADER_EPOCH:
            return epochs.OffsetForLeaderEpochResponseData(
                topics=[self._epoch_ends(broker_id, topic) for topic in request.topics]
            )
        served = ApiKey.API_VERSIONS, ApiKey.METADATA, ApiKey.OFFSET_FOR_LEADER_EPOCH
        versions = [ApiVersion(each, spec(each).min_version, spec(each).max_version) for each in served]
        return ApiVersionsResponseData(api_keys=versions, zk_migration_ready=True)

    def _metadata(self, names: list[str]) -> metadata.MetadataResponseData:
        brokers = [metadata.MetadataResponseBroker(broker_id, HOST, port) for broker_id, port in self.ports.items()]
        response = metadata.MetadataResponseData(brokers=brokers, controller_id=next(self._controller_ids))
        for name in names:
            partitions = [
                metadata.MetadataResponsePartition(
                    0, number, each.leader, each.leader_epoch, [*each.replicas], [*each.isr]
                )
                for number, each in self._image.topics_by_name[name].partitions.items()
            ]
            response.topics.append(metadata.MetadataResponseTopic(name=name, partitions=partitions))
        return response

    def _epoch_ends(self, broker_id: int, topic: Any) -> epochs.OffsetForLeaderTopicResult:
        result = epochs.OffsetForLeaderTopicResult(topic.topic, [])
        for wanted in topic.partitions:
            is_leader = self._image.topics_by_name[topic.topic].partitions[wanted.partition].leader == broker_id
            error = ErrorCode.NONE if is_leader else ErrorCode.NOT_LEADER_OR_FOLLOWER
            result.partitions.append(epochs.EpochEndOffset(error, wanted.partition, wanted.leader_epoch, 0))
        return result
