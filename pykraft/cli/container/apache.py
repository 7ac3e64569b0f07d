"""The variables of the images apache/kafka and confluentinc/cp-kafka.

Source: KafkaDockerWrapper.scala, docker/resources/common-scripts/configure and configureDefaults.
"""

from pathlib import Path
from typing import Final

from pykraft.cli.container.variables import (
    CLUSTER_ID,
    FOR_THE_JVM,
    PREFIX,
    ImageSettings,
    Variables,
    as_line,
    file_content,
)
from pykraft.common.path_checks import is_file

MOUNTED_FILE: Final = "mnt/shared/config/server.properties"
SECRETS: Final = "etc/kafka/secrets"
DEFAULT_CLUSTER_ID: Final = "5L6g3nShT-eMCtK--X86sw"
"""The id that the brokers of apache/kafka have when CLUSTER_ID is not set."""

_STORES: Final = {
    "KAFKA_SSL_KEYSTORE_FILENAME": "ssl.keystore.location",
    "KAFKA_SSL_TRUSTSTORE_FILENAME": "ssl.truststore.location",
}
_CREDENTIALS: Final = {
    "KAFKA_SSL_KEY_CREDENTIALS": "ssl.key.password",
    "KAFKA_SSL_KEYSTORE_CREDENTIALS": "ssl.keystore.password",
    "KAFKA_SSL_TRUSTSTORE_CREDENTIALS": "ssl.truststore.password",
}


def key_of(name: str) -> str:
    """Return a variable's config key: `_` stands for a dot, `__` for an underscore, `___` for a dash."""
    return name.removeprefix(PREFIX).lower().replace("_", ".").replace("...", "-").replace("..", "_")


def read(variables: Variables, file: dict[str, str], root: Path) -> ImageSettings:
    """Apply apache/kafka's environment variables on top of the properties in `file`.

    Raises ConfigError, UserFileError.
    """
    properties = dict(file)
    for name, value in variables.values.items():
        is_unset = name == "KAFKA_ADVERTISED_LISTENERS" and not value
        if name not in (*FOR_THE_JVM, *_STORES, *_CREDENTIALS, CLUSTER_ID) and not is_unset:
            properties |= variables.setting(name, key_of(name))
    for name, key in _STORES.items():
        if variables.values.get(name) and key not in properties:
            properties[key] = f"{root / SECRETS}/{variables.take(name)}"
    for name, key in _CREDENTIALS.items():
        # Services share variables, and a controller without TLS need not have the files.
        path = Path(f"{root / SECRETS}/{variables.values.get(name, '')}")
        if key not in properties and is_file(path):
            variables.take(name)
            properties |= as_line(key, file_content(path), name)
    default_id = DEFAULT_CLUSTER_ID if "process.roles" in properties else None
    return ImageSettings(properties, variables.take(CLUSTER_ID) or None, default_id)
