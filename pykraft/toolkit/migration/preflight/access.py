"""Checks that controllers, brokers and pykraft can log in to each other and may send their requests. Pure.

Source: ChannelBuilders.java, ControllerApis.scala, StandardAuthorizerData.authorize (Kafka 3.9).
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, warning
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.settings.broker_rights import has_cluster_action, principal_at
from pykraft.toolkit.migration.settings.logins import (
    ANONYMOUS,
    CONTROLLER_MECHANISM,
    ENABLED_MECHANISMS,
    KEY_STORE,
    TRUST_STORE,
    Connection,
    listeners_of,
    mechanisms_of,
    super_users,
)
from pykraft.toolkit.migration.settings.setting_readers import (
    AUTHORIZER,
    PRINCIPAL_BUILDER,
    STANDARD_AUTHORIZER,
    SUPER_USERS,
    plugin_keys,
)
from pykraft.zookeeper.acl_znodes import AclEntry

CLIENT: Final = "command_config"
"""The plan's key for pykraft's client settings. Findings about pykraft's own connections have it as their subject."""
_UNKNOWN_PRINCIPAL: Final = "an unknown principal"


class _Problem(NamedTuple):
    """A finding without its subject. The files with the same problem share one finding."""

    report: Callable[..., Finding]
    code: Code
    text: str
    remedy: str
    about: str = ""


def check_access(
    brokers: Mapping[str, KafkaConfig],
    controllers: Mapping[str, KafkaConfig],
    client: KafkaConfig | None,
    facts: SurveyedCluster,
) -> list[Finding]:
    """Check from their configs that the nodes can authenticate to each other and are authorized; return findings.

    `client` holds the settings with which pykraft itself connects to the controllers.
    """
    subjects: dict[_Problem, dict[str, None]] = {}

    def add(name: str, problems: Iterable[_Problem]) -> None:
        with suppress(ConfigError):  # The checks of each file report unknown and invalid values.
            for problem in problems:
                subjects.setdefault(problem, {})[name] = None

    has_jaas_file = any(map(_has_jaas_file, brokers.values()))
    for name, controller in controllers.items():
        add(name, _listener(controller, has_jaas_file=has_jaas_file))
        for other, config in {**controllers, **brokers}.items():
            add(other, _node_to_controller(config, controller, has_jaas_file=has_jaas_file))
        if client is not None:
            add(CLIENT, _client_to_controller(client, controller))
        for broker in brokers.values():
            add(name, _controller_to_broker(controller, broker))
            add(name, _rights_at_broker(controller, broker, facts.certificates.get(name), facts.cluster_acls))
            add(name, _further_super_users(controller, broker))
            add(name, _principal_builders(controller, broker))
    return [
        report(code, list(names), text, remedy, about=about)
        for (report, code, text, remedy, about), names in subjects.items()
    ]


def _has_jaas_file(broker: KafkaConfig) -> bool:
    """Whether a broker must be using a JAAS file, because one of its SASL listeners has no sasl.jaas.config."""
    with suppress(ConfigError):
        return any(each.mechanism and each.jaas_key not in broker for each in listeners_of(broker))
    return True


def _no_login(connection: Connection, *, has_jaas_file: bool) -> Iterator[_Problem]:
    if connection.protocol.has_sasl and connection.jaas_key not in connection.config:
        problem = f"has no {connection.mechanism} login for the listener {connection.listener}"
        remedy = f"set {connection.jaas_key}"
        if has_jaas_file:
            remedy += ", or make sure that the node's JVM has a JAAS file whose KafkaServer section has that login"
        yield _Problem(warning if has_jaas_file else blocker, Code.NO_LOGIN, problem, remedy, connection.jaas_key)


