"""Checks the nodes' server.properties files before a migration. Pure.

process.roles says which node a file belongs to: none is a ZooKeeper-mode broker, `broker` one that has moved to KRaft
mode, `controller` a controller. Source: KafkaConfig.scala (validateValues), KRaftConfigs.java,
docs/ops.html (kraft_zk_migration), Kafka 3.9.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from pykraft.image.metadata_version import (
    LATEST_PRODUCTION,
    MetadataVersion,
    UnknownMetadataVersionError,
    metadata_version_from_text,
)
from pykraft.migration.preconditions import contents_without_record, some
from pykraft.ops.preflight import MIN_ISR, Finding, SurveyedCluster, blocker, warning

Properties = Mapping[str, str]

MIGRATION_FLAG: Final = "zookeeper.metadata.migration.enable"
VOTERS: Final = "controller.quorum.voters"
BOOTSTRAP_SERVERS: Final = "controller.quorum.bootstrap.servers"
CONTROLLER_LISTENERS: Final = "controller.listener.names"
IBP: Final = "inter.broker.protocol.version"
RESERVED_BROKER_MAX_ID: Final = 1000
ACL_AUTHORIZER: Final = "kafka.security.authorizer.AclAuthorizer"
STANDARD_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
REMOVED_AUTHORIZER: Final = "kafka.security.auth.SimpleAclAuthorizer"
SECRET: Final = "password.encoder.secret"
_PROTOCOLS: Final = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
_VOTER: Final = re.compile(r"\s*(\d+)@[^@\s,]+:\d+\s*")
_RELEASE: Final = re.compile(r"(\d+)\.(\d+)")


def check_properties(
    files: Mapping[str, Properties], facts: SurveyedCluster | None = None, connect: str | None = None
) -> list[Finding]:
    """Findings about each file, about all files together, and compared with ZooKeeper at `connect` if it was read."""
    facts = facts or SurveyedCluster()
    found: list[Finding] = []
    for name, properties in files.items():
        role = _role(properties)
        if connect is not None and role in ("", "controller"):
            found += _chroot(name, properties, connect)
        if role == "":
            found += _zk_broker(name, properties, facts)
        elif role == "broker":
            found += _kraft_broker(name, properties, facts)
        elif role == "controller":
            found += _controller(name, properties, facts)
        else:
            found.append(
                blocker(
                    "combined-node",
                    name,
                    f"process.roles={role}: a node cannot be broker and controller in a migration",
                    "run dedicated controllers, with process.roles=controller",
                )
            )
    return [*found, *_together(files, facts)]


def _role(properties: Properties) -> str:
    return ",".join(sorted(_names(properties.get("process.roles", ""))))


def _names(text: str) -> list[str]:
    return [name.strip() for name in text.split(",") if name.strip()]


def _is_true(properties: Properties, key: str) -> bool:
    return properties.get(key, "").strip().lower() == "true"


def node_id_of(properties: Properties) -> int | None:
    """Return the node.id or broker.id of these settings, or None if neither is set."""
    for key in ("node.id", "broker.id"):
        text = properties.get(key, "").strip()
        if re.fullmatch(r"-?\d+", text):
            return int(text)
    return None


def _chroot(name: str, properties: Properties, connect: str) -> Iterator[Finding]:
    given = properties.get("zookeeper.connect", "").strip()
    chroots = [text.partition("/")[2].strip("/") for text in (given, connect)]
    if given and chroots[0] != chroots[1]:
        yield blocker(
            "chroot",
            name,
            f"zookeeper.connect={given} has the chroot /{chroots[0]}, ZooKeeper was read at /{chroots[1]}",
            "use the same chroot everywhere",
        )


def _zk_broker(name: str, properties: Properties, facts: SurveyedCluster) -> Iterator[Finding]:
    if not _is_true(properties, MIGRATION_FLAG):
        yield blocker(
            "migration-flag",
            name,
            f"{MIGRATION_FLAG} is not true: the broker does not join the migration",
            f"set it to true with {CONTROLLER_LISTENERS} and {VOTERS}, and restart the broker when the controllers run",
        )
    if not properties.get("zookeeper.connect", "").strip():
        yield blocker(
            "zookeeper-connect", name, "has no zookeeper.connect", "keep it until the broker is in KRaft mode"
        )
    yield from _broker_id(name, properties)
    yield from _quorum(name, properties)
    yield from _broker_listeners(name, properties)
    yield from _version(name, properties, facts)
    yield from _zk_authorizer(name, properties)
    if facts.secrets and not properties.get(SECRET):
        yield blocker(
            "password-encoder",
            name,
            f"has no {SECRET}, and ZooKeeper holds secrets ({some(facts.secrets)})",
            "set it to the secret that encrypted those values",
        )
    if control := properties.get("control.plane.listener.name", "").strip():
        yield warning(
            "control-plane-listener",
            name,
            f"control.plane.listener.name={control} is not supported in KRaft mode",
            "remove it when the broker moves to KRaft mode",
        )


def _broker_id(name: str, properties: Properties) -> Iterator[Finding]:
    texts = {key: properties.get(key, "").strip() for key in ("broker.id", "node.id")}
    number = node_id_of(properties)
    if number is None or number < 0:
        yield blocker(
            "generated-broker-id",
            name,
            "has no broker.id: a broker with a generated id cannot migrate",
            "set broker.id to the id in the broker's meta.properties",
        )
        return
    if texts["broker.id"] and texts["node.id"] and texts["broker.id"] != texts["node.id"]:
        yield blocker(
            "broker-id",
            name,
            f"broker.id={texts['broker.id']} and node.id={texts['node.id']} differ",
            "set both to the broker's id, or only broker.id",
        )
    highest = properties.get("reserved.broker.max.id", "").strip()
    limit = int(highest) if highest.isdecimal() else RESERVED_BROKER_MAX_ID
    if number > limit and properties.get("broker.id.generation.enable", "true").strip().lower() == "true":
        yield blocker(
            "broker-id",
            name,
            f"broker.id={number} is above reserved.broker.max.id={limit}",
            f"set reserved.broker.max.id={number} or broker.id.generation.enable=false",
        )


def _quorum(name: str, properties: Properties) -> Iterator[Finding]:
    voters, servers = properties.get(VOTERS, "").strip(), properties.get(BOOTSTRAP_SERVERS, "").strip()
    if not voters and not servers:
        yield blocker(
            "quorum-voters",
            name,
            f"names no controllers: neither {VOTERS} nor {BOOTSTRAP_SERVERS} is set",
            f"set {VOTERS}=ID@HOST:PORT,… of the controllers",
        )
    elif voters and not all(_VOTER.fullmatch(voter) for voter in voters.split(",")):
        yield blocker(
            "quorum-voters", name, f"{VOTERS}={voters} cannot be read", "write it as ID@HOST:PORT,ID@HOST:PORT"
        )
    if not _names(properties.get(CONTROLLER_LISTENERS, "")):
        yield blocker(
            "controller-listener-names",
            name,
            f"{CONTROLLER_LISTENERS} is not set",
            "set it to the name of the controllers' listener, such as CONTROLLER",
        )


def _broker_listeners(name: str, properties: Properties) -> Iterator[Finding]:
    own = _listener_names(properties)
    for listener in _names(properties.get(CONTROLLER_LISTENERS, "")):
        if listener in own and listener != properties.get("control.plane.listener.name", "").strip():
            yield blocker(
                "controller-listener-names",
                name,
                f"{listener}, a listener of the controllers, is in listeners too",
                "brokers have no controller listener: remove it from listeners and advertised.listeners",
            )
        if listener not in protocol_map(properties) and listener not in _PROTOCOLS:
            yield blocker(
                "listener-protocol-map",
                name,
                f"listener.security.protocol.map has no {listener}",
                f"add {listener}:PLAINTEXT, or the security protocol of the controller listener",
            )
    inter_broker = _inter_broker_listener(properties)
    if own and inter_broker not in own:
        yield blocker(
            "inter-broker-listener",
            name,
            f"the inter-broker listener {inter_broker} is not in listeners",
            "set inter.broker.listener.name to one of the listeners",
        )


def _listener_names(properties: Properties) -> list[str]:
    text = properties.get("listeners", "") + "," + properties.get("advertised.listeners", "")
    return [entry.partition("://")[0] for entry in _names(text)]


def protocol_map(properties: Properties) -> dict[str, str]:
    """The protocol of each listener that listener.security.protocol.map names."""
    entries = [entry.partition(":") for entry in _names(properties.get("listener.security.protocol.map", ""))]
    return {name.strip(): protocol.strip() for name, _, protocol in entries}


def _inter_broker_listener(properties: Properties) -> str:
    return (
        properties.get("inter.broker.listener.name", "").strip()
        or properties.get("security.inter.broker.protocol", "").strip()
        or "PLAINTEXT"
    )


def _version(name: str, properties: Properties, facts: SurveyedCluster) -> Iterator[Finding]:
    text = properties.get(IBP, "").strip()
    if not text:
        yield warning(
            "inter-broker-protocol",
            name,
            f"{IBP} is not set: its default depends on the installed release",
            "set it to the controllers' metadata.version, so that it cannot change at a restart",
        )
        return
    version = _parse_version(text)
    if version is None:
        yield blocker(
            "inter-broker-protocol", name, f"{IBP}={text} is not a known version", "use a release such as 3.9"
        )
    elif version < MetadataVersion.IBP_3_4_IV0:
        yield blocker(
            "inter-broker-protocol",
            name,
            f"{IBP}={text}: a migration needs 3.4-IV0 or later",
            "upgrade the brokers to 3.6 or later, then raise the setting on all brokers",
        )
    elif version < MetadataVersion.IBP_3_6_IV1:
        yield warning(
            "inter-broker-protocol",
            name,
            f"{IBP}={text}: below 3.6-IV1 the copy is not a transaction, and Kafka's controllers of 3.8.1 and 3.9 do"
            " not begin it",
            f"upgrade the brokers to 3.6 or later, then raise the setting; or start pykraft's controller with"
            f" --release {version.release}",
        )
    if version is not None and (lost := contents_without_record(version, facts.scram_users, facts.tokens)):
        problem, _, remedy = lost.partition(": ")
        yield blocker("no-record", name, f"{IBP}={text}: {problem}", remedy)
    directories = _names(properties.get("log.dirs") or properties.get("log.dir", ""))
    if len(directories) > 1 and (version is None or version < MetadataVersion.IBP_3_7_IV2):
        yield blocker(
            "several-log-dirs",
            name,
            f"has {len(directories)} log directories, and {IBP}={text} has no directory ids",
            f"raise {IBP} to 3.7-IV2 or later on all brokers, or migrate with one directory",
        )


def _parse_version(text: str) -> MetadataVersion | None:
    """The level of an IBP text; the lowest one for releases before KRaft; None for an unknown text."""
    try:
        return metadata_version_from_text(text)
    except UnknownMetadataVersionError:
        match = _RELEASE.match(text)
        if match is None:
            return None
        is_old = (int(match[1]), int(match[2])) < (3, 0)
        return MetadataVersion.IBP_3_0_IV1 if is_old else LATEST_PRODUCTION


def _zk_authorizer(name: str, properties: Properties) -> Iterator[Finding]:
    authorizer = properties.get("authorizer.class.name", "").strip()
    version = _parse_version(properties.get(IBP, "").strip())
    if authorizer and version is not None and version < MetadataVersion.IBP_3_6_IV0:
        yield warning(
            "authorizer",
            name,
            "has an authorizer, with which brokers of 3.4 and 3.5.0 do not start in migration mode",
            "upgrade the brokers to 3.5.1 or later first",
        )
    if authorizer == STANDARD_AUTHORIZER:
        yield blocker(
            "authorizer",
            name,
            "StandardAuthorizer does not work in ZooKeeper mode",
            f"use {ACL_AUTHORIZER} until the broker moves to KRaft mode",
        )
    elif authorizer == REMOVED_AUTHORIZER:
        yield blocker(
            "authorizer",
            name,
            "SimpleAclAuthorizer was removed from Kafka",
            f"use {ACL_AUTHORIZER}, which reads the same ACLs",
        )
    elif authorizer not in ("", ACL_AUTHORIZER):
        yield warning(
            "authorizer",
            name,
            f"authorizer.class.name={authorizer} is a custom authorizer",
            "make sure that the authorizer supports KRaft mode and does not store its ACLs in ZooKeeper",
        )


def _kraft_broker(name: str, properties: Properties, facts: SurveyedCluster) -> Iterator[Finding]:
    if not facts.is_migrated:
        yield blocker(
            "kraft-mode-too-early",
            name,
            "is in KRaft mode (process.roles=broker) before ZooKeeper's metadata was copied",
            f"run the broker in ZooKeeper mode with {MIGRATION_FLAG}=true until the copy is done",
        )
    left = [key for key in ("zookeeper.connect", MIGRATION_FLAG, "control.plane.listener.name") if properties.get(key)]
    if left:
        yield blocker("zookeeper-left", name, f"has {', '.join(left)} in KRaft mode", "remove these settings")
    if node_id_of(properties) is None:
        yield blocker("node-id", name, "has no node.id", "set it to the former broker.id")
    yield from _quorum(name, properties)
    yield from _broker_listeners(name, properties)
    if properties.get("authorizer.class.name", "").strip() == ACL_AUTHORIZER:
        yield blocker("authorizer", name, "AclAuthorizer does not work in KRaft mode", f"use {STANDARD_AUTHORIZER}")


def _controller(name: str, properties: Properties, facts: SurveyedCluster) -> Iterator[Finding]:
    if not _is_true(properties, MIGRATION_FLAG):
        yield blocker(
            "migration-flag",
            name,
            f"{MIGRATION_FLAG} is not true: a controller that was first started without it has"
            " a log that can never migrate",
            "set it to true before the first start",
        )
    if not properties.get("zookeeper.connect", "").strip():
        yield blocker("zookeeper-connect", name, "has no zookeeper.connect", "set it to the brokers' value")
    if node_id_of(properties) is None:
        yield blocker("node-id", name, "has no node.id", "set it to an id that no broker has")
    yield from _quorum(name, properties)
    authorizer = properties.get("authorizer.class.name", "").strip()
    if authorizer == ACL_AUTHORIZER or (facts.has_acls and not authorizer):
        held = "ZooKeeper holds ACLs and the controller has no authorizer" if not authorizer else "AclAuthorizer"
        yield blocker("authorizer", name, f"{held}: requests would not be authorized", f"use {STANDARD_AUTHORIZER}")
    if facts.secrets and not properties.get(SECRET):
        yield blocker(
            "password-encoder",
            name,
            f"has no {SECRET}, and ZooKeeper holds secrets ({some(facts.secrets)}): they would be copied encrypted",
            "copy the brokers' password.encoder.* settings",
        )
    if facts.tokens and not (
        properties.get("delegation.token.secret.key") or properties.get("delegation.token.master.key")
    ):
        yield blocker(
            "delegation-tokens",
            name,
            "has no delegation.token.secret.key, and ZooKeeper holds delegation tokens",
            "set it to the brokers' value",
        )
    listener = _inter_broker_listener(properties)
    without = sorted(
        id_ for id_, broker in facts.brokers.items()
        if listener not in [endpoint.partition("://")[0] for endpoint in broker.endpoints]
    )  # fmt: skip
    if without:
        yield blocker(
            "inter-broker-listener",
            name,
            f"inter.broker.listener.name is {listener}, which"
            f" broker {some([str(id_) for id_ in without])} has not registered: the controller could not reach it",
            "set it to the brokers' inter-broker listener",
        )
    yield from _inter_broker_security(name, properties, facts)


def _inter_broker_security(name: str, properties: Properties, facts: SurveyedCluster) -> Iterator[Finding]:
    listener = _inter_broker_listener(properties)
    here = protocol_map(properties).get(listener, listener)
    protocols = {broker.listener_security_protocol_map.get(listener, here) for broker in facts.brokers.values()}
    if others := sorted(protocols - {here}):
        yield blocker(
            "inter-broker-security",
            name,
            f"would use {here} for the brokers' listener {listener}, which uses {some(others)}",
            "copy the brokers' listener.security.protocol.map, ssl.* and sasl.* settings",
        )


def _without_spare_replica(brokers: Mapping[str, Properties], facts: SurveyedCluster) -> Iterator[Finding]:
    """Every broker restarts twice in a migration."""
    texts = [found.get(MIN_ISR, "").strip() for found in brokers.values()]
    default = facts.min_isr.get("", max((int(text) for text in texts if text.isdecimal()), default=1))
    topics = [topic for topic, count in facts.replicas.items() if count <= facts.min_isr.get(topic, default)]
    if topics:
        yield warning(
            "no-spare-replica",
            some(sorted(topics)),
            f"has no more replicas than {MIN_ISR}: producers with acks=all have to wait whenever one of its brokers"
            " restarts",
            f"add a replica (kafka-reassign-partitions), or lower the topic's {MIN_ISR} during the migration",
        )


def _together(files: Mapping[str, Properties], facts: SurveyedCluster) -> Iterator[Finding]:
    controllers = {name: found for name, found in files.items() if _role(found) == "controller"}
    brokers = {name: found for name, found in files.items() if name not in controllers}
    yield from _ids_together(brokers, controllers, facts)
    yield from _without_spare_replica(brokers, facts)
    shared = {
        VOTERS: (files, "the same controllers, in every file"),
        IBP: (brokers, "the same on every broker; the controllers' metadata.version must equal it"),
        SECRET: (files, "the same secret everywhere"),
    }
    for key, (where, wanted) in shared.items():
        values = _values(where, key)
        if len(values) > 1:
            shown = some(sorted(f"{'…' if key == SECRET else value} in {files_}" for value, files_ in values.items()))
            yield blocker("not-the-same", key, f"differs: {shown}", f"set {wanted}")
    for controller, properties in controllers.items():
        version = properties.get(IBP, "").strip()
        other = [value for value in _values(brokers, IBP) if _parse_version(value) != _parse_version(version)]
        if version and other:
            yield blocker(
                "metadata-version",
                controller,
                f"{IBP}={version} is the metadata.version, the brokers have {some(other)}",
                "use the same version everywhere: a broker registers only with a controller at its own version",
            )
        listeners = {_inter_broker_listener(found) for found in brokers.values()}
        if listeners and _inter_broker_listener(properties) not in listeners:
            yield blocker(
                "inter-broker-listener",
                controller,
                f"inter.broker.listener.name is {_inter_broker_listener(properties)}, the brokers have"
                f" {some(sorted(listeners))}",
                "set it to the brokers' value: the controller connects to that listener",
            )


def _values(files: Mapping[str, Properties], key: str) -> dict[str, str]:
    """The values of a key, each with the files that have it."""
    found: dict[str, list[str]] = {}
    for name, properties in files.items():
        value = ",".join(sorted(_names(properties.get(key, ""))))
        if value:
            found.setdefault(value, []).append(name)
    return {value: ", ".join(names) for value, names in found.items()}


def other_version(brokers: Iterable[Properties], version: MetadataVersion) -> str | None:
    """An inter.broker.protocol.version of these brokers that is not the metadata.version of their controllers."""
    texts = (properties.get(IBP, "").strip() for properties in brokers)
    return next((text for text in texts if text and _parse_version(text) is not version), None)


def _ids_together(
    brokers: Mapping[str, Properties], controllers: Mapping[str, Properties], facts: SurveyedCluster
) -> Iterator[Finding]:
    seen: dict[int, str] = {}
    for name, properties in {**brokers, **controllers}.items():
        number = node_id_of(properties)
        if number is None:
            continue
        if number in seen:
            yield blocker("id-clash", name, f"has the same id {number} as {seen[number]}", "give each node its own id")
        elif name in controllers and number in facts.brokers:
            yield blocker(
                "id-clash",
                name,
                f"has the id {number}, with which a broker is registered in ZooKeeper",
                "give the controller another id: brokers and controllers share one id space",
            )
        seen.setdefault(number, name)
    broker_ids = {*facts.brokers, *_numbers(brokers.values())}
    for name, properties in {**brokers, **controllers}.items():
        voters = [int(found[1]) for voter in _names(properties.get(VOTERS, "")) if (found := _VOTER.fullmatch(voter))]
        if clash := sorted(broker_ids.intersection(voters)):
            yield blocker(
                "id-clash",
                name,
                f"{VOTERS} names {some([str(id_) for id_ in clash])}, the id of a broker",
                "give the controllers ids that no broker has",
            )
        if name in controllers and voters and node_id_of(properties) not in voters:
            yield blocker(
                "quorum-voters", name, f"{VOTERS} does not name the node itself", "add this controller on all nodes"
            )
    unseen = sorted(facts.brokers.keys() - set(_numbers(brokers.values())))
    if brokers and unseen:
        yield warning(
            "no-properties",
            f"broker {some([str(id_) for id_ in unseen])}",
            "is registered, but its properties were not given",
            "pass its server.properties with --properties; otherwise errors show only when the broker restarts",
        )


def _numbers(files: Iterable[Properties]) -> Sequence[int]:
    return [number for properties in files if (number := node_id_of(properties)) is not None]
