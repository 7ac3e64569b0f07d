"""Finds the settings in a node's server.properties with which Kafka does not start. Pure.

The preflight makes these checks on the operator's files, and the orchestrator on each file that it is about to write.
So a finding has the same id in both. For a broker, they cover only the settings that a migration adds, changes or
removes. They read the file alone, as Kafka does before it applies any dynamic config.

Source: KafkaConfig.scala (validateValues), Kafka 3.9.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final

from pykraft.common.wording import some
from pykraft.config.errors import ConfigError, UnknownValueError
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, PROTOCOL_MAP, VOTERS, KafkaConfig
from pykraft.config.listeners import DEFAULT_PROTOCOL_MAP, SecurityProtocol
from pykraft.config.values import ConfigType
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.kafka_checks import invalid_values, kafka_rejection_reasons, out_of_range
from pykraft.core.controller.releases import Release
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, blockers, warning
from pykraft.toolkit.migration.settings.protocol_versions import is_before_kraft, parse_version
from pykraft.toolkit.migration.settings.setting_readers import (
    CONTROL_PLANE_LISTENER,
    IBP,
    ID_GENERATION,
    INTER_BROKER_LISTENER,
    RESERVED_BROKER_MAX_ID,
    ZOOKEEPER_CONNECT,
    is_zookeeper_key,
)

type Check = Callable[[str, KafkaConfig], Iterable[Finding]]
"""Yields the findings about the file with this name and these settings. Raises ConfigError, UnknownValueError."""

NO_START: Final = "correct it: Kafka does not start"
_KAFKA: Final = Release(3, 9)
_RESERVED_ID: Final = "reserved.broker.max.id"
_ADVERTISED: Final = "advertised.listeners"
_DEFAULT_LISTENER: Final = "PLAINTEXT"


def start_blockers(name: str, config: KafkaConfig, checks: Iterable[Check]) -> list[Finding]:
    """Return the blockers that `checks` find in a file. A value from a config provider is never among them."""
    return blockers(run_checks(name, [partial(check, name, config) for check in checks]))


def run_checks(name: str, checks: Iterable[Callable[[], Iterable[Finding]]]) -> list[Finding]:
    """Return the findings of all checks of the file `name`.

    A setting whose value is unknown or invalid ends only the check that reads it, and becomes a finding itself.
    """
    found: list[Finding] = []
    unknown: set[str] = set()
    for check in checks:
        try:
            for finding in check():
                found.append(finding)  # noqa: PERF402 - keeps the findings before an error
        except UnknownValueError as error:
            unknown.add(error.key)
        except ConfigError as error:
            found.append(_invalid_setting(name, str(error)))
    if unknown:
        problem = f"takes {', '.join(sorted(unknown))} from a config provider: the preflight cannot tell the value"
        found.append(warning(Code.UNKNOWN_VALUE, name, problem, "to have it checked, pass a copy with the value"))
    return list(dict.fromkeys(found))


def _invalid_setting(name: str, problem: str) -> Finding:
    return blocker(Code.INVALID_SETTING, name, f"has {problem}", NO_START, about=_first_key(problem))


def _first_key(message: str) -> str:
    """Return the first Kafka config key in an error message, or an empty string. It becomes part of a finding's id."""
    found = re.search(r"[a-z]+(\.[a-z]+)+|listeners", message)
    return "" if found is None else found[0]


# -- ZooKeeper and the ids -----------------------------------------------------------------------------------------


def _zookeeper_values(name: str, config: KafkaConfig) -> Iterator[Finding]:
    """Check the numbers and booleans that only ZooKeeper mode uses. Kafka parses them in every mode."""
    for key in config.known:
        if key not in BROKER_CONFIGS or not (is_zookeeper_key(key) or key in (ID_GENERATION, _RESERVED_ID)):
            continue
        try:
            if BROKER_CONFIGS[key].type is ConfigType.BOOLEAN:
                config.boolean(key)
            elif BROKER_CONFIGS[key].type is ConfigType.INT:
                config.integer(key, 0)
        except ConfigError as error:
            yield _invalid_setting(name, str(error))
        else:
            yield from (_invalid_setting(name, problem) for problem in out_of_range(config, [key], _KAFKA))


