"""Resets a cluster to its initial topics. Deleting the internal topics also removes groups and transactions."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, SupportsIndex

from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.faults.errors import FaultError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.testing.controllers import admin
from pykraft.testing.controllers.controller_group import ControllerGroup
from pykraft.testing.errors import RejectedError


class StartTopic(NamedTuple):
    """A topic that exists from the start, as the arguments of `create_topic`."""

    name: str
    partitions: int | None = None
    replication_factor: int | None = None
    configs: Mapping[str, str] | None = None
    assignments: Sequence[Sequence[int]] | None = None

    def on(self, broker_ids: Collection[int]) -> StartTopic:
        """Return a version of this topic that can be created on the given brokers.

        If its replica assignments use other brokers or differ in size, a partition count and a replication factor
        replace them.
        """
        if self.assignments is None:
            return self
        sizes = {*map(len, self.assignments)}
        if len(sizes) == 1 and all(each in broker_ids for replicas in self.assignments for each in replicas):
            return self
        return StartTopic(self.name, len(self.assignments), min(*sizes, len(broker_ids)), self.configs)


def check_topics(topics: Any) -> None:
    """Raise FaultError unless `topics` maps topic names to partition counts."""
    pairs = topics.items() if hasattr(topics, "items") else None
    if pairs is None or not all(isinstance(name, str) and isinstance(count, SupportsIndex) for name, count in pairs):
        raise FaultError(f"topics={topics!r:.100}: give each topic's number of partitions, such as {{'orders': 3}}")


def recorded_topics(image: MetadataImage, configs: Mapping[ConfigResource, Mapping[str, str]]) -> list[StartTopic]:
    """Return the topics of a recorded cluster, as they were before the reassignments in progress."""
    return [
        StartTopic(
            name,
            configs=configs.get(ConfigResource(ResourceType.TOPIC, name)),
            assignments=[
                [each for each in state.replicas if each not in state.adding_replicas]
                for _, state in sorted(topic.partitions.items())
            ],
        )
        for name, topic in image.topics_by_name.items()
        if topic.partitions
    ]


def replace_topics(controllers: ControllerGroup, topics: Iterable[StartTopic]) -> None:
    """Delete all topics, even with delete.topic.enable=false, then create `topics`. Raises RejectedError."""

    def remove(name: str | None) -> None:
        controllers.call(lambda node: node.writer.write(partial(_removals, name), name="reset"))

    remove(None)
    for topic in topics:
        create = partial(controllers.set_up, f"topic {topic.name}", admin.create_topic(*topic))
        try:
            create()
        except RejectedError as error:
            if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                raise
            remove(topic.name)  # A client that is still running has auto-created the topic.
            create()


def _removals(name: str | None, ctx: OperationContext) -> ControllerResult[None]:
    ids = (each.id for each in ctx.image.topics_by_id.values() if name in (None, each.name))
    return ControllerResult(None, [ApiMessageAndVersion(RemoveTopicRecord(topic_id=each), 0) for each in ids])
