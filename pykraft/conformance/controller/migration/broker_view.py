"""What a ZooKeeper-mode broker has been told by the controller, and what the metadata log says it should know."""

from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import astuple

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.stop_replica_request import StopReplicaRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.migration.comparison.znode_check.facts import Aspect, Facts

LEADER_DURING_DELETE: Final = -2
EPOCH_DURING_DELETE: Final = -2
"""The leader epoch in StopReplica for a topic that is being deleted. Source: LeaderAndIsr.scala."""
FULL: Final = 2
"""The Type of a request that has all partitions. Source: AbstractControlRequest.Type."""


class BrokerView:
    """Records the controller's requests to one ZooKeeper-mode broker, and the metadata that they give it.

    `requests` has those since the broker's start or the last quorum election, oldest first.
    """

    def __init__(self, broker_id: int) -> None:
        self.broker_id = broker_id
        self.requests: list[Any] = []
        self.facts: Facts = {}
        self.former_epochs: set[int] = set()
        """The epochs of the broker's earlier incarnations, for which the controller may still have requests queued."""
        self.last_stale_request: Any = None

    def clear(self) -> None:
        """Forget all requests."""
        self.requests, self.facts = [], {}

    def keep(self, is_kept: Callable[[Any], bool]) -> None:
        """Keep only the requests that `is_kept` accepts, and rebuild the broker's metadata from them."""
        requests = self.requests
        self.clear()
        for request in filter(is_kept, requests):
            self.receive(request)

    def receive(self, request: Any, response: Any = None) -> Any:
        """Apply a request, as the handler of a simulated broker. Returns `response`."""
        if not self.requests and request.broker_epoch in self.former_epochs:
            self.last_stale_request = request
            return response
        self.requests.append(request)
        if isinstance(request, UpdateMetadataRequestData):
            replaced = (Aspect.LIVE_BROKER, Aspect.CACHED_STATE) if request.type == FULL else (Aspect.LIVE_BROKER,)
            self.facts = {key: value for key, value in self.facts.items() if key[0] not in replaced}
            for broker in request.live_brokers:
                endpoints = [(end.listener, end.host, end.port, end.security_protocol) for end in broker.endpoints]
                self.facts[Aspect.LIVE_BROKER, self._subject(broker.id)] = sorted(endpoints)
        for topic in request.topic_states:
            for state in topic.partition_states:
                self._apply(request, topic, state)
        return response

    def _apply(self, request: Any, topic: Any, state: Any) -> None:
        subject = self._subject(f"{topic.topic_name}-{state.partition_index}")
        match request:
            case UpdateMetadataRequestData() if state.leader == LEADER_DURING_DELETE:
                self.facts.pop((Aspect.CACHED_STATE, subject), None)
            case UpdateMetadataRequestData():
                self.facts[Aspect.CACHED_STATE, subject] = _cached(topic.topic_id, state)
            case LeaderAndIsrRequestData():
                self.facts |= _hosted(subject, topic.topic_id, state)
            case StopReplicaRequestData():
                self.facts.pop((Aspect.LEADERSHIP, subject), None)
                self.facts.pop((Aspect.SENT_ISR, subject), None)

    def last_state(self, kind: type, topic: str, index: int) -> Any:
        """Return a partition's entry in the latest request of a kind that has one, or None."""
        for request in reversed(self.requests):
            if isinstance(request, kind):
                for state in partition_states(request).get(topic, ()):
                    if state.partition_index == index:
                        return state
        return None

    def wanted(self, image: MetadataImage) -> Facts:
        """Return the endpoints and partition states that the broker should know, according to the metadata image."""
        facts: Facts = {}
        for broker in image.brokers.values():
            if not broker.fenced:
                facts[Aspect.LIVE_BROKER, self._subject(broker.id)] = sorted(map(astuple, broker.listeners))
        for name, topic in image.topics_by_name.items():
            for index, state in topic.partitions.items():
                subject = self._subject(f"{name}-{index}")
                facts[Aspect.CACHED_STATE, subject] = _cached(topic.id, state)
                if self.broker_id in state.replicas:
                    facts |= _hosted(subject, topic.id, state)
        return facts

    def _subject(self, name: object) -> str:
        return f"{name} to broker {self.broker_id}"


def partition_states(request: Any) -> dict[str, list[Any]]:
    """Return the partitions of a controller's request by their topic."""
    found: dict[str, list[Any]] = {}
    for topic in request.topic_states:
        found.setdefault(topic.topic_name, []).extend(topic.partition_states)
    return found


def _leadership(topic_id: Uuid, state: Any) -> dict[str, object]:
    return {
        "topic id": topic_id,
        "leader": state.leader,
        "leader epoch": state.leader_epoch,
        "replicas": list(state.replicas),
    }


def _cached(topic_id: Uuid, state: Any) -> dict[str, object]:
    return _leadership(topic_id, state) | {"ISR": sorted(state.isr)}


def _hosted(subject: str, topic_id: Uuid, state: Any) -> Facts:
    isr = {
        "ISR": sorted(state.isr),
        "partition epoch": state.partition_epoch,
        "adding": sorted(state.adding_replicas),
        "removing": sorted(state.removing_replicas),
    }
    return {(Aspect.LEADERSHIP, subject): _leadership(topic_id, state), (Aspect.SENT_ISR, subject): isr}
