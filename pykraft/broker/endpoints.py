"""A broker's listeners as data: their addresses and protocols, and the one that other brokers use; no IO."""

from __future__ import annotations  # noqa: TID251 - reading the annotations would run the lazy imports

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, Protocol

from pykraft.config.listeners import SecurityProtocol
lazy from pykraft.security.client import ClientSecurity

NODE_LISTENER: Final = "PYKRAFT_BROKERS"
"""The name of the loopback listener that a test cluster adds if its settings specify no inter-broker listener."""


class ListenerAddress(Protocol):
    """A listener's bind address and its advertised address, which defaults to the bind address.

    A broker's state has these fields for its first listener.
    """

    listener_name: str
    host: str
    port: int
    advertised_host: str | None
    advertised_port: int | None


@dataclass(slots=True)
class AdditionalListener:
    """The address of a broker's second or later listener.

    Port 0 is replaced by the bound port, which the broker keeps across restarts.
    """

    listener_name: str
    host: str
    port: int
    advertised_host: str | None = None
    advertised_port: int | None = None


@dataclass(slots=True)
class ListenerSetup:
    """A broker's additional listeners and security settings. A listener missing from `protocols` is PLAINTEXT."""

    additional: list[AdditionalListener] = field(default_factory=list)
    protocols: Mapping[str, SecurityProtocol] = field(default_factory=dict)
    inter_broker_name: str | None = None
    """The name of the inter-broker listener; None means the first listener."""
    peer_security: ClientSecurity | None = None
    """The TLS and SASL settings for connecting to other brokers."""

    def protocol_of(self, name: str) -> SecurityProtocol:
        """Return the security protocol of a listener."""
        return self.protocols.get(name, SecurityProtocol.PLAINTEXT)
