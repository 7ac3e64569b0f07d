"""The errors of reading a configuration."""

from pykraft.errors import PykraftError


class ConfigError(PykraftError, ValueError):
    """An invalid configuration. The message names the key and what would be valid, and has no secret."""


class UnknownValueError(ConfigError):
    """Raised on reading the setting `key` if its config provider placeholder could not be resolved."""

    def __init__(self, key: str, reason: str) -> None:
        super().__init__(f"{key}: {reason}")
        self.key = key


class UnknownSettingError(ConfigError):
    """`key` is not the name of a Kafka broker or controller setting."""

    def __init__(self, key: str, advice: str) -> None:
        super().__init__(f"{key} is not a setting of Kafka's controllers or brokers: {advice}")
        self.key = key
