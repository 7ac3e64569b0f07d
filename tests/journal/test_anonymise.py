"""An anonymised journal has no real user names, topic names or addresses."""

from typing import Any

import pytest

from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey, request_class, response_class
from pykraft.protocol.frame import decode_request, decode_response, encode_request, encode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages.alter_client_quotas_request import (
    AlterClientQuotasRequestData,
    EntityData,
    EntryData,
    OpData,
)
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialDeletion,
)
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.describe_client_quotas_request import ComponentData, DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequestData,
    UserName,
)
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.heartbeat_request import HeartbeatRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.toolkit.log.editing.anonymise_journal import _ONLY_FROM_NODES, anonymised
from pykraft.transport import KafkaRequest
from tests.protocol.strategies import marked

ADDRESS, NUMBER = "10.1.2.3", "4711"


def without_names(message: Message, version: int) -> Any:
    frame = encode_request(RequestHeaderData(message.API_KEY, version, 1, "a client"), message)
    (request,) = anonymised([Request(KafkaRequest(frame, f"{ADDRESS}:9", is_incoming=True), 0)])
    assert request.sent.peer == "host-1:9"
    return request.message


@pytest.mark.parametrize(
    ("message", "version"),
    [
        (AlterClientQuotasRequestData([EntryData([EntityData("ip", ADDRESS)], [OpData("a_rate", 1.0)])]), 1),
        (DescribeClientQuotasRequestData([ComponentData("ip", 0, ADDRESS), ComponentData("user", 0, NUMBER)]), 1),
        (AlterUserScramCredentialsRequestData(deletions=[ScramCredentialDeletion(NUMBER, 1)]), 0),
        (CreateTopicsRequestData([CreatableTopic(NUMBER, 1, 1)]), 7),
    ],
)
def test_names_that_look_like_numbers_are_anonymised(message: Message, version: int) -> None:
    found = repr(without_names(message, version))
    assert ADDRESS not in found
    assert NUMBER not in found


def test_users_and_topics_get_pseudonyms_and_numeric_configs_stay() -> None:
    assert without_names(DescribeUserScramCredentialsRequestData([UserName("alice")]), 0).users[0].name == "user-1"
    topic = CreatableTopic("orders", 1, 1, configs=[CreatableTopicConfig("retention.ms", "5000")])
    found = without_names(CreateTopicsRequestData([topic]), 7).topics[0]
    assert (found.name, found.configs[0].name, found.configs[0].value) == ("topic-1", "retention.ms", "5000")


def sent(message: Message, version: int, client_id: str = "", answer: bytes | None = None) -> Request:
    frame = encode_request(RequestHeaderData(message.API_KEY, version, 1, client_id), message)
    return Request(KafkaRequest(frame, f"{ADDRESS}:9", is_incoming=True), 0, answer)


@pytest.mark.parametrize(("marker", "resource_type"), [("Marker:marker", 2), ("marker", 4), ("47114711", 3)])
def test_a_marker_in_every_text_field_of_every_message_is_gone(marker: str, resource_type: int) -> None:
    for key in ApiKey:
        asked, answered = request_class(key), response_class(key)
        for version in range(asked.MIN_VERSION, asked.MAX_VERSION + 1):
            answer = encode_response(key, version, 1, marked(answered, version, marker, resource_type))
            client_id = "7" if key in _ONLY_FROM_NODES and marker.isdecimal() else marker
            (found,) = anonymised([sent(marked(asked, version, marker, resource_type), version, client_id, answer)])
            shown = decode_request(found.sent.frame), decode_response(found.answer, key, version)
            assert marker[:6].lower().encode() not in (found.sent.frame + found.answer).lower(), (key, version, shown)


def test_a_group_has_one_pseudonym_in_all_requests_and_the_key_of_a_quota_stays() -> None:
    quota = AlterClientQuotasRequestData([EntryData([EntityData("user", "ann")], [OpData("producer_byte_rate", 1.0)])])
    requests = sent(FindCoordinatorRequestData(key="billing"), 3), sent(HeartbeatRequestData("billing"), 4)
    find, heartbeat, alter = (each.message for each in anonymised([*requests, sent(quota, 1)]))
    assert find.key == heartbeat.group_id == "group-1"
    assert (alter.entries[0].entity[0].entity_type, alter.entries[0].ops[0].key) == ("user", "producer_byte_rate")


def test_a_number_as_a_client_id_stays_only_if_it_belongs_to_a_node() -> None:
    requests = [sent(ApiVersionsRequestData(), 0, each) for each in ("2", NUMBER)]
    found = anonymised([*requests, sent(BrokerHeartbeatRequestData(2), 0, "2")])
    assert [each.header.client_id for each in found] == ["2", "client-1", "2"]
