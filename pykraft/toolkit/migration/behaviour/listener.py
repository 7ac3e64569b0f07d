"""A listener that a broker has registered, and the login with which to connect to it."""

from contextlib import AbstractAsyncContextManager
from typing import NamedTuple

from pykraft.client.quorum import NodeClient, NodeRequestError, connected
from pykraft.config.listeners import SecurityProtocol
from pykraft.security.client import ClientSecurity


class Listener(NamedTuple):
    address: str
    protocol: SecurityProtocol


def connected_to_listener(
    name: str, listener: Listener, timeout_s: float, login: ClientSecurity | None
) -> AbstractAsyncContextManager[NodeClient]:
    """Connect to the listener `name`, with the plan's `login` for brokers unless the listener is PLAINTEXT.

    Raises NodeRequestError, and does so without connecting if the login is for another security protocol.
    """
    if listener.protocol is SecurityProtocol.PLAINTEXT:
        return connected(listener.address, timeout_s)
    if login is None or login.protocol is not listener.protocol:
        raise NodeRequestError(f"pykraft has no login for {name}, which uses {listener.protocol.name}")
    return connected(listener.address, timeout_s, login)
