"""Unusable security settings are refused at startup. The error has the key and advice, but no secret."""

from pathlib import Path

import pytest

from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.security.settings import SecurityError, SecuritySettings
from pykraft.server.network.listener_security import ListenerSecurity, _versions
from tests.security.certificates import key_file, pkcs12_file, trust_file
from tests.security.sasl_listeners import PLAIN

SECRET = "do-not-show"
JAAS = "listener.name.controller.plain.sasl.jaas.config"


def refusal(protocol: str, settings: dict[str, object]) -> str:
    """Return the error message with which a controller refuses these settings, and assert that it has no secret."""
    properties = {
        "listener.security.protocol.map": f"CONTROLLER:{protocol}",
        **{k: str(v) for k, v in settings.items()},
    }
    with pytest.raises(SecurityError) as refused:
        ListenerSecurity(ControllerConfig.from_properties(properties), "CONTROLLER")
    assert SECRET not in str(refused.value)
    return str(refused.value)


async def test_an_unusable_key_store_is_refused_with_the_reason(tmp_path: Path) -> None:
    pem, store = key_file(tmp_path), pkcs12_file(tmp_path, "right")
    old = tmp_path / "old.jks"
    old.write_bytes(bytes.fromhex("feedfeed00000002"))
    broken = tmp_path / "broken.pem"
    broken.write_text("nothing")
    cases: dict[str, dict[str, object]] = {
        "TLS needs ssl.keystore.location": {},
        "ssl.keystore.password is wrong": {"ssl.keystore.location": store, "ssl.keystore.password": SECRET},
        "the file is cut off": {"ssl.keystore.location": old, "ssl.keystore.password": SECRET},
        "cannot be read: No such file": {"ssl.keystore.location": tmp_path / "absent"},
        "pykraft reads JKS, PKCS12 and PEM": {"ssl.keystore.location": pem, "ssl.keystore.type": "BKS"},
        "set ssl.keystore.type=PEM": {"ssl.keystore.key": SECRET, "ssl.keystore.certificate.chain": "c"},
        "it needs one private key": {"ssl.keystore.location": broken, "ssl.keystore.type": "PEM"},
    }
    for reason, settings in cases.items():
        assert reason in refusal("SSL", settings), reason


async def test_invalid_tls_settings_are_refused_with_the_reason(tmp_path: Path) -> None:
    keys = {"ssl.keystore.type": "PEM", "ssl.keystore.location": key_file(tmp_path)}
    cases: dict[str, dict[str, object]] = {
        "pykraft uses OpenSSL": {"ssl.cipher.suites": "TLS_AES_128_GCM_SHA256"},
        "TLSv2 is not one of TLSv1.2, TLSv1.3": {"ssl.enabled.protocols": "TLSv2,TLSv1.2"},
        "TLSv1,TLSv1.1 is too old": {"ssl.enabled.protocols": "TLSv1,TLSv1.1"},
        "use one of none, requested, required": {"ssl.client.auth": "want"},
        "has no readable certificates": {
            "ssl.client.auth": "required",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.certificates": "nothing",
        },
        "remove one": {
            "ssl.client.auth": "required",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.certificates": "both",
            "ssl.truststore.location": trust_file(tmp_path),
        },
        "is not a rule": {"ssl.principal.mapping.rules": "RULE:x"},
        "is not a regular expression": {"ssl.principal.mapping.rules": "RULE:(/x/"},
    }
    for reason, settings in cases.items():
        assert reason in refusal("SSL", {**keys, **settings}), reason


async def test_unusable_sasl_mechanism_settings_are_refused_with_the_reason() -> None:
    cases: dict[str, dict[str, object]] = {
        "GSSAPI is not supported": {},
        "write one line, as": {"sasl.enabled.mechanisms": "PLAIN", JAAS: f'{PLAIN} required user_a="{SECRET}"'},
        f"give {PLAIN}": {"sasl.enabled.mechanisms": "PLAIN", JAAS: f'org.example.Other required user_a="{SECRET}";'},
        "accepts unsigned tokens": {"sasl.enabled.mechanisms": "OAUTHBEARER"},
        "pykraft cannot run it": {
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.controller.plain.sasl.server.callback.handler.class": "org.example.Handler",
        },
    }
    for reason, settings in cases.items():
        assert reason in refusal("SASL_PLAINTEXT", settings), reason


def test_no_file_is_watched_for_a_key_that_is_given_inline() -> None:
    """An empty path would mean the working directory, whose changes would then look like a new certificate."""
    assert _versions(SecuritySettings(KafkaConfig.of({"ssl.keystore.key": "key"}), "CONTROLLER")) == [0, 0]
