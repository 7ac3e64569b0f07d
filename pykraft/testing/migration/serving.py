"""Describes how a command offers a migration to other processes. Does no IO."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from pykraft.broker.endpoints import NODE_LISTENER
from pykraft.common.address import HostPort
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig
from pykraft.journal.journal import Journal
from pykraft.server.events import Emit
from pykraft.server.node import Node
from pykraft.testing.clusters.cluster_layout import BrokerSpec
from pykraft.toolkit.migration.settings.setting_readers import INTER_BROKER_LISTENER


@dataclass(frozen=True, slots=True)
class Reporting:
    """Where a command wants the requests, the events and the starts of pykraft's controllers, as in `Quorum.of`."""

    journal: Journal
    emit: Emit
    on_start: Callable[[Node], None] | None = None


@dataclass(frozen=True, slots=True)
class Serving:
    """The options that `pykraft cluster` has and `kafka_migration` lacks. Their meanings are as in `Cluster`.

    As in a `Cluster`, the brokers and the controllers then share one journal and one set of fault rules.
    """

    places: Mapping[int, BrokerSpec]
    host: str
    advertised_host: str | None
    bootstrap_port: int | None
    stored_bytes_max: int | None
    reporting: Reporting

    @property
    def is_advertised(self) -> bool:
        """Whether clients get addresses at which this process may not reach the brokers."""
        return self.advertised_host is not None or any(each.advertised_port for each in self.places.values())

    def listener_settings(self, file: KafkaConfig, broker_id: int, free_port: Callable[[], int]) -> dict[str, str]:
        """Return the settings that move the listener for clients of a broker's local `file` to its place.

        With advertised addresses, the nodes use a second listener on loopback among themselves.
        """
        place, listeners = self.places[broker_id], dict(file.listeners)
        name, local = next(iter(listeners.items()))
        bound = listeners[name] = HostPort(self.host, place.port or local.port)
        if not self.is_advertised:
            return {"listeners": _listeners_text(listeners)}
        listeners[NODE_LISTENER] = HostPort(local.host, free_port())
        advertised = HostPort(self.advertised_host or bound.host, place.advertised_port or bound.port)
        return {
            "listeners": _listeners_text(listeners),
            "advertised.listeners": _listeners_text(listeners | {name: advertised}),
            PROTOCOL_MAP: f"{file[PROTOCOL_MAP]},{NODE_LISTENER}:PLAINTEXT",
            INTER_BROKER_LISTENER: NODE_LISTENER,
        }


def _listeners_text(listeners: Mapping[str, HostPort]) -> str:
    return ",".join(f"{name}://{address}" for name, address in listeners.items())
