"""Compares Kafka's and pykraft's responses, ignoring random ids, times and the order of hash maps."""

import json
import re
from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from typing import Any, Final

from pykraft.core.controller.errors import DEFAULT_MESSAGES
from pykraft.protocol.errors import ErrorCode

LEFT_OUT: Final = frozenset(
    {
        "errorMessage",
        "throttleTimeMs",
        "documentation",
        "hmac",
        "tokenId",
        "topicId",
        "clusterId",
        "port",
        "brokerEpoch",
    }
)
TIMES_FROM_MS: Final = 10**12
OWN_TEXTS: Final = {
    r"^Request Request\(": "the dump of a Java object",
    r"^This most likely occurs because of a request being malformed": "says nothing about what is wrong",
    r"^Request parameters do not satisfy the configured policy": "no policy is configured: there are too many records",
    r"^Unexpected node id\. Expected": "names the id of the controller as the one that was received",
}
"""Patterns of Kafka's error messages that pykraft words differently, each with the reason. pykraft also uses its own
message where Kafka's is empty or the code is UNKNOWN_SERVER_ERROR.
"""


def comparable(value: Any, left_out: AbstractSet[str] = LEFT_OUT) -> Any:
    """Return a JSON value without the fields that may differ, and with its lists of objects sorted.

    Lists of plain values keep their order, which matters for replicas. So do lists of objects with only an error code.
    """
    if isinstance(value, dict):
        return {key: comparable(part, left_out) for key, part in value.items() if key not in left_out}
    if isinstance(value, list):
        parts = [comparable(part, left_out) for part in value]
        # Lists of error codes have the order of the request's entries.
        is_ordered = all(not isinstance(part, dict) or part.keys() == {"errorCode"} for part in parts)
        return parts if is_ordered else sorted(parts, key=key_text)
    return "time" if isinstance(value, int) and value >= TIMES_FROM_MS else value


def error_texts(value: Any) -> list[tuple[int, str | None]]:
    """Return every (error code, message) in a JSON response.

    Responses that differ only in their messages give the same order.
    """
    if isinstance(value, dict):
        own = [(value["errorCode"], value["errorMessage"])] if "errorMessage" in value else []
        return own + [text for key in sorted(value) for text in error_texts(value[key])]
    if isinstance(value, list):
        texts = [(key_text(comparable(part)), own) for part in value if (own := error_texts(part))]
        return [text for _, part in sorted(texts, key=key_text) for text in part]
    return []


def text_difference(theirs: Any, ours: Any) -> str | None:
    """Describe the first pykraft error message that does not start with Kafka's message, or return None.

    The exceptions that OWN_TEXTS describes are skipped. The two responses must be equal apart from their messages.
    """
    for (code, kafkas), (_, own) in zip(error_texts(theirs), error_texts(ours), strict=True):
        if code == ErrorCode.NONE or kafkas == "" or (kafkas is None and code == ErrorCode.UNKNOWN_SERVER_ERROR):
            continue
        # Without a message, clients show the error code's default message.
        begin = DEFAULT_MESSAGES.get(ErrorCode(code)) if kafkas is None else kafkas
        is_replaced = any(re.search(pattern, kafkas or "") for pattern in OWN_TEXTS)
        if not is_replaced and own != kafkas and (begin is None or own is None or not own.startswith(begin)):
            return f"Kafka says {kafkas!r}, pykraft {own!r}"
    return None


def key_text(value: Any) -> str:
    """Return a value as JSON with sorted keys, for sorting and comparing."""
    return json.dumps(value, sort_keys=True)


def error_codes(value: Any) -> Iterator[int]:
    """Return every error code in a JSON response."""
    if isinstance(value, dict):
        for key, part in value.items():
            if key == "errorCode":
                yield part
            else:
                yield from error_codes(part)
    elif isinstance(value, list):
        for part in value:
            yield from error_codes(part)


def leaves(value: Any, path: str = "") -> set[str]:
    """Flatten a JSON response into "path value" strings, to show how two responses differ."""
    if isinstance(value, list) and any(isinstance(part, list | dict) for part in value):
        return {leaf for part in value for leaf in leaves(part, path)}
    if isinstance(value, dict) and any(isinstance(part, list | dict) and part for part in value.values()):
        return {leaf for key, part in value.items() for leaf in leaves(part, f"{path}/{key}")}
    return {f"{path} {key_text(value)}"}


def shown_difference(theirs: Any, ours: Any) -> str:
    """Describe the values that occur in only one of two responses."""
    only_theirs, only_ours = leaves(theirs), leaves(ours)
    return f"Kafka {sorted(only_theirs - only_ours)[:9]}, pykraft {sorted(only_ours - only_theirs)[:9]}"
