"""Checks the nodes' server.properties files before a migration. Pure.

`process.roles` determines the kind of node. It is unset for a ZooKeeper-mode broker, `broker` for a broker that has
moved to KRaft mode, and `controller` for a controller. `settings.start_checks` checks whether Kafka starts with a
file. Source: KRaftConfigs.java, docs/ops.html (kraft_zk_migration), Kafka 3.9.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import msgspec

from pykraft.common.address import HostPort
from pykraft.common.wording import some
from pykraft.config.errors import ConfigError, UnknownValueError
from pykraft.config.kafka_config import CONTROLLER_LISTENERS, VOTERS, KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.config.properties import Properties
from pykraft.core.controller.configs.kafka_checks import unknown_early_listeners
from pykraft.core.controller.kafka_bugs import Bug
from pykraft.core.controller.releases import Release
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.migration.passwords import SecretForm
from pykraft.core.migration.preconditions import contents_without_record
from pykraft.core.migration.protection import missing_settings
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, Severity, blocker, warning
from pykraft.toolkit.migration.preflight.access import check_access
from pykraft.toolkit.migration.preflight.dynamic_configs import check_dynamic_configs, with_controller_protocols
from pykraft.toolkit.migration.preflight.release_limits import check_releases
from pykraft.toolkit.migration.preflight.tree import MIN_ISR, SurveyedCluster, stalled_topics
from pykraft.toolkit.migration.settings import start_checks
from pykraft.toolkit.migration.settings.confluent_server import check_confluent_server
from pykraft.toolkit.migration.settings.controller_settings import (
    BROKER_SESSION_TIMEOUT,
    PROTECTION_CODES,
    BrokerSettings,
    check_plugins,
)
from pykraft.toolkit.migration.settings.effective_config import EffectiveConfig, to_carry_over
from pykraft.toolkit.migration.settings.logins import Connection, listeners_of
from pykraft.toolkit.migration.settings.protocol_versions import parse_version
from pykraft.toolkit.migration.settings.setting_readers import (
    ACL_AUTHORIZER,
    AUTHORIZER,
    CONTROL_PLANE_LISTENER,
    IBP,
    MIGRATION_FLAG,
    OLD_SECRET,
    POLICY_COMPATIBILITY,
    SECRET,
    STANDARD_AUTHORIZER,
    ZOOKEEPER_CONNECT,
)
from pykraft.zookeeper import paths

REMOVED_AUTHORIZER: Final = "kafka.security.auth.SimpleAclAuthorizer"
_ABOUT_A_KEY: Final = (Code.CONTROLLER_SETTING, Code.CONTROLLER_VALUE, Code.BROKERS_DIFFER, Code.NOT_THE_SAME)


class _File(NamedTuple):
    """A node's properties file to check, with the cluster `facts` that were read from the ZooKeeper at `connect`."""

    name: str
    config: KafkaConfig
    facts: SurveyedCluster
    connect: str | None


def check_properties(
    files: Mapping[str, Mapping[str, str]],
    facts: SurveyedCluster | None = None,
    connect: str | None = None,
    client: KafkaConfig | None = None,
) -> list[Finding]:
    """Check the nodes' server.properties singly, against each other and against ZooKeeper, and return the findings.

    `facts` come from the ZooKeeper at `connect`, if that was read. A ZooKeeper-mode broker is checked with its dynamic
    configs. The files belong to other machines, so a check that needs a config provider is skipped with a warning.
    `client` has the settings with which pykraft itself will connect to the controllers.
    """
    facts = facts or SurveyedCluster()
    configs = {name: KafkaConfig.of_other_machine(properties) for name, properties in files.items()}
    roles, ids = _each(configs, _role), _each(configs, node_id_of)
    layers = {
        name: EffectiveConfig(configs[name], ids.get(name), facts.live) for name in roles if roles[name] != "controller"
    }
    configs |= {name: with_controller_protocols(broker) for name, broker in layers.items() if not roles[name]}
    findings: list[Finding] = []
    for name, properties in files.items():
        if isinstance(properties, Properties) and (problem := properties.encoding_problem()):
            findings.append(
                warning(Code.ENCODING, name, problem, "save the node's file as UTF-8 without a byte-order mark")
            )
        findings += _check_file(_File(name, configs[name], facts, connect), KafkaConfig.of_other_machine(properties))
    findings += _check_across_files(configs, layers, facts, client)
    findings += check_confluent_server([*configs.items()], has_begun=facts.is_migrated)
    return _with_harmless_as_warnings(findings, configs, facts)