def _zookeeper_address(name: str, config: KafkaConfig) -> Iterator[Finding]:
    if not config.is_set(ZOOKEEPER_CONNECT):
        yield blocker(
            Code.ZOOKEEPER_CONNECT,
            name,
            f"has no {ZOOKEEPER_CONNECT}",
            "set it, and any other zookeeper.* setting that the broker has lost, such as zookeeper.set.acl: a broker"
            " needs them unless it is in KRaft mode",
        )


def _written_id(config: KafkaConfig) -> int | None:
    """Return the configured node.id or broker.id, or None if it is unset or empty.

    Raises ConfigError if the value is not a number.
    """
    return config.node_id if config.is_set(config.first_key("node.id", "broker.id")) else None


def _id_in_zookeeper_mode(name: str, config: KafkaConfig) -> Iterator[Finding]:
    number = config.node_id
    if number is not None and number >= 0:
        yield from _id_in_migration_mode(name, config)
        return
    yield from _same_ids(name, config, -1)
    if not config.boolean(ID_GENERATION, default=True):
        yield blocker(
            Code.GENERATED_BROKER_ID,
            name,
            f"has no broker.id, and {ID_GENERATION}=false",
            "set broker.id to the id in the broker's meta.properties",
        )


def _id_in_migration_mode(name: str, config: KafkaConfig) -> Iterator[Finding]:
    number = _written_id(config)
    if number is None or number < 0:
        hides_broker_id = "node.id" in config and config.is_set("broker.id")
        problem = f"has {config.shown('node.id')}" if hides_broker_id else "has no broker.id"
        yield blocker(
            Code.GENERATED_BROKER_ID,
            name,
            f"{problem}: a broker with a generated id cannot migrate",
            f"{'remove node.id, and ' if 'node.id' in config else ''}set broker.id to the id in the broker's"
            " meta.properties",
        )
        return
    yield from _same_ids(name, config, number)
    limit = config.integer(_RESERVED_ID, RESERVED_BROKER_MAX_ID)
    if number > limit and config.boolean(ID_GENERATION, default=True):
        yield blocker(
            Code.BROKER_ID,
            name,
            f"broker.id={number} is above {_RESERVED_ID}={limit}",
            f"set {_RESERVED_ID}={number} or {ID_GENERATION}=false",
        )


def _same_ids(name: str, config: KafkaConfig, number: int) -> Iterator[Finding]:
    if config.integer("broker.id", number) != number:
        yield blocker(
            Code.BROKER_ID,
            name,
            f"{config.shown('broker.id')} and {config.shown('node.id')} differ",
            "set both to the broker's id, or keep only one",
        )


def _id_of_kraft_broker(name: str, config: KafkaConfig) -> Iterator[Finding]:
    number = _written_id(config)
    if number is None or number < 0:
        yield blocker(Code.NODE_ID, name, "has no node.id", "set it to the former broker.id")
    else:
        yield from _same_ids(name, config, number)


def _id_of_controller(name: str, config: KafkaConfig) -> Iterator[Finding]:
    if _written_id(config) is None:
        yield blocker(Code.NODE_ID, name, "has no node.id", "set it to an id that no broker has")


# -- the quorum ----------------------------------------------------------------------------------------------------


def _quorum(name: str, config: KafkaConfig) -> Iterator[Finding]:
    try:
        has_controllers = any([config.voters, config.bootstrap_servers])
    except UnknownValueError:
        raise
    except ConfigError as error:
        remedy = f"write {VOTERS} as ID@HOST:PORT,… and {BOOTSTRAP_SERVERS} as HOST:PORT,…"
        yield blocker(Code.QUORUM_VOTERS, name, f"has {error}", remedy)
        return
    if not has_controllers:
        yield blocker(
            Code.QUORUM_VOTERS,
            name,
            f"names no controllers: neither {VOTERS} nor {BOOTSTRAP_SERVERS} is set",
            f"set {VOTERS}=ID@HOST:PORT,… of the controllers",
        )


