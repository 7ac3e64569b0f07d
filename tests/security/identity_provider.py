"""An identity provider for OAUTHBEARER: a file with its public key, and tokens that it has signed."""

import json
import time
from pathlib import Path
from typing import Any, Final

import jwt
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, generate_private_key
from jwt.utils import base64url_encode

KEY_ID: Final = "first"
ALGORITHM: Final = "ES256"
LIFETIME_S: Final = 600


def signed_token(header: dict[str, Any], claims: dict[str, Any], key: Any) -> str:
    """Return a JWT. No kind of key works with `jwt.encode` in all supported releases of PyJWT without a warning."""
    signed = b".".join(base64url_encode(json.dumps(each).encode()) for each in (header, claims))
    signature = jwt.get_algorithm_by_name(header["alg"]).sign(signed, key)
    return (signed + b"." + base64url_encode(signature)).decode()


class IdentityProvider:
    """Signs tokens, and writes its JWKS file to `folder`. `url` is the value for sasl.oauthbearer.jwks.endpoint.url."""

    def __init__(self, folder: Path) -> None:
        self._key = generate_private_key(SECP256R1())
        public = json.loads(jwt.algorithms.ECAlgorithm.to_jwk(self._key.public_key()))
        keys = folder / "keys.json"
        keys.write_text(json.dumps({"keys": [{**public, "kid": KEY_ID, "alg": ALGORITHM, "use": "sig"}]}))
        self.url = keys.as_uri()

    def token(self, user: str, *, key_id: str = KEY_ID, **claims: Any) -> str:
        """Return a signed JWT for `user` that is valid for ten minutes. `claims` override the default claims."""
        now_s = int(time.time())
        content = {"sub": user, "aud": "kafka", "scope": "all", "iat": now_s, "exp": now_s + LIFETIME_S, **claims}
        return signed_token({"typ": "JWT", "alg": ALGORITHM, "kid": key_id}, content, self._key)
