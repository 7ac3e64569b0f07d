"""The variables of the image bitnami/kafka.

Source: libkafka.sh and kafka-env.sh of the images for Kafka 4.0 and 4.3.
"""

import logging
from pathlib import Path
from typing import Final

from pykraft.cli.container.variables import CLUSTER_ID, PREFIX, ImageSettings, Variables, as_line, file_content
from pykraft.common.address import HostPort
from pykraft.common.path_checks import exists, is_file
from pykraft.common.user_files import read_text
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, PROTOCOL_MAP, VOTERS, KafkaConfig, listener_prefix
from pykraft.security.settings import LOGIN_FILE

log = logging.getLogger(__name__)

CFG: Final = "KAFKA_CFG_"
MOUNTED: Final = "bitnami/kafka/config"
INSTALLED: Final = "opt/bitnami/kafka/config"
"""The directory into which Bitnami's image copies the mounted files."""
CLUSTER_IDS: Final = ("KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID")

_WITHOUT_CFG: Final = """
    ADVERTISED_LISTENERS AUTO_CREATE_TOPICS_ENABLE BROKER_ID CONTROLLER_QUORUM_VOTERS DEFAULT_REPLICATION_FACTOR
    DELETE_TOPIC_ENABLE INTER_BROKER_LISTENER_NAME LISTENERS LISTENER_SECURITY_PROTOCOL_MAP LOG_DIRS
    LOG_FLUSH_INTERVAL_MESSAGES LOG_FLUSH_INTERVAL_MS LOG_MESSAGE_FORMAT_VERSION LOG_RETENTION_BYTES LOG_RETENTION_HOURS
    LOG_SEGMENT_BYTES MESSAGE_MAX_BYTES NODE_ID NUM_IO_THREADS NUM_NETWORK_THREADS NUM_PARTITIONS
    NUM_RECOVERY_THREADS_PER_DATA_DIR OFFSETS_TOPIC_REPLICATION_FACTOR PROCESS_ROLES SOCKET_RECEIVE_BUFFER_BYTES
    SOCKET_REQUEST_MAX_BYTES SOCKET_SEND_BUFFER_BYTES SSL_ENDPOINT_IDENTIFICATION_ALGORITHM
    TRANSACTION_STATE_LOG_MIN_ISR TRANSACTION_STATE_LOG_REPLICATION_FACTOR ZOOKEEPER_CONNECT
    ZOOKEEPER_CONNECTION_TIMEOUT_MS
"""
_ALIASES: Final = {
    "KAFKA_LOGS_DIRS": "log.dirs",
    "KAFKA_SEGMENT_BYTES": "log.segment.bytes",
    "KAFKA_MAX_MESSAGE_BYTES": "message.max.bytes",
    "KAFKA_ZOOKEEPER_CONNECT_TIMEOUT_MS": "zookeeper.connection.timeout.ms",
    **{PREFIX + name: name.lower().replace("_", ".") for name in _WITHOUT_CFG.split()},
}
"""Maps older variable names to config keys. They take precedence over KAFKA_CFG_*."""
_FROM_FILES: Final = """
    CERTIFICATE_PASSWORD CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS CFG_SASL_ENABLED_MECHANISMS CLUSTER_ID
    CONTROLLER_PASSWORD CONTROLLER_USER INITIAL_CONTROLLERS INTER_BROKER_PASSWORD INTER_BROKER_USER KRAFT_CLUSTER_ID
    MOUNTED_CONF_DIR OPTS TLS_CLIENT_AUTH TLS_TRUSTSTORE_FILE TLS_TYPE ZOOKEEPER_PROTOCOL
"""
"""The NAMEs for which KAFKA_NAME_FILE can give a file that holds the value of KAFKA_NAME."""
_ROLES: Final = {
    "CONTROLLER": ("sasl.mechanism.controller.protocol", "controller_user"),
    "INTER_BROKER": ("sasl.mechanism.inter.broker.protocol", "user"),
}
"""For each kind of connection, the key of its SASL mechanism and its default user."""


