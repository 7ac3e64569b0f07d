"""Sends the requests of a differential test to a controller, directly or through a broker that forwards them."""

import base64
import hashlib
import hmac
import secrets
import struct
import time
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final, Self

from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_response, encode_request
from pykraft.protocol.message import Message
from pykraft.protocol.messages.default_principal_data import DefaultPrincipalData
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.protocol.messages.envelope_response import EnvelopeResponseData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.sasl_authenticate_request import SaslAuthenticateRequestData
from pykraft.protocol.messages.sasl_authenticate_response import SaslAuthenticateResponseData
from pykraft.protocol.messages.sasl_handshake_request import SaslHandshakeRequestData
from pykraft.protocol.messages.sasl_handshake_response import SaslHandshakeResponseData
from pykraft.transport import BlockingConnection
from tests.with_kafka.kafka.case import Case

ANSWER_TIMEOUT_S: Final = 40.0
SCRAM_SALT: Final = b"salt of the users"
SCRAM_ITERATIONS: Final = 4_096
LOG_IN_DEADLINE_S: Final = 30.0
"""How long to retry a login, since a broker learns new credentials from the metadata log with a delay."""
POLL_S: Final = 0.05
_LENGTH: Final = struct.Struct(">i")
_HOST: Final = bytes((127, 0, 0, 1))


class Connection(BlockingConnection):
    """A connection to a Kafka listener on this machine."""

    def __init__(self, port: int) -> None:
        super().__init__("127.0.0.1", port, "differential", ANSWER_TIMEOUT_S)


def password_of(user: str) -> str:
    return f"{user}-secret"


def salted(password: str) -> bytes:
    """The salted password of SCRAM-SHA-256 (RFC 5802, Hi)."""
    return hashlib.pbkdf2_hmac("sha256", password.encode(), SCRAM_SALT, SCRAM_ITERATIONS)


def _log_in(connection: Connection, user: str) -> bool:
    """Log in with SCRAM-SHA-256 (RFC 5802 and 7677), and return whether the broker has accepted the credential."""
    handshake = connection.ask(SaslHandshakeRequestData(mechanism="SCRAM-SHA-256"), 1, SaslHandshakeResponseData)
    assert handshake.error_code == ErrorCode.NONE
    nonce = secrets.token_hex(12)
    opening = f"n={user},r={nonce}"
    response = connection.ask(
        SaslAuthenticateRequestData(auth_bytes=f"n,,{opening}".encode()), 2, SaslAuthenticateResponseData
    )
    if response.error_code != ErrorCode.NONE:
        return False
    challenge = response.auth_bytes.decode()
    closing = f"c=biws,r={challenge.split(',')[0].removeprefix('r=')}"
    client_key = _mac(salted(password_of(user)), "Client Key")
    signature = _mac(hashlib.sha256(client_key).digest(), f"{opening},{challenge},{closing}")
    proof = bytes(one ^ other for one, other in zip(client_key, signature, strict=True))
    final = f"{closing},p={base64.b64encode(proof).decode()}"
    response = connection.ask(SaslAuthenticateRequestData(auth_bytes=final.encode()), 2, SaslAuthenticateResponseData)
    return response.error_code == ErrorCode.NONE


def _mac(key: bytes, text: str) -> bytes:
    return hmac.digest(key, text.encode(), "sha256")


class ServedSide:
    """A client of one cluster, which sends requests to its controller (Kafka's or pykraft's) or to its broker.

    Users log in at the broker's `sasl_port`.
    """

    def __init__(self, port: int, broker_port: int | None = None, sasl_port: int | None = None) -> None:
        self._ports = {False: port, True: broker_port}
        self._sasl_port = sasl_port
        self._connections: dict[tuple[bool, str | None], Connection] = {}
        self.answers: dict[str, Message] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        for connection in self._connections.values():
            connection.close()

    def _connect(self, *, through_broker: bool, principal: str | None = None) -> Connection:
        """Open a new connection to the controller or the broker.

        At the broker, log in as `principal` if one is given.
        """
        if through_broker and principal is not None:
            return self._logged_in(principal.removeprefix("User:"))
        port = self._ports[through_broker]
        assert port is not None
        return Connection(port)

    def _logged_in(self, user: str) -> Connection:
        assert self._sasl_port is not None
        deadline = time.monotonic() + LOG_IN_DEADLINE_S
        while True:
            connection = Connection(self._sasl_port)
            if _log_in(connection, user):
                return connection
            connection.close()
            assert time.monotonic() < deadline, f"{user} cannot log in at the broker"
            time.sleep(POLL_S)

    def ask(self, case: Case) -> Message | None:
        """Send a case's request, and return the response, or None if the connection was closed."""
        request = case.made(self.answers)
        key = case.through_broker, case.principal if case.through_broker else None
        if key not in self._connections:
            self._connections[key] = self._connect(through_broker=key[0], principal=key[1])
        try:
            response = self._send(self._connections[key], case, request)
        except ConnectionError:
            self._connections.pop(key).close()
            return None
        except TimeoutError as error:
            self._connections.pop(key).close()
            raise AssertionError(f"{case.name}: no answer within {ANSWER_TIMEOUT_S:.0f} s") from error
        self.answers[case.name] = response
        return response

    def ask_at_once(self, runs: Sequence[Sequence[Case]]) -> list[tuple[Case, Message]]:
        """Send each sequence of cases on its own connection, then read the responses. Return (case, response) pairs."""
        with ExitStack() as stack:
            sent = []
            for run in runs:
                connection = self._connect(through_broker=run[0].through_broker)
                stack.callback(connection.close)
                sent.append((connection, [(case, case.made(self.answers)) for case in run]))
            for connection, requests in sent:
                for case, request in requests:
                    connection.send(request, case.version)
            return [
                (case, decode_response(connection.receive(), request.API_KEY, case.version)[2])
                for connection, requests in sent
                for case, request in requests
            ]

    def _send(self, connection: Connection, case: Case, request: Message) -> Message:
        if case.principal is None or case.through_broker:
            return connection.ask(request, case.version, Message)
        principal_type, _, name = case.principal.partition(":")
        principal = DefaultPrincipalData(type=principal_type, name=name, token_authenticated=case.token_authenticated)
        envelope = EnvelopeRequestData(
            request_data=encode_request(RequestHeaderData(request.API_KEY, case.version, 1, "differential"), request),
            request_principal=b"\x00\x00" + principal.encode(0),
            client_host_address=_HOST,
        )
        response = connection.ask(envelope, 0, EnvelopeResponseData)
        if response.error_code == ErrorCode.UNSUPPORTED_VERSION:  # Kafka 4 has removed version 0 of some requests.
            return response
        assert response.error_code == ErrorCode.NONE
        assert response.response_data is not None
        return decode_response(response.response_data, request.API_KEY, case.version)[2]
