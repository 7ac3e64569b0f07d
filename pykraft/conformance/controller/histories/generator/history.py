"""One generated history: its random choices, its own resources, and the controller that gets its requests."""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Final, NamedTuple, Protocol

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import (
    BrokerRegistration,
    ConfigResource,
    PartitionRegistration,
    QuotaEntity,
    ResourceType,
    TopicImage,
)
from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.uuids import Uuid

BROKERS: Final = 5
LONGEST_TOPIC_NAME: Final = 249
TIMEOUT_MS: Final = 60_000
UNKNOWN_PARTITION: Final = 77
REPEATED_SHARE: Final = 0.06
"""The share of requests that are sent twice, as after a lost response."""


class Receiver(Protocol):
    """The controller that gets the requests of a history."""

    @property
    def image(self) -> MetadataImage:
        """The current metadata, without the topics of other clients."""
        ...

    def versions(self, key: int) -> Sequence[int]:
        """Return the versions in which an API can be sent, which are none if the controller lacks it."""
        ...

    async def send(self, request: Message, version: int) -> Any:
        """Send a request and update `image`. Return the response, or None if there is none."""
        ...

    async def outwait_session(self, broker_id: int) -> bool:
        """Wait until the session of a fenced broker has expired. Return False if there is no time for that."""
        ...


@dataclass(frozen=True)
class Resources:
    """The brokers and names that belong to one history. Each name contains `prefix`."""

    prefix: str
    broker_ids: Sequence[int]
    unknown_broker_id: int
    """An id that is never registered."""

    @property
    def topics(self) -> list[str]:
        """The legal topic names. Some differ only in case, and some collide because `.` and `_` count as the same."""
        names = [self.prefix + end for end in ("t", "T", "t-0", "u", "a.b", "a_b", "c.d_e", "..")]
        return [*names, f"__{self.prefix}", self.prefix.ljust(LONGEST_TOPIC_NAME, "x")]

    @property
    def placed_topic(self) -> str:
        """The name of the only topic whose replicas the controller chooses."""
        return f"{self.prefix}placed"

    @property
    def all_topics(self) -> list[str]:
        """Every name with which the history tries to create a topic."""
        return [*self.topics, self.placed_topic, *self.illegal_topics]

    @property
    def illegal_topics(self) -> list[str]:
        """The topic names that every controller must reject: with a space, with a non-ASCII letter, and too long."""
        return [f"{self.prefix}a b", f"{self.prefix}é", self.prefix.ljust(LONGEST_TOPIC_NAME + 1, "x")]

    @property
    def users(self) -> list[str]:
        """The user names. Two differ only in case, and the third has characters that often need escaping."""
        return [self.prefix + end for end in ("user", "User", "CN=é, O=a/b:%2F*")]

    @property
    def acl_names(self) -> list[str]:
        """The resource names of ACLs. None is a prefix of a topic's name, so no ACL applies to the history itself."""
        return [self.prefix + end for end in ("secured", "secured.more", "secured é:1")]

    @property
    def quota_entities(self) -> list[QuotaEntity]:
        """The entities that get quotas: a client id and a user of the same name, their pair, and an unusual user."""
        plain, _, unusual = self.users
        client, user = ("client-id", plain), ("user", plain)
        return [(client,), (user,), (client, user), (("user", unusual),)]

    @property
    def configured_broker_ids(self) -> Sequence[int]:
        """The brokers that get configs. They stay registered, since only then can their configs be deleted."""
        return self.broker_ids[:2]

    @property
    def broker_resources(self) -> list[ConfigResource]:
        """The config resources of `configured_broker_ids`."""
        return [ConfigResource(ResourceType.BROKER, str(each)) for each in self.configured_broker_ids]

    def directory(self, broker_id: int, number: int) -> Uuid:
        """Return the id of one of a broker's log directories."""
        return b"pykraft-" + broker_id.to_bytes(4) + number.to_bytes(4)


class Partition(NamedTuple):
    """A partition, with the state that it had when it was looked up."""

    topic: TopicImage
    number: int
    state: PartitionRegistration


