"""Removes names and addresses from requests and responses, so that a journal can be shared.

Each name gets the same pseudonym everywhere. Ids, numeric config values and Kafka's own terms are kept, because they
are needed for diagnosis. Byte fields are zeroed, and every other text is replaced.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

import msgspec

from pykraft.core.controller.authorizer import AclResourceType
from pykraft.core.image.model import ResourceType
from pykraft.journal.kafka_terms import is_term
from pykraft.journal.request import Request, decode_response_to_with_version
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request, encode_request, encode_response
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct
from pykraft.toolkit.log.editing.anonymise import Names
from pykraft.transport import KafkaRequest, broker_of

LOOKAHEAD_REQUESTS: Final = 1_000
"""How far ahead a request is sought which proves that a number in a client id is a node's id, and not a name."""
_ONLY_FROM_NODES: Final = frozenset({
    ApiKey.ALLOCATE_PRODUCER_IDS, ApiKey.ALTER_PARTITION, ApiKey.ASSIGN_REPLICAS_TO_DIRS, ApiKey.BROKER_HEARTBEAT,
    ApiKey.BROKER_REGISTRATION, ApiKey.CONTROLLED_SHUTDOWN, ApiKey.CONTROLLER_REGISTRATION, ApiKey.ENVELOPE,
    ApiKey.LEADER_AND_ISR, ApiKey.STOP_REPLICA, ApiKey.UPDATE_METADATA,
})  # fmt: skip
_KINDS: Final = {
    field: kind
    for kind, fields in {
        "topic": "name topic topic_name topic_names subscribed_topic_names source_topics sink_topic",
        "user": "UserName.name ScramCredentialDeletion.name ScramCredentialUpsertion.name principal_name",
        "listener": "Listener.name LeaderEndpoint.name",
        "instance": "group_instance_id",
        "member": "leader",
        "group": "groups groups_names",
        "transactional": "v3_and_below_transactional_id",
    }.items()
    for field in fields.split()
}
"""The kind of the pseudonyms of a field, unless that is the first word of the field's name."""
_KEY_KINDS: Final = {0: "group", 1: "transactional"}
_ACL_KINDS: Final[dict[int, str]] = {
    AclResourceType.TOPIC: "topic",
    AclResourceType.GROUP: "group",
    AclResourceType.TRANSACTIONAL_ID: "transactional",
}
_CONFIG_KINDS: Final[dict[int, str]] = {ResourceType.TOPIC: "topic", ResourceType.GROUP: "group"}


def anonymised(requests: Iterable[Request]) -> Iterator[Request]:
    """Yield the requests with pseudonyms for names and hosts. Frames that cannot be decoded are zeroed."""
    names = _Names()
    for request in _looking_ahead(requests, names.node_clients):
        sent = request.sent
        host, colon, port = sent.peer.rpartition(":") if ":" in sent.peer else (sent.peer, "", "")
        peer = f"{names.given.of('host', host)}{colon}{port}"
        faults = ["a rule"] * len(sent.faults)
        yield Request(
            KafkaRequest(names.request(sent.frame), peer, sent.is_incoming, sent.broker_id, sent.error, faults),
            request.time_ms,
            None if request.answer is None else names.answer(request, request.answer),
            request.duration_s,
            request.records,
            None if request.unanswered is None else "the reason is left out",
            request.number,
            request.node_id,
        )


def _looking_ahead(requests: Iterable[Request], node_clients: set[str | None]) -> Iterator[Request]:
    """Yield the requests with a delay, and meanwhile add the client ids of Kafka's nodes to `node_clients`."""
    waiting = deque[Request]()
    for request in requests:
        with suppress(ProtocolError):
            header = request.header
            is_node = header.request_api_key in _ONLY_FROM_NODES or not (header.client_id or "").isdecimal()
            if is_node and broker_of(header.client_id) is not None:
                node_clients.add(header.client_id)
        waiting.append(request)
        if len(waiting) > LOOKAHEAD_REQUESTS:
            yield waiting.popleft()
    yield from waiting


