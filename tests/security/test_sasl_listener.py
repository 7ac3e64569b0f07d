"""A controller whose listener has SASL, and clients that log in."""

import base64
import hashlib
import logging
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
import trio.testing

from pykraft import transport
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialUpsertion,
)
from pykraft.protocol.messages.alter_user_scram_credentials_response import AlterUserScramCredentialsResponseData
from pykraft.protocol.messages.create_delegation_token_request import CreateDelegationTokenRequestData
from pykraft.protocol.messages.create_delegation_token_response import CreateDelegationTokenResponseData
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.protocol.messages.sasl_authenticate_request import SaslAuthenticateRequestData
from pykraft.protocol.messages.sasl_authenticate_response import SaslAuthenticateResponseData
from pykraft.protocol.messages.sasl_handshake_request import SaslHandshakeRequestData
from pykraft.protocol.messages.sasl_handshake_response import SaslHandshakeResponseData
from pykraft.security.client import ClientSecurity
from pykraft.security.settings import HandshakeError
from pykraft.server.network.listener import LOGIN_S_MAX
from pykraft.server.node import Node
from pykraft.testing import serve_controller
from pykraft.transport import Connection, connect
from tests.security.certificates import HOST, key_file, trust_file
from tests.security.identity_provider import IdentityProvider
from tests.security.sasl_listeners import ADMIN, ADMINS, ALICES, PLAIN, login, sasl
from tests.security.tls_listeners import logged
from tests.server.client import connected, create

VALIDATOR = "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler"
ITERATIONS = 4_096


@asynccontextmanager
async def logged_in(node: Node, settings: Mapping[str, str]) -> AsyncIterator[Connection]:
    security = ClientSecurity.of_client(settings)
    async with connect(HOST, node.services.endpoint.port, "test", security=security) as connection:
        yield connection


async def create_topic(connection: Connection) -> int:
    """Send CreateTopics and return its error code. INVALID_REPLICATION_FACTOR means authorized, but no brokers."""
    response = await connection.ask(create("topic"), 7, CreateTopicsResponseData)
    return response.topics[0].error_code


async def add_alice(node: Node) -> None:
    """Give alice credentials for both mechanisms, as kafka-configs does."""
    upsertions = []
    for code, mechanism in enumerate(("SCRAM-SHA-256", "SCRAM-SHA-512"), 1):
        salt = b"sixteen bytes 16"
        digest = mechanism[-3:]

        salted = hashlib.pbkdf2_hmac(f"sha{digest}", ALICES.encode(), salt, ITERATIONS)
        upsertions.append(ScramCredentialUpsertion("alice", code, ITERATIONS, salt, salted))
    async with logged_in(node, ADMIN) as admin:
        # One request changes a user once.
        for upsertion in upsertions:
            request = AlterUserScramCredentialsRequestData(upsertions=[upsertion])
            response = await admin.ask(request, 0, AlterUserScramCredentialsResponseData)
            assert response.results[0].error_code == ErrorCode.NONE


@pytest.mark.parametrize("protocol", ["SASL_PLAINTEXT", "SASL_SSL"])
async def test_plain_and_scram_clients_are_authorized_as_the_user_that_logged_in(
    nursery: trio.Nursery, tmp_path: Path, protocol: str
) -> None:
    keys = {"ssl_keystore_type": "PEM", "ssl_keystore_location": key_file(tmp_path)} if "SSL" in protocol else {}
    node = await serve_controller(nursery, **sasl(protocol, **keys))
    trust = {
        "security.protocol": protocol,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(trust_file(tmp_path)),
    }
    async with logged_in(node, ADMIN | trust) as admin:
        assert await create_topic(admin) == ErrorCode.INVALID_REPLICATION_FACTOR
        if protocol == "SASL_SSL":
            return
    await add_alice(node)
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
        async with logged_in(node, login(mechanism, "alice", ALICES)) as alice:
            assert await create_topic(alice) == ErrorCode.TOPIC_AUTHORIZATION_FAILED


@pytest.mark.parametrize(
    ("settings", "told", "reason"),
    [
        (
            login("PLAIN", "admin", "guessed"),
            "Invalid username or password",
            "the password of admin does not match the listener",
        ),
        (login("PLAIN", "bob", "guessed"), "Invalid username or password", "there is no user bob: add user_bob"),
        (login("SCRAM-SHA-256", "alice", "guessed"), "invalid credentials", "the password of alice is wrong"),
        (login("SCRAM-SHA-512", "bob", "guessed"), "invalid credentials", "bob has no credential for SCRAM-SHA-512"),
    ],
    ids=["PLAIN password", "PLAIN user", "SCRAM password", "SCRAM user"],
)
async def test_a_failed_login_is_explained_in_the_log_but_not_to_the_client(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture, settings: dict[str, str], told: str, reason: str
) -> None:
    """The client cannot tell a wrong user from a wrong password. The log has the reason, but no password."""
    caplog.set_level(logging.DEBUG)
    node = await serve_controller(nursery, **sasl())
    await add_alice(node)
    with pytest.raises(HandshakeError, match=told) as refused:
        async with logged_in(node, settings):
            pass
    await logged(caplog, reason)
    assert "guessed" not in caplog.text + str(refused.value)
    assert ADMINS not in caplog.text


