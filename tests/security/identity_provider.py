"""An identity provider for OAUTHBEARER: a file with its public key, and tokens that it has signed."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any, Final

import jwt
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, generate_private_key

KEY_ID: Final = "first"
ALGORITHM: Final = "ES256"
LIFETIME_S: Final = 600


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
        return jwt.encode(content, self._key, ALGORITHM, {"kid": key_id})
