"""Tests which credentials the migration's behaviour check uses to connect to a broker's listener."""

from types import SimpleNamespace

import pytest

from pykraft.client.quorum import NodeRequestError
from pykraft.config.listeners import SecurityProtocol
from pykraft.protocol.api import ApiKey
from pykraft.toolkit.migration.behaviour.listener import Listener, connected_to_listener
from tests.toolkit.migration.behaviour.scripted_broker import ScriptedBroker

SSL_LOGIN = SimpleNamespace(protocol=SecurityProtocol.SSL)


@pytest.fixture
async def address(nursery):
    listeners = (await ScriptedBroker().start(nursery)).brokers[1].values()
    return next(each.address for each in listeners if each.protocol is SecurityProtocol.PLAINTEXT)


async def test_the_configured_credentials_are_not_used_for_a_plaintext_listener(address):
    async with connected_to_listener("A", Listener(address, SecurityProtocol.PLAINTEXT), 60, SSL_LOGIN) as node:
        assert node.supports(ApiKey.METADATA, 1)


@pytest.mark.parametrize("login", [None, SSL_LOGIN])
async def test_connecting_to_a_sasl_ssl_listener_without_sasl_ssl_credentials_raises(address, login):
    with pytest.raises(NodeRequestError, match="no login for A, which uses SASL_SSL"):
        connected_to_listener("A", Listener(address, SecurityProtocol.SASL_SSL), 60, login)