def key_of(name: str) -> str:
    """Return the key of a KAFKA_CFG_* variable: `_` stands for a dot, except in the names of security protocols."""
    key = name.removeprefix(CFG).lower().replace("_", ".")
    key = key.replace("sasl.ssl", "sasl_ssl").replace("sasl.plaintext", "sasl_plaintext")
    return key.replace("zookeeper.clientcnxnsocket", "zookeeper.clientCnxnSocket")


def prepare(variables: Variables, root: Path) -> Path:
    """Read the *_FILE variables, and return the directory of mounted files. Raises ConfigError, UserFileError."""
    for name in (PREFIX + each for each in _FROM_FILES.split()):
        if path := variables.take(f"{name}_FILE"):
            del variables.values[f"{name}_FILE"]
            variables.values[name] = file_content(Path(path))
    for name, value in variables.values.items():
        if name.endswith("_COMMAND") and value:
            raise ConfigError(f"{name}: pykraft runs no commands from variables. Set the value that the command prints")
    return Path(variables.take("KAFKA_MOUNTED_CONF_DIR") or root / MOUNTED)


def read(variables: Variables, file: dict[str, str], root: Path, mounted: Path, *, is_mounted: bool) -> ImageSettings:
    """Apply the variables on top of a file's settings. Raises ConfigError, UserFileError.

    With `is_mounted`, the file is a mounted server.properties, and the variables for Kafka's settings are ignored.
    """
    files = _Files(root / INSTALLED, mounted)
    properties = dict(file)
    jaas_file = files.find("kafka_jaas.conf")
    if not is_mounted:
        for name in variables.values:
            if name.startswith(CFG):
                properties |= variables.setting(name, key_of(name))
        for name, key in _ALIASES.items():
            if name in variables.values:
                properties |= variables.setting(name, key)
        properties = _security(variables, properties, files, has_jaas_file=is_file(jaas_file)) | properties
    if is_file(jaas_file):
        properties[LOGIN_FILE] = str(jaas_file)
    initial_controllers = variables.take("KAFKA_INITIAL_CONTROLLERS")
    if initial_controllers and VOTERS in properties:  # The image for 4.0 demands both, and the voters are in the log.
        voters = KafkaConfig.of(properties).voters
        del properties[VOTERS]
        properties.setdefault(BOOTSTRAP_SERVERS, ",".join(str(HostPort(each.host, each.port)) for each in voters))
    cluster_id = next(filter(None, map(variables.take, (*CLUSTER_IDS, CLUSTER_ID))), None)
    properties = {key: files.relocated(value) for key, value in properties.items()}
    return ImageSettings(properties, cluster_id, initial_controllers=initial_controllers)


class _Files:
    """Maps paths in Bitnami's config directory to the mounted files.

    Bitnami's image copies the mounted files into that directory, whereas pykraft reads them where they are mounted.
    """

    def __init__(self, installed: Path, mounted: Path) -> None:
        self._installed = installed
        self._mounted = mounted

    def find(self, name: str) -> Path:
        installed = self._installed / name
        return installed if exists(installed) and not exists(self._mounted / name) else self._mounted / name

    def relocated(self, value: str) -> str:
        name = value.removeprefix(f"/{INSTALLED}/")
        return value if name == value else str(self.find(name.strip()))


