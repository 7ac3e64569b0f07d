"""Tests how quotas, SCRAM credentials and encrypted passwords are encoded in ZooKeeper."""

import base64
import hashlib
from random import Random

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from pykraft.core.image.model import ScramCredential
from pykraft.core.migration.client_entities import (
    path_entity,
    quota_text,
    quota_value,
    same_properties,
    scram_credential,
    scram_text,
)
from pykraft.core.migration.passwords import GCM_ALGORITHM, EncryptingPasswordEncoder, SecretForm, password_encoder
from pykraft.core.migration.zk_contents import SecretFormError
from pykraft.zookeeper.znodes import ZnodeError


def test_byte_and_connection_rates_are_formatted_as_integers_and_other_quotas_as_doubles() -> None:
    assert quota_text("producer_byte_rate", 1024.0) == "1024"
    assert quota_text("consumer_byte_rate", 1023.9999999) == "1024"
    assert quota_text("connection_creation_rate", 5.0) == "5"
    assert quota_text("request_percentage", 50.0) == "50.0"
    assert quota_text("controller_mutation_rate", 2.5) == "2.5"


def test_a_config_path_is_parsed_into_its_quota_entity() -> None:
    assert path_entity("/config/users/a%40b") == [("user", "a@b")]
    assert path_entity("/config/users/<default>/clients/c%20d") == [("user", None), ("client-id", "c d")]
    assert path_entity("/config/ips/<default>") == [("ip", None)]


def test_a_scram_credential_round_trips_through_its_text_form() -> None:
    credential = ScramCredential(b"salt", b"stored", b"server", 8192)
    assert scram_credential("/p", scram_text(credential)) == credential
    reordered = ",".join(reversed(scram_text(credential).split(",")))
    assert scram_credential("/p", reordered) == credential


@pytest.mark.parametrize("text", ["", "salt=a", "salt=YQ==,stored_key=YQ==,server_key=YQ==,iterations=many", "x" * 9])
def test_a_malformed_scram_credential_raises_an_error_with_its_znode_path(text: str) -> None:
    with pytest.raises(ZnodeError, match="znode /config/users/u has a SCRAM credential"):
        scram_credential("/config/users/u", text)


def test_quota_properties_are_compared_by_their_parsed_values() -> None:
    assert same_properties("/p", {"producer_byte_rate": "+05"}, {"producer_byte_rate": "5"})
    assert not same_properties("/p", {"producer_byte_rate": "5.0"}, {"producer_byte_rate": "5"})
    assert not same_properties("/p", {"producer_byte_rate": str(2**63)}, {"producer_byte_rate": str(2**63 - 1)})
    assert not same_properties("/p", {"producer_byte_rate": "5"}, {"producer_byte_rate": "6"})
    assert not same_properties("/p", {"producer_byte_rate": "5"}, {})
    assert not same_properties("/p", {"producer_byte_rate": "five"}, {"producer_byte_rate": "5"})


FROM_JAVA = (
    "initializationVector:5MQMqyH5sGEwNZ2cq/kofA==,keyLength:128,salt:RTNTxDv2q0PZkPOn2uIAUdrouF7Q+nQ8N20yTRae0PHTNhg5sw"
    "v6id1fFwRccfA+6+PjvTWlxgqbokYMwcgNkYaZ9yEgsAbapWkqZ0Ecq7tfcao7qTwRfgRYHMbB/HV8M1ZPR+iV60jMKDnCgzhuenmuiZcc188PNWW4u"
    "n5XvIHFgqm70oFlzUAqHkaKrbnHWnrs/p3kNALzX5IpQB/ZEnbrctilKC2OLBdtWmkSK1C34QuNgT4rQkFF0dfv+MURq9fxErvfgXJt7HdPMTdqBCTn"
    "cDHUh+8XOfJhkpXtlYDav+TCosPR0Jk8gFbyDEYoX5TK7AwRtxDyfFbeJitE4Q==,keyFactoryAlgorithm:PBKDF2WithHmacSHA512,cipherAlg"
    "orithm:AES/CBC/PKCS5Padding,iterations:4096,passwordLength:13,encryptedPassword:NFyYbacfWuaWerbNKXqQlA=="
)
"""The password `päss word=1,2`, encrypted by Kafka 3.9.1's EncryptingPasswordEncoder with the secret `the-secret`."""

FROM_JAVA_SHA1_256 = (
    "initializationVector:S5FhhtavLIfQLO16jZ7SQg==,keyLength:256,salt:AuPS3yxpqBWvgW7kMzwq5k8IuutjNW1vjhsAcZSgT/X/gI4zEZ"
    "uhTsl1hiz4Rid02Sl0a9UCPogSNnqRqfyuDbmeXyGELEXcYWCYrDSTca3XGzjUd2gCvNTqRAn3L0esGKuJj1etfN3NajYcoi2LsF3SasUHVewMsxRer"
    "G0XV3vWCfEEIHiFJbjb8lrMVlwIWowwqQiPgniEnBlIF9bseCX+JuY9V+jSPUPXPFoAyQSHF6exisQ1Vhi3uXdOh7+vEtytkBv+e07EfeJnT86sGHG+"
    "bx5GxUaV9jvQ2+AutrzQtESoEb7o/bzk4uGCECcXwhpYmV2sj7okEHYPxMhJAg==,keyFactoryAlgorithm:PBKDF2WithHmacSHA1,cipherAlgor"
    "ithm:AES/CBC/PKCS5Padding,iterations:1024,passwordLength:0,encryptedPassword:q4gaqrYTlLp4Cdd9X66+2w=="
)
"""An empty password, encrypted by Kafka 3.9.1 with PBKDF2WithHmacSHA1, 256 bits and 1024 iterations."""


