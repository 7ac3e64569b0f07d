"""Tests which requests for an identity provider's keys go through the proxy in `http_proxy`."""

import json
import os
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from pykraft.config.kafka_config import KafkaConfig
from pykraft.lab.ports import HOST, free_port
from pykraft.security.provider_keys import URL_KEY, ProviderKeys
from pykraft.security.settings import SecurityError, SecuritySettings
from tests.security.bearer_cases import public_key

REMOTE = "provider.invalid"


@pytest.fixture(autouse=True)
def without_proxies(monkeypatch):
    for name in [each for each in os.environ if each.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@contextmanager
def server(location=None):
    """Run a server that returns a key set, or redirects to `location`. Yield its port and the targets it was asked."""
    asked = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            asked.append(self.path)
            self.send_response(302 if location else 200)
            self.send_header("Location", location)
            self.end_headers()
            self.wfile.write(b"" if location else json.dumps({"keys": [public_key("ec")]}).encode())

        def log_message(self, *_):
            pass

    with HTTPServer((HOST, 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield listener.server_port, asked
        finally:
            listener.shutdown()


def read_keys(url):
    settings = {URL_KEY: url, "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": "0"}
    ProviderKeys(SecuritySettings(KafkaConfig.of(settings), "CONTROLLER"), {})


@pytest.mark.parametrize("host", [HOST, "localhost", "LocalHost"])
def test_a_provider_on_a_loopback_address_is_asked_without_the_proxy(monkeypatch, host):
    with server() as (port, asked), server() as (proxy_port, proxied):
        monkeypatch.setenv("http_proxy", f"http://{HOST}:{proxy_port}")
        read_keys(f"http://{host}:{port}/keys")
    assert (asked, proxied) == (["/keys"], [])


def test_a_remote_provider_is_asked_through_the_proxy_and_its_redirect_to_loopback_is_not(monkeypatch):
    with server() as (port, asked), server(f"http://{HOST}:{port}/moved") as (proxy_port, proxied):
        monkeypatch.setenv("http_proxy", f"http://{HOST}:{proxy_port}")
        read_keys(f"http://{REMOTE}/keys")
    assert (proxied, asked) == ([f"http://{REMOTE}/keys"], ["/moved"])


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_an_error_names_the_proxy_without_its_password(monkeypatch, scheme):
    proxy = f"{HOST}:{free_port()}"
    monkeypatch.setenv(f"{scheme}_proxy", f"http://ann:tulip@{proxy}")
    with pytest.raises(SecurityError, match=f"{proxy}.*{REMOTE}.*no_proxy") as refused:
        read_keys(f"{scheme}://{REMOTE}/keys")
    assert "tulip" not in str(refused.value)


@pytest.mark.parametrize("reason", ["loopback", "no_proxy"])
def test_an_error_of_a_direct_request_does_not_name_the_proxy(monkeypatch, reason):
    monkeypatch.setenv("http_proxy", f"http://{HOST}:{free_port()}")
    if reason == "no_proxy":
        monkeypatch.setenv("no_proxy", HOST)
        monkeypatch.setattr("pykraft.security.provider_keys.is_loopback", lambda _: False)
    with pytest.raises(SecurityError, match="refused") as refused:
        read_keys(f"http://{HOST}:{free_port()}/keys")
    assert "proxy" not in str(refused.value)
