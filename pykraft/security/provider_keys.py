"""The identity provider's JSON Web Key Set (RFC 7517): fetching it, and selecting the key for a token.

Source: clients/.../oauthbearer/internals/secured/VerificationKeyResolverFactory.java; jose4j's VerificationJwkSelector.
"""

import logging
from collections.abc import Mapping
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.error import HTTPError
from urllib.parse import unquote, urlsplit
from urllib.request import HTTPRedirectHandler, HTTPSHandler, ProxyHandler, Request, build_opener

import jwt
import msgspec
import trio
from jwt.utils import base64url_decode, base64url_encode

from pykraft.common import real_time
from pykraft.common.address import is_loopback
from pykraft.common.documents import decode_json
from pykraft.common.user_files import UserFileError, as_utf8, read_bytes
from pykraft.config.kafka_config import KafkaConfig
from pykraft.security.sasl import LoginError
from pykraft.security.settings import FILE_BYTES_MAX, SecurityError, SecuritySettings
from pykraft.security.tls_contexts import client_context

log = logging.getLogger(__name__)

_ENDPOINT: Final = "sasl.oauthbearer.jwks.endpoint."
URL_KEY: Final = f"{_ENDPOINT}url"
FETCH_S_MAX: Final = 10.0
RETRY_S: Final = 10.0
"""The minimum interval between refreshes of the provider's key set, even if tokens refer to unknown keys."""
RSA_BITS_MIN: Final = 2048

KEY_TYPES: Final = {
    **{f"{family}{bits}": "RSA" for family in ("RS", "PS") for bits in (256, 384, 512)},
    **{f"ES{bits}": "EC" for bits in (256, 384, 512)},
    **{f"HS{bits}": "oct" for bits in (256, 384, 512)},
    "EdDSA": "OKP",
}
"""The type of key that each signature algorithm needs. A public key can therefore never serve as an HMAC secret."""
_CURVES: Final = {"ES256": "P-256", "ES384": "P-384", "ES512": "P-521"}
_COORDINATE_BYTES: Final = {"ES256": 32, "ES384": 48, "ES512": 66}
_PUBLIC_MEMBERS: Final = ("kty", "n", "e", "crv", "x", "y", "k")


class _KeySet(msgspec.Struct):
    keys: list[dict[str, Any]]


class _Key(NamedTuple):
    """A JSON Web Key. PyJWT ties a key to one algorithm, so `by_algorithm` has it for each one that it can verify."""

    members: dict[str, Any]
    by_algorithm: dict[str, jwt.PyJWK]

    def allows(self, member: str, value: object) -> bool:
        """Return whether a field of this JSON Web Key is either absent or equal to `value`."""
        return self.members.get(member) in (None, value)


class _SameSchemeRedirects(HTTPRedirectHandler):
    """Follows a redirect only within one scheme, as Java does: keys must not move from HTTPS to HTTP."""

    def redirect_request(self, req: Request, *arguments: Any) -> Request | None:
        return super().redirect_request(req, *arguments) if urlsplit(arguments[-1]).scheme == req.type else None


class _ProxyUnlessLoopback(ProxyHandler):
    """Uses the environment's proxy, such as `https_proxy`, except for a loopback host, which the proxy cannot reach."""

    route = ""
    """The end of an error message about the latest request: empty, or its proxy and how to avoid that."""

    def proxy_open(self, req: Request, proxy: str, scheme: str) -> Any:
        host, direct = urlsplit(req.full_url).hostname or "", req.host
        self.route = ""
        if is_loopback(host):
            return None
        try:
            return super().proxy_open(req, proxy, scheme)
        finally:
            if req.host != direct:  # It is now the proxy's address, without the credentials.
                self.route = f" (through the proxy {req.host}; to connect directly, add {host} to no_proxy)"


