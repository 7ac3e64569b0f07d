"""Exceptions and validation helpers for fault rules and for other arguments of the test API."""

import re
from collections.abc import Collection, Iterable
from typing import Final

from pykraft.common.spelling import bare, nearest, unit_note
from pykraft.errors import PykraftError

_OTHER_ERROR_NAMES: Final = {
    "NOT_LEADER_FOR_PARTITION": "NOT_LEADER_OR_FOLLOWER",
    "GROUP_LOAD_IN_PROGRESS": "COORDINATOR_LOAD_IN_PROGRESS",
    "GROUP_COORDINATOR_NOT_AVAILABLE": "COORDINATOR_NOT_AVAILABLE",
    "NOT_COORDINATOR_FOR_GROUP": "NOT_COORDINATOR",
    "UNKNOWN": "UNKNOWN_SERVER_ERROR",
    "INVALID_MESSAGE": "CORRUPT_MESSAGE",
    "INVALID_MSG": "CORRUPT_MESSAGE",
    "CORRUPT_RECORD": "CORRUPT_MESSAGE",
    "INVALID_MSG_SIZE": "INVALID_FETCH_SIZE",
    "MESSAGE_SIZE_TOO_LARGE": "MESSAGE_TOO_LARGE",
    "MSG_SIZE_TOO_LARGE": "MESSAGE_TOO_LARGE",
    "RECORD_TOO_LARGE": "MESSAGE_TOO_LARGE",
    "TIMEOUT": "REQUEST_TIMED_OUT",
}
"""Maps former error names, and those that client libraries use, to Kafka's current names."""


class FaultError(PykraftError, ValueError):
    """A rule, a fault or another argument of a test's call is invalid, such as an unknown broker id or a wrong value.

    The message says what is wrong, and shows the right form or the closest valid spelling.
    """


class UnmetRuleError(PykraftError):
    """A rule never fired, or was not done when its `wait` timed out. The message lists the requests that arrived."""


def unknown(what: str, word: object, known: Iterable[str]) -> FaultError:
    """Return the error for an unknown name, with the closest known name."""
    names = list(known)
    meant = (nearest_error if what == "error" else nearest)(str(word), names)
    hint = (
        f"did you mean {meant!r}{unit_note(str(word), meant)}?"
        if meant
        else f"use one of {', '.join(map(repr, names))}"
    )
    return FaultError(f"{word!r} is not a known {what}: {hint}")


def nearest_error(word: str, known: Collection[str]) -> str | None:
    """Return the Kafka error name that `word` probably means, as an alias or a misspelling; None if none fits."""
    stem = re.sub(r"(?<=.)(error|exception)$", "", bare(word))
    present = next((name for other, name in _OTHER_ERROR_NAMES.items() if bare(other) == stem and name in known), None)
    exact = next((name for name in known if bare(name) == bare(word)), None)
    return exact or present or nearest(stem, known) or nearest(word, known)


def check_broker_id(value: object, name: str = "broker") -> None:
    """Raise FaultError unless `value`, the option `name`, can be the id of a broker."""
    if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value < 2**31:
        shown = f"<{type(value).__name__}>" if hasattr(value, "broker_id") else repr(value)
        raise FaultError(f"{name}={shown}: give the id of a broker, a whole number such as 2 or broker.broker_id")


def check_count(value: object, name: str = "count") -> None:
    """Raise FaultError unless `value`, the option `name`, is a positive whole number."""
    if isinstance(value, bool) or not isinstance(value, int) or value < 1:
        raise FaultError(f"{name}={value!r}: give a whole number of at least 1")


def not_a_broker(node_id: object, controller_ids: Collection[int]) -> FaultError:
    """Build the error for a controller id that was given where a broker id is needed."""
    return FaultError(
        f"{node_id} is the id of a controller, not of a broker: the controllers have {sorted(controller_ids)}, so use"
        f" another id, such as {max(controller_ids) + 1}"
    )
