"""How a listener with SASL answers a peer that logs in, and the mechanism PLAIN. SCRAM has a module of its own.

Source: clients/.../security/plain/internals/PlainSaslServer.java, RFC 4616.
"""

from __future__ import annotations

import hmac
from collections.abc import Generator, Mapping
from typing import Final, NamedTuple, Protocol, TypeAlias

from pykraft.errors import PykraftError

SASL_NAME: Final = r"(?:[\x01-\x2b\x2d-\x3c\x3e-\x7f]|=2C|=3D)+"
"""The pattern of a name in the messages of SCRAM and OAUTHBEARER: ASCII, with ',' and '=' escaped."""

Messages: TypeAlias = Generator[bytes, bytes, None]
"""A client's authentication: yields each message and receives the response. Raises HandshakeError for a wrong one."""


class LoginError(PykraftError):
    """A login that failed. The message is for the log; it says why and what to do, and has no secret."""


class RetriableLoginError(LoginError):
    """A login that may succeed when it is repeated. The peer gets no error, which it would take for final."""


class Identity(NamedTuple):
    """Who has logged in, as `Type:name`; until when that holds, in ms since 1970, None for ever; and whether a
    delegation token proved it."""

    principal: str
    expires_ms: int | None = None
    by_token: bool = False


class SaslServer(Protocol):
    """One login."""

    identity: Identity | None
    """Who the peer is, once that is proved."""

    def answer(self, message: bytes) -> bytes:
        """The answer to the peer's next message. Raises LoginError."""


Credential: TypeAlias = tuple[bytes, bytes, bytes, int]
"""What the cluster keeps of a password: salt, StoredKey, ServerKey, iterations (RFC 5802 §3)."""


class Token(NamedTuple):
    """A delegation token: the principal it speaks for, as `Type:name`, and until when, in ms since 1970."""

    owner: str
    password: str
    expires_ms: int


class Credentials(Protocol):
    """The cluster's SCRAM credentials and delegation tokens."""

    def of_user(self, mechanism: str, name: str, /) -> Credential | None: ...

    def of_token(self, token_id: str, /) -> Token | None: ...


class PlainServer:
    """PLAIN: the peer sends name and password."""

    def __init__(self, passwords: Mapping[str, str]) -> None:
        self.identity: Identity | None = None
        self._passwords = passwords

    def answer(self, message: bytes) -> bytes:
        try:
            authorization, name, password = message.decode().split("\0")
        except ValueError:
            raise LoginError("the client's message is not valid PLAIN") from None
        if not name or not password:
            raise LoginError("the client's user name or password is empty")
        expected = self._passwords.get(name)
        if expected is None:
            raise LoginError(f"there is no user {name}: add user_{name} to the listener's sasl.jaas.config")
        if not hmac.compare_digest(expected.encode(errors="replace"), password.encode()):
            raise LoginError(f"the password of {name} does not match the listener's sasl.jaas.config")
        if authorization not in ("", name):
            raise LoginError(f"{name} asks to be {authorization}: the authorization id must equal the user name")
        self.identity = Identity(f"User:{name}")
        return b""
