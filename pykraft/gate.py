"""`Gate`, the hook through which fault rules and journals intercept a node's messages.

The messages include incoming requests, the requests that a controller sends to brokers, and ZooKeeper and disk
operations. An interceptor can observe a message, delay it, change it or its response, reject it, or withhold the
response.
"""

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, Protocol

from pykraft.errors import root_causes

is_sequel: Final[ContextVar[bool]] = ContextVar("is_sequel", default=False)
"""True while this task sends a broker a follow-up to a LeaderAndIsr or UpdateMetadata request of type FULL.

Such a follow-up does not count as a separate metadata update.
"""


class NoResponseError(Exception):
    """Raised by an interceptor to withhold the response to a `KafkaRequest`.

    If `closes` is true, the bytes in `beginning` (a partial frame, starting with its size prefix) are sent and the
    connection is closed. Otherwise the connection stays open and silent until the peer closes it.
    """

    def __init__(self, *, closes: bool, beginning: bytes = b"") -> None:
        super().__init__("the connection closes" if closes else "there is no answer")
        self.closes = closes
        self.beginning = beginning


class OneWayRequestError(Exception):
    """Raised instead of a response to a request that has none, such as Produce with acks=0. The connection goes on."""


class KilledError(BaseException):
    """Raised by an interceptor to end the node as if its process were killed.

    `except Exception` does not catch it. The interceptor must block all later messages, so that cleanup code can
    neither write nor send anything. The one exception is `response`, an optional response frame for the current
    request, which is still sent.
    """

    def __init__(self, response: bytes | None = None) -> None:
        super().__init__("the node was killed")
        self.response = response


def is_killed(error: BaseException) -> bool:
    """Return whether an interceptor ended the node as if its process were killed."""
    return any(isinstance(cause, KilledError) for cause in root_causes(error))


class Interceptor(Protocol):
    """A hook that can observe, change or fail a message, and returns the response to use.

    `deliver` forwards the message and returns its real response. A message is one of these:

    - a `pykraft.transport.KafkaRequest`, whose response is a frame
    - one of the classes in `pykraft.zookeeper.gated_port`, whose response is the ZooKeeper client's result
    - a `pykraft.core.log.disk.DiskOperation`, without response; an interceptor may raise OSError
    - a `pykraft.core.raft.events.LogFlushed`, without response: the flushed records are about to be committed
    - one of `pykraft.core.migration.events`, without response: the migration driver is about to handle it
    """

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any: ...


class Gate:
    """Routes a node's requests and IO operations through a chain of interceptors, which can inject faults.

    The first interceptor is the nearest to the network.
    """

    def __init__(self, *interceptors: Interceptor) -> None:
        self.interceptors = interceptors

    @property
    def is_killed(self) -> bool:
        """Whether an interceptor has ended the node as if its process were killed."""
        return False

    @property
    def wants_disk(self) -> bool:
        """Whether disk operations must pass through the gate, which is the case if it has interceptors.

        Otherwise they bypass it, because its two thread switches cost more than most disk operations.
        """
        return bool(self.interceptors)

    def pass_on[MessageT, AnswerT](
        self, message: MessageT, deliver: Callable[[MessageT], Awaitable[AnswerT]], *, is_incoming: bool = False
    ) -> Awaitable[AnswerT]:
        """Pass a message through the interceptors to `deliver`, and return an awaitable of the response.

        Errors of `deliver` and of the interceptors propagate.
        """
        for interceptor in reversed(self.interceptors) if is_incoming else self.interceptors:
            deliver = partial(interceptor, deliver=deliver)
        return deliver(message)