def _with_harmless_as_warnings(
    findings: Iterable[Finding], configs: Mapping[str, KafkaConfig], facts: SurveyedCluster
) -> list[Finding]:
    return [
        msgspec.structs.replace(each, severity=Severity.WARNING) if _is_harmless(each, configs, facts) else each
        for each in findings
    ]


def _is_harmless(finding: Finding, files: Mapping[str, KafkaConfig], facts: SurveyedCluster) -> bool:
    """Whether a finding is about a setting that has no effect in the cluster as it is."""
    if finding.code not in _ABOUT_A_KEY or not facts.cluster_id:
        return False
    if finding.subject == SECRET and finding.code == Code.NOT_THE_SAME and facts.secrets:
        users = {name: config for name, config in files.items() if _secrets_for(config, facts)}
        return len(set(_each(users, _secret).values())) <= 1
    if finding.subject.startswith("password.encoder."):
        return not facts.secrets or finding.subject == OLD_SECRET  # No controller reads the old secret.
    return finding.subject in facts.live.cluster_wide


def _secret(config: KafkaConfig) -> str | None:
    return config.get(SECRET, "").replace(HIDDEN, "") or None


def _secrets_for(config: KafkaConfig, facts: SurveyedCluster) -> list[str]:
    """Return the secrets in ZooKeeper that a node must decrypt: its own for a broker, all for a controller."""
    with suppress(ConfigError):
        if _role(config) != "controller" and (number := node_id_of(config)) is not None and number >= 0:
            return [each for each in facts.secrets if each.startswith(f"{paths.broker_config(number)}: ")]
    return facts.secrets


def _check_file(file: _File, static: KafkaConfig) -> list[Finding]:
    """Make all checks of one node. `static` has the file's settings without the dynamic configs."""
    roles = None if "process.roles" in file.config.unknown else _role(file.config)
    checks = [
        *(partial(check, file) for check in (_roles, *_CHECKS.get(roles, ()))),
        *(partial(check, file.name, static) for check in _START_CHECKS.get(roles, ())),
        partial(_shared_values, file),
    ]
    return start_checks.run_checks(file.name, checks)


def _role(config: KafkaConfig) -> str:
    return ",".join(sorted(config.process_roles))


def _roles(file: _File) -> Iterator[Finding]:
    if (role := _role(file.config)) not in _CHECKS:
        yield blocker(
            Code.COMBINED_NODE,
            file.name,
            f"process.roles={role}: a node cannot be broker and controller in a migration",
            "run dedicated controllers, with process.roles=controller",
        )


def _shared_values(file: _File) -> Iterable[Finding]:
    """Read the settings that are later compared across files, so that an unknown or invalid value raises here."""
    file.config.integer(MIN_ISR, 1)
    file.config.get(IBP)
    return ()


def node_id_of(config: KafkaConfig) -> int | None:
    """Return the node.id or broker.id of a configuration, or None without a number. Raises UnknownValueError."""
    try:
        return config.node_id
    except UnknownValueError:
        raise
    except ConfigError:
        return None


def _chroot(file: _File) -> Iterator[Finding]:
    if file.connect is None:
        return
    given = file.config.get("zookeeper.connect", "")
    chroots = [text.partition("/")[2].strip("/") for text in (given, file.connect)]
    if given and chroots[0] != chroots[1]:
        yield blocker(
            Code.CHROOT,
            file.name,
            f"zookeeper.connect={given} has the chroot /{chroots[0]}, ZooKeeper was read at /{chroots[1]}",
            "use the same chroot everywhere",
        )


