"""Tests that the journal blanks secrets anywhere in a request or response before storing it."""

from typing import Any, Final

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pykraft.core.log.batch import decode_batch, encode_batch
from pykraft.journal.request import Request
from pykraft.journal.secrets import SECRET_FIELDS, blank_records, blank_request, blank_response, may_hold_secrets
from pykraft.protocol.api import message_class, record_class, request_class, response_class
from pykraft.protocol.api_tables import APIS, MODULES, RECORDS
from pykraft.protocol.frame import decode_request, decode_response, encode_request, encode_response
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct, Message
from pykraft.protocol.messages import alter_configs_request as plain
from pykraft.protocol.messages import fetch_response, fetch_snapshot_response
from pykraft.protocol.messages import incremental_alter_configs_request as incremental
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialUpsertion,
)
from pykraft.protocol.messages.create_delegation_token_response import CreateDelegationTokenResponseData
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.protocol.messages.envelope_response import EnvelopeResponseData
from pykraft.protocol.messages.renew_delegation_token_request import RenewDelegationTokenRequestData
from pykraft.protocol.messages.sasl_authenticate_request import SaslAuthenticateRequestData
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.transport import KafkaRequest
from tests.server.client import envelope, header

SECRET: Final = b"correct horse battery staple"
BROKER: Final = 4

SUSPICIOUS: Final = (
    "pass",
    "salt",
    "hmac",
    "secret",
    "auth_bytes",
    "credential",
    "token",
    "key",
    "proof",
    "nonce",
    "signature",
)
NOT_SECRET: Final = {
    # These fields hold identifiers and types, not secret values.
    "api_key",
    "api_keys",
    "request_api_key",
    "coordinator_keys",
    "key",
    "key_type",
    "configuration_keys",
    "token_id",
    "tokens",
    "token_requester_principal_type",
    "token_requester_principal_name",
    "token_authenticated",
    "credential_infos",
    "is_future_key",
}


def structs(cls: type[AnyStruct]) -> list[type[AnyStruct]]:
    """Return a struct class and all struct classes nested in it."""
    return [cls, *(each for field in layout(cls) if field.struct is not None for each in structs(field.struct))]


def test_every_protocol_field_with_a_secret_sounding_name_is_classified() -> None:
    """Add each new field with a secret-sounding name to SECRET_FIELDS or to NOT_SECRET."""
    names = {field.attr for name in MODULES for cls in structs(message_class(name)) for field in layout(cls)}
    suspicious = {name for name in names if any(word in name for word in SUSPICIOUS)}
    assert suspicious - NOT_SECRET == SECRET_FIELDS
    assert suspicious >= NOT_SECRET


def filled(cls: type[AnyStruct], version: int) -> Any:
    """Return an instance of `cls` with one element in each array and SECRET in its bytes and string fields."""
    struct: Any = cls()
    for field in layout(cls):
        if version not in field.versions or version in field.tagged:
            continue
        value: Any = getattr(struct, field.attr)
        if field.struct is not None:
            value = filled(field.struct, version)
        elif field.kind == "bytes" and field.attr not in ("request_data", "response_data"):
            value = SECRET
        elif field.kind == "string":
            value = SECRET.decode()
        elif not field.is_array:
            continue
        setattr(struct, field.attr, [value] if field.is_array else value)
    return struct


APIS_WITH_SECRETS: Final = [
    (key, name)
    for key, (name, _) in APIS.items()
    for cls in (request_class(key), response_class(key))
    if any(field.attr in SECRET_FIELDS for each in structs(cls) for field in layout(each))
]


@pytest.mark.parametrize(("key", "name"), APIS_WITH_SECRETS)
def test_secret_fields_are_blanked_in_every_version(key: int, name: str) -> None:
    request_type, response_type = request_class(key), response_class(key)
    for version in range(request_type.MIN_VERSION, request_type.MAX_VERSION + 1):
        request: Any = filled(request_type, version)
        response: Any = filled(response_type, version)
        request_frame = encode_request(header(key, version), request)
        response_frame = encode_response(key, version, 1, response)
        kept_request, kept_response = blank_request(request_frame), blank_response(request_frame, response_frame)
        assert (len(kept_request), len(kept_response)) == (len(request_frame), len(response_frame)), name
        for kept in (decode_request(kept_request).body, decode_response(kept_response, key, version).body):
            assert secrets_in(kept) <= {bytes(len(SECRET))}


def secrets_in(struct: Any) -> set[bytes]:
    """The values of the secret fields anywhere in a struct."""
    found: set[bytes] = set()
    for field in layout(type(struct)):
        value = getattr(struct, field.attr)
        if field.attr in SECRET_FIELDS and value:
            found.add(value)
        elif field.struct is not None and value is not None:
            for each in value if field.is_array else (value,):
                found |= secrets_in(each)
    return found


def kept(request: Message, version: int) -> Any:
    """Return a request as the journal stores it, with its secrets blanked."""
    return Request(
        KafkaRequest(blank_request(encode_request(header(request.API_KEY, version), request)), "", True), 0
    ).message


@pytest.mark.parametrize(
    ("resource_type", "name", "is_secret"),
    [
        (BROKER, "ssl.keystore.password", True),
        (BROKER, "listener.name.external.scram-sha-256.sasl.jaas.config", True),
        (BROKER, "my.plugins.own", True),
        (BROKER, "log.retention.ms", False),
        (2, "retention.ms", False),
        (2, "ssl.key.password", True),
    ],
)
def test_only_secret_config_values_are_blanked(resource_type: int, name: str, is_secret: bool) -> None:
    value = "päss"
    changes = [incremental.AlterableConfig(name=name, config_operation=0, value=value)]
    resource = incremental.AlterConfigsResource(resource_type=resource_type, resource_name="1", configs=changes)
    found = kept(incremental.IncrementalAlterConfigsRequestData(resources=[resource]), 1)
    assert found.resources[0].configs[0].value == ("*****" if is_secret else value)
    whole = plain.AlterConfigsResource(resource_type, "1", [plain.AlterableConfig(name, value)])
    found = kept(plain.AlterConfigsRequestData(resources=[whole]), 1)
    assert found.resources[0].configs[0].value == ("*****" if is_secret else value)


