"""Removes names and addresses from requests and responses, so that a journal can be shared.

Each name gets the same pseudonym everywhere. Ids, numbers and Kafka-defined terms are kept, because they are needed for
diagnosis. Byte fields are zeroed, and the text of error messages is removed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from pykraft.journal.request import Request, decode_response_to_with_version
from pykraft.log_tools.anonymise import Names
from pykraft.log_tools.public_values import HARMLESS
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request, encode_request, encode_response
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct
from pykraft.transport import broker_of

_KAFKAS_WORDS: Final = frozenset(
    {
        "client_software_name",
        "client_software_version",
        "cluster_id",
        "configuration_keys",
        "entity_type",
        "feature",
        "group_state",
        "group_type",
        "key",
        "listener",
        "mechanism",
        "mechanisms",
        "principal_type",
        "protocol_type",
    }
)
"""The text fields that hold Kafka's own terms, and so need no pseudonym."""
_STRUCTS_WITH_KAFKA_NAMES: Final = re.compile(r"Feature|Config|Listener|Endpoint")
"""Matches the structs whose `name` field holds a Kafka term, such as a config key, and needs no pseudonym."""
_TOPICS: Final = frozenset({"name", "topic", "topic_name", "topic_names", "resource_name", "resource_name_filter"})
_PRINCIPALS: Final = frozenset({"principal", "principal_filter"})
_TOPIC: Final = 2
"""The resource type of a topic."""


def anonymised(requests: Iterable[Request]) -> Iterator[Request]:
    """Yield the requests with pseudonyms for names and hosts. Frames that cannot be decoded are zeroed."""
    names = _Names()
    for request in requests:
        sent = request.sent
        host, colon, port = sent.peer.rpartition(":")
        peer = f"{names.given.of('host', host)}{colon}{port}"
        faults = ["a rule"] * len(sent.faults)
        yield Request(
            msgspec.structs.replace(sent, frame=names.request(sent.frame), peer=peer, faults=faults),
            request.time_ms,
            None if request.answer is None else names.answer(request, request.answer),
            request.duration_s,
            request.records,
            None if request.unanswered is None else "the reason is left out",
            request.number,
            request.node_id,
        )


class _Names:
    """Replaces the names in request and response frames with pseudonyms. The attribute `given` stores the mapping."""

    def __init__(self) -> None:
        self.given = Names()

    def request(self, frame: bytes) -> bytes:
        try:
            header, _, body = decode_request(frame)
            if header.client_id and broker_of(header.client_id) is None:
                header.client_id = self.given.of("client", header.client_id)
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

    def _struct(self, struct: Any, resource_type: int = _TOPIC) -> Any:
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
            return self.given.config_value(resource_type, struct.name, value)
        if isinstance(value, str):
            return self._text(struct, name, value)
        return self.request(value) if name == "request_data" else bytes(len(value))

    def _text(self, struct: Any, name: str, text: str) -> str:
        kind = type(struct).__name__
        if text in ("", "*") or name in _KAFKAS_WORDS or (name == "name" and _STRUCTS_WITH_KAFKA_NAMES.search(kind)):
            return text
        if "host" in name:
            return self.given.of("host", text)
        if name in _PRINCIPALS:
            return self.given.principal(text)
        if name in ("entity_name", "match"):
            return self.given.of(struct.entity_type, text)
        if "Scram" in kind or kind == "UserName":
            return self.given.of("user", text)
        if name in _TOPICS and getattr(struct, "resource_type", _TOPIC) == _TOPIC:
            return self.given.topic(text)
        return text if HARMLESS.fullmatch(text) else self.given.of(name.partition("_")[0], text)
