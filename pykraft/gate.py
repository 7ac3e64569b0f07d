"""The gate: the one place that every message passes on its way in or out.

Requests on the listener, requests that this node sends to brokers, operations on ZooKeeper and on the disk: all of
them go through `Gate.pass_on`. Interceptors can see a message, delay it, change it or its response, reject it, or never
respond. No other part of pykraft does any of this.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from pykraft.errors import root_causes

MessageT = TypeVar("MessageT")
AnswerT = TypeVar("AnswerT")

is_sequel: Final[ContextVar[bool]] = ContextVar("is_sequel", default=False)
"""True while this task sends a broker a follow-up to a FULL control request, rather than a separate update."""


class NoResponseError(Exception):
    """Raised by an interceptor instead of a response to a `KafkaRequest`.

    With `closes`, the connection closes after `beginning`: the first bytes of what the other side waits for, its
    length included. Without, the connection stays open until the other side closes it, and nothing on it is answered.
    """

    def __init__(self, *, closes: bool, beginning: bytes = b"") -> None:
        super().__init__("the connection closes" if closes else "there is no answer")
        self.closes = closes
        self.beginning = beginning


class OneWayRequestError(Exception):
    """Raised instead of a response to a request that has none, such as Produce with acks=0. The connection goes on."""


class KilledError(BaseException):
    """Raised by an interceptor to end the node as if its process were killed.

    No `except Exception` stops it. The interceptor must let nothing pass from then on, so that whatever still runs to
    clean up can neither write nor send anything. Only `response` still leaves: the frame of the response to the request
    in which it is raised.
    """

    def __init__(self, response: bytes | None = None) -> None:
        super().__init__("the node was killed")
        self.response = response


def is_killed(error: BaseException) -> bool:
    """Return whether an interceptor ended the node as if its process were killed."""
    return any(isinstance(cause, KilledError) for cause in root_causes(error))


class Interceptor(Protocol):
    """Takes a message and `deliver`, which sends it on and returns its response; returns the response to use.

    A message is one of these:

    - a `pykraft.transport.KafkaRequest`, answered with a response frame
    - one of the classes in `pykraft.zookeeper.gated_port`, answered as the port does
    - a `pykraft.log.disk.DiskOperation`, without response; an interceptor may raise OSError
    - a `pykraft.raft.events.LogFlushed`, without response: what is on disk is about to be committed
    - one of `pykraft.migration.events`, without response: the migration driver is about to take it
    """

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any: ...


class Gate:
    """Routes a node's requests and IO operations through a chain of interceptors, which can inject faults.

    The first interceptor is the nearest to the network.
    """

    def __init__(self, *interceptors: Interceptor) -> None:
        self.interceptors = interceptors

    @property
    def wants_disk(self) -> bool:
        """Whether disk operations must go through the interceptors.

        Without any, they bypass the gate, whose two thread switches cost more than most disk operations.
        """
        return bool(self.interceptors)

    def pass_on(
        self, message: MessageT, deliver: Callable[[MessageT], Awaitable[AnswerT]], *, is_incoming: bool = False
    ) -> Awaitable[AnswerT]:
        """Pass a message through the interceptors to `deliver`, and return an awaitable of the response.

        Errors of `deliver` and of the interceptors propagate.
        """
        for interceptor in reversed(self.interceptors) if is_incoming else self.interceptors:
            deliver = partial(interceptor, deliver=deliver)
        return deliver(message)
