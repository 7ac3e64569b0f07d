"""Errors of fault rules, and of the other arguments that a test gives."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from pykraft.common.spelling import nearest
from pykraft.errors import PykraftError


class FaultError(PykraftError, ValueError):
    """A rule, a fault or another argument of a test's call is invalid, such as an unknown broker id or a wrong value.

    The message says what is wrong, and shows the right form or the closest valid spelling.
    """


class UnmetRuleError(PykraftError):
    """A rule never fired. The message lists the requests that arrived instead."""


def unknown(what: str, word: object, known: Iterable[str], *, similarity_min: float = 0.5) -> FaultError:
    """Return the error for an unknown name, with the closest known name."""
    words = list(known)
    meant = nearest(str(word), words, similarity_min=similarity_min)
    hint = f"did you mean {meant!r}?" if meant else f"use one of {', '.join(map(repr, words))}"
    return FaultError(f"{word!r} is not a known {what}: {hint}")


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
    """Return the error for a controller's id in the place of a broker's."""
    return FaultError(
        f"{node_id} is the id of a controller, not of a broker: the controllers have {sorted(controller_ids)}, so use"
        f" another id, such as {max(controller_ids) + 1}"
    )