def _zk_broker_flag(file: _File) -> Iterator[Finding]:
    if not file.config.boolean(MIGRATION_FLAG):
        yield blocker(
            Code.MIGRATION_FLAG,
            file.name,
            f"{MIGRATION_FLAG} is not true: the broker does not join the migration",
            f"set it to true with {CONTROLLER_LISTENERS} and {VOTERS}, and restart the broker when the controllers run",
        )


def _zk_broker(file: _File) -> Iterator[Finding]:
    name, config, facts, _ = file
    if (secrets := _secrets_for(config, facts)) and not config.is_set(SECRET):
        yield blocker(
            Code.PASSWORD_ENCODER,
            name,
            f"has no {SECRET}, and ZooKeeper holds secrets ({some(secrets)})",
            "set it to the secret that encrypted those values",
        )
    if secrets and OLD_SECRET in config:  # DynamicBrokerConfig.maybeReEncodePasswords, KAFKA-16539
        yield blocker(
            Code.PASSWORD_ENCODER,
            name,
            f"has {OLD_SECRET}, with which the broker rewrites its secrets in ZooKeeper ({some(secrets)}) at every"
            " start. That fails under a KRaft controller: the broker could not restart in dual write or in a rollback",
            "remove the setting, which is no longer needed once the broker has started with it. If it has not yet,"
            " restart it first",
            about=OLD_SECRET,
        )
    if config.is_set("control.plane.listener.name"):
        yield warning(
            Code.CONTROL_PLANE_LISTENER,
            name,
            f"{config.shown('control.plane.listener.name')} is not supported in KRaft mode",
            "remove it when the broker moves to KRaft mode, as `pykraft migration run` does",
        )
    if config.get("control.plane.listener.name", "").upper() in config.controller_listener_names:
        yield warning(
            Code.CONTROL_PLANE_NAME,
            name,
            "has a control plane listener with the name of the controllers' listener: older brokers do not start so in"
            " migration mode (KAFKA-17788), and in KRaft mode the broker loses that listener",
            "give the controllers' listener another name",
        )
    separate = config.get("authorizer.zookeeper.url")
    if separate is not None and config.is_set("authorizer.class.name") and separate != config.get("zookeeper.connect"):
        yield blocker(
            Code.ACLS_ELSEWHERE,
            name,
            "has its ACLs at authorizer.zookeeper.url, and the migration copies only those at zookeeper.connect",
            "create the ACLs there, and remove the setting",
        )


def _controller_listeners_of_zk_broker(file: _File) -> Iterator[Finding]:
    """Check the listeners with which a broker in migration mode passes Kafka's validation, but cannot migrate."""
    name, config, _, _ = file
    yield from start_checks.no_controller_listener(name, config)
    for listener in config.controller_listener_names:
        # In this mode, a listener's name can stand for its security protocol.
        if listener not in config.protocol_map and listener not in SecurityProtocol.__members__:
            yield start_checks.no_controller_protocol(name, config, listener)


def _version(file: _File) -> Iterator[Finding]:
    name, config, facts, _ = file
    text = config.get(IBP, "")
    if IBP not in config:
        yield warning(
            Code.INTER_BROKER_PROTOCOL,
            name,
            f"{IBP} is not set: its default depends on the installed release",
            "set it to the controllers' metadata.version, so that it cannot change at a restart",
        )
        return
    version = parse_version(text)
    if version is None:
        return
    if MetadataVersion.IBP_3_4_IV0 <= version < MetadataVersion.IBP_3_6_IV1:
        yield warning(
            Code.INTER_BROKER_PROTOCOL,
            name,
            f"{IBP}={text}: below 3.6-IV1 the copy is not a transaction, and Kafka's controllers of 3.8.1 and 3.9 do"
            " not begin it",
            f"upgrade the brokers to 3.6 or later, then raise the setting; or start pykraft's controller with"
            f" --release {version.release}",
        )
    if lost := contents_without_record(version, facts.scram_users, facts.tokens):
        problem, _, remedy = lost.partition(": ")
        yield blocker(Code.NO_RECORD, name, f"{IBP}={text}: {problem}", remedy)


