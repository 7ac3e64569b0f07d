"""SCRAM-SHA-256 and SCRAM-SHA-512, for both sides: the client proves that it knows a password without sending it.

Kafka differs from RFC 5802, and this module follows Kafka: passwords are their UTF-8 bytes, without SASLprep; user
names are ASCII; the channel binding is not checked.

Source: clients/.../security/scram/internals/{ScramSaslServer,ScramSaslClient,ScramMessages,ScramFormatter}.java.
"""

import hashlib
import hmac
import re
import secrets
from base64 import b64decode, b64encode
from typing import Final, NamedTuple

from pykraft.security.sasl import SASL_NAME, Credential, Credentials, Identity, LoginError, Messages
from pykraft.security.settings import HandshakeError

HASHES: Final = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}
ITERATIONS_MIN: Final = 4096
ITERATIONS_MAX: Final = 1_000_000
"""The most iterations that a server can make the client compute."""
SALT_BYTES: Final = 16
TOKEN_EXTENSION: Final = "tokenauth=true"
"""The extension of a client that authenticates with a delegation token."""

_VALUE: Final = r"[\x01-\x2b\x2d-\x7f]+"
_NONCE: Final = r"r=(?P<nonce>[\x21-\x2b\x2d-\x7e]+)"
_BASE64: Final = "(?:[a-zA-Z0-9/+]{4})*(?:[a-zA-Z0-9/+]{3}=|[a-zA-Z0-9/+]{2}==)?"
_EXTENSIONS: Final = rf"(?P<extensions>(?:,[A-Za-z]+={_VALUE})*)"
_CLIENT_FIRST: Final = re.compile(
    rf"n,(?:a=(?P<as>{SASL_NAME}))?,(?P<bare>(?:m={_VALUE},)?n=(?P<name>{SASL_NAME}),{_NONCE}{_EXTENSIONS})"
)
_SERVER_FIRST: Final = re.compile(
    rf"(?:m={_VALUE},)?{_NONCE},s=(?P<salt>{_BASE64}),i=(?P<iterations>[0-9]{{1,10}}){_EXTENSIONS}"
)
_CLIENT_FINAL: Final = re.compile(rf"(?P<signed>c={_BASE64},{_NONCE}{_EXTENSIONS}),p=(?P<proof>{_BASE64})")
_SERVER_FINAL: Final = re.compile(rf"v=(?P<signature>{_BASE64}){_EXTENSIONS}")


class Keys(NamedTuple):
    client: bytes
    stored: bytes
    server: bytes


def _keys(hash_name: str, password: str, salt: bytes, iterations: int) -> Keys:
    return derive_keys(hash_name, hashlib.pbkdf2_hmac(hash_name, password.encode(errors="replace"), salt, iterations))


def derive_keys(hash_name: str, salted: bytes) -> Keys:
    """Return ClientKey, StoredKey and ServerKey of a salted password (RFC 5802 §3)."""
    client = hmac.digest(salted, b"Client Key", hash_name)
    return Keys(client, hashlib.new(hash_name, client).digest(), hmac.digest(salted, b"Server Key", hash_name))


def _xor(first: bytes, second: bytes) -> bytes:
    return bytes(a ^ b for a, b in zip(first, second, strict=True))


class _Exchange(NamedTuple):
    """The server's state between the client's two messages."""

    name: str
    claimed: Identity
    credential: Credential
    nonce: str
    messages: str


