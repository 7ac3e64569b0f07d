"""Tests of a controller's TLS listener, with clients that use Python's ssl module."""

import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
import trustme

from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.security.settings import HandshakeError
from pykraft.security.tls import HANDSHAKE_S_MAX, connect_tls
from pykraft.server.network.listener_security import CHECK_INTERVAL_S
from pykraft.server.node import Node
from pykraft.testing import serve_controller
from tests.security.certificates import HOST, authority, client_certificate, key_file, pkcs12_file, trust_file
from tests.security.tls_listeners import AUTHORIZER, logged, reported
from tests.server.client import Client, connected, create, heartbeat, register

HELLO = ApiVersionsRequestData(client_software_name="a", client_software_version="1")
UNFINISHED = 1_000


def tls(folder: Path, **settings: Any) -> dict[str, Any]:
    """The settings of a listener with TLS whose truststore has the tests' CA."""
    return {
        "listener_security_protocol_map": "CONTROLLER:SSL",
        "ssl_keystore_type": "PEM",
        "ssl_keystore_location": key_file(folder),
        "ssl_truststore_type": "PEM",
        "ssl_truststore_location": trust_file(folder),
        **settings,
    }


def trusting() -> ssl.SSLContext:
    """The context of a client that trusts the tests' CA."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority().configure_trust(context)
    return context


@asynccontextmanager
async def secured(node: Node, context: ssl.SSLContext) -> AsyncIterator[Client]:
    """A connection with TLS to a node. Raises HandshakeError."""
    async with await trio.open_tcp_stream(HOST, node.services.endpoint.port) as stream:
        yield Client(await connect_tls(stream, context, HOST), node.services.apis)


async def test_a_broker_registers_over_tls(nursery: trio.Nursery, tmp_path: Path) -> None:
    node = await serve_controller(nursery, **tls(tmp_path))
    async with secured(node, trusting()) as client:
        assert await register(client, node) >= 0
    assert node.services.endpoint.security_protocol == 1


async def test_a_listener_takes_its_key_from_pkcs12_or_from_inline_pem(nursery: trio.Nursery, tmp_path: Path) -> None:
    password = "a secret of the store"
    in_file = {"ssl_keystore_location": pkcs12_file(tmp_path, password), "ssl_keystore_password": password}
    issued = authority().issue_cert(HOST)
    in_settings = {
        "ssl_keystore_location": "",
        "ssl_keystore_key": issued.private_key_pem.bytes().decode(),
        "ssl_keystore_certificate_chain": issued.cert_chain_pems[0].bytes().decode(),
    }
    for settings in ({"ssl_keystore_type": "PKCS12", **in_file}, {"ssl_keystore_type": "JKS", **in_file}, in_settings):
        node = await serve_controller(nursery, **tls(tmp_path, **settings))
        async with secured(node, trusting()) as client:
            assert (await client.ask(HELLO)).error_code == ErrorCode.NONE


async def test_listener_prefixed_settings_override_the_general_ones(nursery: trio.Nursery, tmp_path: Path) -> None:
    settings = {"listener_name_controller_ssl_keystore_location": key_file(tmp_path), "ssl_keystore_location": "absent"}
    node = await serve_controller(nursery, **tls(tmp_path, **settings))
    async with secured(node, trusting()) as client:
        assert (await client.ask(HELLO)).error_code == ErrorCode.NONE


async def test_a_client_is_authorized_as_the_principal_mapped_from_its_certificate(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    node = await serve_controller(
        nursery,
        **tls(tmp_path, ssl_client_auth="required", ssl_principal_mapping_rules="RULE:^CN=(.*?),.*$/$1/L,DEFAULT"),
        authorizer_class_name=AUTHORIZER,
        super_users="User:admin",
    )
    error_codes = {}
    for name in ("Admin", "Guest"):
        context = trusting()
        client_certificate(name).configure_cert(context)
        async with secured(node, context) as client:
            error_codes[name] = (await client.ask(create(f"of-{name}"))).topics[0].error_code
    # There is no broker yet that could have the topic.
    assert error_codes == {"Admin": ErrorCode.INVALID_REPLICATION_FACTOR, "Guest": ErrorCode.TOPIC_AUTHORIZATION_FAILED}


async def test_a_client_without_tls_is_disconnected_and_logged(
    nursery: trio.Nursery, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    node = await serve_controller(nursery, **tls(tmp_path))
    async with connected(node) as client:
        with pytest.raises(EOFError):
            await client.ask(HELLO)
    await logged(caplog, "does not use TLS")


async def test_a_connection_that_closes_without_sending_anything_is_not_logged(
    nursery: trio.Nursery, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    node = await serve_controller(nursery, **tls(tmp_path))
    async with await trio.open_tcp_stream(HOST, node.services.endpoint.port) as stream:
        await stream.send_eof()
        assert await stream.receive_some() == b""
    assert caplog.messages == []


@pytest.mark.parametrize(
    ("certificate", "reason"),
    [
        (None, "the client has no certificate"),
        (client_certificate("late", expired=True), "certificate has expired"),
        (trustme.CA().issue_cert("stranger.example"), "add its CA to ssl.truststore"),
    ],
    ids=["none", "expired", "of another CA"],
)
async def test_a_missing_or_invalid_client_certificate_is_refused_and_logged(
    nursery: trio.Nursery, tmp_path: Path, caplog: pytest.LogCaptureFixture, certificate: Any, reason: str
) -> None:
    node = await serve_controller(nursery, **tls(tmp_path, ssl_client_auth="required"))
    context = trusting()
    if certificate is not None:
        certificate.configure_cert(context)
    async with secured(node, context) as client:
        with pytest.raises((EOFError, trio.BrokenResourceError)):
            await client.ask(HELLO)
    await logged(caplog, reason)


@pytest.mark.parametrize("names", [(HOST,), ("elsewhere.example",)], ids=["unknown CA", "another host"])
async def test_a_clients_rejection_of_the_controllers_certificate_is_logged(
    nursery: trio.Nursery, tmp_path: Path, caplog: pytest.LogCaptureFixture, names: tuple[str]
) -> None:
    node = await serve_controller(nursery, **tls(tmp_path, ssl_keystore_location=key_file(tmp_path, *names)))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if names == (HOST,) else trusting()
    with pytest.raises(HandshakeError, match="certificate is rejected"):
        async with secured(node, context):
            pass
    await logged(caplog, "the peer rejected pykraft's certificate")


async def served_certificate(node: Node) -> bytes:
    """Return the certificate that the controller presents to a new connection."""
    async with await trio.open_tcp_stream(HOST, node.services.endpoint.port) as stream:
        inside = await connect_tls(stream, trusting(), HOST)
        certificate: bytes = inside.getpeercert(binary_form=True)
        return certificate


async def alter_keystore(client: Client, path: Path) -> None:
    await alter(client, "listener.name.controller.ssl.keystore.location", str(path))


async def alter(client: Client, name: str, value: str) -> None:
    """Set a dynamic config of node 1, as kafka-configs does."""
    config = AlterableConfig(name=name, value=value)
    resource = AlterConfigsResource(resource_type=4, resource_name="1", configs=[config])
    response = await client.ask(IncrementalAlterConfigsRequestData(resources=[resource]))
    assert response.responses[0].error_code == ErrorCode.NONE


OTHER_NAMES = {"ssl_allow_dn_changes": True, "ssl_allow_san_changes": True}


async def test_a_running_controller_reloads_its_certificate(
    nursery: trio.Nursery, tmp_path: Path, caplog: pytest.LogCaptureFixture, mock_clock: trio.testing.MockClock
) -> None:
    """The key store is rewritten, then damaged, then replaced by a dynamic config. Open connections stay open."""
    path = key_file(tmp_path)
    node = await serve_controller(nursery, **tls(tmp_path, ssl_keystore_location=path), **OTHER_NAMES)

    async def changed(text: str) -> bytes:
        await reported(caplog, text)
        return await served_certificate(node)

    caplog.set_level("INFO")
    async with secured(node, trusting()) as client:
        first = await served_certificate(node)
        key_file(tmp_path)
        mock_clock.jump(CHECK_INTERVAL_S)
        second = await changed("Reloaded the TLS certificate")
        path.write_text("broken")
        mock_clock.jump(CHECK_INTERVAL_S)
        assert await changed("New connections keep the previous certificate") == second != first
        await alter_keystore(client, key_file(tmp_path, HOST))
        third = await changed("Reloaded the TLS certificate")
        assert third not in (first, second)


async def test_malformed_dynamic_tls_configs_keep_the_previous_certificate(
    nursery: trio.Nursery, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A dynamic config may hold any value, such as a path with a null character or a very long password."""
    node = await serve_controller(nursery, **tls(tmp_path))
    async with secured(node, trusting()) as client:
        served = await served_certificate(node)
        for name, value in (("ssl.keystore.location", "a\0b"), ("ssl.key.password", "x" * 2_000)):
            await alter(client, f"listener.name.controller.{name}", value)
            await reported(caplog, "New connections keep the previous certificate")
        assert await served_certificate(node) == served


