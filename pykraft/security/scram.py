"""SCRAM on a listener: the peer proves that it knows a password, without sending it.

Source: clients/.../security/scram/internals/{ScramSaslServer,ScramMessages}.java, RFC 5802.
"""

from __future__ import annotations

import re
import secrets
from typing import Final

from scramp import ScramException, ScramMechanism

from pykraft.security.sasl import TOKEN_EXTENSION, Credential, Credentials, Identity, LoginError

SALT_BYTES: Final = 16

_FIRST_MESSAGE: Final = re.compile(r"([^,]*,[^,]*,[^,]*,r=[^,]*)(?:,(.*))?", re.DOTALL)


class ScramServer:
    """One login with SCRAM-SHA-256 or SCRAM-SHA-512."""

    def __init__(self, mechanism: str, credentials: Credentials) -> None:
        self.identity: Identity | None = None
        self._mechanism = ScramMechanism(mechanism)
        self._credentials = credentials
        self._claimed: Identity | None = None
        self._by_token = False
        self._name = ""
        self._server = self._mechanism.make_server(self._credential)

    def answer(self, message: bytes) -> bytes:
        server = self._server
        text: str
        try:
            if server.stage is None:
                self._begin(message.decode())
                text = server.get_server_first()
                return text.encode()
            server.set_client_final(message.decode())
            text = server.get_server_final()
        except (ScramException, UnicodeDecodeError) as error:
            raise LoginError(self._cause(error)) from None
        self.identity = self._claimed
        return text.encode()

    def _begin(self, first: str) -> None:
        """Take the peer's first message. scramp knows no extensions, but they are a part of what is signed."""
        found = _FIRST_MESSAGE.fullmatch(first)
        known, extensions = (first, None) if found is None else found.groups()
        self._by_token = TOKEN_EXTENSION in (extensions or "").split(",")
        self._server.set_client_first(known)
        self._server.client_first_bare = first.split(",", 2)[2]

    def _credential(self, name: str) -> Credential | None:
        self._name = name
        if not self._by_token:
            self._claimed = Identity(f"User:{name}")
            return self._credentials.of_user(self._mechanism.name, name)
        token = self._credentials.of_token(name)
        if token is None:
            return None
        self._claimed = Identity(token.owner, token.expires_ms, by_token=True)
        made: Credential = self._mechanism.make_auth_info(token.password, salt=secrets.token_bytes(SALT_BYTES))
        return made

    def _cause(self, error: Exception) -> str:
        reason = error.server_error.value if isinstance(error, ScramException) and error.server_error else ""
        if reason == "unknown-user" and self._by_token:
            return f"there is no delegation token {self._name}: the token has expired, or belongs to another cluster"
        if reason == "unknown-user":
            return (
                f"user {self._name} has no credential for {self._mechanism.name}: add it with kafka-configs --alter"
                f" --entity-type users --entity-name {self._name}"
            )
        if reason == "invalid-proof":
            return f"the password of {self._name} is wrong"
        return f"the client's message is not valid {self._mechanism.name} ({error})"