def _controller_listener_names(name: str, config: KafkaConfig) -> Iterator[Finding]:
    if not config.is_set(CONTROLLER_LISTENERS):
        yield blocker(
            Code.CONTROLLER_LISTENER_NAMES,
            name,
            f"{CONTROLLER_LISTENERS} is not set",
            "set it to the name of the controllers' listener, such as CONTROLLER",
        )


def _no_controller_listener_names(name: str, config: KafkaConfig) -> Iterator[Finding]:
    if config.controller_listener_names:
        problem = f"has {CONTROLLER_LISTENERS}, which is only for migration mode and KRaft mode"
        yield blocker(Code.CONTROLLER_LISTENER_NAMES, name, problem, "remove the setting")


def no_controller_listener(name: str, config: KafkaConfig) -> Iterator[Finding]:
    """Yield a blocker for each listener of the controllers that a broker opens or advertises itself."""
    for listener in config.controller_listener_names:
        keys = [
            key
            for key, names in (("listeners", config.listeners), (_ADVERTISED, _advertised_if_known(config)))
            if listener in names
        ]
        if keys and listener != config.get(CONTROL_PLANE_LISTENER, "").upper():
            yield blocker(
                Code.CONTROLLER_LISTENER_NAMES,
                name,
                f"{listener}, a listener of the controllers, is in {keys[0]} too",
                f"brokers have no controller listener: remove it from {' and '.join(keys)}",
            )


def _controller_protocols(name: str, config: KafkaConfig) -> Iterator[Finding]:
    for listener in config.controller_listener_names:
        if listener not in config.protocol_map:
            yield no_controller_protocol(name, config, listener)


def no_controller_protocol(name: str, config: KafkaConfig, listener: str) -> Finding:
    """Return the blocker for a broker whose protocol map lacks this listener of the controllers."""
    entry = f"{listener}:{listener if listener in SecurityProtocol.__members__ else 'PLAINTEXT'}"
    if PROTOCOL_MAP in config:
        remedy = f"keep the map's entries, and add {entry}"
    else:
        remedy = f"set it to Kafka's default and one more entry, {DEFAULT_PROTOCOL_MAP},{entry}"
    remedy += ". If the controllers' listener has another security protocol, write that one"
    return blocker(Code.LISTENER_PROTOCOL_MAP, name, f"{PROTOCOL_MAP} has no {listener}", remedy)


# -- a broker's own listeners --------------------------------------------------------------------------------------


def _advertised_if_known(config: KafkaConfig) -> Iterable[str]:
    return () if _ADVERTISED in config.unknown else config.advertised_listeners


def _own_protocols(name: str, config: KafkaConfig) -> Iterator[Finding]:
    """Check that each listener has a security protocol. A file without listeners gets only a warning."""
    own = dict.fromkeys([*(config.listeners or [_DEFAULT_LISTENER]), *_advertised_if_known(config)])
    if not (missing := [listener for listener in own if listener not in config.protocol_map]):
        return
    problem = f"{PROTOCOL_MAP} has no entry for the listener {some(missing)}"
    remedy = "add NAME:PROTOCOL for each, in one line with the other entries: the last line with this key replaces"
    remedy += " earlier ones and Kafka's default"
    if config.listeners:
        yield blocker(Code.LISTENER_PROTOCOL_MAP, name, f"{problem}, so Kafka does not start", remedy)
    else:
        problem += ". The file sets no listeners, so the broker needs other settings from --override"
        yield warning(Code.LISTENER_PROTOCOL_MAP, name, problem, remedy)


