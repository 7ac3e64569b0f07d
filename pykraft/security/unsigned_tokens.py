"""OAUTHBEARER without an identity provider, Kafka's default for development: tokens are JWTs without a signature.

Only the brokers of a test cluster use this. Source: clients/.../oauthbearer/internals/unsecured (KIP-255).
"""

from collections.abc import Mapping
from typing import Final

import jwt

from pykraft.common import real_time
from pykraft.common.java.text import trim
from pykraft.security.client import LogIn
from pykraft.security.login_contexts import OAUTH_MODULE, require_context
from pykraft.security.sasl import Identity, LoginError, Messages
from pykraft.security.settings import SecurityError, SecuritySettings

_SECONDS_MAX: Final = 2**53


def _number(options: Mapping[str, str], name: str, default: int) -> int:
    text = trim(options.get(name, "")) or str(default)
    if not (text.isascii() and text.isdigit() and len(text) < 10):
        raise SecurityError(f"the option {name} of {OAUTH_MODULE} is not valid: give a whole number from 0")
    return int(text)


class UnsignedTokenValidator:
    """Checks tokens against the `unsecuredValidator…` options of a listener's login module. Raises SecurityError."""

    def __init__(self, options: Mapping[str, str]) -> None:
        self._subject_claim = trim(options.get("unsecuredValidatorPrincipalClaimName", "")) or "sub"
        self._scope_claim = trim(options.get("unsecuredValidatorScopeClaimName", "")) or "scope"
        self._required_scopes = set(options.get("unsecuredValidatorRequiredScope", "").split())
        self._skew_s = _number(options, "unsecuredValidatorAllowableClockSkewMs", 0) / 1000

    def validate(self, token: str, now_s: float) -> Identity:
        """Return the principal of a token, and when the token expires. Raises LoginError."""
        try:
            if jwt.get_unverified_header(token).get("alg") != "none" or not token.endswith("."):
                raise ValueError("it is signed, and the listener has no validator for signed tokens")
            claims = jwt.decode(token, options={"verify_signature": False})
            subject, expires_s, issued_s = claims.get(self._subject_claim), claims.get("exp"), claims.get("iat", 0)
            if not isinstance(subject, str) or not trim(subject):
                raise ValueError(f"the claim {self._subject_claim} is missing or empty")
            if not (isinstance(expires_s, int | float) and isinstance(issued_s, int | float)):
                raise ValueError("the claim exp is missing, or exp or iat is not a time")
            if not (now_s - self._skew_s < expires_s < _SECONDS_MAX and issued_s <= now_s + self._skew_s):
                raise ValueError("it has expired, or is not valid yet")
            given = claims.get(self._scope_claim)
            scopes = {trim(each) for each in (given if isinstance(given, list) else [given]) if isinstance(each, str)}
            if missing := self._required_scopes - scopes:
                raise ValueError(f"it lacks the scope {' '.join(sorted(missing))}")
        except (jwt.PyJWTError, ValueError, RecursionError) as error:
            raise LoginError(f"the token is rejected: {error}") from None
        return Identity(f"User:{subject}", round(expires_s * 1000))


def unsigned_login(settings: SecuritySettings) -> LogIn:
    """Return a client login that sends unsigned tokens with the `unsecuredLogin…` claims. Raises SecurityError."""
    context = require_context(settings)
    options = context.options(OAUTH_MODULE)
    lifetime_s, claims = _number(options, "unsecuredLoginLifetimeSeconds", 3600), dict[str, object]()
    for option, value in options.items():
        kind, _, name = option.partition("_")
        if kind == "unsecuredLoginStringClaim":
            claims[name] = value
        elif kind == "unsecuredLoginListClaim":  # The first character is the delimiter.
            claims[name] = value[1:].split(value[0]) if value else []
    if not claims:
        raise SecurityError(
            f"{context.source} has no claims, and a broker cannot get tokens from an identity provider: give"
            ' unsecuredLoginStringClaim_sub="NAME", or use another mechanism between brokers'
        )

    def messages(_host: str, _address: str) -> Messages:
        now_s = int(real_time.time())
        token = jwt.encode(claims | {"iat": now_s, "exp": now_s + lifetime_s}, "", algorithm="none")
        yield f"n,,\x01auth=Bearer {token}\x01\x01".encode()

    return messages