def _zk_authorizer(file: _File) -> Iterator[Finding]:
    name, config, _, _ = file
    authorizer = config.get("authorizer.class.name", "")
    version = parse_version(config.known.get(IBP, ""))
    if authorizer and version is not None and version < MetadataVersion.IBP_3_6_IV0:
        yield warning(
            Code.AUTHORIZER,
            name,
            "has an authorizer, with which brokers of 3.4 and 3.5.0 do not start in migration mode",
            "upgrade the brokers to 3.5.1 or later first",
        )
    if authorizer == STANDARD_AUTHORIZER:
        yield blocker(
            Code.AUTHORIZER,
            name,
            "StandardAuthorizer does not work in ZooKeeper mode",
            f"use {ACL_AUTHORIZER} until the broker moves to KRaft mode",
        )
    elif authorizer == REMOVED_AUTHORIZER:
        yield blocker(
            Code.AUTHORIZER,
            name,
            "SimpleAclAuthorizer was removed from Kafka",
            f"use {ACL_AUTHORIZER}, which reads the same ACLs",
        )
    elif authorizer not in ("", ACL_AUTHORIZER):
        yield warning(
            Code.AUTHORIZER,
            name,
            f"authorizer.class.name={authorizer} is a custom authorizer",
            "make sure that the authorizer supports KRaft mode and does not store its ACLs in ZooKeeper",
        )


def _kraft_mode_too_early(file: _File) -> Iterator[Finding]:
    name, _, facts, connect = file
    if facts.is_migrated:
        return
    if connect is None and not facts.cluster_id:
        yield warning(
            Code.KRAFT_MODE_TOO_EARLY,
            name,
            "is in KRaft mode (process.roles=broker), which works only after ZooKeeper's metadata was copied",
            "to have that checked, give --zookeeper",
        )
    else:
        yield blocker(
            Code.KRAFT_MODE_TOO_EARLY,
            name,
            "is in KRaft mode (process.roles=broker) before ZooKeeper's metadata was copied",
            f"run the broker in ZooKeeper mode with {MIGRATION_FLAG}=true until the copy is done",
        )


def _kraft_broker(file: _File) -> Iterator[Finding]:
    name, config, _, _ = file
    left = [key for key in (ZOOKEEPER_CONNECT, MIGRATION_FLAG) if config.is_set(key)]
    left += [CONTROL_PLANE_LISTENER] if CONTROL_PLANE_LISTENER in config else []
    if left:
        has_only_default = left == [MIGRATION_FLAG] and config.known.get(MIGRATION_FLAG, "").lower() == "false"
        report = warning if has_only_default else blocker
        remedy = "remove these settings if the broker is to run in KRaft mode"
        yield report(Code.ZOOKEEPER_LEFT, name, f"has {', '.join(left)} in KRaft mode", remedy)
    if config.get("authorizer.class.name") == ACL_AUTHORIZER:
        yield blocker(Code.AUTHORIZER, name, "AclAuthorizer does not work in KRaft mode", f"use {STANDARD_AUTHORIZER}")


def _controller_flag(file: _File) -> Iterator[Finding]:
    if not file.config.boolean(MIGRATION_FLAG):
        yield blocker(
            Code.MIGRATION_FLAG,
            file.name,
            f"{MIGRATION_FLAG} is not true: a controller that was first started without it has"
            " a log that can never migrate",
            "set it to true before the first start",
        )


