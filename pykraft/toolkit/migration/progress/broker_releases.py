"""Asks brokers how old their Kafka release is. A ZooKeeper-mode broker's registration does not show its release."""

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from pykraft.client.quorum import NodeRequestError, connected
from pykraft.common.address import HostPort
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.image.model import BrokerRegistration
from pykraft.protocol.api import ApiKey

_PRODUCE_VERSION_OF_3_7: Final = 10
_PRODUCE_VERSION_OF_3_8: Final = 11
_WITHOUT_TLS: Final = SecurityProtocol.PLAINTEXT, SecurityProtocol.SASL_PLAINTEXT


async def are_all_before_3_8(brokers: Iterable[BrokerRegistration], timeout_s: float) -> bool:
    """Return whether each broker's ApiVersions shows an older release. False if one cannot be asked without TLS."""
    for broker in brokers:
        version = await _produce_version(broker, timeout_s)
        if version is None or version >= _PRODUCE_VERSION_OF_3_8:
            return False
    return True


async def are_all_since_3_7(
    brokers: Iterable[BrokerRegistration], timeout_s: float, produce_versions: dict[int, int]
) -> bool:
    """Return whether each broker's ApiVersions shows Kafka 3.7 or later. False if one has never responded.

    `produce_versions` keeps the last response by broker id, so that a broker does not seem old while it restarts.
    """
    for broker in brokers:
        if (version := await _produce_version(broker, timeout_s)) is not None:
            produce_versions[broker.id] = version
        if produce_versions.get(broker.id, 0) < _PRODUCE_VERSION_OF_3_7:
            return False
    return True


async def _produce_version(broker: BrokerRegistration, timeout_s: float) -> int | None:
    """Return a broker's highest version of Produce, or None if the broker cannot be asked without TLS."""
    for listener in broker.listeners:
        if listener.security_protocol in _WITHOUT_TLS:
            with suppress(NodeRequestError):
                async with connected(str(HostPort(listener.host, listener.port)), timeout_s) as node:
                    return node.version(ApiKey.PRODUCE)
    return None
