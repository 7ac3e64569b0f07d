"""Reads Kafka's settings for a broker's listeners and their TLS and SASL."""

from pykraft.broker.endpoints import AdditionalListener, ListenerAddress, ListenerSetup
from pykraft.broker.state import BrokerState
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig, listener_prefix
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.security.client import ClientSecurity
from pykraft.security.settings import SecuritySettings
from pykraft.security.support import check_listener
from pykraft.server.network.listener_security import ListenerSecurity
lazy from pykraft.security.unsigned_tokens import unsigned_login


def listener_protocols(properties: KafkaConfig) -> dict[str, SecurityProtocol]:
    """Return each listener's security protocol. Raises ConfigError, also if a setting names an unknown listener."""
    names, protocols = list(properties.listeners), properties.protocol_map
    if not names:
        raise ConfigError("listeners is empty: give at least one, such as SASL_SSL://:0")
    for name in names:
        if name not in protocols:
            raise ConfigError(f"{PROTOCOL_MAP} lacks the listener {name}: add {name}:PLAINTEXT, or another protocol")
    named = dict.fromkeys(properties.advertised_listeners, "advertised.listeners")
    for key in ("inter.broker.listener.name", "security.inter.broker.protocol"):
        if properties.is_set(key):
            named[properties[key].upper()] = key
    for name, key in named.items():
        if name not in names:
            raise ConfigError(f"{key} names {name}, which is not one of the listeners {', '.join(names)}")
    prefixes = tuple(map(listener_prefix, names))
    for key in properties:
        if key.startswith("listener.name.") and not key.startswith(prefixes):
            raise ConfigError(f"{key} concerns no listener: begin it with {' or '.join(prefixes)}")
    return {name: protocols[name] for name in names}


def set_up_listeners(broker: BrokerState, config: ControllerConfig) -> dict[str, ListenerSecurity]:
    """Configure a broker's listeners from its settings, and return the security of each one with TLS or SASL.

    The broker's own host, port and advertised host fill in what the settings leave empty or 0. Raises ConfigError,
    SecurityError.
    """
    properties = config.properties
    protocols = listener_protocols(properties)
    additional = [AdditionalListener(name, broker.host, 0, broker.advertised_host) for name in list(protocols)[1:]]
    broker.listener_name = next(iter(protocols))
    every: list[ListenerAddress] = [broker, *additional]
    for each, (host, port) in zip(every, properties.listeners.values(), strict=True):
        each.host, each.port = host or each.host, port or each.port
        host, port = properties.advertised_listeners.get(each.listener_name, ("", 0))
        each.advertised_host, each.advertised_port = host or each.advertised_host, port or each.advertised_port
        check_listener(properties, each.listener_name)
    name = config.inter_broker_listener_name if config.inter_broker_listener_name in protocols else broker.listener_name
    setup = broker.listener_setup = ListenerSetup(additional, protocols, name)
    secured = [name for name, protocol in protocols.items() if protocol is not SecurityProtocol.PLAINTEXT]
    if not secured:
        return {}
    securities = {each: ListenerSecurity(config, each, is_for_tests=True) for each in secured}
    key = "sasl.mechanism.inter.broker.protocol"
    if protocols[name].has_sasl and properties.get(key) not in securities[name].mechanisms:
        raise ConfigError(
            f"brokers authenticate at the listener {name}: set {key} to {' or '.join(securities[name].mechanisms)}"
        )
    if name in secured:
        more = {}
        if properties.get(key) == "OAUTHBEARER" and protocols[name].has_sasl:
            more["OAUTHBEARER"] = unsigned_login
        setup.peer_security = ClientSecurity(protocols[name], SecuritySettings(properties, name), key, more)
    return securities
