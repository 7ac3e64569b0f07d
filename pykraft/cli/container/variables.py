"""The environment of a container, with a record of the variables that took effect."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from pykraft.common.user_files import read_bytes
from pykraft.config.errors import ConfigError
from pykraft.config.properties import LATIN_1, PROPERTIES_BYTES_MAX, Properties
from pykraft.core.controller.known_keys import check_keys
from pykraft.security.settings import JVM_PROPERTIES

PREFIX: Final = "KAFKA_"
CLUSTER_ID: Final = "CLUSTER_ID"
JVM_OPTIONS: Final = "KAFKA_OPTS"
FOR_THE_JVM: Final = frozenset(
    PREFIX + name
    for name in (
        *("GC_LOG_OPTS", "HEAP_OPTS", "JMX_HOSTNAME", "JMX_OPTS", "JMX_PORT", "JVM_PERFORMANCE_OPTS", "OPTS"),
        *("LOG4J_LOGGERS", "LOG4J_OPTS", "LOG4J_ROOT_LOGLEVEL", "TOOLS_LOG4J_LOGLEVEL", "VERSION"),
    )
)
"""The variables that configure the JVM and its logging instead of Kafka's settings."""


class ImageSettings(msgspec.Struct):
    """The configuration derived from a container's variables and mounted files.

    `default_cluster_id` applies only to a new data directory.
    """

    properties: dict[str, str]
    cluster_id: str | None = None
    default_cluster_id: str | None = None
    initial_controllers: str = ""


class Variables:
    """A container's Kafka environment variables. `unused` has the names of those that have had no effect so far."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self.values = {
            name: value for name, value in sorted(environment.items()) if name.startswith(PREFIX) or name == CLUSTER_ID
        }
        self.unused = {name for name, value in self.values.items() if value} - FOR_THE_JVM

    def take(self, name: str, default: str = "") -> str:
        """Return the value of a variable, or `default` if it is unset or empty, and count it as used."""
        self.unused.discard(name)
        return self.values.get(name) or default

    def setting(self, name: str, key: str) -> dict[str, str]:
        """Return a variable's value as the setting `key`, and mark it used if Kafka has that key.

        Raises ConfigError.
        """
        if is_setting(key):
            self.unused.discard(name)
        return as_line(key, self.values[name], name)

    def system_properties(self) -> dict[str, str]:
        """Return the `-Dkey=value` options in KAFKA_OPTS that pykraft reads as settings, such as the JAAS file."""
        options = (word[2:].partition("=") for word in self.take(JVM_OPTIONS).split() if word.startswith("-D"))
        return {key: value for key, _, value in options if key in JVM_PROPERTIES}


def is_setting(key: str) -> bool:
    """Return whether `key` is a known setting of Kafka's controllers or brokers."""
    try:
        check_keys([key])
    except ConfigError:
        return False
    return True


def as_line(key: str, value: str, source: str) -> dict[str, str]:
    """Parse `key=value` as an unescaped UTF-8 line of a properties file, which is how Kafka's images pass it on.

    Backslashes are escapes, a line break ends the value, and each byte is a character. The brokers in these container
    images read passwords that way, so the controller must do the same. Raises ConfigError.
    """
    return dict(Properties(os.fsencode(f"{key}={value}").decode(LATIN_1), source))


def file_content(path: Path) -> str:
    """Return a file's text as a shell's `$(cat FILE)` does. Raises UserFileError."""
    return os.fsdecode(read_bytes(path, PROPERTIES_BYTES_MAX).rstrip(b"\n"))