def test_secrets_inside_envelopes_are_blanked() -> None:
    credential = ScramCredentialUpsertion(
        name="alice", mechanism=1, iterations=4096, salt=SECRET, salted_password=SECRET
    )
    request = envelope(AlterUserScramCredentialsRequestData(upsertions=[credential]), 0)
    frame = encode_request(header(request.API_KEY, 0), request)
    assert SECRET in frame
    found: Any = decode_request(blank_request(frame)).body
    assert found.request_principal == request.request_principal
    inner: Any = decode_request(found.request_data).body
    assert inner.upsertions[0].name == "alice"
    assert SECRET not in found.request_data

    envelope_request = EnvelopeRequestData(request_data=encode_request(header(38, 3), request_class(38)()))
    inner_response = encode_response(38, 3, 77, CreateDelegationTokenResponseData(token_id="t", hmac=SECRET))
    response = encode_response(58, 0, 1, EnvelopeResponseData(response_data=inner_response))
    blanked = blank_response(encode_request(header(58, 0), envelope_request), response)
    assert len(blanked) == len(response)
    assert SECRET not in blanked


def test_secrets_in_fetched_metadata_records_are_blanked() -> None:
    values = [
        encode_record(TopicRecord(name="orders", topic_id=bytes(16)), 0),
        encode_record(UserScramCredentialRecord("alice", 1, SECRET, SECRET, SECRET, 4096), 0),
        encode_record(ConfigRecord(BROKER, "1", "ssl.key.password", SECRET.decode()), 0),
        encode_record(ConfigRecord(2, "orders", "retention.ms", "7"), 0),
    ]
    harmless = encode_batch(values[:1], base_offset=1, leader_epoch=3, timestamp_ms=1000)
    secret = encode_batch(values, base_offset=2, leader_epoch=3, timestamp_ms=1000)
    partition = fetch_response.PartitionData(records=harmless + secret)
    response = fetch_response.FetchResponseData(
        responses=[fetch_response.FetchableTopicResponse(partitions=[partition])]
    )
    frame = encode_response(1, 17, 1, response)
    request = encode_request(header(1, 17), request_class(1)())
    blanked = blank_response(request, frame)
    assert len(blanked) == len(frame)
    assert SECRET not in blanked
    assert harmless in blanked
    found: Any = decode_response(blanked, 1, 17).body
    batch = decode_batch(found.responses[0].partitions[0].records, len(harmless))  # checks the CRC
    assert (batch.header.base_offset, batch.values[0], batch.values[3]) == (2, values[0], values[3])

    # A snapshot comes in pieces that end anywhere.
    half = harmless + secret[:-10]
    piece = fetch_snapshot_response.PartitionSnapshot(unaligned_records=half)
    topics = [fetch_snapshot_response.TopicSnapshot(name="__cluster_metadata", partitions=[piece])]
    frame = encode_response(59, 0, 1, fetch_snapshot_response.FetchSnapshotResponseData(topics=topics))
    blanked = blank_response(encode_request(header(59, 0), request_class(59)()), frame)
    assert len(blanked) == len(frame)
    assert harmless in blanked
    assert SECRET not in blanked


def test_an_undecodable_frame_is_blanked_if_it_could_contain_a_secret() -> None:
    token = encode_request(header(39, 2), RenewDelegationTokenRequestData(hmac=SECRET))[:-9]
    login = encode_request(header(36, 2), SaslAuthenticateRequestData(auth_bytes=SECRET)) + b"?"
    unknown = b"GET /?password=" + SECRET
    for frame in (token, login, unknown):
        blanked = blank_request(frame)
        assert (len(blanked), blanked[:4]) == (len(frame), frame[:4])
        assert SECRET[:9] not in blanked
    assert blank_records(SECRET * 9) == bytes(len(SECRET) * 9)


def test_a_frame_without_secrets_is_unchanged() -> None:
    frame = encode_request(header(63, 1), request_class(63)())
    assert blank_request(frame) is frame
    assert sum(may_hold_secrets(record_class(key)) for key in RECORDS) == 2


@pytest.mark.integration
@given(
    st.binary(max_size=200),
    st.sampled_from([*APIS_WITH_SECRETS, (1, "Fetch"), (58, "Envelope"), (59, "FetchSnapshot")]),
)
def test_blanking_arbitrary_bytes_never_raises(data: bytes, api: tuple[int, str]) -> None:
    """Blanking must never raise, because the journal must not keep a response from being sent."""
    cls = request_class(api[0])
    request = encode_request(header(api[0], cls.MAX_VERSION), cls())
    for kept_frame in (
        blank_request(request[:4] + data),
        blank_request(request[:-1] + data),
        blank_response(request, data),
        blank_response(request, request[4:8] + data),
        blank_response(data, data),
        blank_records(data),
    ):
        assert isinstance(kept_frame, bytes)


def test_a_nested_envelope_is_blanked_without_being_decoded() -> None:
    frame = encode_request(header(18, 0), request_class(18)())
    for _ in range(2000):
        frame = encode_request(header(58, 0), EnvelopeRequestData(request_data=frame, client_host_address=SECRET))
    found: Any = decode_request(blank_request(frame)).body
    assert SECRET not in found.request_data
    assert found.request_data[:4] == frame[:4], "it still says what it was"
