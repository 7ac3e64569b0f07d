"""Looks up the SCRAM credentials and delegation tokens in the cluster's metadata, for SCRAM authentication."""

import base64

from msgspec.structs import astuple

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.scram import ScramMechanism
from pykraft.core.controller.tokens import token_hmac
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import DelegationToken, ScramCredential, ScramKey
from pykraft.security.sasl import Credential, Token


class ClusterCredentials:
    """A copy of the image's SCRAM credentials and delegation tokens, kept up to date on standbys too."""

    def __init__(self, config: ControllerConfig) -> None:
        self._secret_key = config.delegation_token_secret_key
        self._scram: dict[ScramKey, ScramCredential] = {}
        self._tokens: dict[str, DelegationToken] = {}

    def load(self, image: MetadataImage) -> None:
        """Copy the SCRAM credentials and delegation tokens from an image."""
        self._scram, self._tokens = dict(image.scram), dict(image.delegation_tokens)

    def update(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Copy the credentials and tokens again if a commit has changed any."""
        if delta.scram or delta.delegation_tokens:
            self.load(image)

    def of_user(self, mechanism: str, name: str) -> Credential | None:
        """Return a user's credential for `SCRAM-SHA-256` or `SCRAM-SHA-512`, or None."""
        found = self._scram.get(ScramKey(ScramMechanism[mechanism.replace("-", "_")], name))
        return None if found is None else astuple(found)

    def of_token(self, token_id: str) -> Token | None:
        """Look up a delegation token, whose password is its HMAC. Source: DelegationTokenManager.createBase64HMAC."""
        found = self._tokens.get(token_id)
        if found is None or not self._secret_key:
            return None
        password = base64.b64encode(token_hmac(self._secret_key, token_id)).decode()
        return Token(found.owner, password, min(found.max_timestamp_ms, found.expiration_timestamp_ms))