def _controller(file: _File) -> Iterator[Finding]:
    name, config, facts, _ = file
    if not config.is_set("zookeeper.connect"):
        yield blocker(Code.ZOOKEEPER_CONNECT, name, "has no zookeeper.connect", "set it to the brokers' value")
    if facts.secrets and not config.is_set(SECRET):
        yield blocker(
            Code.PASSWORD_ENCODER,
            name,
            f"has no {SECRET}, and ZooKeeper holds secrets ({some(facts.secrets)}): they would be copied encrypted",
            "copy the brokers' password.encoder.* settings",
        )
    if config.is_set(SECRET) and (consequence := SecretForm.of(config.known).consequence):
        yield warning(
            Code.PASSWORD_ENCODER,
            name,
            f"has password.encoder.* settings that a pykraft controller cannot obey: {consequence}",
            "migrate with Apache Kafka's controllers if the brokers have dynamic secrets",
        )
    if facts.tokens and not config.is_set(
        config.first_key("delegation.token.secret.key", "delegation.token.master.key")
    ):
        yield blocker(
            Code.DELEGATION_TOKENS,
            name,
            "has no delegation.token.secret.key, and ZooKeeper holds delegation tokens",
            "set it to the brokers' value",
        )
    if config.get("authorizer.class.name") == ACL_AUTHORIZER:
        yield blocker(
            Code.AUTHORIZER, name, "AclAuthorizer: requests would not be authorized", f"use {STANDARD_AUTHORIZER}"
        )


def _inter_broker_listener_of_controller(file: _File) -> Iterator[Finding]:
    name, config, facts, _ = file
    listener = config.inter_broker_listener_name
    without = sorted(
        id_
        for id_, broker in facts.brokers.items()
        if listener not in [endpoint.partition("://")[0] for endpoint in broker.endpoints]
    )
    if without:
        yield blocker(
            Code.INTER_BROKER_LISTENER,
            name,
            f"inter.broker.listener.name is {listener}, which"
            f" broker {some(without)} has not registered: the controller could not reach it",
            "set it to the brokers' inter-broker listener",
        )
    here = config.protocol_map[listener].name if listener in config.protocol_map else listener
    protocols = {broker.listener_security_protocol_map.get(listener, here) for broker in facts.brokers.values()}
    if others := sorted(protocols - {here}):
        yield blocker(
            Code.INTER_BROKER_SECURITY,
            name,
            f"would use {here} for the brokers' listener {listener}, which uses {some(others)}",
            "copy the brokers' listener.security.protocol.map, ssl.* and sasl.* settings",
        )


def _early_listeners(file: _File) -> Iterator[Finding]:
    for problem in unknown_early_listeners(file.config):
        yield start_checks.rejected_by_kafka(file.name, problem)


def _logins(file: _File) -> Iterator[Finding]:
    """Check the logins that Kafka parses: those of the node's listeners, and those with which it connects to others."""
    name, config, _, _ = file
    connections = [*listeners_of(config)]
    if _role(config) != "controller" or config.boolean(MIGRATION_FLAG):
        connections.append(Connection.to_brokers(config))
    if config.controller_listener_names:
        connections.append(Connection.to_controllers(config))
    for each in connections:
        if error := each.login_error:
            problem = f"is rejected by Kafka: {error}"
            yield blocker(Code.REJECTED_BY_KAFKA, name, problem, start_checks.NO_START, about=each.jaas_key)


_ANY_BROKER: Final = _early_listeners, _logins
_CHECKS: Final[Mapping[str | None, tuple[Callable[[_File], Iterable[Finding]], ...]]] = {
    "": (
        _chroot,
        _zk_broker_flag,
        _zk_broker,
        _controller_listeners_of_zk_broker,
        _version,
        _zk_authorizer,
        *_ANY_BROKER,
    ),
    "broker": (_kraft_mode_too_early, _kraft_broker, *_ANY_BROKER),
    "controller": (_chroot, _controller_flag, _controller, _inter_broker_listener_of_controller, _logins),
}
"""The checks to run on a properties file, by its process.roles."""
_START_CHECKS: Final[Mapping[str | None, tuple[start_checks.Check, ...]]] = {
    "": start_checks.BROKER_IN_MIGRATION_MODE,
    "broker": start_checks.BROKER_IN_KRAFT_MODE,
    "controller": start_checks.CONTROLLER,
}


