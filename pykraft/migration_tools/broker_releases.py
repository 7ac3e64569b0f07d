"""Asks brokers whether they predate Kafka 3.8. A ZooKeeper-mode broker's registration does not show its release."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from pykraft.client.quorum import NodeRequestError, connected
from pykraft.common.address import HostPort
from pykraft.config.listeners import SecurityProtocol
from pykraft.image.model import BrokerRegistration
from pykraft.protocol.api import ApiKey

_PRODUCE_VERSION_OF_3_8: Final = 11
_WITHOUT_TLS: Final = SecurityProtocol.PLAINTEXT, SecurityProtocol.SASL_PLAINTEXT


async def are_all_before_3_8(brokers: Iterable[BrokerRegistration], timeout_s: float) -> bool:
    """Return whether each broker's ApiVersions shows an older release. False if one cannot be asked without TLS."""
    for broker in brokers:
        if not await _is_before_3_8(broker, timeout_s):
            return False
    return True


async def _is_before_3_8(broker: BrokerRegistration, timeout_s: float) -> bool:
    for listener in broker.listeners:
        if listener.security_protocol in _WITHOUT_TLS:
            with suppress(NodeRequestError):
                async with connected(str(HostPort(listener.host, listener.port)), timeout_s) as node:
                    return node.version(ApiKey.PRODUCE) < _PRODUCE_VERSION_OF_3_8
    return False
