"""AlterUserScramCredentials: checks, their order, and the keys that are written."""

import base64
import hashlib
import hmac
from collections.abc import Sequence

import pytest

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.scram import ScramMechanism, alter_user_scram_credentials, scram_keys
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ScramKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from tests.core.controller.cluster import Cluster

NONE, UNACCEPTABLE = ErrorCode.NONE, ErrorCode.UNACCEPTABLE_CREDENTIAL
DUPLICATE, NOT_FOUND = ErrorCode.DUPLICATE_RESOURCE, ErrorCode.RESOURCE_NOT_FOUND
NO_MECHANISM = ErrorCode.UNSUPPORTED_SASL_MECHANISM


def alter(
    cluster: Cluster,
    deletions: Sequence[tuple[str, int]] = (),
    upsertions: Sequence[tuple[str, int, int]] = (),
    password: bytes = b"salted",
) -> dict[str, ErrorCode]:
    request = AlterUserScramCredentialsRequestData(
        [ScramCredentialDeletion(*deletion) for deletion in deletions],
        [ScramCredentialUpsertion(*upsertion, b"salt", password) for upsertion in upsertions],
    )
    response = cluster.run(lambda ctx: alter_user_scram_credentials(ctx, request))
    error_codes = {result.user: ErrorCode(result.error_code) for result in response.results}
    assert len(error_codes) == len(response.results)
    return error_codes


@pytest.mark.parametrize(
    ("name", "mechanism", "iterations", "code"),
    [
        ("a", 1, 4096, NONE),
        ("a", 2, 4096, NONE),
        ("a", 1, 16384, NONE),
        ("a", 1, 4095, UNACCEPTABLE),
        ("a", 2, 16385, UNACCEPTABLE),
        ("a", 0, 4096, NO_MECHANISM),
        ("a", 3, 1, NO_MECHANISM),
        ("a", -1, 1, NO_MECHANISM),
        ("", 9, 1, UNACCEPTABLE),
    ],
)
def test_an_upsertion_needs_a_valid_name_mechanism_and_iteration_count(
    name: str, mechanism: int, iterations: int, code: ErrorCode
) -> None:
    cluster = Cluster()
    assert alter(cluster, upsertions=[(name, mechanism, iterations)]) == {name: code}
    assert list(cluster.image.scram) == ([ScramKey(mechanism, name)] if code is NONE else [])


@pytest.mark.parametrize(
    ("level", "iterations", "message"),
    [
        (MetadataVersion.IBP_3_4_IV0, 4096, "The current metadata.version does not support SCRAM"),
        (MetadataVersion.IBP_3_5_IV2, 4095, "Too few iterations"),
        (MetadataVersion.IBP_3_5_IV2, 16385, "Too many iterations"),
    ],
)
def test_error_messages_are_exactly_those_of_kafka(level: MetadataVersion, iterations: int, message: str) -> None:
    """Kafka's client tests compare the complete error messages."""
    request = AlterUserScramCredentialsRequestData([], [ScramCredentialUpsertion("a", 1, iterations, b"salt", b"s")])
    cluster = Cluster(level)
    response = cluster.run(lambda ctx: alter_user_scram_credentials(ctx, request))
    assert [result.error_message for result in response.results] == [message]


def test_derived_keys_match_the_example_of_rfc_7677() -> None:
    nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    salt = "W22ZaJ0SNY7soEsUEjb6gQ=="
    exchange = f"n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s={salt},i=4096,c=biws,r={nonce}".encode()
    salted_password = hashlib.pbkdf2_hmac("sha256", b"pencil", base64.b64decode(salt), 4096)
    stored_key, server_key = scram_keys(ScramMechanism.SCRAM_SHA_256, salted_password)
    server_signature = hmac.digest(server_key, exchange, "sha256")
    assert base64.b64encode(server_signature) == b"6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    proof = base64.b64decode("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
    client_key = bytes(a ^ b for a, b in zip(proof, hmac.digest(stored_key, exchange, "sha256"), strict=True))
    assert hashlib.sha256(client_key).digest() == stored_key