def _each[T](files: Mapping[str, KafkaConfig], read: Callable[[KafkaConfig], T | None]) -> dict[str, T]:
    """Apply `read` to each file's config, skipping None results and errors, which `_check_file` reports."""
    found = {}
    for name, config in files.items():
        with suppress(ConfigError):
            if (value := read(config)) is not None:
                found[name] = value
    return found


def _lost_protection(
    brokers: Mapping[str, KafkaConfig], controllers: Mapping[str, KafkaConfig], facts: SurveyedCluster
) -> Iterator[Finding]:
    """Yield a finding for each controller that would leave the ACLs unenforced, or new znodes open.

    If brokers' files are given and none has the setting, the znodes are leftovers. Only pykraft's controller needs the
    setting then, so the finding is a warning.
    """
    has_acl_znodes = facts.has_acl_znodes or facts.has_acls
    # Without those znodes, `controller-setting` alone reports the brokers' authorizer.
    has_authorizer = has_acl_znodes and any(_turns_on(broker, AUTHORIZER) for broker in brokers.values())
    for name, config in controllers.items():
        for each in missing_settings(
            config,
            has_authorizer=has_authorizer,
            has_acl_znodes=has_acl_znodes,
            has_protected_znodes=facts.has_protected_znodes,
        ):
            if not brokers or any(_turns_on(broker, each.key) for broker in brokers.values()):
                yield blocker(PROTECTION_CODES[each.key], name, each.problem, each.remedy)
            elif not facts.is_migrated:
                yield warning(
                    PROTECTION_CODES[each.key],
                    name,
                    each.problem,
                    f"pykraft's controller waits until you {each.remedy}",
                )


def _turns_on(broker: KafkaConfig, key: str) -> bool:
    return broker.is_set(key) and broker.known.get(key, "").lower() != "false"


def check_absent_controller(files: Mapping[str, Mapping[str, str]], facts: SurveyedCluster) -> list[Finding]:
    """If `files` has ZooKeeper-mode brokers and no controller, return what a controller without settings would lack."""
    configs = {name: KafkaConfig.of_other_machine(properties) for name, properties in files.items()}
    roles, ids = _each(configs, _role), _each(configs, node_id_of)
    layers = {name: EffectiveConfig(configs[name], ids.get(name), facts.live) for name in roles if not roles[name]}
    if not layers or any("controller" in role for role in roles.values()):
        return []
    absent = {"a controller without a file": KafkaConfig.of({})}
    findings = [*_lost_protection({name: configs[name] for name in layers}, absent, facts)]
    findings += (each for each in _carried_over(layers, absent, facts) if each.code is Code.CONTROLLER_SETTING)
    return _with_harmless_as_warnings(findings, configs, facts)


def _check_across_files(
    files: Mapping[str, KafkaConfig],
    layers: Mapping[str, EffectiveConfig],
    facts: SurveyedCluster,
    client: KafkaConfig | None,
) -> Iterator[Finding]:
    roles = _each(files, _role)
    controllers = {name: files[name] for name, role in roles.items() if role == "controller"}
    brokers = {name: files[name] for name in roles if name not in controllers}
    yield from _check_node_ids(brokers, controllers, facts)
    min_isrs = _each(brokers, lambda config: config.integer(MIN_ISR, 1))
    yield from stalled_topics(facts, max(min_isrs.values(), default=1))
    yield from _lost_protection(brokers, controllers, facts)
    in_zookeeper_mode = {name: broker for name, broker in layers.items() if not roles[name]}
    yield from _carried_over(in_zookeeper_mode, controllers, facts)
    yield from check_plugins(controllers)
    yield from _policy_arguments({name: files[name] for name in in_zookeeper_mode})
    yield from check_dynamic_configs(layers, facts.live)
    yield from check_access(brokers, controllers, client, facts)
    versions = _each(brokers, lambda config: config.get(IBP) or None)
    if in_zookeeper_mode or not brokers:
        yield from _release_limits(in_zookeeper_mode, versions, facts)
    yield from _not_the_same(files, versions)
    yield from _other_metadata_versions(controllers, versions)
    yield from _other_inter_broker_listeners(brokers, controllers)