class History:
    """Makes the random choices of a history, and sends its requests. Brokers register with `features`."""

    def __init__(
        self, receiver: Receiver, own: Resources, rng: Random, cluster_id: str, features: Sequence[Feature]
    ) -> None:
        self.receiver = receiver
        self.own = own
        self.rng = rng
        self.cluster_id = cluster_id
        self.features = features
        self.had_elr: set[Uuid] = set()
        """The topics that have ever had eligible leader replicas."""
        self.deleted_topic_id: Uuid = own.directory(own.unknown_broker_id, 0)
        """The id of the topic that was deleted last, and at first an id that no topic has had."""
        self.shutting_down: set[int] = set()
        """The brokers whose current incarnation has asked to shut down."""
        self._decks: dict[str, list[int]] = {}

    @property
    def image(self) -> MetadataImage:
        """The receiver's current metadata, from which the next request is built."""
        return self.receiver.image

    def chance(self, probability: float) -> bool:
        """Return True with the given probability."""
        return self.rng.random() < probability

    def some[T](self, options: Sequence[T], most: int) -> list[T]:
        """Return between one and `most` different options, or none if there are none."""
        return self.rng.sample(options, min(len(options), self.rng.randint(1, most)))

    def shuffled[T](self, options: Sequence[T]) -> list[T]:
        """Return a new list of the options in random order."""
        return self.rng.sample(options, len(options))

    def deal[T](self, deck: str, options: Sequence[T]) -> T:
        """Return a random option. Calls with the same `deck` return every option before they repeat one."""
        if not self._decks.get(deck):
            self._decks[deck] = self.shuffled(range(len(options)))
        return options[self._decks[deck].pop()]

    def version(self, key: int, at_least: int = 0) -> int:
        """Choose a version of an API, most often the newest. It is below `at_least` only if all versions are."""
        versions = self.receiver.versions(key) or [0]
        suitable = [each for each in versions if each >= at_least]
        return self.rng.choice(suitable) if suitable and self.chance(0.5) else versions[-1]

    async def send(self, request: Message, version: int | None = None) -> Any:
        """Send a request, sometimes twice, and return the first response. Return None if the API is missing."""
        if not self.receiver.versions(request.API_KEY):
            return None
        version = self.version(request.API_KEY) if version is None else version
        response = await self.receiver.send(request, version)
        self.had_elr.update(topic_id for topic_id, _ in self.image.with_elr)
        if self.chance(REPEATED_SHARE):
            await self.receiver.send(request, version)
        return response

    def brokers(self) -> list[BrokerRegistration]:
        """Return the history's registered brokers."""
        return [self.image.brokers[each] for each in self.own.broker_ids if each in self.image.brokers]

    def active_ids(self) -> list[int]:
        """Return the ids of the history's brokers that are neither fenced nor shutting down."""
        return [each.id for each in self.brokers() if not each.fenced and each.id not in self.shutting_down]

    def topics(self) -> list[TopicImage]:
        """Return the history's topics, in the order of their names in `own`."""
        return [self.image.topics_by_name[name] for name in self.own.topics if name in self.image.topics_by_name]

    def free_names(self) -> list[str]:
        """Return the names that a new topic can have."""
        taken = {unified(topic.name) for topic in self.topics()}
        return [name for name in self.own.topics if unified(name) not in taken]

    def names_and_an_unknown(self) -> list[str]:
        """Return the names of the history's topics, and one free name if there is any."""
        return [topic.name for topic in self.topics()] + self.free_names()[:1]

    def partitions(self, name: str | None = None) -> list[Partition]:
        """Return the partitions of one topic, or of all the history's topics."""
        found = []
        for topic in self.topics():
            if name in (None, topic.name):
                found += [Partition(topic, number, state) for number, state in sorted(topic.partitions.items())]
        return found

    def numbered(self, name: str, *numbers: int) -> list[Partition]:
        """Return those partitions of a topic that have one of the numbers. There are none if its creation failed."""
        return [each for each in self.partitions(name) if each.number in numbers]


def unified(name: str) -> str:
    """Return the spelling that colliding topic names share. Source: Topic.unifyCollisionChars."""
    return name.replace(".", "_")
