"""What peers that nobody knows yet, and the identity provider, can send a listener with OAUTHBEARER."""

from __future__ import annotations

from pathlib import Path
from time import process_time
from typing import Any, cast

import pytest
import trio

from pykraft.config.kafka_config import KafkaConfig
from pykraft.security import provider_keys
from pykraft.security.oauth import BearerServer
from pykraft.security.provider_keys import URL_KEY, ProviderKeys
from pykraft.security.sasl import LoginError
from pykraft.security.settings import SecuritySettings
from tests.security.identity_provider import ALGORITHM, KEY_ID, IdentityProvider
from tests.security.test_tls_listener import reported


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"n,,",
        b"n,,\x01auth=Bearer a.b.c\x01",
        b"n,,\x01auth=Basic a.b.c\x01\x01",
        b"n,,\x01" + b"auth=Bearer a.b.c\x01" * 8_000 + b"!",
    ],
    ids=["empty", "without pairs", "cut off", "of another kind", "with many tokens"],
)
def test_a_message_without_a_token_is_refused_at_once(message: bytes) -> None:
    server = BearerServer(cast("Any", None))
    begun_s = process_time()
    with pytest.raises(LoginError, match="not valid OAUTHBEARER"):
        server.answer(message)
    assert process_time() - begun_s < 0.5


@pytest.mark.parametrize("content", ["<html>", "null", "[]", "{}"])
async def test_keys_that_cannot_be_read_change_nothing(
    nursery: trio.Nursery,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    content: str,
) -> None:
    """Whatever the provider sends while it has a problem."""
    monkeypatch.setattr(provider_keys, "RETRY_S", 0)
    provider = IdentityProvider(tmp_path)
    keys = ProviderKeys(SecuritySettings(KafkaConfig.of({URL_KEY: provider.url}), "CONTROLLER"), {})
    known = keys.find({"alg": ALGORITHM, "kid": KEY_ID})
    (tmp_path / "keys.json").write_text(content)
    nursery.start_soon(keys.run)
    with pytest.raises(LoginError):
        keys.find({"alg": ALGORITHM, "kid": "another"})
    await reported(caplog, "Keeping the current OAUTHBEARER keys")
    assert keys.find({"alg": ALGORITHM, "kid": KEY_ID}) is known