async def test_a_disabled_sasl_mechanism_gets_an_error_that_lists_the_enabled_mechanisms(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    node = await serve_controller(nursery, **sasl(sasl_enabled_mechanisms="PLAIN"))
    with pytest.raises(HandshakeError, match="has no SASL mechanism SCRAM-SHA-256, but PLAIN"):
        async with logged_in(node, login("SCRAM-SHA-256", "alice", ALICES)):
            pass
    await logged(caplog, "the client requested the SASL mechanism SCRAM-SHA-256")


async def test_a_client_that_does_not_authenticate_is_disconnected(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture, mock_clock: trio.testing.MockClock
) -> None:
    node = await serve_controller(nursery, **sasl())
    async with connected(node) as client:
        with pytest.raises(EOFError):
            await client.ask(create("topic"))
    await logged(caplog, "CREATE_TOPICS before authentication")
    caplog.clear()
    async with connected(node) as client:
        await client.ask(SaslHandshakeRequestData("PLAIN"), 1)
        await trio.testing.wait_all_tasks_blocked()
        mock_clock.jump(LOGIN_S_MAX)
        assert await client.stream.receive_some() == b""
    await logged(caplog, "has not authenticated within 10 s")


async def test_a_delegation_token_has_its_owners_rights_but_cannot_create_tokens(nursery: trio.Nursery) -> None:
    """The token's owner creates it on a connection that is authenticated with PLAIN."""
    node = await serve_controller(nursery, **sasl(delegation_token_secret_key="secret of the cluster"))
    async with logged_in(node, ADMIN) as admin:
        token = await admin.ask(CreateDelegationTokenRequestData(), 3, CreateDelegationTokenResponseData)
        assert token.error_code == ErrorCode.NONE
    settings = login("SCRAM-SHA-512", token.token_id, base64.b64encode(token.hmac).decode())
    settings["sasl.jaas.config"] = settings["sasl.jaas.config"].replace(";", ' tokenauth="true";')
    async with logged_in(node, settings) as bearer:
        assert await create_topic(bearer) == ErrorCode.INVALID_REPLICATION_FACTOR
        another = await bearer.ask(CreateDelegationTokenRequestData(), 3, CreateDelegationTokenResponseData)
        assert another.error_code == ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED


@pytest.mark.integration
async def test_only_valid_bearer_tokens_are_accepted(
    nursery: trio.Nursery, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A token must be signed by the identity provider, name this cluster as its audience, and not have expired."""
    provider = IdentityProvider(tmp_path)
    node = await serve_controller(
        nursery,
        **sasl(
            sasl_enabled_mechanisms="OAUTHBEARER",
            sasl_oauthbearer_jwks_endpoint_url=provider.url,
            sasl_oauthbearer_expected_audience="kafka",
            listener_name_controller_oauthbearer_sasl_server_callback_handler_class=VALIDATOR,
        ),
    )

    async def log_in(token: str) -> tuple[int, int]:
        async with connect(HOST, node.services.endpoint.port, "test") as connection:
            await connection.ask(SaslHandshakeRequestData("OAUTHBEARER"), 1, SaslHandshakeResponseData)
            request = SaslAuthenticateRequestData(f"n,,\x01auth=Bearer {token}\x01\x01".encode())
            response = await connection.ask(request, 2, SaslAuthenticateResponseData)
            if not response.error_code:
                assert await create_topic(connection) == ErrorCode.INVALID_REPLICATION_FACTOR
            return response.error_code, response.session_lifetime_ms

    code, lifetime_ms = await log_in(provider.token("admin"))
    assert code == ErrorCode.NONE
    assert 0 < lifetime_ms <= 600_000
    refused = {
        "expired": provider.token("admin", exp=int(time.time()) - 60),
        "its audience 'others' is not": provider.token("admin", aud="others"),
        "signed with key second": provider.token("admin", key_id="second"),
    }
    for reason, wrong in refused.items():
        caplog.clear()
        assert await log_in(wrong) == (ErrorCode.SASL_AUTHENTICATION_FAILED, 0)
        await logged(caplog, reason)


@pytest.mark.integration
async def test_a_client_must_reauthenticate_in_time_and_as_the_same_user(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    """KIP-368: the response has the session lifetime, after which a client without a new login is disconnected."""

    async def again(connection: Connection, user: str) -> int:
        assert not (await connection.ask(SaslHandshakeRequestData("PLAIN"), 1, SaslHandshakeResponseData)).error_code
        request = SaslAuthenticateRequestData(f"\0{user}\0{ADMINS}".encode())
        response = await connection.ask(request, 2, SaslAuthenticateResponseData)
        return response.error_code or response.session_lifetime_ms

    users = f'{PLAIN} required user_admin="{ADMINS}" user_other="{ADMINS}";'
    node = await serve_controller(
        nursery, **sasl(connections_max_reauth_ms=60_000, listener_name_controller_plain_sasl_jaas_config=users)
    )
    async with logged_in(node, ADMIN) as admin:
        assert await again(admin, "admin") == 60_000
        assert await create_topic(admin) == ErrorCode.INVALID_REPLICATION_FACTOR
        assert await again(admin, "other") == ErrorCode.SASL_AUTHENTICATION_FAILED
    await logged(caplog, "re-authentication cannot change the principal from User:admin to User:other")
    for settings, code in ((sasl(), ErrorCode.ILLEGAL_SASL_STATE), (sasl(connections_max_reauth_ms=1), None)):
        node = await serve_controller(nursery, **settings)
        async with logged_in(node, ADMIN) as admin:
            if code is not None:
                response = await admin.ask(SaslHandshakeRequestData("PLAIN"), 1, SaslHandshakeResponseData)
                assert response.error_code == code
            else:
                await trio.sleep(0.005)
                with pytest.raises(trio.BrokenResourceError):
                    await create_topic(admin)


async def test_a_login_at_a_server_that_never_responds_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport, "CONNECT_S_MAX", 0.1)
    [silent] = await trio.open_tcp_listeners(0, host=HOST)
    async with silent:
        with pytest.raises(TimeoutError, match="no connection to"):
            await transport.open_stream(HOST, silent.socket.getsockname()[1], ClientSecurity.of_client(ADMIN))
