"""LeaderAndIsr and UpdateMetadata requests with pre-encoded topics, so that brokers can share one encoding.

Such a request behaves like an ordinary one. Its `encode` is faster as long as `topic_states` is still the list that was
encoded.
"""

from typing import Any, Final, NamedTuple

from msgspec.structs import asdict, replace

from pykraft.core.migration.propagator import LEADER_AND_ISR_VERSION, UPDATE_METADATA_VERSION, ControlRequest
from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData

_EMPTY_ARRAY_BYTES: Final = 1


class _Layout(NamedTuple):
    version: int
    topics_position: int
    """The byte position of the topics array in the encoded request.

    The array follows the controller's id and KRaft flag, two epochs and, in LeaderAndIsr, the request type.
    """


_LAYOUTS: Final[dict[int, _Layout]] = {
    ApiKey.LEADER_AND_ISR: _Layout(LEADER_AND_ISR_VERSION, 18),
    ApiKey.UPDATE_METADATA: _Layout(UPDATE_METADATA_VERSION, 17),
}


class _Encoded(NamedTuple):
    topics: list[Any]
    array: bytes


class LeaderAndIsrWithEncodedTopics(LeaderAndIsrRequestData):
    encoded: _Encoded | None = None

    def encode(self, version: int) -> bytes:
        return _spliced(self, version, self.encoded)


class UpdateMetadataWithEncodedTopics(UpdateMetadataRequestData):
    encoded: _Encoded | None = None

    def encode(self, version: int) -> bytes:
        return _spliced(self, version, self.encoded)


class TopicEncoder:
    """Encodes the topics of LeaderAndIsr and UpdateMetadata requests, once for all requests that share a list."""

    def __init__(self) -> None:
        self._by_identity: dict[int, _Encoded] = {}

    def prepare(self, request: ControlRequest) -> ControlRequest:
        """Return the same request with its topics encoded. A StopReplica stays as it is."""
        if isinstance(request, LeaderAndIsrRequestData):
            return LeaderAndIsrWithEncodedTopics(**asdict(request), encoded=self._topics_of(request))
        if isinstance(request, UpdateMetadataRequestData):
            return UpdateMetadataWithEncodedTopics(**asdict(request), encoded=self._topics_of(request))
        return request

    def _topics_of(self, request: ControlRequest) -> _Encoded:
        topics = request.topic_states
        if id(topics) not in self._by_identity:
            version, start = _LAYOUTS[request.API_KEY]
            rest_bytes = len(_without_topics(request, version)) - start - _EMPTY_ARRAY_BYTES
            self._by_identity[id(topics)] = _Encoded(topics, request.encode(version)[start:-rest_bytes])
        return self._by_identity[id(topics)]


def _without_topics(request: ControlRequest, version: int) -> bytes:
    return request_class(request.API_KEY).encoder(version)(replace(request, topic_states=[]))


def _spliced(request: ControlRequest, version: int, encoded: _Encoded | None) -> bytes:
    encoded_version, start = _LAYOUTS[request.API_KEY]
    if encoded is None or encoded.topics is not request.topic_states or version != encoded_version:
        return request_class(request.API_KEY).encoder(version)(request)
    others = _without_topics(request, version)
    return b"".join((others[:start], encoded.array, others[start + _EMPTY_ARRAY_BYTES :]))
