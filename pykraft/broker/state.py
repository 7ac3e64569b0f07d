"""The settings and state of an in-memory broker: plain data that its parts share, and that tests read and change."""

import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Final

from pykraft.broker.endpoints import ListenerAddress, ListenerSetup
from pykraft.broker.metadata.followed_log import FollowedLog
from pykraft.broker.metadata.zk_replicas import SimulatedReplicas
from pykraft.broker.mode import BrokerMode, is_zookeeper_mode
from pykraft.broker.wakeup import Wakeup
from pykraft.common.address import HostPort
from pykraft.core.controller.releases import Release
from pykraft.core.image.detached import detached
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Endpoint, PartitionRegistration
from pykraft.errors import PykraftError
from pykraft.faults.requests import api_key
from pykraft.protocol.api import ApiKey, releases
from pykraft.protocol.message import Message
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrPartitionState

HOST: Final = "127.0.0.1"

type Partition = LeaderAndIsrPartitionState | PartitionRegistration
"""A partition's state in either mode, with `leader`, `leader_epoch`, `isr`, `replicas` and `partition_epoch`."""
type Tap = Callable[[int, float, ApiKey, bytes], None]
"""Called with the broker id, the monotonic time of arrival in seconds, the API, and either the frame of a controller's
request or the record batches of a metadata Fetch response."""


class SimulatedBrokerError(PykraftError):
    """A simulated broker has failed, or a wait for it has timed out."""


def known_release(text: str) -> str:
    """Resolve a name such as `3.9` to a release with schemas, such as `3.9.1`. Raises UnknownMetadataVersionError."""
    prefix = f"{Release.from_text(text)}."
    return text if text in releases() else next(each for each in releases() if each.startswith(prefix))


class Answers(dict[str, Callable[[Any, Any], Message]]):
    """Maps API names to functions that alter responses. An unknown name raises FaultError with a suggestion."""

    def __setitem__(self, api: str, change: Callable[[Any, Any], Message]) -> None:
        api_key(api)
        super().__setitem__(api, change)

    def update(self, *arguments: Any, **named: Any) -> None:
        for api, change in dict(*arguments, **named).items():
            self[api] = change


@dataclass(slots=True, eq=False)
class BrokerFields:
    """The settings and the state of a broker that tests see. `SimulatedBroker` documents them."""

    broker_id: int
    cluster_id: str
    controller: tuple[str, int]
    _: KW_ONLY
    controllers: Sequence[tuple[str, int]] = ()
    release: str = "3.9.1"
    kind: BrokerMode = "kraft"
    rack: str | None = None
    seed: int = 0
    heartbeat_interval_s: float = 0.5
    fetches: bool = True
    tap: Tap | None = None
    silent: bool = False
    answers: dict[str, Callable[[Any, Any], Message]] = field(default_factory=Answers)
    epoch: int = -1
    fenced: bool = True
    port: int = 0
    running: bool = False
    failure: str | None = None
    refusals: Counter[str] = field(default_factory=Counter)
    requests: Counter[str] = field(default_factory=Counter)
    changed: threading.Condition = field(default_factory=threading.Condition, repr=False)
    """The condition variable that is notified when the broker's state changes. Brokers may share one."""
    listener_name: str = "PLAINTEXT"
    """The name under which the broker registers its listener."""
    inter_broker_protocol_level: int | None = None
    """The metadata.version level of a broker in ZooKeeper mode; by default the highest of its release."""
    host: str = HOST
    """The address that the listener binds."""
    advertised_host: str | None = None
    """The host that the broker registers for clients and other brokers; by default `host`."""
    advertised_port: int | None = None
    """The port that the broker registers, such as that of a proxy; by default `port`."""
    peer_host: str | None = None
    """The host at which this broker reaches the other brokers; by default the one that each advertises."""
    is_cut_off: bool = field(init=False, default=False)
    is_replication_paused: bool = field(init=False, default=False)
    is_metadata_stale: bool = field(init=False, default=False)
    metadata_log: FollowedLog = field(init=False, default_factory=FollowedLog, repr=False)
    zk_replicas: SimulatedReplicas = field(init=False, default_factory=SimulatedReplicas, repr=False)


