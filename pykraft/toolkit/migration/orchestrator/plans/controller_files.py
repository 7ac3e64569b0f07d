"""Derives complete controller files, and pykraft's own client settings, from the brokers' files. Pure."""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from pykraft.common.address import HostPort
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, PROTOCOL_MAP, VOTERS, KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.config.properties import properties_text
from pykraft.security.login_contexts import PLAIN_MODULE
from pykraft.toolkit.migration.settings.controller_settings import (
    BROKER_SESSION_TIMEOUT,
    BrokerSettings,
    carry_of,
    plugin_settings,
    providers_for,
)
from pykraft.toolkit.migration.settings.effective_config import DEFAULT_SESSION_MS, ZOOKEEPER_SESSION_TIMEOUT
from pykraft.toolkit.migration.settings.logins import (
    CONTROLLER_MECHANISM,
    ENABLED_MECHANISMS,
    JAAS,
    Connection,
    client_login,
    jaas_text,
    super_users,
)
from pykraft.toolkit.migration.settings.setting_readers import (
    ACCEPTING,
    AUTHORIZER,
    CONTROL_PLANE_LISTENER,
    MIGRATION_FLAG,
    PRINCIPAL_BUILDER,
    SUPER_USERS,
    ZOOKEEPER_CONNECT,
    Carry,
    group_of,
    plugin_keys,
)

LOG_DIRECTORY: Final = "/var/lib/kafka-controller"
QUORUM_USER: Final = "kraft-quorum"
"""The SASL user for the controller listener, used if the inter-broker login does not work there."""

_LOOPBACK: Final = ("localhost", "127.", "[::1]")


class Quorum(NamedTuple):
    """The new controllers: their addresses by id, and their log directory, in which {id} is replaced."""

    addresses: Mapping[int, HostPort]
    is_dynamic: bool = False
    log_directory: str = LOG_DIRECTORY


class ControllerFiles(NamedTuple):
    """The generated properties files: `texts` by controller id, with `notes` for the operator to check.

    `client` holds pykraft's settings for connecting to the controllers, if any are needed. `broker_client` holds its
    settings for connecting to the brokers, if those differ.
    """

    texts: dict[int, str]
    client: str | None
    broker_client: str | None
    notes: list[str]


def controller_files(
    brokers: Mapping[str, KafkaConfig], quorum: Quorum, zookeeper_connect: str, password: str
) -> ControllerFiles:
    """Generate the controllers' properties files from the brokers' configs. Raises ConfigError.

    `brokers` has the configs by file name, as `to_carry_over` returns them. `zookeeper_connect` is the fallback if the
    brokers have no common, non-loopback value. The controller listener copies the inter-broker listener's security, so
    that nodes keep their principals. If that login would not work, QUORUM_USER is set up with `password`.
    """
    first, settings = next(iter(brokers.values())), BrokerSettings(brokers)
    carried, notes = _carried(settings, first, next(iter(brokers)))
    theirs, needs_own_user = Connection.to_brokers(first), _needs_own_user(brokers.values())
    listener = _listener_name(brokers.values(), _with_sasl(theirs.protocol) if needs_own_user else theirs.protocol)
    own, security = _security(theirs, listener, password, needs_own_user=needs_own_user)
    if own.user == QUORUM_USER and AUTHORIZER in carried and SUPER_USERS not in settings.differing:
        carried[SUPER_USERS] = ";".join(filter(None, [carried.get(SUPER_USERS), f"User:{QUORUM_USER}"]))
    protocols = f"{listener}:{own.protocol.name},{theirs.listener}:{theirs.protocol.name}"
    if plugin_keys(own.config):
        carried = plugin_settings(first) | carried
    carried |= providers_for(security | carried, first)
    zookeeper = {key: value for key, value in carried.items() if key.startswith("zookeeper.")}
    shared = {
        "The controller listener": security,
        "From the brokers: in KRaft mode the controllers read these settings": {
            key: value for key, value in carried.items() if key not in zookeeper and key != PROTOCOL_MAP
        },
        "Until the migration is finalized": {
            MIGRATION_FLAG: "true",
            ZOOKEEPER_CONNECT: _connect(brokers.values()) or zookeeper_connect,
            **zookeeper,
        },
    }
    texts = {
        node_id: _text({"This controller": _identity(quorum, node_id, listener) | {PROTOCOL_MAP: protocols}, **shared})
        for node_id in quorum.addresses
    }
    per_host = [key for key in security if theirs.prefix + key.removeprefix(own.prefix) in settings.differing]
    if needs_own_user:
        per_host = [key for key in per_host if key != own.jaas_key]
    if per_host:
        notes.append(
            f"The controller listener has the values of {next(iter(brokers))} too, in {', '.join(per_host)}: give each"
            " controller, and pykraft's client file, an identity of its own."
        )
    if own.protocol.has_tls:
        notes.append("The controllers and pykraft use the brokers' store paths: put stores there, or edit the paths.")
    if own.protocol.has_sasl and own.jaas_key not in own.config:
        notes.append("The brokers log in with a JAAS file: give it to the controllers, and add a login for pykraft.")
    client = None if own.protocol is SecurityProtocol.PLAINTEXT else _client(own, first, "controllers")
    return ControllerFiles(texts, client, _client(theirs, first, "brokers") if own.user == QUORUM_USER else None, notes)