@pytest.mark.integration
async def test_unfinished_tls_handshakes_do_not_block_other_clients_and_time_out(
    nursery: trio.Nursery, tmp_path: Path, caplog: pytest.LogCaptureFixture, mock_clock: trio.testing.MockClock
) -> None:
    """Heartbeats get responses while the handshakes are pending, and those connections are closed after ten seconds."""
    node = await serve_controller(nursery, **tls(tmp_path))
    async with secured(node, trusting()) as client, AsyncExitStack() as stack:
        epoch = await register(client, node)
        half = [
            await stack.enter_async_context(await trio.open_tcp_stream(HOST, node.services.endpoint.port))
            for _ in range(UNFINISHED)
        ]
        for stream in half:
            await stream.send_all(bytes.fromhex("1603010200"))
        assert not (await heartbeat(client, 1, epoch, node)).is_fenced
        await trio.testing.wait_all_tasks_blocked(0.1)  # until the last handshake has begun
        mock_clock.jump(HANDSHAKE_S_MAX)
        for stream in half:
            assert await stream.receive_some() == b""
    assert sum("took longer than 10 s" in line for line in caplog.messages) == UNFINISHED


@pytest.mark.integration
async def test_a_dynamically_configured_key_store_is_still_used_after_a_restart(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    certificates: list[bytes] = []
    settings = tls(tmp_path, data_directory=tmp_path / "data", **OTHER_NAMES)
    for _ in range(2):
        async with trio.open_nursery() as nursery:
            node = await serve_controller(nursery, **settings)
            if not certificates:
                async with secured(node, trusting()) as client:
                    await alter_keystore(client, key_file(tmp_path, HOST))
            await reported(caplog, "Reloaded the TLS certificate")
            certificates.append(await served_certificate(node))
            nursery.cancel_scope.cancel()
    assert certificates[0] == certificates[1]
