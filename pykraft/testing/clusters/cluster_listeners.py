"""Derives each broker's listeners from the cluster-wide `listeners` setting. Does no IO.

The ports in the setting belong to the first broker. For another broker they are shifted by the difference between its
configured port and the first broker's. Without configured ports, they increase by one per broker.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from pykraft.broker.endpoints import NODE_LISTENER
from pykraft.broker.network.listener_settings import listener_protocols
from pykraft.broker.state import HOST
from pykraft.common.address import PORT_MAX, HostPort
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.authorizer import NODE_PRINCIPAL
from pykraft.security.login_contexts import require_context
from pykraft.security.settings import SecuritySettings
from pykraft.testing.clusters.cluster_layout import BrokerSpec, check_hosts, check_number, local_host

_OWN_NAMES: Final = ("CONTROLLER", NODE_LISTENER)
_INTER_BROKER_KEYS: Final = ("inter.broker.listener.name", "security.inter.broker.protocol")


class ClusterListeners:
    """The brokers' listeners in a cluster with an explicit `listeners` setting. Raises ConfigError, SecurityError.

    `protocols` maps the name of each client listener to its security protocol. `shared` has extra settings that all
    nodes need, and `peer_host` is the host at which brokers reach each other. If brokers authenticate to each other
    with SCRAM, `scram_users` maps their user name to its password.
    """

    def __init__(
        self, settings: Mapping[str, str], places: Sequence[BrokerSpec], host: str, advertised_host: str | None
    ) -> None:
        config = KafkaConfig.of(settings)
        self._bound, self._advertised = config.listeners, config.advertised_listeners
        if taken := [name for name in self._bound if name in _OWN_NAMES]:
            raise ConfigError(f"listeners has {taken[0]}, which the cluster sets up itself: remove it")
        self.protocols = listener_protocols(config)
        self.is_secured = any(each is not SecurityProtocol.PLAINTEXT for each in self.protocols.values())
        self._places = list(places)
        for name, address in self._bound.items():
            check_hosts(address.host or host, self._advertised.get(name, HostPort("", 0)).host or advertised_host)
        self._check_ports()
        self.shared: dict[str, str] = {}
        name, is_named = config.inter_broker_listener_name, any(map(config.is_set, _INTER_BROKER_KEYS))
        self._own: dict[str, str] = {}
        if is_named or (name in self._bound and not self.is_secured):
            self.peer_host = local_host(self._bound[name].host or host)
        else:
            self.peer_host = HOST
            mapped = [f"{key}:{each.name}" for key, each in self.protocols.items()]
            self._own = {
                PROTOCOL_MAP: ",".join([*mapped, f"{NODE_LISTENER}:PLAINTEXT"]),
                "inter.broker.listener.name": NODE_LISTENER,
            }
        self.are_brokers_anonymous = not self.is_secured or (
            is_named and self.protocols[name] is SecurityProtocol.PLAINTEXT
        )
        """Whether the brokers are User:ANONYMOUS to the controllers or to each other."""
        self.scram_users: dict[str, str] = {}
        mechanism = config.get("sasl.mechanism.inter.broker.protocol", "")
        if is_named and self.protocols[name].has_sasl and mechanism.startswith("SCRAM-"):
            options = require_context(SecuritySettings(config, name, mechanism)).password_options()
            self.scram_users[options["username"]] = options["password"]
        if self._own or self.is_secured:
            self.shared["super.users"] = ";".join(filter(None, [config.get("super.users"), NODE_PRINCIPAL]))

    def settings_of(self, place: BrokerSpec) -> dict[str, str]:
        """Return a broker's listener settings. A broker that is added later gets `place.port` and free ports."""
        settings = dict(self._own)
        for key, addresses in zip(("listeners", "advertised.listeners"), self._addresses(place), strict=True):
            if self._own:
                addresses[NODE_LISTENER] = HostPort(HOST, 0)
            settings[key] = ",".join(f"{name}://{address}" for name, address in addresses.items())
        return settings

    def _addresses(self, place: BrokerSpec) -> tuple[dict[str, HostPort], dict[str, HostPort]]:
        """Return a broker's bind addresses and advertised addresses, each by listener name.

        Port 0 in a result stands for the port in `place`, or else for any free port.
        """
        first, distance, advertised_distance = self._places[0], None, None
        if place in self._places:
            distance = place.port - first.port if place.port and first.port else self._places.index(place)
            advertised_distance = (place.advertised_port or 0) - (first.advertised_port or 0) or distance
        return _moved(self._bound, distance), _moved(self._advertised, advertised_distance)

    def _check_ports(self) -> None:
        first, name = self._places[0], next(iter(self._bound))
        for key, given, port in (
            ("listeners", self._bound, first.port),
            ("advertised.listeners", self._advertised, first.advertised_port),
        ):
            if port and name in given and given[name].port not in (0, port):
                raise ConfigError(
                    f"{key} has the port {given[name].port} for {name}, which contradicts the port {port}"
                )
        ports = Counter[int]()
        for place in self._places:
            bound = [each.port for each in self._addresses(place)[0].values()]
            ports.update(filter(None, [bound[0] or place.port, *bound[1:]]))
        if clashes := [port for port, count in ports.items() if count > 1]:
            raise ConfigError(
                f"two listeners would have the port {clashes[0]}, since the ports count up from broker to broker: give"
                " the listeners ports that are further apart, or 0 for free ones"
            )


def _moved(addresses: Mapping[str, HostPort], distance: int | None) -> dict[str, HostPort]:
    def port(name: str, given: int) -> int:
        if not given or distance is None:
            return 0
        return check_number(f"a port of the listener {name}", given + distance, 1, PORT_MAX)

    return {name: HostPort(each.host, port(name, each.port)) for name, each in addresses.items()}