class ProviderKeys:
    """The OAuth identity provider's public keys. `run` refreshes them periodically and when a token's key is unknown.

    The `ssl.*` entries in the listener's `jaas_options` configure HTTPS connections to the provider. Raises
    SecurityError if the keys cannot be read.
    """

    def __init__(self, settings: SecuritySettings, jaas_options: Mapping[str, str]) -> None:
        self._shown, self._url = settings.shown(URL_KEY), settings.get(URL_KEY)
        scheme, _, rest = self._url.partition(":")
        self._scheme = scheme.lower()
        if self._scheme not in ("file", "http", "https") or "@" in rest.removeprefix("//").partition("/")[0]:
            raise SecurityError(
                f"OAUTHBEARER needs {settings.key(URL_KEY)}: an https, http or file URL without a user name"
            )
        self._context = None
        if self._scheme == "https":
            try:
                self._context = client_context(SecuritySettings(KafkaConfig.of({}) | jaas_options))
            except SecurityError as error:
                raise SecurityError(f"in the JAAS options of OAUTHBEARER: {error}") from None
            self._context.check_hostname = True  # Java's HTTPS client does not read the setting.
        self._refresh_s = settings.integer(f"{_ENDPOINT}refresh.ms", 3_600_000) / 1000
        self._backoff_s = max(1, settings.integer(f"{_ENDPOINT}retry.backoff.ms", 100)) / 1000
        self._backoff_s_max = settings.integer(f"{_ENDPOINT}retry.backoff.max.ms", 10_000) / 1000
        self._wanted = trio.Event()
        self._keys = self._read()

    def find(self, header: Mapping[str, Any]) -> jwt.PyJWK:
        """Return the key for a token's header, whose `alg` is one of KEY_TYPES. Raises LoginError."""
        algorithm, key_id = header["alg"], header.get("kid")
        keys = [
            each
            for each in self._keys
            if each.members["kty"] == KEY_TYPES[algorithm]
            and key_id in (None, each.members.get("kid"))
            and all(header.get(name) is None or each.allows(name, header[name]) for name in ("x5t", "x5t#S256"))
        ]
        if len(keys) > 1:
            keys = [each for each in keys if each.allows("alg", algorithm)]
        if algorithm in _CURVES:
            keys = [each for each in keys if each.members["crv"] == _CURVES[algorithm]]
        if not keys:
            self._wanted.set()
            name = "no key id" if key_id is None else f"key {key_id}"
            raise LoginError(f"the token is signed with {name} and {algorithm}, and {self._shown} has no such key")
        found = keys[0].by_algorithm[algorithm]
        key = found.key
        if KEY_TYPES[algorithm] == "RSA" and key.key_size < RSA_BITS_MIN:
            raise LoginError(f"the token's RSA key has fewer than {RSA_BITS_MIN} bits")
        if isinstance(key, bytes) and len(key) * 8 < int(algorithm[2:]):
            raise LoginError(f"the token's key is too short for {algorithm}")
        return found

    async def run(self) -> None:
        """Refresh the keys until cancelled."""
        while True:
            await trio.sleep(RETRY_S)
            with trio.move_on_after(max(0, self._refresh_s - RETRY_S)):
                await self._wanted.wait()
            self._wanted = trio.Event()
            try:
                self._keys = await trio.to_thread.run_sync(self._read, abandon_on_cancel=True)
            except SecurityError as error:
                log.warning("Keeping the current OAUTHBEARER keys: %s", error)

    def _read(self) -> list[_Key]:
        try:
            if self._scheme == "file":
                data = read_bytes(Path(unquote(urlsplit(self._url).path)), FILE_BYTES_MAX)
            else:
                data = self._fetch()
            members = decode_json(as_utf8(data, "the key set"), msgspec.json.Decoder(_KeySet).decode).keys
        except (OSError, HTTPException, ValueError, UserFileError) as error:
            raise SecurityError(f"{self._shown} returned no keys: {error}") from None
        keys = [key for key in map(_verification_key, members) if key is not None]
        if not keys:
            raise SecurityError(f"{self._shown} returned no keys for signatures")
        return keys

    def _fetch(self) -> bytes:
        """Get the key set over HTTP, with Kafka's exponential backoff."""
        proxy = _ProxyUnlessLoopback()
        opener = build_opener(proxy, HTTPSHandler(context=self._context), _SameSchemeRedirects)
        deadline, wait_s = real_time.monotonic() + self._backoff_s_max, self._backoff_s
        while True:
            try:
                with opener.open(self._url, timeout=FETCH_S_MAX) as response:
                    data: bytes = response.read(FILE_BYTES_MAX + 1)
                break
            except (OSError, HTTPException) as error:
                if isinstance(error, HTTPError):
                    error.close()  # It holds the connection.
                if real_time.monotonic() + wait_s > deadline:
                    raise OSError(f"{error}{proxy.route}") from error
                log.warning("%s failed, retrying in %.1f s: %s%s", self._shown, wait_s, error, proxy.route)
                real_time.sleep(wait_s)
                wait_s *= 2
        if len(data) > FILE_BYTES_MAX:
            raise ValueError(f"the response is larger than {FILE_BYTES_MAX} bytes")
        return data


def _verification_key(members: dict[str, Any]) -> _Key | None:
    """Parse a JSON Web Key. Return None, to skip it as Kafka does, if it is invalid, unknown or not for signatures."""
    try:
        if members.get("use", "sig") != "sig" or "verify" not in members.get("key_ops", ["verify"]):
            return None
        public: dict[str, Any] = {name: members[name] for name in _PUBLIC_MEMBERS if name in members}
        curve = members.get("crv") if members["kty"] == "EC" else None
        algorithm = next((name for name in _CURVES if _CURVES[name] == curve), None)
        if algorithm is not None:  # Kafka accepts coordinates without their leading zeros, and PyJWT does not.
            size = _COORDINATE_BYTES[algorithm]
            public |= {name: base64url_encode(base64url_decode(public[name]).rjust(size, b"\0")) for name in "xy"}
        algorithms = [algorithm] if algorithm else [name for name, kind in KEY_TYPES.items() if kind == members["kty"]]
        return _Key(members, {name: jwt.PyJWK(public, name) for name in algorithms}) if algorithms else None
    except jwt.PyJWTError, KeyError, TypeError, ValueError:
        return None