def _listener(controller: KafkaConfig, *, has_jaas_file: bool) -> Iterator[_Problem]:
    server = Connection.to_controllers(controller)
    if server.protocol.has_tls and not server.has_store(KEY_STORE):
        yield _Problem(blocker, Code.NO_KEY_STORE, f"has no key for {server.listener}", "set ssl.keystore.*")
    if server.protocol.has_sasl:
        for mechanism in mechanisms_of(controller, server.listener):
            yield from _no_login(server._replace(mechanism=mechanism), has_jaas_file=has_jaas_file)
    if server.mechanism.startswith("SCRAM"):
        yield _Problem(
            blocker,
            Code.SCRAM_AT_CONTROLLERS,
            f"has {CONTROLLER_MECHANISM}={server.mechanism}, but controllers get SCRAM users only with the copy",
            "use PLAIN, GSSAPI or TLS certificates on the controller listener",
        )
    if controller.is_set(AUTHORIZER) and ANONYMOUS in super_users(controller) and _admits_anonymous(server):
        yield _Problem(
            warning,
            Code.ANONYMOUS_SUPER_USER,
            f"has {ANONYMOUS} in {SUPER_USERS}: whoever reaches the controller's port administers the cluster",
            "close that port to all but the cluster's nodes, or give the controller listener SASL or TLS client"
            " authentication",
        )


def _admits_anonymous(listener: Connection) -> bool:
    return not listener.protocol.has_sasl and not (listener.protocol.has_tls and listener.client_auth == "required")


def _node_to_controller(node: KafkaConfig, controller: KafkaConfig, *, has_jaas_file: bool) -> Iterator[_Problem]:
    if not node.controller_listener_names:
        return
    server, own = Connection.to_controllers(controller), Connection.to_controllers(node)
    if own.protocol is not server.protocol:
        yield _Problem(
            blocker,
            Code.CONTROLLER_PROTOCOL,
            f"uses {own.protocol.name} for {own.listener}, and the controllers use {server.protocol.name}",
            f"make the two {PROTOCOL_MAP} agree, or give the controllers' listener a name that no broker uses",
        )
        return
    yield from _no_login(own, has_jaas_file=has_jaas_file)
    yield from _to_controller(own, server)


def _client_to_controller(client: KafkaConfig, controller: KafkaConfig) -> Iterator[_Problem]:
    server, own = Connection.to_controllers(controller), Connection.of_client(client)
    if own.protocol is server.protocol:
        yield from _to_controller(own, server)
    else:
        yield _Problem(
            blocker,
            Code.CONTROLLER_PROTOCOL,
            f"gives pykraft {own.protocol.name}, and the controllers use {server.protocol.name}",
            f"set {CLIENT} in the plan to a client's file with security.protocol={server.protocol.name} and a login",
        )


def _to_controller(own: Connection, server: Connection) -> Iterator[_Problem]:
    yield from _handshake(own, server, "controllers")
    authorizer = server.config.get(AUTHORIZER)
    if not authorizer or own.login_error:  # The checks of each file report such a login.
        return
    principal, allowed = server.principal_of(own), super_users(server.config)
    if principal in allowed:
        return
    # ACLs cannot grant ClusterAction: they arrive with the copy, and a controller applies none before it has a leader.
    is_certain = authorizer == STANDARD_AUTHORIZER and (principal is not None or not allowed)
    remedy = f"add the principal to {SUPER_USERS} of the controllers"
    if principal == ANONYMOUS:
        remedy = (
            "give the controller listener SASL or TLS client authentication and make that principal a super user;"
            f" with {ANONYMOUS} in {SUPER_USERS}, whoever reaches the controllers administers the cluster"
        )
    who = principal or _UNKNOWN_PRINCIPAL
    if is_certain:
        yield _Problem(
            blocker, Code.CLUSTER_ACTION, f"logs in to the controllers as {who}, without ClusterAction", remedy, who
        )
    else:
        problem = f"logs in to the controllers as {who}, and needs ClusterAction there before any ACL is copied"
        yield _Problem(warning, Code.CLUSTER_ACTION, problem, f"unless it is a super user, {remedy}", principal or "")


def _handshake(own: Connection, server: Connection, servers: str) -> Iterator[_Problem]:
    where = f"the {servers}' listener {server.listener}"
    if own.protocol.has_sasl and own.mechanism not in mechanisms_of(server.config, server.listener):
        remedy = f"use a mechanism of the {servers}' {ENABLED_MECHANISMS}"
        yield _Problem(blocker, Code.LOGIN_REJECTED, f"uses {own.mechanism}, which {where} has not", remedy, servers)
    elif server.accepts(own) is False:
        remedy = (
            f"add user_{own.user} with that password to the {servers}' {server._replace(mechanism='PLAIN').jaas_key}"
        )
        yield _Problem(blocker, Code.LOGIN_REJECTED, f"logs in as {own.user}, which {where} rejects", remedy, servers)
    if not own.protocol.has_tls:
        return
    if server.client_auth == "required" and not own.has_store(KEY_STORE):
        yield _Problem(blocker, Code.NO_KEY_STORE, f"has no certificate for {where}", "set ssl.keystore.*", servers)
    if server.has_store(TRUST_STORE) and not own.has_store(TRUST_STORE):
        remedy = "set ssl.truststore.*, unless the default trust store has the issuer of their certificates"
        yield _Problem(blocker, Code.NO_TRUST_STORE, f"has no trust store for {where}", remedy, servers)


