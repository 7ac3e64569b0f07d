"""Tests inter-broker connections without sockets: the choice of address and API version, and reauthentication."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from pykraft.broker.controller_client.channel import NoCommonVersionError
from pykraft.broker.replication import peers
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from tests.broker.replicas import Broker


async def test_peer_address_prefers_the_same_listener_and_the_bound_port_of_an_in_process_broker():
    broker, neighbour = Broker(0), Broker(1)
    ends = [
        BrokerEndpoint(name=name, host=name.lower(), port=port) for port, name in enumerate(["A", "PLAINTEXT", "Z"])
    ]
    broker.apply(RegisterBrokerRecord(broker_id=1, end_points=ends))
    assert [peers.peer_address(broker.state, each) for each in (1, 2, 9)] == [("plaintext", 1), None, None]
    peers.neighbours()["cluster", 1] = peers.Neighbour(neighbour.state, neighbour.replicas)
    neighbour.state.port = 77
    assert peers.peer_address(broker.state, 1) == ("plaintext", 1)
    neighbour.state.advertised_port, broker.state.peer_host = 1, "inside"
    assert peers.peer_address(broker.state, 1) == ("inside", 77)
    for name, port in ("Z", 2), ("UNKNOWN", 0):
        broker.state.listener_name = name
        assert peers.peer_address(broker.state, 1) == ("inside", port)


def connection_of(*, has_sasl):
    security = SimpleNamespace(protocol=SimpleNamespace(has_sasl=has_sasl))
    broker = SimpleNamespace(release="3.9.1", listener_setup=SimpleNamespace(peer_security=security))
    stream, inner = MagicMock(), AsyncMock()
    stream.socket.getpeername.return_value = "address", 9092
    return peers.PeerConnection(broker, inner, stream, "host"), inner


@pytest.mark.parametrize(
    ("has_sasl", "session_ms", "times_s"), [(False, 0, []), (True, 0, [10]), (True, 100_000, [10, 95, 180])]
)
async def test_a_broker_reauthenticates_after_85_percent_of_the_sasl_session_lifetime(
    autojump_clock, monkeypatch, has_sasl, session_ms, times_s
):
    async def log_in(connection, security, host, address):
        seen.append((trio.current_time(), host, address))
        return session_ms

    monkeypatch.setattr(peers, "log_in", log_in)
    (peer, _), seen = connection_of(has_sasl=has_sasl), []
    for time_s in (10, 94.95, 95, 179.95, 180):
        await trio.sleep_until(time_s)
        await peer.send(FetchRequestData(), 12)
    assert seen == [(each, "host", "address") for each in times_s]


async def test_a_request_has_the_highest_version_that_both_brokers_support():
    peer, inner = connection_of(has_sasl=False)
    for highest, given in (12, None), (99, None), (99, 5):
        peer.versions[ApiKey.FETCH] = 0, highest
        await peer.send(FetchRequestData(), given)
    assert [each.args[1] for each in inner.ask.await_args_list] == [12, 17, 5]
    with pytest.raises(NoCommonVersionError):
        peer.version(ApiKey.LIST_OFFSETS)


@pytest.mark.parametrize("security", [None, "plain", "tls"])
@pytest.mark.parametrize("versions", [None, {"known": True}])
async def test_a_peer_connection_uses_the_advertised_host_for_tls_and_sends_api_versions_if_needed(
    monkeypatch, security, versions
):
    broker, stream = Broker(0), MagicMock(trio.SocketStream, socket=MagicMock())
    ends = [BrokerEndpoint(name="PLAINTEXT", host="advertised", port=1)]
    broker.apply(RegisterBrokerRecord(broker_id=1, end_points=ends))
    settings = security and SimpleNamespace(context="context" if security == "tls" else None, protocol=MagicMock())
    broker.state.listener_setup = SimpleNamespace(peer_security=settings, inter_broker_name=None)
    broker.state.peer_host = "inside"
    stream.__aenter__.return_value, stream.socket.getsockname.return_value = stream, ("own", 5)
    mocks = {name: AsyncMock(return_value=stream) for name in ("open_stream", "connect_tls")}
    mocks["request_api_versions"] = AsyncMock(return_value=ApiVersionsResponseData())
    for name, each in (mocks | {"LeanSocketStream": MagicMock()}).items():
        monkeypatch.setattr(peers, name, each)
    async with peers.connect_to_broker(broker.state, 1, "test", versions):
        assert "own:5" in peers.OWN_CONNECTIONS
    assert "own:5" not in peers.OWN_CONNECTIONS
    assert {name: [call.args[-1] for call in each.await_args_list] for name, each in mocks.items()} == {
        "open_stream": [1],
        "connect_tls": ["advertised"] * (security == "tls"),
        "request_api_versions": [] if versions else [0],
    }


async def test_a_broker_that_is_not_registered_cannot_be_reached():
    with pytest.raises(ConnectionError):
        async with peers.connect_to_broker(Broker(0).state, 9, "test"):
            pass
