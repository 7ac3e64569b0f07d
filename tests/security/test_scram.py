"""Tests that SCRAM behaves as in Kafka. tests/with_kafka/oracle/test_security.py runs the same cases against Kafka."""

import pytest

from pykraft.security.sasl import LoginError
from pykraft.security.scram import scram_client
from pykraft.security.settings import HandshakeError
from tests.security.scram_peers import VARIATIONS, exchange, server_of

MECHANISM = "SCRAM-SHA-256"
PASSWORD = "5µm-tulip"  # SASLprep would turn the micro sign into a Greek letter.


@pytest.mark.parametrize(("variation", "is_accepted"), VARIATIONS, ids=str)
def test_the_server_accepts_the_same_client_messages_as_kafka(variation, is_accepted):
    server = server_of(MECHANISM, "ann", PASSWORD, b"8 bytes!")
    try:
        assert exchange(lambda text: server.answer(text.encode()).decode(), MECHANISM, PASSWORD, **variation)
    except LoginError:
        assert server.identity is None
    assert (server.identity is not None) == is_accepted


def run_client(change_challenge=bytes, change_final=bytes):
    server, client = server_of(MECHANISM, "a,b", PASSWORD, b"salt"), scram_client(MECHANISM, "a,b", PASSWORD)
    final = server.answer(client.send(change_challenge(server.answer(next(client)))))
    with pytest.raises(StopIteration):
        client.send(change_final(final))
    return server.identity.principal


def test_the_client_does_not_normalize_its_password():
    assert run_client() == "User:a,b"


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"change_challenge": lambda text: b"r=x" + text[2:]}, "challenge is not valid"),
        ({"change_challenge": lambda text: text.replace(b"i=4096", b"i=1")}, "requires 1 SCRAM iterations"),
        ({"change_challenge": lambda text: text + b"0000"}, "requires 40960000 SCRAM iterations"),
        ({"change_final": lambda _: b"v="}, "signature for a,b is wrong"),
        ({"change_final": lambda _: b"e=other-error"}, "signature for a,b is wrong"),
    ],
)
def test_the_client_rejects_invalid_server_messages(changes, reason):
    with pytest.raises(HandshakeError, match=reason):
        run_client(**changes)