def _controller_to_broker(controller: KafkaConfig, broker: KafkaConfig) -> Iterator[_Problem]:
    """Check that a controller can connect and log in to a ZooKeeper-mode broker, as it must to send LeaderAndIsr."""
    own, server = Connection.to_brokers(controller), Connection.to_brokers(broker)
    if broker.process_roles or (own.listener, own.protocol) != (server.listener, server.protocol):
        return  # The checks of the controller's file report another listener.
    if server.jaas_key not in broker:  # Otherwise a missing login is reported with the settings to carry over.
        yield from _no_login(own, has_jaas_file=True)
    yield from _handshake(own, server, "brokers")


def _rights_at_broker(
    controller: KafkaConfig, broker: KafkaConfig, certificate: bytes | None, acls: list[AclEntry] | None
) -> Iterator[_Problem]:
    if broker.process_roles:
        return
    try:
        own = Connection.to_brokers(controller)
        server = Connection.to_brokers(broker)
        if (own.listener, own.protocol) != (server.listener, server.protocol):
            return
        principal = principal_at(server, own, certificate)
        is_allowed = has_cluster_action(server, principal, acls)
    except ConfigError:  # A value comes from a config provider.
        principal = None
        is_allowed = None if AUTHORIZER in broker else True
    remedy = (
        f"before the migration, add the controller's principal to {SUPER_USERS} of every broker, or allow it"
        " ClusterAction on the cluster with kafka-acls. Otherwise the brokers reject the controller once it takes over"
    )
    if is_allowed is False:
        problem = f"logs in as {principal} to the brokers, which deny it ClusterAction"
        yield _Problem(blocker, Code.CLUSTER_ACTION_AT_BROKERS, problem, remedy)
    elif is_allowed is None:
        problem = f"logs in to the brokers as {principal or _UNKNOWN_PRINCIPAL}, and may lack ClusterAction there"
        yield _Problem(
            warning, Code.CLUSTER_ACTION_AT_BROKERS, problem, f"unless it has that right: {remedy}", "unknown"
        )


def _further_super_users(controller: KafkaConfig, broker: KafkaConfig) -> Iterator[_Problem]:
    """Report a blocker if ANONYMOUS is a super user only on the controller, and the broker admits anonymous clients.

    A broker forwards admin requests with the client's principal, and only the controller authorizes them.
    """
    if not broker.is_set(AUTHORIZER) or ANONYMOUS in super_users(broker) or ANONYMOUS not in super_users(controller):
        return
    if names := [each.listener for each in listeners_of(broker) if _admits_anonymous(each)]:
        yield _Problem(
            blocker,
            Code.ANONYMOUS_CLIENTS,
            f"has {ANONYMOUS} in {SUPER_USERS}, unlike the brokers: every client of {', '.join(names)} could create and"
            " delete topics and ACLs",
            "give the controller listener a login, and remove that super user",
        )


def _principal_builders(controller: KafkaConfig, broker: KafkaConfig) -> Iterator[_Problem]:
    """Warn if a broker listener has a custom principal builder that differs from the controller's.

    The broker's builder serializes a forwarded principal, and the controller's has to read it.
    """
    own = controller.known.get(controller.key_for(PRINCIPAL_BUILDER, Connection.to_controllers(controller).listener))
    for key in plugin_keys(broker):
        if key.endswith(f".{PRINCIPAL_BUILDER}") and broker[key] != own:
            yield _Problem(
                warning,
                Code.PRINCIPAL_BUILDER,
                f"must read the principals that the brokers forward from {broker.shown(key)}",
                f"set {PRINCIPAL_BUILDER} of the controllers to that class, unless it serializes as theirs does",
                key,
            )
