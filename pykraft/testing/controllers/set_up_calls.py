"""The methods with which a test sets up topics and configs. They work with pykraft's and Kafka's controllers."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Literal, TypeVar

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.faults.mistakes import Explained
from pykraft.protocol.message import Message
from pykraft.testing.controllers import admin

T = TypeVar("T")


class SetUpCalls(Explained, ABC):
    """Methods that set up topics and configs for a test. Each builds an admin request, which a subclass delivers."""

    @abstractmethod
    def read(self, fn: Callable[[MetadataImage], T]) -> T:
        """Call `fn` with the committed image, and return a copy of the result."""

    @abstractmethod
    def _set_up(self, subject: str, request: Message) -> None:
        """Have the active controller execute a request. Raises RejectedError, which names the `subject`."""

    def create_topic(
        self,
        name: str,
        partitions: int | None = None,
        replication_factor: int | None = None,
        *,
        configs: Mapping[str, object] | None = None,
        assignments: Sequence[Sequence[int]] | None = None,
    ) -> None:
        """Create a topic; the defaults are `num.partitions` and `default.replication.factor`.

        `assignments` lists the broker ids of each partition, and `configs` has Kafka's keys. Like all set-up methods,
        this one runs the controller's own checks, but bypasses fault rules and the journal. Raises RejectedError.

        >>> c.create_topic("orders", assignments=[[2, 3], [3, 2]], configs={"min.insync.replicas": 2})
        """
        self._set_up(f"topic {name}", admin.create_topic(name, partitions, replication_factor, configs, assignments))

    def delete_topic(self, name: str) -> None:
        """Delete a topic. Raises RejectedError."""
        self._set_up(f"topic {name}", admin.delete_topic(name))

    def create_partitions(self, topic: str, count: int, *, assignments: Sequence[Sequence[int]] | None = None) -> None:
        """Grow a topic to `count` partitions; `assignments` places the new ones. Raises RejectedError."""
        self._set_up(f"topic {topic}", admin.create_partitions(topic, count, assignments))

    def alter_configs(
        self, configs: Mapping[str, object], *, topic: str | None = None, broker: int | Literal["default"] | None = None
    ) -> None:
        """Set configs of a `topic`, of a `broker`, or of all brokers with `broker="default"`. None deletes a config.

        Raises RejectedError.

        >>> c.alter_configs({"retention.ms": 60_000, "min.insync.replicas": None}, topic="orders")
        """
        subject = f"broker {broker}" if topic is None else f"topic {topic}"
        self._set_up(subject, admin.alter_configs(configs, topic, broker))

    def reassign(self, topic: str, partition: int, replicas: Sequence[int] | None) -> None:
        """Begin to move a partition to these brokers; None cancels the move. Raises RejectedError.

        The reassignment ends when the partition's leader has added the new replicas to the ISR.
        """
        self._set_up(f"partition {topic}-{partition}", admin.reassign(topic, partition, replicas))

    def elect_leader(self, topic: str, partition: int, *, unclean: bool = False) -> int:
        """Elect the preferred replica as leader, or with `unclean` any live replica, and return the new leader.

        Raises RejectedError, also with ELECTION_NOT_NEEDED if there is nothing to elect.
        """
        self._set_up(f"partition {topic}-{partition}", admin.elect_leader(topic, partition, unclean=unclean))
        return self.read(lambda image: image.topics_by_name[topic].partitions[partition].leader)
