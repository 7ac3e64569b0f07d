"""Names what a request is about: its topics, partitions, groups, brokers, users or features."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from pykraft.core.image.model import ResourceType
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request, decode_request_header
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.uuids import uuid_to_text

_METADATA_TOPIC_ID: Final = (1).to_bytes(16, "big")
_NAME_TOPICS: Final = frozenset({ApiKey.CREATE_TOPICS, ApiKey.METADATA, ApiKey.DESCRIBE_TOPIC_PARTITIONS})
"""The APIs whose responses contain both topic names and topic ids, and so can be used to resolve the ids."""
_TOPIC_LISTS: Final = frozenset({"topics", "topic_data", "topic_states", "topic_partitions"})
_PARTITION_LISTS: Final = ("partitions", "partition_data", "partition_states", "partition_indexes")
_USER_LISTS: Final = frozenset({"users", "upsertions", "deletions"})
_PREFIXES: Final = {
    **dict.fromkeys(("topic_names", "feature", "mechanism", "principal", "principal_filter"), ""),
    **dict.fromkeys(("group_id", "group_ids", "groups", "groups_names"), "group "),
    **dict.fromkeys(("transactional_id", "transactional_ids"), "transaction "),
    **dict.fromkeys(("coordinator_keys", "client_software_name", "resource_name_filter"), ""),
}
"""Maps the request fields that identify a resource, such as `group_id`, to a display prefix, such as `group `."""
_NODE_FIELDS: Final = {
    **dict.fromkeys(
        (ApiKey.BROKER_REGISTRATION, ApiKey.UNREGISTER_BROKER, ApiKey.CONTROLLED_SHUTDOWN), ("broker", "broker_id")
    ),
    **dict.fromkeys((ApiKey.CONTROLLER_REGISTRATION, ApiKey.UNREGISTER_CONTROLLER), ("controller", "controller_id")),
    **dict.fromkeys(
        (ApiKey.ADD_RAFT_VOTER, ApiKey.REMOVE_RAFT_VOTER, ApiKey.UPDATE_RAFT_VOTER), ("controller", "voter_id")
    ),
}


class Subjects:
    """Finds what each request of a journal is about, such as topics or groups. Requests must be passed in order.

    A topic id is replaced with the topic's name if that is known from an earlier message or from the dict `topics`.
    """

    def __init__(self, topics: dict[bytes, str] | None = None) -> None:
        self._topics = {} if topics is None else topics
        self._topics[_METADATA_TOPIC_ID] = METADATA_TOPIC

    def of(self, request: Request) -> list[str]:
        """Return labels for the topics, groups and other resources in a request. Empty if it cannot be decoded."""
        with suppress(ProtocolError):
            if request.header.request_api_key in _NAME_TOPICS and request.answer is not None:
                named = (each for each in request.response.topics if each.name and any(each.topic_id))
                self._topics.update((each.topic_id, each.name) for each in named)
        try:
            return list(dict.fromkeys(self._of_frame(request.sent.frame)))
        except ProtocolError:
            return []

    def _of_frame(self, frame: bytes) -> Iterator[str]:
        message: Any
        header, _, message = decode_request(frame)  # Not `request.message`, which would keep a copy of the records.
        match key := ApiKey(header.request_api_key):
            case ApiKey.ENVELOPE:
                yield api_name(decode_request_header(message.request_data)[0].request_api_key)
            case ApiKey.BROKER_HEARTBEAT:
                fencing = ", wants fencing" if message.want_fence else ""
                intent = ", wants to shut down" if message.want_shut_down else fencing
                yield f"offset {message.current_metadata_offset}{intent}"
            case ApiKey.METADATA if message.topics is None:
                yield "all topics"
            case ApiKey.FIND_COORDINATOR if message.key:
                yield message.key
            case _ if key in _NODE_FIELDS:
                role, field = _NODE_FIELDS[key]
                yield f"{role} {getattr(message, field)}"
            case _:
                yield from self._of_struct(message)

    def _of_struct(self, struct: Any) -> Iterator[str]:
        if hasattr(struct, "resource_name"):
            yield _resource(struct)
        if hasattr(struct, "entity_type"):
            name = struct.entity_name if hasattr(struct, "entity_name") else struct.match
            yield f"{struct.entity_type} {name or '(default)'}"
        for field in layout(type(struct)):
            value = getattr(struct, field.attr)
            values = (value or ()) if field.is_array else [value] if value else ()
            if field.struct is None:
                if field.kind == "string" and field.attr in _PREFIXES:
                    yield from (_PREFIXES[field.attr] + each for each in values)
            elif field.attr in _TOPIC_LISTS:
                yield from map(self._topic, values)
            elif field.attr in _USER_LISTS:
                yield from (f"user {each.name}" for each in values)
            elif not field.attr.startswith("ungrouped"):
                for each in values:
                    yield from self._of_struct(each)

    def _topic(self, topic: Any) -> str:
        """Return the name of a topic, with its partition if the request names only one."""
        name: str = _first(topic, "name", "topic", "topic_name") or ""
        topic_id = getattr(topic, "topic_id", bytes(16))
        if name and any(topic_id):
            self._topics[topic_id] = name
        name = name or self._topics.get(topic_id) or f"topic id {uuid_to_text(topic_id)}"
        partitions = _first(topic, *_PARTITION_LISTS)
        if not partitions or name == METADATA_TOPIC:
            return name
        if len(partitions) > 1:
            return f"{name} ({len(partitions):,} partitions)"
        [only] = partitions
        number = _first(only, "partition_index", "partition", "index") if isinstance(only, AnyStruct) else only
        return f"{name}-{number or 0}"


def _first(struct: object, *names: str) -> Any:
    """Return the first of these fields that the struct has and that is not empty."""
    return next(filter(None, (getattr(struct, name, None) for name in names)), None)


def _resource(struct: Any) -> str:
    """Return a label for the resource of a config or an ACL.

    An ACL's label has no resource type, because ACLs number their types differently.
    """
    name: str = struct.resource_name
    kind = struct.resource_type
    if hasattr(struct, "principal") or kind == ResourceType.TOPIC or kind not in set(ResourceType):
        return name
    return f"{ResourceType(kind).name.lower().replace('_', ' ')} {name or '(default)'}"