class _Names:
    """Replaces the names in request and response frames with pseudonyms. The attribute `given` stores the mapping."""

    def __init__(self) -> None:
        self.given = Names()
        self.node_clients: set[str | None] = set()
        self._key_kind = "key"
        """What the keys of the latest FindCoordinator are. Its response does not say that."""

    def request(self, frame: bytes) -> bytes:
        try:
            header, _, body = decode_request(frame)
            if header.client_id and header.client_id not in self.node_clients:
                header.client_id = self.given.of("client", header.client_id)
            if header.request_api_key == ApiKey.FIND_COORDINATOR:
                self._key_kind = _KEY_KINDS.get(getattr(body, "key_type", 0), "key")
            header.unknown_tagged_fields = ()
            return encode_request(header, self._struct(body))
        except ProtocolError:
            return bytes(len(frame))

    def answer(self, request: Request, frame: bytes) -> bytes:
        try:
            body, version = decode_response_to_with_version(request.header, frame)
            key, correlation_id = request.header.request_api_key, request.header.correlation_id
            return encode_response(key, version, correlation_id, self._struct(body))
        except ProtocolError:
            return bytes(len(frame))

    def _struct(self, struct: Any, resource_type: int = ResourceType.TOPIC) -> Any:
        """Return a copy of a struct with pseudonyms, and without unknown tagged fields, which could hold any name.

        `resource_type` is inherited from the enclosing struct, and is needed to anonymise config values.
        """
        resource_type = getattr(struct, "resource_type", resource_type)
        changed: dict[str, Any] = {"unknown_tagged_fields": ()} if getattr(struct, "unknown_tagged_fields", ()) else {}
        for field in layout(type(struct)):
            value = getattr(struct, field.attr)
            if value is None or (field.struct is None and field.kind not in ("string", "bytes", "records")):
                continue
            values = value if field.is_array else [value]
            found = [self._value(struct, field.attr, each, resource_type) for each in values]
            changed[field.attr] = found if field.is_array else found[0]
        return msgspec.structs.replace(struct, **changed)

    def _value(self, struct: Any, name: str, value: Any, resource_type: int) -> Any:
        if isinstance(value, AnyStruct):
            return self._struct(value, resource_type)
        if value and name == "value" and isinstance(value, str) and hasattr(struct, "name"):
            if struct.name == "listener.security.protocol.map":
                return self.given.of("value", value)
            return self.given.config_value(resource_type, struct.name, value)
        if isinstance(value, str):
            return self._text(struct, name, value)
        return self.request(value) if name == "request_data" else bytes(len(value))

    def _text(self, struct: Any, name: str, text: str) -> str:
        if text in ("", "*") or is_term(type(struct).__name__, name, text):
            return text
        if name in ("principal", "principal_filter"):
            return self.given.principal(text) if text.startswith("User:") else self.given.of("principal", text)
        kind = self._kind(struct, name)
        if kind == "broker" and text.isdecimal():
            return text
        return self.given.topic(text) if kind == "topic" else self.given.of(kind, text)

    def _kind(self, struct: Any, name: str) -> str:
        """Return what a field names, so that a name gets the same pseudonym in all messages."""
        struct_name = type(struct).__name__
        if "host" in name:
            return "host"
        if name in ("entity_name", "match"):
            return {"user": "user", "client-id": "client", "ip": "host"}.get(struct.entity_type, "entity")
        if name in ("key", "coordinator_keys") and "Coordinator" in struct_name:
            return self._key_kind
        if name.startswith("resource_name"):
            resource_type = getattr(struct, "resource_type_filter", None) or getattr(struct, "resource_type", 0)
            if "Acl" in struct_name:
                return _ACL_KINDS.get(resource_type, "resource")
            is_broker = resource_type in (ResourceType.BROKER, ResourceType.BROKER_LOGGER)
            return "broker" if is_broker else _CONFIG_KINDS.get(resource_type, "resource")
        if name == "name" and "Config" in struct_name:
            return "config"
        return _KINDS.get(f"{struct_name}.{name}") or _KINDS.get(name) or name.partition("_")[0]