def _carried(settings: BrokerSettings, first: KafkaConfig, first_name: str) -> tuple[dict[str, str], list[str]]:
    undecided = [key for key in settings.differing if carry_of(key) is not Carry.ANY]
    carried = {key: value for key, value in settings.first.items() if key not in undecided}
    if ZOOKEEPER_SESSION_TIMEOUT not in first and BROKER_SESSION_TIMEOUT not in undecided:
        carried[BROKER_SESSION_TIMEOUT] = str(DEFAULT_SESSION_MS)
    notes = []
    if undecided:
        notes.append(f"The brokers differ in {', '.join(undecided)}: choose a value and add it to every controller.")
    if own := [key for key in settings.differing if key not in undecided]:
        notes.append(f"The brokers differ in {', '.join(own)}: the controllers have the values of {first_name}.")
    return carried, notes


def _listener_name(brokers: Iterable[KafkaConfig], protocol: SecurityProtocol) -> str:
    """Choose a controller listener name that does not conflict with the brokers' listeners or protocol maps.

    CONTROLLER may be taken, because Kafka's manual also uses it for the control plane listener.
    """
    suffixes = {PROTOCOL_MAP: "", "listeners": "", CONTROL_PLANE_LISTENER: ":"}
    texts = (broker.written.get(key, "") + suffix for broker in brokers for key, suffix in suffixes.items())
    entries = ",".join(texts).upper().replace(" ", "").split(",")
    used = ",".join(entry for entry in entries if entry.partition(":")[2] != protocol.name)
    names = ("CONTROLLER", *(f"KRAFT{number or ''}" for number in range(len(used) + 1)))
    return next(name for name in names if f"{name}:" not in used)


def _with_sasl(protocol: SecurityProtocol) -> SecurityProtocol:
    return SecurityProtocol.SASL_SSL if protocol.has_tls else SecurityProtocol.SASL_PLAINTEXT


def _needs_own_user(brokers: Iterable[KafkaConfig]) -> bool:
    """Whether the controller listener needs its own SASL user because the inter-broker login would not work there.

    New controllers have no SCRAM users and no ACLs yet.
    """
    for broker in brokers:
        own = Connection.to_brokers(broker)
        if own.mechanism.startswith("SCRAM"):
            return True
        if broker.is_set(AUTHORIZER) and SUPER_USERS not in broker.unknown:
            principal, allowed = own.principal_of(own), super_users(broker)
            if not allowed or principal not in (None, *allowed):
                return True
    return False


def _security(
    theirs: Connection, listener: str, password: str, *, needs_own_user: bool
) -> tuple[Connection, dict[str, str]]:
    """Return the controller listener's (Connection, TLS and SASL settings), based on the inter-broker listener.

    `theirs` is the inter-broker connection. With `needs_own_user`, the login is QUORUM_USER over SASL/PLAIN.
    """
    own, names = theirs._replace(listener=listener), theirs.settings(ACCEPTING)
    if theirs.protocol.has_sasl and f"{theirs.prefix}ssl.client.auth" not in theirs.config:
        names.pop("ssl.client.auth", None)
    if needs_own_user:
        own = own._replace(protocol=_with_sasl(own.protocol), mechanism="PLAIN")
        options = {"username": QUORUM_USER, "password": password, f"user_{QUORUM_USER}": password}
        names = {name: value for name, value in names.items() if name.startswith("ssl.")}
        names[f"plain.{JAAS}"] = jaas_text(PLAIN_MODULE, options)
    if (builder := theirs.prefix + PRINCIPAL_BUILDER) in theirs.config:
        names[PRINCIPAL_BUILDER] = theirs.config.written[builder]
    if own.protocol.has_sasl:
        names[ENABLED_MECHANISMS] = own.mechanism
    settings = {CONTROLLER_MECHANISM: own.mechanism} if own.protocol.has_sasl else {}
    settings |= {own.prefix + name: value for name, value in names.items()}
    return own._replace(config=KafkaConfig.of_other_machine(settings)), settings


def _identity(quorum: Quorum, node_id: int, listener: str) -> dict[str, str]:
    addresses = sorted(quorum.addresses.items())
    if quorum.is_dynamic:
        peers = {BOOTSTRAP_SERVERS: ",".join(str(address) for _, address in addresses)}
    else:
        peers = {VOTERS: ",".join(f"{id_}@{address}" for id_, address in addresses)}
    return {
        "process.roles": "controller",
        "node.id": str(node_id),
        **peers,
        CONTROLLER_LISTENERS: listener,
        "listeners": f"{listener}://{quorum.addresses[node_id]}",
        "log.dirs": quorum.log_directory.replace("{id}", str(node_id)),
    }


def _connect(brokers: Iterable[KafkaConfig]) -> str:
    """Return the brokers' zookeeper.connect, or "" if they disagree on it or it has a loopback address."""
    connect, *others = {broker.known.get(ZOOKEEPER_CONNECT, "") for broker in brokers}
    is_local = any(server.strip().startswith(_LOOPBACK) for server in connect.split(","))
    return "" if others or is_local else connect


def _client(own: Connection, broker: KafkaConfig, servers: str) -> str:
    settings = {"security.protocol": own.protocol.name, **({"sasl.mechanism": own.mechanism} if own.mechanism else {})}
    for name, value in own.settings().items():
        settings[name if group_of(name) else name.partition(".")[2]] = value
    if (login := client_login(own)) is not None:
        settings[JAAS] = login
    return _text({f"The connection of pykraft to the {servers}": settings | providers_for(settings, broker)})


def _text(sections: Mapping[str, Mapping[str, str]]) -> str:
    return "\n".join(f"# {title}\n{properties_text(settings)}" for title, settings in sections.items() if settings)
