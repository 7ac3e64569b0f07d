"""A fault rule with a `respond` or `change_request` callback skips forwarded requests with an unknown API version."""

import pytest

from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.protocol.messages.envelope_response import EnvelopeResponseData
from tests.faults.heartbeats import c, connect
from tests.server.client import create, envelope

__all__ = ["c"]


@pytest.mark.parametrize(
    "action", [{"respond": lambda _: CreateTopicsResponseData()}, {"change_request": lambda _: None}], ids="".join
)
def test_a_forwarded_request_with_an_unknown_version_is_rejected_without_using_up_a_rule(c, action):
    rule = c.on("CreateTopics", **action)
    known = envelope(create("orders"), 7)
    unknown = envelope(create("orders"), 7, request_data=known.request_data[:2] + b"\0\x63" + known.request_data[4:])
    with connect(c) as connection:
        codes = [connection.ask(each, 0, EnvelopeResponseData).error_code for each in (unknown, known)]
    assert codes == [ErrorCode.UNSUPPORTED_VERSION, ErrorCode.NONE]
    rule.wait()
    assert [each.version for each in rule.requests] == [7]
