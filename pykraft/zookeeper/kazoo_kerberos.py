"""Authenticates kazoo's connections with pykraft's Kerberos client.

kazoo's own GSSAPI needs another library, reads only the default ticket cache and does not canonicalize host names.
"""

import itertools
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from kazoo.exceptions import AuthFailedError, ConnectionDropped
from kazoo.protocol.serialization import SASL

from pykraft.security.settings import HandshakeError
from pykraft.security.zookeeper import ZooKeeperKerberos


def use_kerberos(connection: Any, login: ZooKeeperKerberos, on_failure: Callable[[str], None]) -> None:
    """Make a kazoo connection authenticate whenever it connects. `on_failure` gets the reason, in kazoo's thread."""

    def authenticate(host: str, timeout_s: float) -> None:
        try:
            _exchange(connection, login, host, timeout_s)
        except HandshakeError as error:
            on_failure(f"cannot authenticate to ZooKeeper at {host}: {error}")
            raise AuthFailedError(str(error)) from None

    connection.sasl_options = {"mechanism": "GSSAPI"}
    connection._authenticate_with_sasl = authenticate


def _exchange(connection: Any, login: ZooKeeperKerberos, host: str, timeout_s: float) -> None:
    with connection._socket_error_handling():
        address = connection._socket.getpeername()[0]
    messages = login.messages(host, address)
    token = next(messages)
    with suppress(StopIteration):
        for xid in itertools.count(1):
            connection._submit(SASL(token), timeout_s, xid)
            try:
                header, buffer, offset = connection._read_header(timeout_s)
            except ConnectionDropped:  # This is how servers before 3.6 reject a client.
                messages.throw(HandshakeError("the server closed the connection during GSSAPI authentication"))
            if header.err or header.xid != xid:
                messages.throw(HandshakeError("the server rejected GSSAPI authentication"))
            token = messages.send(SASL.deserialize(buffer, offset)[0] or b"")
