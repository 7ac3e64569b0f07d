"""The types that the SASL mechanisms share, and the server side of PLAIN.

Source: clients/.../security/plain/internals/PlainSaslServer.java, RFC 4616.
"""

import hmac
from collections.abc import Generator, Mapping
from typing import Final, NamedTuple, Protocol

from pykraft.errors import PykraftError

SASL_NAME: Final = r"(?:[\x01-\x2b\x2d-\x3c\x3e-\x7f]|=2C|=3D)+"
"""The pattern of a name in the messages of SCRAM and OAUTHBEARER: ASCII, with ',' and '=' escaped."""

type Messages = Generator[bytes, bytes]
"""The client's side of a SASL exchange: a generator that yields messages and is sent the server's responses.

It raises HandshakeError for an invalid response.
"""


class LoginError(PykraftError):
    """A login that failed. The message is for the log; it says why and what to do, and has no secret."""


class RetriableLoginError(LoginError):
    """A temporary authentication failure. The peer is sent no error, since it would treat that as fatal."""


class Identity(NamedTuple):
    """An authenticated principal, as `Type:name`.

    `expires_ms` is the Unix time at which its credential expires, if ever; `by_token` says whether that is a delegation
    token.
    """

    principal: str
    expires_ms: int | None = None
    by_token: bool = False


class SaslServer(Protocol):
    """The server side of one SASL authentication."""

    identity: Identity | None
    """The peer's identity; None until it has authenticated."""

    def answer(self, message: bytes) -> bytes:
        """Return the response to the peer's next SASL message. Raises LoginError."""


type Credential = tuple[bytes, bytes, bytes, int]
"""A stored SCRAM credential: salt, StoredKey, ServerKey, iterations (RFC 5802 §3)."""


class Token(NamedTuple):
    """A delegation token: its owner as `Type:name`, its SCRAM password, and its expiry in ms since 1970."""

    owner: str
    password: str
    expires_ms: int


class Credentials(Protocol):
    """The cluster's SCRAM credentials and delegation tokens."""

    def of_user(self, mechanism: str, name: str, /) -> Credential | None: ...

    def of_token(self, token_id: str, /) -> Token | None: ...


class PlainServer:
    """The server side of SASL PLAIN, which checks the user name and password that the peer sends."""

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