def encoder() -> EncryptingPasswordEncoder:
    return EncryptingPasswordEncoder("the-secret", Random(1))


def test_passwords_encrypted_by_kafka_are_decrypted() -> None:
    assert encoder().decode(FROM_JAVA) == "päss word=1,2"
    assert encoder().decode(FROM_JAVA_SHA1_256) == ""


@pytest.mark.parametrize("password", ["", "short", "exactly 16 bytes", "longer than one block of AES, with \U0001f511"])
def test_an_encrypted_password_decrypts_only_with_the_same_secret(password: str) -> None:
    encoded = encoder().encode(password)
    assert encoder().decode(encoded) == password
    with pytest.raises(ValueError):
        EncryptingPasswordEncoder("another", Random(1)).decode(encoded)


@pytest.mark.parametrize(
    "encoded",
    [
        "plain",
        FROM_JAVA.replace("AES/CBC/PKCS5Padding", "AES/ECB/NoPadding"),
        FROM_JAVA.replace("AES/CBC/PKCS5Padding", "AES/GCM/NoPadding"),
        FROM_JAVA.replace("PBKDF2WithHmacSHA512", "PBEWithMD5"),
        FROM_JAVA.replace("NFyYbac", "NFyYbad"),
    ],
)
def test_a_malformed_encrypted_password_is_rejected(encoded: str) -> None:
    with pytest.raises(ValueError):
        encoder().decode(encoded)


def test_an_empty_password_encoder_secret_gives_no_encoder() -> None:
    assert password_encoder("") is None


def parts_of(encoded):
    return dict(each.split(":") for each in encoded.split(","))


def test_a_password_is_encrypted_with_the_same_parameters_as_in_kafka():
    ours, kafkas = parts_of(encoder().encode("päss word=1,2")), parts_of(FROM_JAVA)
    for name in ("salt", "initializationVector", "encryptedPassword"):
        assert len(base64.b64decode(ours.pop(name))) == len(base64.b64decode(kafkas.pop(name)))
    assert ours == kafkas
    assert parts_of(encoder().encode("\U0001f511"))["passwordLength"] == "2"


@pytest.mark.parametrize("length", [12, 14])
def test_an_encrypted_password_with_a_wrong_password_length_is_rejected(length):
    with pytest.raises(ValueError):
        encoder().decode(FROM_JAVA.replace("passwordLength:13", f"passwordLength:{length}"))


def test_an_aes_gcm_password_is_decrypted_only_with_that_cipher_configured():
    key = hashlib.pbkdf2_hmac("sha256", b"the-secret", bytes(3), 2, 24)
    encrypted = base64.b64encode(AESGCM(key).encrypt(bytes(12), b"x" * 300, None)).decode()
    encoded = (
        "keyFactoryAlgorithm:PBKDF2WithHmacSHA256,cipherAlgorithm:AES/GCM/NoPadding,keyLength:192,salt:AAAA,"
        f"iterations:2,passwordLength:300,initializationVector:{'A' * 16},encryptedPassword:{encrypted},"
        "authenticationTagLength:128"
    )
    assert EncryptingPasswordEncoder("the-secret", Random(1), SecretForm(GCM_ALGORITHM)).decode(encoded) == "x" * 300
    with pytest.raises(SecretFormError, match=r"password\.encoder\.cipher\.algorithm"):
        encoder().decode(encoded)


def test_quotas_are_parsed_as_in_java_and_byte_rates_are_truncated():
    assert [quota_value("/p", "k", each) for each in (" 5d ", "-.5e1F", "+7.")] == [5, -5, 7]
    assert quota_text("producer_byte_rate", 5.9) == "5"
    assert [quota_text("producer_byte_rate", each) for each in (2.0**63, float("nan"))] == [str(2**63 - 1), "0"]
    assert [repr(quota_value("/p", "k", each)) for each in ("1e999", "NaN", "0x1p-1")] == ["inf", "nan", "0.5"]
    for each in ("nan", "1_0", "\xa07", ""):
        with pytest.raises(ZnodeError):
            quota_value("/p", "k", each)


def test_comparison_detects_changed_values_but_ignores_the_order_of_credential_fields():
    low, high = (scram_text(ScramCredential(b"s", b"k", b"v", each)) for each in (4096, 8192))
    turned = ",".join(reversed(low.split(",")))
    pairs = (low, turned), (low, high), (high, low), (low, f"{low},more=1"), (low.replace("salt=", "salt=!"), low)
    assert [same_properties("/p", {"SCRAM-SHA-256": a}, {"SCRAM-SHA-256": b}) for a, b in pairs] == [True] + [False] * 4
    assert not same_properties("/p", {"k": "6"}, {"k": "5"})
    assert not same_properties("/p", {}, {"k": "5"})