def _default_listener(name: str, config: KafkaConfig) -> Iterator[Finding]:
    """Warn if a file sets no listeners, and does not work with Kafka's default listener."""
    if config.listeners:
        return
    used = {config.inter_broker_listener_name, *_advertised_if_known(config)}
    used.add(config.get(CONTROL_PLANE_LISTENER, "").upper() or _DEFAULT_LISTENER)
    if "listeners" in config or used != {_DEFAULT_LISTENER}:
        problem = f"has no listeners, although the broker needs {some(sorted(used))}"
        yield warning(Code.NO_LISTENERS, name, problem, "set listeners, unless the broker gets them from --override")


def _advertised_listeners(name: str, config: KafkaConfig) -> Iterator[Finding]:
    if _ADVERTISED in config and not config.advertised_listeners:
        yield _invalid_setting(name, f"an empty {_ADVERTISED}")
    known = {*config.listeners, *config.controller_listener_names}
    if config.listeners and (others := [each for each in config.advertised_listeners if each not in known]):
        yield _invalid_setting(name, f"{_ADVERTISED} with {some(others)}, which is not in listeners")


def _inter_broker_listener(name: str, config: KafkaConfig) -> Iterator[Finding]:
    inter_broker = config.inter_broker_listener_name
    own = {*config.listeners, *config.advertised_listeners}
    if own and inter_broker not in own:
        yield blocker(
            Code.INTER_BROKER_LISTENER,
            name,
            f"the inter-broker listener {inter_broker} is not in listeners",
            "set inter.broker.listener.name to one of the listeners",
        )
    elif config.advertised_listeners and inter_broker not in config.advertised_listeners:
        yield _invalid_setting(name, f"{_ADVERTISED} without the inter-broker listener {inter_broker}")


def _control_plane_listener(name: str, config: KafkaConfig) -> Iterator[Finding]:
    if CONTROL_PLANE_LISTENER not in config:
        return
    listener = config[CONTROL_PLANE_LISTENER].upper()
    advertised = config.advertised_listeners or config.listeners
    if not listener or (config.listeners and listener not in {*advertised} & {*config.listeners}):
        yield blocker(
            Code.CONTROL_PLANE_LISTENER,
            name,
            f"has {config.shown(CONTROL_PLANE_LISTENER)}, which names no listener that the broker opens and"
            " advertises, so Kafka does not start",
            f"remove the setting, or add that listener to listeners and {_ADVERTISED}",
            about=CONTROL_PLANE_LISTENER,
        )


def restored_control_plane_listener(name: str, config: KafkaConfig) -> Iterator[Finding]:
    """Yield a blocker if a broker that leaves KRaft mode needs one more listener, and its file sets no listeners.

    A KRaft broker has no listener with the name of the controllers' listener, so its --override lacks that one.
    """
    listener = config.get(CONTROL_PLANE_LISTENER, "").upper()
    if listener in config.controller_listener_names and not config.listeners:
        yield blocker(
            Code.CONTROL_PLANE_LISTENER,
            name,
            f"has {config.shown(CONTROL_PLANE_LISTENER)}, but no listeners to which the rollback can add {listener}",
            f"set listeners, or add {listener} to the listeners that the broker gets from --override",
            about=CONTROL_PLANE_LISTENER,
        )


# -- inter.broker.protocol.version ---------------------------------------------------------------------------------


def _known_version(name: str, config: KafkaConfig) -> Iterator[Finding]:
    if IBP not in config:
        return
    version = parse_version(config[IBP])
    is_too_new = version is not None and version > MetadataVersion.IBP_3_9_IV0 and not config.process_roles
    if version is None or is_too_new:
        problem = f"{config.shown(IBP)} is not a known version"
        yield blocker(Code.INTER_BROKER_PROTOCOL, name, problem, "use a release such as 3.9")
    elif config.process_roles and is_before_kraft(config[IBP]):
        problem = f"{config.shown(IBP)} is too old for KRaft mode"
        yield blocker(Code.INTER_BROKER_PROTOCOL, name, problem, "remove the setting")


