"""OAUTHBEARER on a listener: the peer sends a signed token of an identity provider.

Source: clients/.../oauthbearer/internals/OAuthBearerSaslServer.java, .../secured/ValidatorAccessTokenValidator.java
(KIP-768), RFC 7628.
"""

from __future__ import annotations

import logging
import re
from typing import Any, Final
from urllib.request import urlopen

import jwt
import trio

from pykraft.security.sasl import Identity, LoginError
from pykraft.security.settings import SecurityError, SecuritySettings

log = logging.getLogger(__name__)

URL_KEY: Final = "sasl.oauthbearer.jwks.endpoint.url"
ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
"""Those whose keys can be public."""
FETCH_S_MAX: Final = 10.0
KEYS_BYTES_MAX: Final = 1024 * 1024
RETRY_S: Final = 10.0
"""How long to wait after an attempt to get the keys, whoever asks for them."""

_BEGINNING: Final = re.compile(r"n,(?:a=[^,]*)?,")
_TOKEN: Final = re.compile(r"auth=bearer +([\w.~+/=-]+)", re.IGNORECASE)


class ProviderKeys:
    """The public keys of the identity provider (RFC 7517), read anew now and then, and when a token names another one.

    Raises SecurityError when they cannot be had at the start.
    """

    def __init__(self, settings: SecuritySettings) -> None:
        self._url = settings.get(URL_KEY)
        self._refresh_s = int(settings.get("sasl.oauthbearer.jwks.endpoint.refresh.ms", "3600000")) / 1000
        self._wanted = trio.Event()
        self._keys = self._read()

    def find(self, key_id: str | None) -> Any:
        """The key of this id; LoginError when there is none."""
        try:
            return self._keys[key_id or ""]
        except KeyError:
            self._wanted.set()
            raise LoginError(f"the token is signed with key {key_id}, which {self._url} does not have") from None

    async def run(self) -> None:
        """Read them anew until cancelled."""
        while True:
            await trio.sleep(RETRY_S)
            with trio.move_on_after(self._refresh_s):
                await self._wanted.wait()
            self._wanted = trio.Event()
            try:
                self._keys = await trio.to_thread.run_sync(self._read, abandon_on_cancel=True)
            except SecurityError as error:
                log.warning("Keeping the current OAUTHBEARER keys: %s", error)

    def _read(self) -> jwt.PyJWKSet:
        try:
            with urlopen(self._url, timeout=FETCH_S_MAX) as answer:
                return jwt.PyJWKSet.from_json(answer.read(KEYS_BYTES_MAX))
        except Exception as error:  # The provider can send anything, and jwt expects an object.
            raise SecurityError(f"{URL_KEY}={self._url} returned no keys: {error}") from None


class BearerServer:
    """One login with a token."""

    def __init__(self, keys: ProviderKeys, settings: SecuritySettings) -> None:
        self.identity: Identity | None = None
        self._keys = keys
        self._settings = settings

    def answer(self, message: bytes) -> bytes:
        token, settings = _token(message), self._settings
        audience = settings.names("sasl.oauthbearer.expected.audience")
        subject = settings.get("sasl.oauthbearer.sub.claim.name", "sub")
        try:
            key = self._keys.find(jwt.get_unverified_header(token).get("kid"))
            claims = jwt.decode(
                token,
                key,
                ALGORITHMS,
                options={"require": ["exp", "iat", subject], "verify_aud": bool(audience)},
                audience=audience or None,
                issuer=settings.get("sasl.oauthbearer.expected.issuer") or None,
                leeway=int(settings.get("sasl.oauthbearer.clock.skew.seconds", "30")),
            )
        except jwt.PyJWTError as error:
            raise LoginError(f"the token is rejected: {error}") from None
        self.identity = Identity(f"User:{claims[subject]}", int(claims["exp"] * 1000))
        return b""


def _token(message: bytes) -> str:
    """The token in a client's message: a beginning and `key=value` pairs, each with a byte 1 behind it, and one more.

    Not one regular expression for all of it: its time would grow with the square of what anybody can send. Raises
    LoginError.
    """
    beginning, *pairs = message.decode("latin-1").split("\x01")
    tokens = [found[1] for pair in pairs if (found := _TOKEN.fullmatch(pair)) is not None]
    if _BEGINNING.fullmatch(beginning) is None or pairs[-2:] != ["", ""] or not tokens:
        raise LoginError("the client's message is not valid OAUTHBEARER")
    return tokens[0]