@dataclass(slots=True, eq=False)
class BrokerState(BrokerFields):
    """The state that a broker's components share. Tests do not see the fields that this class adds."""

    has_missed_metadata: bool = field(init=False, default=False)
    """Whether the broker was cut off, and has not fetched up to the controller's high watermark since."""
    has_been_away: bool = field(init=False, default=False)
    """Whether the broker was cut off from the controller or skipped heartbeats since it last had a successful one."""
    zk_image: MetadataImage | None = field(init=False, default=None, repr=False)
    """The metadata with which a broker of a migration serves clients outside KRaft mode."""
    knows_quorum: bool = field(init=False, default=True)
    """False for a broker in ZooKeeper mode without the migration's settings, which contacts no KRaft controller."""
    link_changed: Wakeup = field(init=False, default_factory=Wakeup, repr=False)
    """Notified in the broker's thread when `is_cut_off` or `is_metadata_stale` changes.

    Outside KRaft mode, it is also notified of each request from ZooKeeper's controller, and of a new controller.
    """
    listener_setup: ListenerSetup = field(init=False, default_factory=ListenerSetup, repr=False)
    before_markers: list[Callable[[str], Awaitable[None]]] = field(init=False, default_factory=list, repr=False)
    """Hooks that are awaited with the transactional id after PrepareCommit, before the markers are sent."""
    draw_controller: Callable[[Collection[int]], int | None] | None = field(init=False, default=None, repr=False)
    """Picks which unfenced broker is reported to clients as the controller.

    The test cluster supplies this function, because it knows which brokers are running.
    """
    read_controller: Callable[[Callable[[MetadataImage], Any]], Any] | None = field(
        init=False, default=None, repr=False
    )
    """Runs a function on the controller's metadata image and returns its result, or None while no controller serves.

    This avoids sending a request, which could trigger a test's fault rules. The field itself is None if the broker was
    given only the controller's address.
    """
    free_id: Callable[[int, int], None] | None = field(init=False, default=None, repr=False)
    """Ends the controller's session of the incarnation with this broker id and epoch, if that incarnation is fenced.

    From Kafka 4.0 on, a restart would otherwise wait for the session timeout. The fixtures supply this function.
    """

    @property
    def is_zk_broker(self) -> bool:
        """Whether the broker is in ZooKeeper mode."""
        return is_zookeeper_mode(self.kind)

    @property
    def image(self) -> MetadataImage:
        """The metadata with which the broker serves clients. Loading a snapshot replaces it with a new object."""
        return self.metadata_log.image if self.zk_image is None else self.zk_image

    @property
    def has_own_image(self) -> bool:
        """Whether `image` is the metadata of the broker's mode.

        It is not for a ZooKeeper-mode broker outside `kafka_migration`, whose owner handles the control requests.
        """
        return self.zk_image is not None or not self.is_zk_broker

    @property
    def is_serving(self) -> bool:
        """Whether the broker runs and is unfenced or, outside KRaft mode, has been told that it is alive."""
        return self.running and (not self.fenced if self.zk_image is None else self.broker_id in self.zk_image.brokers)

    @property
    def address(self) -> str:
        """The advertised listener as `host:port`."""
        return str(HostPort(self.advertised_host or self.host, self.advertised_port or self.port))

    def listener_addresses(self) -> list[ListenerAddress]:
        """Return the address of each listener, the main one first."""
        return [self, *self.listener_setup.additional]

    def endpoints(self) -> list[Endpoint]:
        """Return the listeners as the broker registers them."""
        return [
            Endpoint(
                each.listener_name,
                each.advertised_host or each.host,
                each.advertised_port or each.port,
                self.listener_setup.protocol_of(each.listener_name),
            )
            for each in self.listener_addresses()
        ]

    def read[T](self, fn: Callable[[MetadataImage], T]) -> T:
        """Call `fn` with the metadata image that this broker has replayed from the log, and return its result.

        The result does not change when the broker replays more records.
        """
        return self.metadata_log.read(lambda image: detached(fn(image)))

    @property
    def partitions(self) -> Mapping[tuple[str, int], Partition]:
        """The state of this broker's replicas by (topic, partition), according to its own metadata."""
        if self.is_zk_broker:
            return self.zk_replicas.partitions
        return {
            key: state for key, state in self.metadata_log.read(_partitions).items() if self.broker_id in state.replicas
        }

    @property
    def leaders(self) -> Mapping[tuple[str, int], int]:
        """The leader of every partition in the cluster, according to this broker's metadata; -1 for no leader."""
        if self.is_zk_broker:
            return self.zk_replicas.leaders
        return {key: state.leader for key, state in self.metadata_log.read(_partitions).items()}

    @property
    def live_brokers(self) -> frozenset[int]:
        """The ids of the unfenced brokers, according to this broker's metadata."""
        if self.is_zk_broker:
            return frozenset(self.zk_replicas.metadata.brokers)
        return self.metadata_log.read(
            lambda image: frozenset(each.id for each in image.brokers.values() if not each.fenced)
        )

    @property
    def fetched_offset(self) -> int:
        """The offset after the last committed metadata record that this broker has fetched."""
        return self.metadata_log.committed_offset + 1

    def described(self) -> str:
        """Describe the broker's id and state, for the message of a timeout."""
        facts = {
            "stopped": not self.running,
            "running and not registered": self.running and self.epoch < 0,
            f"running and {'fenced' if self.fenced else 'unfenced'}": self.running and self.epoch >= 0,
            "cut off from the controller": self.is_cut_off,
            "silent": self.silent,
            "stale metadata": self.is_metadata_stale,
            "replication paused": self.is_replication_paused,
            f"registrations rejected with {', '.join(self.refusals)}": self.refusals,
        }
        return f"broker {self.broker_id} ({'; '.join(fact for fact, holds in facts.items() if holds)})"

    def notify(self) -> None:
        """Wake the threads that wait for a change of the state."""
        with self.changed:
            self.changed.notify_all()


def _partitions(image: MetadataImage) -> dict[tuple[str, int], PartitionRegistration]:
    topics = image.topics_by_name.values()
    return {(topic.name, number): state for topic in topics for number, state in topic.partitions.items()}
