"""Tests of a controller with two listeners: TLS for brokers, and plaintext for a local administrator."""

from pathlib import Path
from typing import Final

import pytest
import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_cluster_response import DescribeClusterResponseData
from pykraft.security.client import ClientSecurity
from pykraft.server.network.connection_limits import ListenError
from pykraft.server.network.listener import bind
from pykraft.server.node import AdditionalListener, Node, NodeSettings, run_node
from pykraft.transport import connect
from tests.security.certificates import HOST, key_file, trust_file

CONTROLLERS: Final = 2
"""The DescribeCluster endpoint type for controllers (KIP-919)."""


async def test_each_listener_has_its_own_protocol(nursery: trio.Nursery, tmp_path: Path) -> None:
    config = ControllerConfig.from_properties(
        {
            "controller.listener.names": "CONTROLLER,LOCAL",
            "listener.security.protocol.map": "CONTROLLER:SSL,LOCAL:PLAINTEXT",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(key_file(tmp_path)),
        }
    )
    settings = NodeSettings(tmp_path / "data", port=0, additional_listeners=(AdditionalListener("LOCAL", HOST, 0),))
    node: Node = await nursery.start(run_node, config, settings, lambda *_, **__: None)
    own = await node.writer.read(lambda image: image.controllers[node.services.config.node_id])
    ports = {each.name: each.port for each in own.listeners}
    assert ports["CONTROLLER"] == node.services.endpoint.port
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(trust_file(tmp_path))}
    encrypted = ClientSecurity.of_client({"security.protocol": "SSL", **trust})
    for listener, security, other in (("CONTROLLER", encrypted, None), ("LOCAL", None, encrypted)):
        async with connect(HOST, ports[listener], "test", security=security) as connection:
            request = DescribeClusterRequestData(endpoint_type=CONTROLLERS)
            response = await connection.ask(request, 1, DescribeClusterResponseData)
            assert [each.port for each in response.brokers] == [ports[listener]]
        with pytest.raises((OSError, trio.BrokenResourceError)):
            async with connect(HOST, ports[listener], "test", security=other) as connection:
                await connection.ask(DescribeClusterRequestData(), 1, DescribeClusterResponseData)


async def test_a_start_that_fails_leaves_no_port_in_use(tmp_path: Path) -> None:
    (taken,) = await bind(HOST, 0)
    (free,) = await bind(HOST, 0)
    port = free.socket.getsockname()[1]
    await free.aclose()
    async with taken:
        further = (AdditionalListener("LOCAL", HOST, taken.socket.getsockname()[1]),)
        config = ControllerConfig.from_properties({"controller.listener.names": "CONTROLLER,LOCAL"})
        with pytest.raises(ListenError) as refused:
            await run_node(
                config, NodeSettings(tmp_path, port=port, additional_listeners=further), lambda *_, **__: None
            )
        (again,) = await bind(HOST, port)
        await again.aclose()
        assert str(taken.socket.getsockname()[1]) in str(refused.value)
