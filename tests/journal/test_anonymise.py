"""An anonymised journal has no real user names, topic names or addresses."""

from __future__ import annotations

from typing import Any

import pytest

from pykraft.journal.anonymise import anonymised
from pykraft.journal.request import Request
from pykraft.protocol.frame import encode_request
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
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.transport import KafkaRequest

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
