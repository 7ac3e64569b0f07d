"""Checks the brokers' dynamic configs for what a migration or KRaft mode does differently with them. Pure.

A ZooKeeper-mode broker reads its dynamic configs before it starts anything. A KRaft broker opens its listeners and
recovers its logs with its file alone. It then applies its own dynamic configs all together, or none if one of them
changes a listener. Source: KafkaServer.scala, BrokerServer.scala, BrokerMetadataPublisher.scala,
DynamicListenerConfig.validateReconfiguration (Kafka 3.9).
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final

from pykraft.common.wording import some
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig, listener_prefix
from pykraft.config.providers import placeholders
from pykraft.core.controller.configs.broker_definitions import applicable_dynamic_configs
from pykraft.core.controller.secrets import HIDDEN
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, warning
from pykraft.toolkit.migration.settings.effective_config import EffectiveConfig, LiveSettings
from pykraft.toolkit.migration.settings.logins import JAAS, KEY_STORE, TRUST_STORE
from pykraft.toolkit.migration.settings.setting_readers import UNCLEAN_ELECTION, group_of, meaning, without_listener

_ELECTION_KEYS: Final = (UNCLEAN_ELECTION, "min.insync.replicas")
_NODE_LIMITS: Final = ("max.connection", "metric.reporters", "num.io.threads", "num.network.threads")
"""The name prefixes of the dynamic broker configs that a controller also applies to itself."""
_RECOVERY_THREADS: Final = "num.recovery.threads.per.data.dir"
_STORES: Final = (*KEY_STORE, *TRUST_STORE)
_LISTENER_KEYS: Final[Mapping[str, Callable[[KafkaConfig], object]]] = {
    "listeners": lambda config: config.listeners,
    "advertised.listeners": lambda config: config.advertised_listeners or config.listeners,
}
_INTO_FILE: Final = (
    "write the dynamic value into the broker's file, on its host and in the plan's copy: `kafka-configs --describe"
    " --entity-type brokers` shows it. The dynamic config can stay"
)


def check_dynamic_configs(brokers: Mapping[str, EffectiveConfig], live: LiveSettings) -> Iterator[Finding]:
    """Yield findings about the brokers' dynamic configs (`live`) that behave differently during or after a migration.

    `brokers` has the effective config of each broker whose properties file is available, by file name.
    """
    if limits := sorted(key for key in live.cluster_wide if key.startswith(_NODE_LIMITS)):
        yield warning(
            Code.CLUSTER_WIDE_CONFIG,
            limits,
            "is a cluster-wide dynamic config, which will apply to the controllers too",
            "make sure that the value suits them, and that they have the jars of metric reporters",
        )
    yield from _elections(brokers, live)
    yield from check_restarts(brokers)
    yield from _without_files({str(each.broker_id) for each in brokers.values()}, live)


def check_restarts(brokers: Mapping[str, EffectiveConfig]) -> Iterator[Finding]:
    """Yield a finding for each dynamic config that would break or change a broker's restart in KRaft mode."""
    differing: dict[str, list[str]] = {}
    unchecked: dict[str, list[str]] = {}
    for name, broker in brokers.items():
        keys = sorted(key for key in (*broker.own, *broker.undecoded) if _is_needed_at_start(broker, key))
        if lacking := [key for key in keys if _is_credential(key) and _in_file(broker.file, key) is None]:
            yield blocker(
                Code.DYNAMIC_ONLY,
                name,
                f"lacks {some(lacking)}, which the broker reads from ZooKeeper at its start: in KRaft mode it opens its"
                " listeners before it has any dynamic config",
                "write these settings into the broker's file, or a config provider's placeholders for them",
            )
        for key in keys:
            if key not in lacking and (is_same := _is_same(broker, key)) is not True:
                (unchecked if is_same is None else differing).setdefault(key, []).append(name)
    for key, names in differing.items():
        problem = (
            f"is a dynamic config with another value than in {some(names)}. In KRaft mode a broker starts its listeners"
            " with the file's value: it fails, or serves clients differently"
        )
        yield blocker(Code.DYNAMIC_DIFFERS, key, problem, _INTO_FILE)
    for key, names in unchecked.items():
        problem = f"is a dynamic config that cannot be compared with the value in {some(names)}"
        yield warning(Code.DYNAMIC_AT_START, key, problem, "make them equal: a KRaft broker starts with the file's")
    yield from _hidden_protocols(brokers)
    if late := [name for name, broker in brokers.items() if not _matches_file(broker, _RECOVERY_THREADS)]:
        problem = f"is a dynamic config with another value than in {some(late)}, with which KRaft brokers recover logs"
        yield warning(Code.DYNAMIC_DIFFERS, _RECOVERY_THREADS, problem, _INTO_FILE)


def with_controller_protocols(broker: EffectiveConfig) -> KafkaConfig:
    """Return a broker's effective config, adding controller listeners that its dynamic protocol map lacks."""
    if not (hidden := _hidden_entries(broker)):
        return broker.running
    protocols = {name: protocol.name for name, protocol in broker.running.protocol_map.items()} | hidden
    return broker.running | {PROTOCOL_MAP: _entries(protocols)}


def _hidden_protocols(brokers: Mapping[str, EffectiveConfig]) -> Iterator[Finding]:
    hidden = {name: found for name, broker in brokers.items() if (found := _hidden_entries(broker))}
    if hidden:
        entries = _entries(next(iter(hidden.values())))
        yield blocker(
            Code.DYNAMIC_HIDES,
            PROTOCOL_MAP,
            f"is a dynamic config without {entries}, and replaces the line in {some(hidden)}: the broker would"
            " not start in migration mode",
            f"add {entries} to the dynamic config: kafka-configs --alter --entity-type brokers --entity-name ID"
            f" --add-config '{PROTOCOL_MAP}=[…,{entries}]'",
        )


