"""Tests of how an OAUTHBEARER listener handles input from unauthenticated clients and from the identity provider."""

import json
import ssl
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from time import process_time
from typing import Any, cast

import pytest
import trio

from pykraft.common.documents import DEPTH_MAX, NUMBER_DIGITS_MAX
from pykraft.config.kafka_config import KafkaConfig
from pykraft.security import provider_keys
from pykraft.security.login_contexts import OAUTH_MODULE
from pykraft.security.oauth import BearerServer
from pykraft.security.provider_keys import URL_KEY, ProviderKeys
from pykraft.security.sasl import LoginError
from pykraft.security.settings import SecurityError, SecuritySettings
from tests.security import bearer_cases
from tests.security.bearer_cases import AUDIENCE, ISSUER, OWN, URL, message, principal_of, public_key, token
from tests.security.certificates import HOST, authority, trust_file
from tests.security.identity_provider import ALGORITHM, KEY_ID, IdentityProvider
from tests.security.tls_listeners import reported


@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"n,,",
        b"n,,\x01auth=Bearer a.b.c\x01",
        b"n,,\x01auth=Basic a.b.c\x01\x01",
        b"n,,\x01" + b"auth=Bearer a.b.c\x01" * 8_000 + b"!",
    ],
    ids=["empty", "without pairs", "cut off", "of another kind", "with many tokens"],
)
def test_a_malformed_oauthbearer_message_is_rejected_quickly(sent: bytes) -> None:
    server = BearerServer(cast("Any", None))
    begun_s = process_time()
    with pytest.raises(LoginError, match="not valid OAUTHBEARER"):
        server.answer(sent)
    assert process_time() - begun_s < 0.5


@pytest.mark.parametrize("content", ["<html>", "null", "[]", "{}"])
async def test_an_unreadable_key_set_leaves_the_current_keys_in_place(
    nursery: trio.Nursery,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    content: str,
) -> None:
    """An identity provider that is failing may return any content instead of its key set."""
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


@pytest.mark.integration
def test_tokens_are_validated_as_in_kafka(tmp_path):
    """tests/with_kafka/oracle/test_security.py runs the same cases against Kafka."""
    for name, settings, keys, text, principal in bearer_cases.cases():
        assert principal_of(bearer_cases.listener_settings(tmp_path, settings, keys), text) == principal, name


@pytest.mark.parametrize(
    ("within", "beyond"),
    [
        ("[" * (DEPTH_MAX - 1) + "]" * (DEPTH_MAX - 1), "[" * DEPTH_MAX + "]" * DEPTH_MAX),
        ("9" * NUMBER_DIGITS_MAX, "9" * (NUMBER_DIGITS_MAX + 1)),
    ],
    ids=["nesting", "digits"],
)
def test_claims_and_key_sets_beyond_the_json_limits_are_rejected(tmp_path, within, beyond):
    settings = bearer_cases.listener_settings(tmp_path, {}, [public_key("ec")])
    assert principal_of(settings, message(token(extra=json.loads(within)))) == "ann"
    assert principal_of(settings, message(token(extra=json.loads(beyond)))) is None
    path = tmp_path / "beyond.json"
    path.write_text(json.dumps({"keys": [public_key("ec")], "extra": json.loads(beyond)}))
    with pytest.raises(SecurityError, match=r"returned no keys: .*, the limit"):
        ProviderKeys(SecuritySettings(KafkaConfig.of({URL_KEY: path.as_uri()}), "CONTROLLER"), {})


@pytest.mark.parametrize("start", ["file:", "file://", "file:///"])
def test_a_key_set_is_read_from_a_file_url_with_any_number_of_slashes(tmp_path, start):
    settings = bearer_cases.listener_settings(tmp_path, {}, [public_key("ec")])
    urls = {key: start + url.removeprefix("file://") for key, url in settings.items() if key.endswith(URL_KEY)}
    assert urls
    assert principal_of(settings | urls, message(token())) == "ann"


def test_the_allow_unverified_settings_control_the_audience_and_issuer_checks(tmp_path):
    def principal(settings):
        given = bearer_cases.listener_settings(tmp_path, settings, [public_key("ec")])
        return principal_of(given, message(token(aud="wiki", iss="me")))

    allow = f"{OWN}sasl.oauthbearer.allow.unverified."
    assert principal({f"{allow}audience": "true"}) == "ann"
    assert principal({f"{allow}audience": "true", AUDIENCE: "kafka"}) is None
    assert principal({f"{allow}issuer": "false", ISSUER: "me", AUDIENCE: "wiki"}) == "ann"
    with pytest.raises(SecurityError, match=f"issuer=false needs {ISSUER}"):
        principal({f"{allow}issuer": "false"})


@contextmanager
def https_provider(name):
    """Run an HTTPS server that serves a JWKS with one key, and yield its URL.

    The server's certificate is for the host `name`. /busy returns 503 once, and /moved redirects to plain HTTP.
    """
    busy = [503]

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(302 if self.path == "/moved" else busy.pop() if self.path == "/busy" and busy else 200)
            self.send_header("Location", f"http://{HOST}:{server.server_port}/")
            self.end_headers()
            self.wfile.write(json.dumps({"keys": [public_key("ec")]}).encode())

        def log_message(self, *_):
            pass

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority().issue_cert(name).configure_cert(context)
    with HTTPServer((HOST, 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"https://{HOST}:{server.server_port}"
        finally:
            server.shutdown()


@pytest.mark.integration
def test_an_https_jwks_endpoint_is_verified_with_the_truststore_in_sasl_jaas_config(tmp_path):
    trusting = f'ssl.truststore.type=PEM ssl.truststore.location="{trust_file(tmp_path)}"'

    def principal(url, options, retry_ms=0):
        settings = {
            OWN + URL: url,
            f"{OWN}sasl.jaas.config": f"{OAUTH_MODULE} required {options};",
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": str(retry_ms),
        }
        return principal_of(bearer_cases.listener_settings(tmp_path, settings, []), message(token()))

    with https_provider(HOST) as url:
        assert principal(url, trusting) == "ann"
        assert principal(f"{url}/busy", trusting, 60_000) == "ann"
        with pytest.raises(SecurityError, match="CERTIFICATE_VERIFY_FAILED"):
            principal(url, "")
        with pytest.raises(SecurityError, match="302"):
            principal(f"{url}/moved", trusting)
    with https_provider("elsewhere.example") as url, pytest.raises(SecurityError, match="CERTIFICATE_VERIFY_FAILED"):
        principal(url, f'{trusting} ssl.endpoint.identification.algorithm=""')
    for wrong in ("", "keys.json", f"https://ann:tulip@{HOST}/"):
        with pytest.raises(
            SecurityError, match=f"needs {OWN}{URL}: an https, http or file URL without a user name\\. "
        ):
            principal(wrong, "")
