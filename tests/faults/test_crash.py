"""Tests crash rules, which stop a controller at a chosen point as if it were killed."""

from collections.abc import Iterator
from typing import Any

import pytest

import pykraft.testing
from pykraft.broker.broker import SimulatedBroker
from pykraft.faults.crash import crash_rule
from pykraft.faults.errors import FaultError
from pykraft.faults.rule import Rules
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.protocol.messages.envelope_response import EnvelopeResponseData
from pykraft.testing import Controller, ControllerError
from pykraft.testing.controllers.simulated_group import simulated_brokers
from pykraft.transport import BlockingConnection
from tests.server.client import envelope

TIMEOUT_S = 10.0
LOST = (ConnectionError, TimeoutError)


@pytest.fixture
def c() -> Iterator[Controller]:
    # Without NoOpRecords, so that the only append is that of the test.
    with pykraft.testing.controller(seed=1, metadata_max_idle_interval_ms=0) as handle:
        yield handle


def connect(c: Controller) -> BlockingConnection:
    host, _, port = c.address.rpartition(":")
    return BlockingConnection(host, int(port), "test", TIMEOUT_S)


def create(connection: BlockingConnection, name: str) -> ErrorCode:
    request = CreateTopicsRequestData(topics=[CreatableTopic(name=name, num_partitions=1, replication_factor=1)])
    return ErrorCode(connection.ask(request, 7, CreateTopicsResponseData).topics[0].error_code)


@pytest.fixture
def broker(c: Controller) -> Iterator[SimulatedBroker]:
    with simulated_brokers(c) as brokers:
        yield brokers[0]


@pytest.mark.parametrize(
    ("at", "before", "written", "answered"),
    [
        ("append", True, False, False),
        ("append", False, True, False),
        ("fsync", True, True, False),
        ("fsync", False, True, False),
        ("commit", True, True, False),
        ("commit", False, True, False),
        ("reply", True, True, False),
        ("reply", False, True, True),
    ],
)
def test_the_crash_point_decides_whether_a_change_is_durable_and_acknowledged(
    c: Controller, broker: SimulatedBroker, at: Any, before: bool, written: bool, answered: bool
) -> None:
    with connect(c) as connection:
        assert create(connection, "earlier") is ErrorCode.NONE
        options: dict[str, Any] = {"api": "CreateTopics"} if at == "reply" else {}
        crash = c.crash(at=at, before=before, **options)
        if answered:
            assert create(connection, "orders") is ErrorCode.NONE
        else:
            with pytest.raises(LOST):
                create(connection, "orders")
    crash.wait()
    c.wait_end()
    with pytest.raises(ControllerError, match="killed"):
        c.read(lambda image: image.offset)
    c.restart()
    names = c.read(lambda image: set(image.topics_by_name))
    assert names == ({"earlier", "orders"} if written else {"earlier"})
    with connect(c) as connection:
        assert create(connection, "later") is ErrorCode.NONE


def test_a_crash_after_a_forwarded_reply_still_sends_the_envelope_response(
    c: Controller, broker: SimulatedBroker
) -> None:
    """A crash rule matches the forwarded request inside an Envelope."""
    request = CreateTopicsRequestData(topics=[CreatableTopic(name="orders", num_partitions=1, replication_factor=1)])
    crash = c.crash(at="reply", api="CreateTopics")
    with connect(c) as connection:
        response = connection.ask(envelope(request, 7), 0, EnvelopeResponseData)
    assert response.error_code == ErrorCode.NONE
    assert response.response_data
    crash.wait()
    c.wait_end()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"at": "fsnc"}, "'fsnc' is not a known crash point: did you mean 'fsync'?"),
        ({"at": "fsync", "api": "Fetch"}, "api='Fetch': only a crash at 'reply' can select requests"),
        ({"at": "fsync", "broker": 1}, "broker=1: only a crash at 'reply' can select requests"),
        ({"at": "reply", "api": "Fetsch"}, "'Fetsch' is not a known API: did you mean 'Fetch'?"),
        ({"at": "reply", "path": "/a"}, "path='/a': only a crash at 'zookeeper-write' can select a znode path"),
        ({"at": "reply", "brocker": 1}, "'brocker' is not a known option: did you mean 'broker'?"),
        ({"at": "reply", "nth": 0}, "nth=0: give a whole number of at least 1"),
    ],
)
def test_a_crash_rule_with_invalid_options_is_refused(options: dict[str, Any], message: str) -> None:
    with pytest.raises(FaultError, match=message.replace("?", r"\?")):
        crash_rule(Rules(), **options)


def test_an_exception_in_a_rules_condition_is_raised_by_wait(c: Controller) -> None:
    rule = c.crash(at="reply", api="CreateTopics", when=lambda request: request.message.no_such_field)
    with connect(c) as connection:
        create(connection, "orders")
    with pytest.raises(AttributeError, match="no_such_field"):
        rule.wait()
    rule.remove()


def test_a_crash_rule_with_a_client_id_ignores_other_clients(c: Controller) -> None:
    crash = c.crash(at="reply", client_id="another")
    host, _, port = c.address.rpartition(":")
    with connect(c) as connection, BlockingConnection(host, int(port), "another", TIMEOUT_S) as another:
        create(connection, "orders")
        assert c.is_running
        create(another, "payments")
    crash.wait()
    c.wait_end()