def _hidden_entries(broker: EffectiveConfig) -> dict[str, str]:
    """Return the controller listener protocols that a broker's dynamic listener.security.protocol.map hides.

    These are the entries of the static map that the dynamic map omits or changes.
    """
    with suppress(ConfigError):  # The checks of the file report it.
        if PROTOCOL_MAP in broker.own:
            wanted, running = broker.file.protocol_map, broker.running.protocol_map
            names = (name for name in broker.file.controller_listener_names if name in wanted)
            return {name: wanted[name].name for name in names if running.get(name) is not wanted[name]}
    return {}


def _entries(protocols: Mapping[str, str]) -> str:
    return ",".join(f"{name}:{protocol}" for name, protocol in protocols.items())


def _without_files(given: set[str], live: LiveSettings) -> Iterator[Finding]:
    owners: dict[str, list[str]] = {}
    for broker_id in sorted(filter(str.isdecimal, live.dynamic.keys() - given), key=int):
        for key, value in live.of_broker(broker_id).items():
            if _is_about_listeners(key, value):
                owners.setdefault(key, []).append(broker_id)
    for key, ids in sorted(owners.items()):
        remedy = "make sure that the broker's file has the same value; `preflight --properties` compares them"
        if key == PROTOCOL_MAP:
            remedy += ". The dynamic config also needs the controllers' listener before the first restart"
        problem = f"is a dynamic config of broker {some(ids)}, which a KRaft broker does not have when it starts"
        yield warning(Code.DYNAMIC_AT_START, key, problem, remedy)


def _elections(brokers: Mapping[str, EffectiveConfig], live: LiveSettings) -> Iterator[Finding]:
    for key in _ELECTION_KEYS:
        owners = sorted(broker_id for broker_id in live.dynamic if broker_id and key in live.of_broker(broker_id))
        values = {meaning(key, broker.running.written.get(key)) for broker in brokers.values()}
        is_overruled = key in live.cluster_wide and values != {meaning(key, live.cluster_wide[key])}
        if not owners or (len(values) == 1 and not is_overruled):  # The controllers' files get the common value.
            continue
        report = blocker if key == UNCLEAN_ELECTION and len(values) == 1 else warning
        yield report(
            Code.PER_BROKER_CONFIG,
            key,
            f"is a dynamic config of broker {some(owners)}, which KRaft controllers do not read",
            "set it for all brokers (kafka-configs --entity-default) or for the topics",
        )


def _is_about_listeners(key: str, value: str) -> bool:
    """Return whether a dynamic config is a listener setting.

    This is assumed for a known or listener-prefixed key that Kafka does not apply cluster-wide, except for the keys in
    `_NODE_LIMITS`.
    """
    is_known = group_of(without_listener(key)) is not None or key != without_listener(key)
    is_limit = without_listener(key).startswith(_NODE_LIMITS)
    return is_known and not is_limit and not applicable_dynamic_configs({key: value}, per_broker=False)


def _is_credential(key: str) -> bool:
    return without_listener(key).startswith((*_STORES, JAAS))


def _is_needed_at_start(broker: EffectiveConfig, key: str) -> bool:
    """Whether a broker needs a dynamic config at startup, because it configures one of the broker's listeners."""
    if not _is_about_listeners(key, broker.own.get(key, "")):
        return False
    config, plain = broker.running, without_listener(key)
    with suppress(ConfigError):
        names = [*(config.listeners or ["PLAINTEXT"]), *config.controller_listener_names]
        if key != plain:
            names = [name for name in names if key.startswith(listener_prefix(name))]
            if not plain.startswith(_STORES):
                return bool(names)
        protocols = [config.protocol_map[name] for name in names if name in config.protocol_map]
        if plain.startswith(("ssl.", "sasl.")):
            return any(each.has_tls if plain.startswith("ssl.") else each.has_sasl for each in protocols)
    return True


def _in_file(file: KafkaConfig, key: str) -> str | None:
    """Return a key's value in a file. Key store and trust store settings fall back to the unprefixed key."""
    plain = without_listener(key)
    return file.written.get(key, file.written.get(plain) if plain.startswith(_STORES) else None)


def _is_same(broker: EffectiveConfig, key: str) -> bool | None:
    """Whether `key` has the same value in a broker's file as in its dynamic config; None if that is unknown."""
    written, dynamic = _in_file(broker.file, key), broker.own.get(key)
    if written is None and key != without_listener(key):
        return False
    if dynamic is None or written == HIDDEN:
        return None
    if meaning(key, written) == meaning(key, dynamic):
        return True
    if any(placeholders(f"{written} {dynamic}")):
        return None
    try:
        if key in _LISTENER_KEYS:
            return _LISTENER_KEYS[key](broker.file) == _LISTENER_KEYS[key](broker.running)
        if key == PROTOCOL_MAP:
            before, now = broker.file.protocol_map, broker.running.protocol_map
            return all(before.get(name) is now.get(name) for name in broker.running.listeners or ["PLAINTEXT"])
    except ConfigError:
        return None
    return False


def _matches_file(broker: EffectiveConfig, key: str) -> bool:
    """Whether the effective value of a broker's setting equals the value in its properties file."""
    return meaning(key, broker.running.written.get(key)) == meaning(key, broker.file.written.get(key))
