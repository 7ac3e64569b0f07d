"""A broker's listeners as data: their addresses and protocols, and the one that other brokers use; no IO."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Protocol

from pykraft.config.listeners import SecurityProtocol

if TYPE_CHECKING:
    from pykraft.security.client import ClientSecurity

NODE_LISTENER: Final = "PYKRAFT_BROKERS"
"""The inter-broker listener that a cluster adds on the loopback address, if its settings name none."""
NODE_PRINCIPAL: Final = "Node:pykraft"
"""The peers of NODE_LISTENER, and of the controllers in a cluster with TLS or SASL. Logins give only `User:`."""


class ListenerAddress(Protocol):
    """Where a listener binds and what it advertises, by default the same. A broker has these fields for its first."""

    listener_name: str
    host: str
    port: int
    advertised_host: str | None
    advertised_port: int | None


@dataclass(slots=True)
class AdditionalListener:
    """A `ListenerAddress` after the first. Port 0 becomes the bound port, which the broker keeps for its restarts."""

    listener_name: str
    host: str
    port: int
    advertised_host: str | None = None
    advertised_port: int | None = None


@dataclass(slots=True)
class ListenerSetup:
    """What Kafka's settings add to a broker's first listener. A listener that `protocols` lacks is PLAINTEXT."""

    additional: list[AdditionalListener] = field(default_factory=list)
    protocols: Mapping[str, SecurityProtocol] = field(default_factory=dict)
    inter_broker_name: str | None = None
    """By default that of the first listener."""
    peer_security: ClientSecurity | None = None
    """The TLS and SASL of connections to the inter-broker listeners."""

    def protocol_of(self, name: str) -> SecurityProtocol:
        """Return the security protocol of a listener."""
        return self.protocols.get(name, SecurityProtocol.PLAINTEXT)