class ScramServer:
    """The server side of one SASL SCRAM authentication."""

    def __init__(self, mechanism: str, credentials: Credentials) -> None:
        self.identity: Identity | None = None
        self._mechanism, self._hash = mechanism, HASHES[mechanism]
        self._credentials = credentials
        self._exchange: _Exchange | None = None

    def answer(self, message: bytes) -> bytes:
        found = (_CLIENT_FIRST if self._exchange is None else _CLIENT_FINAL).fullmatch(message.decode("latin-1"))
        if found is None:
            raise LoginError(f"the client's message is not valid {self._mechanism}")
        return self._challenge(found) if self._exchange is None else self._verify(found, self._exchange)

    def _challenge(self, first: re.Match[str]) -> bytes:
        name = first["name"].replace("=2C", ",").replace("=3D", "=")
        by_token = TOKEN_EXTENSION in first["extensions"].lower().split(",")
        claimed, credential = self._of_token(name) if by_token else self._of_user(name)
        if first["as"] not in (None, name):
            raise LoginError(f"{name} asks to be {first['as']}: the authorization id must equal the user name")
        salt, _, _, iterations = credential
        if iterations < ITERATIONS_MIN:
            raise LoginError(f"the credential of {name} has {iterations} iterations, fewer than {ITERATIONS_MIN}")
        nonce = first["nonce"] + secrets.token_hex(16)
        challenge = f"r={nonce},s={b64encode(salt).decode()},i={iterations}"
        self._exchange = _Exchange(name, claimed, credential, nonce, f"{first['bare']},{challenge}")
        return challenge.encode()

    def _verify(self, final: re.Match[str], exchange: _Exchange) -> bytes:
        # Older releases of librdkafka send their own nonce once more in front.
        if not final["nonce"].endswith(exchange.nonce):
            raise LoginError(f"the final message of {exchange.name} has the nonce of another exchange")
        _, stored_key, server_key, _ = exchange.credential
        signed, proof = f"{exchange.messages},{final['signed']}".encode(), b64decode(final["proof"])
        signature = hmac.digest(stored_key, signed, self._hash)
        if len(proof) != len(signature) or not hmac.compare_digest(
            hashlib.new(self._hash, _xor(proof, signature)).digest(), stored_key
        ):
            raise LoginError(f"the password of {exchange.name} is wrong")
        self.identity = exchange.claimed
        return b"v=" + b64encode(hmac.digest(server_key, signed, self._hash))

    def _of_user(self, name: str) -> tuple[Identity, Credential]:
        credential = self._credentials.of_user(self._mechanism, name)
        if credential is None:
            raise LoginError(
                f"user {name} has no credential for {self._mechanism}: add it with kafka-configs --alter"
                f" --entity-type users --entity-name {name}"
            )
        return Identity(f"User:{name}"), credential

    def _of_token(self, token_id: str) -> tuple[Identity, Credential]:
        token = self._credentials.of_token(token_id)
        if token is None:
            raise LoginError(
                f"there is no delegation token {token_id}: the token has expired, or belongs to another cluster"
            )
        salt = secrets.token_bytes(SALT_BYTES)
        keys = _keys(self._hash, token.password, salt, ITERATIONS_MIN)
        return Identity(token.owner, token.expires_ms, by_token=True), (salt, keys.stored, keys.server, ITERATIONS_MIN)


def scram_client(mechanism: str, user: str, password: str, *, by_token: bool = False) -> Messages:
    """Run the client's side of one authentication. Raises HandshakeError."""
    hash_name, nonce = HASHES[mechanism], secrets.token_hex(16)
    extension = f",{TOKEN_EXTENSION}" if by_token else ""
    bare = f"n={user.replace('=', '=3D').replace(',', '=2C')},r={nonce}{extension}"
    first = _SERVER_FIRST.fullmatch((yield f"n,,{bare}".encode()).decode("latin-1"))
    if first is None or not first["nonce"].startswith(nonce):
        raise HandshakeError(f"the server's challenge is not valid {mechanism}")
    iterations = int(first["iterations"])
    if not ITERATIONS_MIN <= iterations <= ITERATIONS_MAX:
        raise HandshakeError(
            f"the server requires {iterations} SCRAM iterations, and {ITERATIONS_MIN} to {ITERATIONS_MAX} are accepted"
        )
    keys = _keys(hash_name, password, b64decode(first["salt"]), iterations)
    unproven = f"c=biws,r={first['nonce']}"  # biws is "n,," in Base64
    signed = f"{bare},{first[0]},{unproven}".encode()
    proof = _xor(keys.client, hmac.digest(keys.stored, signed, hash_name))
    final = _SERVER_FINAL.fullmatch((yield f"{unproven},p=".encode() + b64encode(proof)).decode("latin-1"))
    expected = hmac.digest(keys.server, signed, hash_name)
    if final is None or not hmac.compare_digest(b64decode(final["signature"]), expected):
        raise HandshakeError(f"the server's SCRAM signature for {user} is wrong: is this the right cluster?")
