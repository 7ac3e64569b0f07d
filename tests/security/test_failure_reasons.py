"""A connection that fails is reported with its real reason, and an outage of ZooKeeper only once."""

import logging
import ssl
from contextlib import suppress

import pytest
import trio
import trustme

from pykraft.client.quorum import NodeRequestError, connected
from pykraft.common.polling import async_poll
from pykraft.lab.ports import free_port
from pykraft.security.client import ClientSecurity
from pykraft.security.login_contexts import PLAIN_MODULE
from pykraft.security.tls import accept_tls
from pykraft.security.zookeeper import ZooKeeperSecurity
from pykraft.toolkit.migration.settings.logins import jaas_text
from pykraft.zookeeper import kazoo_log
from pykraft.zookeeper.errors import ConnectTimeoutError
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper
from tests.security.certificates import HOST, authority, trust_file
from tests.zookeeper.stub_server import StubServer

pytestmark = pytest.mark.integration


async def tls_server(nursery, issuer):
    """Return the address of a listener that requires a client's certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    issuer.issue_cert(HOST).configure_cert(context)
    context.verify_mode = ssl.CERT_REQUIRED

    async def serve(stream):
        with suppress(OSError):
            await accept_tls(stream, context)
        await trio.sleep_forever()

    (listener,) = await trio.open_tcp_listeners(0, host=HOST)
    nursery.start_soon(trio.serve_listeners, serve, [listener])
    return f"{HOST}:{listener.socket.getsockname()[1]}"


@pytest.mark.parametrize(
    ("is_trusted", "suites", "reason"),
    [
        (False, "", r"add its CA to zookeeper\.ssl\.truststore"),
        (True, "", "rejected pykraft's certificate"),
        (True, "TLS_AES_128_GCM_SHA256", r"not in zookeeper\.ssl\.cipher\.suites"),
    ],
)
async def test_a_zookeeper_tls_failure_is_reported_even_if_another_server_is_down(
    nursery, tmp_path, is_trusted, suites, reason
):
    address = await tls_server(nursery, authority() if is_trusted else trustme.CA())
    settings = {"client.enable": "true", "truststore.location": str(trust_file(tmp_path)), "cipher.suites": suites}
    security = ZooKeeperSecurity.of({f"zookeeper.ssl.{key}": value for key, value in settings.items()})
    config = ZooKeeperConfig(connect=f"{address},{HOST}:{free_port()}", connection_timeout_ms=2000, security=security)
    with pytest.raises(ConnectTimeoutError, match=reason):
        async with open_zookeeper(config):
            pass


@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
async def test_a_client_certificate_rejected_after_the_handshake_is_reported_as_such(nursery, tmp_path, protocol):
    settings = {
        "security.protocol": protocol,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(trust_file(tmp_path)),
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": jaas_text(PLAIN_MODULE, {"username": "a", "password": "b"}),
    }
    with pytest.raises(NodeRequestError, match="rejected pykraft's certificate"):
        async with connected(await tls_server(nursery, authority()), 30, ClientSecurity.of_client(settings)):
            pass


async def test_a_closed_port_is_reported_as_connection_refused():
    with pytest.raises(NodeRequestError, match="Connection refused"):
        async with connected(f"{HOST}:{free_port()}", 30):
            pass


@pytest.mark.parametrize(("reminder_s", "warnings"), [(600, 1), (0, 7)])
async def test_a_zookeeper_outage_logs_one_warning_then_reminders_and_its_end(
    nursery, caplog, monkeypatch, reminder_s, warnings
):
    """The connection to ZooKeeper breaks, and six attempts to reconnect fail."""
    server = StubServer({})
    await nursery.start(server.serve)
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(kazoo_log, "REMINDER_S", reminder_s)

    async def is_back():
        return "Connected to ZooKeeper" in caplog.text

    async with open_zookeeper(ZooKeeperConfig(connect=server.address)) as port:
        await async_poll(is_back, 30)  # This old server has closed the first connection.
        caplog.clear()
        server.hang_ups = 6
        await port.break_connection(expires=False)
        await async_poll(is_back, 30)
    assert [record.levelname for record in caplog.records] == ["WARNING"] * warnings + ["INFO"]
