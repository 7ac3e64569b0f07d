"""OAUTHBEARER on a listener: the client sends a token that an identity provider has signed.

PyJWT verifies signatures. The claims are checked here, because Kafka's rules for them differ from PyJWT's.

Source: clients/.../oauthbearer/internals/OAuthBearerSaslServer.java, .../secured/ValidatorAccessTokenValidator.java
(KIP-768), jose4j's JwtConsumer, RFC 7628.
"""

import json
import math
import re
from typing import Any, Final, Protocol

import jwt

from pykraft.common import real_time
from pykraft.common.documents import decode_json
from pykraft.common.java.text import trim
from pykraft.security.provider_keys import KEY_TYPES, ProviderKeys
from pykraft.security.sasl import SASL_NAME, Identity, LoginError
from pykraft.security.settings import SecurityError, SecuritySettings

_PREFIX: Final = "sasl.oauthbearer."
_SECONDS_MAX: Final = (2**63 - 1) // 1000
_BEGINNING: Final = re.compile(rf"n,(?:a=({SASL_NAME}))?,")
_TOKEN: Final = re.compile(r"auth=(?i:bearer) +([\w.~+/-]+=*)", re.ASCII)


class TokenValidator:
    """Checks tokens against the settings of one listener. Raises SecurityError and ConfigError."""

    def __init__(self, settings: SecuritySettings, keys: ProviderKeys) -> None:
        self._keys = keys
        self._audiences = settings.names(f"{_PREFIX}expected.audience")
        self._issuer = settings.get(f"{_PREFIX}expected.issuer")
        self._skew_s = settings.integer(f"{_PREFIX}clock.skew.seconds", 30)
        self._subject_claim = settings.get(f"{_PREFIX}sub.claim.name", "sub")
        self._scope_claim = settings.get(f"{_PREFIX}scope.claim.name", "scope")
        self._skips_audience = not self._audiences and settings.boolean(f"{_PREFIX}allow.unverified.audience")
        for claim, expected in (("audience", self._audiences), ("issuer", self._issuer)):
            allow = f"{_PREFIX}allow.unverified.{claim}"
            if not expected and not settings.boolean(allow, default=True):
                raise SecurityError(f"{settings.shown(allow)} needs {_PREFIX}expected.{claim}")

    def validate(self, token: str, now_s: float) -> Identity:
        """Return the principal of a token, and when the token expires. Raises LoginError."""
        try:
            claims = self._verified_claims(token)
            expires_s = self._check_times(claims, int(now_s))
            self._check_issuer_and_audience(claims)
            self._check_scopes(claims.get(self._scope_claim))
            subject = trim(_text(claims, self._subject_claim) or "")
            if not subject:
                raise ValueError(f"the claim {self._subject_claim} is missing or empty")
        except (jwt.PyJWTError, ValueError, RecursionError) as error:  # PyJWT parses the header without limits.
            raise LoginError(f"the token is rejected: {error}") from None
        return Identity(f"User:{subject}", expires_s * 1000)

    def _verified_claims(self, token: str) -> dict[str, Any]:
        header = jwt.get_unverified_header(token)
        algorithm = _text(header, "alg")
        if algorithm not in KEY_TYPES or "crit" in header:
            raise ValueError("its signature algorithm, or a critical header, is not supported")
        payload = jwt.PyJWS().decode(token, self._keys.find(header), [algorithm])
        claims = decode_json(payload, lambda data: json.loads(data.decode(), object_pairs_hook=_unique))
        if not isinstance(claims, dict):
            raise ValueError("its claims are not a JSON object")
        return claims

    def _check_times(self, claims: dict[str, Any], now_s: int) -> int:
        """Validate the time claims and return `exp`. As in Kafka, `iat` may be in the future. Raises ValueError."""
        expires_s, issued_s, begins_s = (_seconds(claims, name) for name in ("exp", "iat", "nbf"))
        if expires_s is None or issued_s is None or issued_s < 0:
            raise ValueError("the claims exp and iat are required")
        if expires_s <= now_s - self._skew_s:
            raise ValueError("it has expired")
        if expires_s < max(issued_s, begins_s or 0):
            raise ValueError("it expires before it was issued or becomes valid")
        if begins_s is not None and begins_s > now_s + self._skew_s:
            raise ValueError("it is not valid yet")
        return expires_s

    def _check_issuer_and_audience(self, claims: dict[str, Any]) -> None:
        issuer, _, _ = (_text(claims, name) for name in ("iss", "sub", "jti"))
        if self._issuer and issuer != self._issuer:
            raise ValueError(f"its issuer {issuer!r} is not {_PREFIX}expected.issuer")
        given = claims.get("aud")
        if self._skips_audience or (given is None and not self._audiences):
            return
        audiences = given if isinstance(given, list) else [given]
        if not all(isinstance(each, str) for each in audiences) or set(audiences).isdisjoint(self._audiences):
            raise ValueError(f"its audience {given!r} is not in {_PREFIX}expected.audience")

    def _check_scopes(self, given: object) -> None:
        scopes = given if isinstance(given, list) else [given] if isinstance(given, str) else []
        if len({trim(each) for each in scopes if isinstance(each, str)} - {""}) != len(scopes):
            raise ValueError(f"the claim {self._scope_claim} has an empty or repeated scope")


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(members := dict(pairs)) != len(pairs):
        raise ValueError("a claim occurs twice")
    return members


def _text(members: dict[str, Any], name: str) -> str | None:
    value = members.get(name)
    if value is not None and not isinstance(value, str):
        raise ValueError(f"{name} is not a string")
    return value


def _seconds(claims: dict[str, Any], name: str) -> int | None:
    value = claims.get(name)
    if value is None:
        return None
    if type(value) not in (int, float) or not abs(value) <= _SECONDS_MAX:
        raise ValueError(f"{name} is not a time")
    return math.trunc(value)  # type: ignore[no-any-return]  # the type is checked above


class Validator(Protocol):
    """Checks the tokens of a listener."""

    def validate(self, token: str, now_s: float) -> Identity:
        """Return the principal of a token, and when the token expires. Raises LoginError."""


class BearerServer:
    """The server side of one SASL OAUTHBEARER authentication."""

    def __init__(self, validator: Validator) -> None:
        self.identity: Identity | None = None
        self._validator = validator

    def answer(self, message: bytes) -> bytes:
        authorization, token = _parse(message)
        identity = self._validator.validate(token, real_time.time())
        if authorization and f"User:{authorization}" != identity.principal:
            raise LoginError(
                f"{identity.principal} asks to be {authorization}: the authorization id must equal the token's subject"
            )
        self.identity = identity
        return b""


def _parse(message: bytes) -> tuple[str | None, str]:
    """Return the authorization id and the token. Raises LoginError.

    The message is a header and `key=value` pairs, each followed by the byte 1, and one more such byte. One regular
    expression for all of it would take quadratic time.
    """
    beginning, *pairs = message.decode("latin-1").split("\x01")
    header = _BEGINNING.fullmatch(beginning)
    token = _TOKEN.fullmatch(next((pair for pair in reversed(pairs) if pair.startswith("auth=")), ""))
    if header is None or pairs[-2:] != ["", ""] or token is None:
        raise LoginError("the client's message is not valid OAUTHBEARER")
    return header[1], token[1]