def _version_for_migration(name: str, config: KafkaConfig) -> Iterator[Finding]:
    if not (text := config.get(IBP, "")):
        return
    version = parse_version(text)
    if version is not None and version < MetadataVersion.IBP_3_4_IV0:
        yield blocker(
            Code.INTER_BROKER_PROTOCOL,
            name,
            f"{IBP}={text}: a migration needs 3.4-IV0 or later",
            "upgrade the brokers to 3.6 or later, then raise the setting on all brokers",
        )
    directories = config.log_directories if version is None or version < MetadataVersion.IBP_3_7_IV2 else ()
    if len(directories) > 1:
        yield blocker(
            Code.SEVERAL_LOG_DIRS,
            name,
            f"has {len(directories)} log directories, and {IBP}={text} has no directory ids",
            f"raise {IBP} to 3.7-IV2 or later on all brokers, or migrate with one directory",
        )


# -- a controller --------------------------------------------------------------------------------------------------


def _controller_settings(name: str, config: KafkaConfig) -> Iterator[Finding]:
    """Report the settings with which Kafka 3.9 would refuse to start a controller."""
    keys = [key for key in config.known if config[key] != HIDDEN]
    classes = [key for key in keys if key in BROKER_CONFIGS and BROKER_CONFIGS[key].type is ConfigType.CLASS]
    empty = [f"{key} is empty" for key in (*classes, INTER_BROKER_LISTENER) if config.known.get(key) == ""]
    problems = dict.fromkeys([*invalid_values(config, keys, _KAFKA), *out_of_range(config, keys, _KAFKA), *empty])
    if not config.is_set("listeners"):
        yield warning(
            Code.NO_LISTENERS, name, "has no listeners, without which only pykraft's controller starts", "set it"
        )
    elif any(
        each.host == "0.0.0.0" for own, each in config.listeners.items() if own not in config.advertised_listeners
    ):
        yield warning(
            Code.REJECTED_BY_KAFKA,
            name,
            "has the host 0.0.0.0 in listeners, which a controller of Kafka 3.9.0 rejects (KAFKA-18281)",
            "with that release, leave the host empty",
            about="listeners",
        )
    for problem in (*problems, *(text.partition("; pykraft")[0] for text in kafka_rejection_reasons(config, _KAFKA))):
        yield rejected_by_kafka(name, problem)


def rejected_by_kafka(name: str, problem: str) -> Finding:
    """Return the blocker for a file that Kafka's validation rejects. `problem` begins with the setting's key."""
    return blocker(
        Code.REJECTED_BY_KAFKA, name, f"is rejected by Kafka: {problem}", NO_START, about=_first_key(problem)
    )


_QUORUM: Final = (_quorum, _controller_listener_names)
_ANY_BROKER: Final = (
    _own_protocols,
    _default_listener,
    _advertised_listeners,
    _inter_broker_listener,
    _zookeeper_values,
    _known_version,
)

BROKER_IN_ZOOKEEPER_MODE: Final[tuple[Check, ...]] = (
    _zookeeper_address,
    _id_in_zookeeper_mode,
    _no_controller_listener_names,
    *_ANY_BROKER,
    _control_plane_listener,
)
BROKER_IN_MIGRATION_MODE: Final[tuple[Check, ...]] = (
    _zookeeper_address,
    _id_in_migration_mode,
    *_QUORUM,
    *_ANY_BROKER,
    _control_plane_listener,
    _version_for_migration,
)
BROKER_IN_KRAFT_MODE: Final[tuple[Check, ...]] = (
    _id_of_kraft_broker,
    *_QUORUM,
    no_controller_listener,
    _controller_protocols,
    *_ANY_BROKER,
)
CONTROLLER: Final[tuple[Check, ...]] = (_id_of_controller, *_QUORUM, _controller_settings)