def _security(
    variables: Variables, properties: dict[str, str], files: _Files, *, has_jaas_file: bool
) -> dict[str, str]:
    """Return the TLS and SASL settings for the listeners that the controller serves or connects to."""
    config = KafkaConfig.of_other_machine(properties)  # Providers are resolved later, and only once.
    if config.is_set("zookeeper.connect") and variables.take("KAFKA_ZOOKEEPER_PROTOCOL", "PLAINTEXT") != "PLAINTEXT":
        raise ConfigError(
            "KAFKA_ZOOKEEPER_PROTOCOL: pykraft does not derive ZooKeeper's security from this variable. Remove it, and"
            f" set KAFKA_CFG_ZOOKEEPER_SSL_* for TLS, or -D{LOGIN_FILE} in KAFKA_OPTS for SASL"
        )
    if PROTOCOL_MAP not in config.known:
        return {}
    roles = dict.fromkeys(config.controller_listener_names or ("CONTROLLER",), "CONTROLLER")
    if config.is_set("zookeeper.connect"):
        roles.setdefault(config.get("inter.broker.listener.name", "INTERNAL").upper(), "INTER_BROKER")
    protocols = config.protocol_map
    settings: dict[str, str] = {}
    for listener in roles.keys() & protocols.keys():
        if protocols[listener].has_tls:
            settings |= _tls(variables, listener, files)
        if protocols[listener].has_sasl:
            settings |= _sasl(variables, listener, roles[listener], config, has_jaas_file=has_jaas_file)
    has_sasl = any(each.has_sasl for each in protocols.values())
    has_users = variables.values.get("KAFKA_CLIENT_USERS") or "SCRAM" in config.get(_ROLES["INTER_BROKER"][0], "")
    if has_sasl and has_users and "SCRAM" in config.get("sasl.enabled.mechanisms", "SCRAM"):
        log.warning("Unlike Bitnami's image, pykraft creates no SCRAM users: add them with kafka-configs.sh")
    return settings


def _tls(variables: Variables, listener: str, files: _Files) -> dict[str, str]:
    kind = variables.take("KAFKA_TLS_TYPE", "JKS").upper()
    if kind not in ("JKS", "PEM"):
        raise ConfigError("KAFKA_TLS_TYPE: give JKS or PEM")
    trusted = variables.take("KAFKA_TLS_TRUSTSTORE_FILE") or files.find(f"certs/kafka.truststore.{kind.lower()}")
    settings = {
        "ssl.client.auth": variables.take("KAFKA_TLS_CLIENT_AUTH", "required"),
        "ssl.keystore.type": kind,
        "ssl.truststore.type": kind,
    }
    if client_auth := variables.take(f"KAFKA_TLS_{listener}_CLIENT_AUTH"):
        settings[f"{listener_prefix(listener)}ssl.client.auth"] = client_auth
    if kind == "JKS":
        settings["ssl.keystore.location"] = str(files.find("certs/kafka.keystore.jks"))
        settings["ssl.truststore.location"] = str(trusted)
    else:
        settings["ssl.keystore.key"] = read_text(files.find("certs/kafka.keystore.key"))
        settings["ssl.keystore.certificate.chain"] = read_text(files.find("certs/kafka.keystore.pem"))
        settings["ssl.truststore.certificates"] = read_text(Path(files.relocated(str(trusted))))
    if password := variables.take("KAFKA_CERTIFICATE_PASSWORD"):
        for store in ("key", "keystore", "truststore") if kind == "JKS" else ("key",):
            settings |= as_line(f"ssl.{store}.password", password, "KAFKA_CERTIFICATE_PASSWORD")
    return settings


def _sasl(
    variables: Variables, listener: str, role: str, config: KafkaConfig, *, has_jaas_file: bool
) -> dict[str, str]:
    mechanism_key, default_user = _ROLES[role]
    mechanism, prefix = config.get(mechanism_key, ""), listener_prefix(listener)
    if not mechanism:
        name = CFG + mechanism_key.upper().replace(".", "_")
        raise ConfigError(f"listener {listener} uses SASL: set {name}, such as PLAIN")
    settings = {f"{prefix}sasl.enabled.mechanisms": mechanism} if role == "CONTROLLER" else {}
    key = f"{prefix}{mechanism.lower()}.sasl.jaas.config"
    if has_jaas_file or key in config or not mechanism.startswith(("PLAIN", "SCRAM")):
        return settings
    user, password = variables.take(f"KAFKA_{role}_USER", default_user), variables.take(f"KAFKA_{role}_PASSWORD")
    if not password:
        raise ConfigError(f"listener {listener} uses SASL: set KAFKA_{role}_USER and KAFKA_{role}_PASSWORD")
    module, accepted = "scram.ScramLoginModule", ""
    if mechanism == "PLAIN":
        module, accepted = "plain.PlainLoginModule", f' user_{user}="{password}"'
    entry = f'org.apache.kafka.common.security.{module} required username="{user}" password="{password}"{accepted};'
    return settings | as_line(key, entry, f"KAFKA_{role}_PASSWORD")
