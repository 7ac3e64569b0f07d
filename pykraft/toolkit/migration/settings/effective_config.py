"""The settings on which a ZooKeeper-mode broker runs: its file, its dynamic configs, and its ZooKeeper session. Pure.

Source: DynamicBrokerConfig.scala (fromPersistentProps, updateCurrentConfig), ZooKeeperServer.processConnectRequest.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Final, NamedTuple

from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS, SYNONYMS, applicable_dynamic_configs
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.migration.passwords import CIPHER_SETTING, password_encoder
from pykraft.core.migration.zk_contents import is_password_config
from pykraft.errors import MissingExtraError
from pykraft.toolkit.migration.settings.setting_readers import SECRET, TOPIC_DEFAULTS, TOPICS, group_of, meaning

ZOOKEEPER_SESSION_TIMEOUT: Final = "zookeeper.session.timeout.ms"
DEFAULT_SESSION_MS: Final = int(BROKER_CONFIGS[ZOOKEEPER_SESSION_TIMEOUT].default or 0)
ALL_BROKERS: Final = ""


class LiveSettings(NamedTuple):
    """The settings that only the running cluster knows.

    `dynamic` has the dynamic configs as ZooKeeper stores them, by broker id, and the cluster's under ALL_BROKERS.
    `granted_ms` has the session timeout that ZooKeeper grants for each one that a broker requests.
    """

    dynamic: Mapping[str, Mapping[str, str]] = {}
    granted_ms: Mapping[int, int] = {}

    @property
    def cluster_wide(self) -> dict[str, str]:
        """The dynamic configs for all brokers, without those that Kafka ignores."""
        return applicable_dynamic_configs(self.dynamic.get(ALL_BROKERS, {}), per_broker=False)

    def of_broker(self, broker_id: int | str | None) -> dict[str, str]:
        """Return the dynamic configs of one broker, without those that Kafka ignores. Secrets are encrypted."""
        return applicable_dynamic_configs(self.dynamic.get(str(broker_id), {}), per_broker=True)


ONLY_FILES: Final = LiveSettings()


class EffectiveConfig:
    """Combines a broker's properties file with its dynamic configs. `broker_id` is None if it is not known."""

    def __init__(self, file: KafkaConfig, broker_id: int | None, live: LiveSettings) -> None:
        self.file, self.broker_id, self._live = file, broker_id, live
        self.own: dict[str, str] = {}
        """The broker's own dynamic configs, with secrets decrypted."""
        self.undecoded: list[str] = []
        """The names of the broker's dynamic passwords that its password.encoder settings cannot decrypt."""
        for key, stored in live.of_broker(broker_id).items():
            value = (
                _decrypted(file.known.get(SECRET, ""), file.known.get(CIPHER_SETTING, ""), stored)
                if is_password_config(key)
                else stored
            )
            if value is None:
                self.undecoded.append(key)
            else:
                self.own[key] = value

    @cached_property
    def running(self) -> KafkaConfig:
        """The settings that are in effect in ZooKeeper mode and in migration mode."""
        return self.file_with(self._live.cluster_wide, self.own)

    def file_with(self, *layers: Mapping[str, str]) -> KafkaConfig:
        """Return the broker's static config, overridden by the granted ZooKeeper session timeout
        and then by `layers`.
        """
        requested = requested_session_ms(self.file)
        granted = requested if requested is None else self._live.granted_ms.get(requested, requested)
        if granted == requested and not any(layers):
            return self.file
        written = dict(self.file.written) | ({} if granted == requested else {ZOOKEEPER_SESSION_TIMEOUT: str(granted)})
        for layer in layers:
            replaced = {synonym for key in layer for synonym in SYNONYMS.get(key, ())}
            written = {key: value for key, value in written.items() if key not in replaced} | dict(layer)
        return KafkaConfig.of_other_machine(written)


def requested_session_ms(file: KafkaConfig) -> int | None:
    """Return the session timeout that a broker requests from ZooKeeper, or Kafka's default if it sets none.

    Returns None if the value is invalid or comes from a config provider.
    """
    try:
        return file.integer(ZOOKEEPER_SESSION_TIMEOUT, DEFAULT_SESSION_MS)
    except ConfigError:
        return None


def to_carry_over(brokers: Mapping[str, EffectiveConfig]) -> dict[str, KafkaConfig]:
    """Return each broker's config as it is used to derive the controllers' settings.

    Cluster-wide dynamic configs are left out: the migration copies them anyway, and the file's value must apply again
    once they are deleted. A per-broker dynamic topic default is included only if all brokers have the same value.
    """

    def is_carried(key: str, value: str) -> bool:
        if group_of(key) not in (TOPICS, TOPIC_DEFAULTS):
            return True
        others = (each.own.get(key, each.file.written.get(key)) for each in brokers.values())
        return all(meaning(key, other) == meaning(key, value) for other in others)

    return {
        name: broker.file_with({key: value for key, value in broker.own.items() if is_carried(key, value)})
        for name, broker in brokers.items()
    }


@lru_cache(maxsize=4096)  # Deriving a key takes milliseconds, and every poll of a migration asks again.
def _decrypted(secret: str, cipher: str, stored: str) -> str | None:
    with suppress(MissingExtraError, ValueError):
        if secret != HIDDEN and (encoder := password_encoder(secret, {CIPHER_SETTING: cipher})) is not None:
            return encoder.decode(stored)
    return None
