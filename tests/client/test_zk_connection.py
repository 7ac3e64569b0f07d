"""Tests that the migration tools log ZooKeeper's address while they wait for it to respond."""

import socket

import pytest

from pykraft.client import zk_connection
from pykraft.zookeeper import kazoo_port
from pykraft.zookeeper.errors import ConnectTimeoutError


@pytest.mark.integration
async def test_waiting_for_an_unresponsive_zookeeper_logs_its_address(monkeypatch, caplog):
    monkeypatch.setattr(kazoo_port, "SLOW_CONNECTION_S", 0)
    monkeypatch.setattr(zk_connection, "ZOOKEEPER_TIMEOUT_MS", 1000)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(ConnectTimeoutError):
            async with zk_connection.zookeeper(address):
                pass
    assert f"Waiting for ZooKeeper at {address}" in caplog.messages