def _carried_over(
    in_zookeeper_mode: Mapping[str, EffectiveConfig], controllers: Mapping[str, KafkaConfig], facts: SurveyedCluster
) -> Iterator[Finding]:
    """Check that the controllers have the broker settings that they take over in KRaft mode."""
    for finding in BrokerSettings(to_carry_over(in_zookeeper_mode)).check(controllers):
        # Unless ZooKeeper was asked, the controllers' value may be the one that it grants.
        if facts.granted_ms or (finding.code, finding.subject) != (Code.CONTROLLER_VALUE, BROKER_SESSION_TIMEOUT):
            yield finding


def _policy_arguments(brokers: Mapping[str, KafkaConfig]) -> Iterator[Finding]:
    """Warn if the alter config policy of ZooKeeper-mode brokers has never seen the arguments that KRaft gives it."""
    key = "alter.config.policy.class.name"
    if any(each.is_set(key) and not _turns_on(each, POLICY_COMPATIBILITY) for each in brokers.values()):
        yield warning(
            Code.WIDER_POLICY,
            key,
            "gets other arguments from a KRaft controller: the resulting list of an APPEND or SUBTRACT instead of the"
            f" operand, and no entry for a deleted topic config ({Bug.POLICY_ARGUMENTS.value})",
            f"check the policy. With {POLICY_COMPATIBILITY}=true, fixed brokers pass these arguments in ZooKeeper mode",
            about="arguments",
        )


def _release_limits(
    in_zookeeper_mode: Mapping[str, EffectiveConfig], versions: Mapping[str, str], facts: SurveyedCluster
) -> Iterator[Finding]:
    """Yield findings for features that the cluster's Kafka release may be too old to migrate correctly.

    The release is inferred from the lowest inter.broker.protocol.version.
    """
    levels = [each for each in map(parse_version, versions.values()) if each and each >= MetadataVersion.IBP_3_4_IV0]
    running = {name: broker.running for name, broker in in_zookeeper_mode.items()}
    yield from check_releases(facts, running, min(map(Release.of_metadata_version, levels), default=None))


def _not_the_same(files: Mapping[str, KafkaConfig], versions: Mapping[str, str]) -> Iterator[Finding]:
    """Yield a blocker if the files disagree on the voters, the protocol version or password.encoder.secret."""
    shared = {
        VOTERS: (_each(files, _voters_text), "the same controllers, in every file"),
        IBP: (versions, "the same on every broker; the controllers' metadata.version must equal it"),
        SECRET: (_each(files, _secret), "the same secret everywhere"),
    }
    for key, (values, wanted) in shared.items():
        names: dict[str, list[str]] = {}
        for name, value in values.items():
            names.setdefault(value, []).append(name)
        if len({parse_version(value) or value if key == IBP else value for value in names}) > 1:
            shown = (f"{'…' if key == SECRET else value} in {', '.join(names[value])}" for value in names)
            yield blocker(Code.NOT_THE_SAME, key, f"differs: {some(sorted(shown))}", f"set {wanted}")


def _other_metadata_versions(controllers: Mapping[str, KafkaConfig], versions: Mapping[str, str]) -> Iterator[Finding]:
    for controller, version in _each(controllers, lambda config: config.get(IBP) or None).items():
        other = [value for value in dict.fromkeys(versions.values()) if parse_version(value) != parse_version(version)]
        if other:
            yield blocker(
                Code.METADATA_VERSION,
                controller,
                f"{IBP}={version} is the metadata.version, the brokers have {some(other)}",
                "use the same version everywhere: a broker registers only with a controller at its own version",
            )