def test_upsertions_and_deletions_write_credential_records() -> None:
    cluster = Cluster()
    alter(cluster, upsertions=[("a", 1, 4096), ("b", 2, 8192)])
    salted = b"salted"
    keys = {mechanism: scram_keys(mechanism, salted) for mechanism in ScramMechanism}
    assert cluster.messages == [
        UserScramCredentialRecord("a", 1, b"salt", *keys[ScramMechanism.SCRAM_SHA_256], 4096),
        UserScramCredentialRecord("b", 2, b"salt", *keys[ScramMechanism.SCRAM_SHA_512], 8192),
    ]
    assert alter(cluster, [("a", 1)], [("c", 1, 4096)]) == {"a": NONE, "c": NONE}
    assert cluster.messages[0] == RemoveUserScramCredentialRecord("a", 1)
    assert list(cluster.image.scram) == [ScramKey(2, "b"), ScramKey(1, "c")]


def test_only_an_existing_credential_can_be_deleted() -> None:
    cluster = Cluster()
    alter(cluster, upsertions=[("a", 1, 4096)])
    assert alter(cluster, [("a", 2), ("b", 1), ("c", 9), ("", 1)]) == {
        "a": NOT_FOUND,
        "b": NOT_FOUND,
        "c": NO_MECHANISM,
        "": UNACCEPTABLE,
    }
    assert alter(cluster, [("a", 1)]) == {"a": NONE}
    assert cluster.image.scram == {}


@pytest.mark.parametrize(
    ("deletions", "upsertions", "code"),
    [
        ([("a", 1), ("a", 1)], [], DUPLICATE),
        ([("a", 1)], [("a", 2, 4096)], DUPLICATE),
        ([], [("a", 1, 4096), ("a", 2, 4096)], DUPLICATE),
        ([], [("a", 1, 4096)] * 3, DUPLICATE),
        ([], [("a", 1, 4096), ("a", 1, 1)], DUPLICATE),
        ([], [("a", 1, 1), ("a", 1, 4096)], UNACCEPTABLE),
        ([("a", 2)], [("a", 2, 4096)], NOT_FOUND),
    ],
)
def test_a_user_listed_twice_is_rejected_and_keeps_the_old_credentials(
    deletions: list[tuple[str, int]], upsertions: list[tuple[str, int, int]], code: ErrorCode
) -> None:
    cluster = Cluster()
    alter(cluster, upsertions=[("a", 1, 5000)])
    before = dict(cluster.image.scram)
    assert alter(cluster, deletions, [*upsertions, ("b", 1, 4096)]) == {"a": code, "b": NONE}
    assert {key: value for key, value in cluster.image.scram.items() if key.user == "a"} == before


def test_an_empty_password_cannot_be_used() -> None:
    assert alter(Cluster(), upsertions=[("a", 1, 4096)], password=b"") == {"a": ErrorCode.UNKNOWN_SERVER_ERROR}


def test_scram_is_unsupported_before_3_5_iv2() -> None:
    cluster = Cluster(MetadataVersion.IBP_3_5_IV1)
    unsupported = ErrorCode.UNSUPPORTED_VERSION
    assert alter(cluster, [("a", 1), ("a", 1)], [("", 9, 1)]) == {"a": unsupported, "": unsupported}
    assert alter(Cluster(MetadataVersion.IBP_3_5_IV2), upsertions=[("a", 1, 4096)]) == {"a": NONE}


@pytest.mark.integration
def test_a_scram_request_that_needs_over_10_000_records_gets_policy_violation() -> None:
    with pytest.raises(ApiError) as refused:
        alter(Cluster(), upsertions=[(f"u{number}", 1, 4096) for number in range(10_001)])
    assert refused.value.code is ErrorCode.POLICY_VIOLATION