def _other_inter_broker_listeners(
    brokers: Mapping[str, KafkaConfig], controllers: Mapping[str, KafkaConfig]
) -> Iterator[Finding]:
    listeners = set(_each(brokers, lambda config: config.inter_broker_listener_name).values())
    for controller, listener in _each(controllers, lambda config: config.inter_broker_listener_name).items():
        if listeners and listener not in listeners:
            yield blocker(
                Code.INTER_BROKER_LISTENER,
                controller,
                f"inter.broker.listener.name is {listener}, the brokers have {some(sorted(listeners))}",
                "set it to the brokers' value: the controller connects to that listener",
            )


def _voters_text(config: KafkaConfig) -> str | None:
    return ",".join(f"{voter.id}@{HostPort(voter.host, voter.port)}" for voter in sorted(config.voters)) or None


def _check_node_ids(
    brokers: Mapping[str, KafkaConfig], controllers: Mapping[str, KafkaConfig], facts: SurveyedCluster
) -> Iterator[Finding]:
    files = {**brokers, **controllers}
    ids = _each(files, node_id_of)
    seen: dict[int, str] = {}
    for name, number in ids.items():
        if number in seen:
            yield blocker(
                Code.ID_CLASH, name, f"has the same id {number} as {seen[number]}", "give each node its own id"
            )
        elif name in controllers and number in facts.brokers:
            yield blocker(
                Code.ID_CLASH,
                name,
                f"has the id {number}, with which a broker is registered in ZooKeeper",
                "give the controller another id: brokers and controllers share one id space",
            )
        seen.setdefault(number, name)
    given = {ids[name] for name in brokers if name in ids}
    for name, voters in _each(files, lambda config: {voter.id for voter in config.voters}).items():
        if clash := sorted(voters & {*facts.brokers, *given}):
            yield blocker(
                Code.ID_CLASH,
                name,
                f"{VOTERS} names {some(clash)}, the id of a broker",
                "give the controllers ids that no broker has",
            )
        if name in controllers and name in ids and voters and ids[name] not in voters:
            yield blocker(
                Code.QUORUM_VOTERS, name, f"{VOTERS} does not name the node itself", "add this controller on all nodes"
            )


def check_inputs(files: Mapping[str, Mapping[str, str]], facts: SurveyedCluster, connect: str | None) -> list[Finding]:
    """Return a blocker for each input that a preflight lacks: ZooKeeper, or the file of a controller or a broker."""
    configs = {name: KafkaConfig.of_other_machine(properties) for name, properties in files.items()}
    roles, ids = _each(configs, _role), _each(configs, node_id_of)
    controllers = {name for name, role in roles.items() if "controller" in role}
    voters = set[int]().union(*_each(configs, lambda config: {voter.id for voter in config.voters}).values())

    def without_file(wanted: Iterable[int], names: set[str]) -> list[int]:
        """A file whose id is generated or comes from a config provider may be that of any one node."""
        unseen = sorted(set(wanted) - {ids.get(name) for name in names})
        return unseen if len(unseen) > sum(ids.get(name, -1) < 0 for name in names) else []

    findings = []
    remedy = "pass its server.properties with --properties; otherwise errors show only when the node starts"
    if connect is None:
        problem = "was not read, so neither its znodes nor the list of brokers were checked"
        findings.append(blocker(Code.NOT_COMPARED, "zookeeper", problem, "give --zookeeper"))
    unknown_roles = configs.keys() - roles.keys()
    if not controllers and not unknown_roles:
        findings.append(blocker(Code.NO_PROPERTIES, "controller", "has no file among the given ones", remedy))
    elif unseen := without_file(voters - facts.brokers.keys(), controllers | unknown_roles):
        problem = "is a voter, but its properties were not given"
        findings.append(blocker(Code.NO_PROPERTIES, f"controller {some(unseen)}", problem, remedy))
    if unseen := without_file(facts.brokers, configs.keys() - controllers):
        problem = "is registered, but its properties were not given"
        findings.append(blocker(Code.NO_PROPERTIES, f"broker {some(unseen)}", problem, remedy))
    return findings
