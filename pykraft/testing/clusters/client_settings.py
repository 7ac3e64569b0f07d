"""The connection settings for each Kafka client library, under that library's option names."""

import ssl
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from pykraft.config.listeners import SecurityProtocol
from pykraft.faults.errors import unknown
from pykraft.security.login_contexts import PLAIN_MODULE, SCRAM_MODULE


class ClientCredentials(NamedTuple):
    """A client's security protocol and credentials. The files are PEM, and `certificate_file` includes the key."""

    protocol: SecurityProtocol
    mechanism: str = ""
    user: str = ""
    password: str = ""
    ca_file: str = ""
    certificate_file: str = ""


def _java(servers: str, given: ClientCredentials) -> dict[str, Any]:
    settings = {"bootstrap.servers": servers, "security.protocol": given.protocol.name}
    if given.protocol.has_sasl:
        module = PLAIN_MODULE if given.mechanism == "PLAIN" else SCRAM_MODULE
        settings["sasl.mechanism"] = given.mechanism
        settings["sasl.jaas.config"] = f'{module} required username="{given.user}" password="{given.password}";'
    if given.protocol.has_tls:
        settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": given.ca_file}
        if given.certificate_file:
            settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": given.certificate_file}
    return settings


def _librdkafka(servers: str, given: ClientCredentials) -> dict[str, Any]:
    settings = {"bootstrap.servers": servers, "security.protocol": given.protocol.name}
    if given.protocol.has_sasl:
        settings |= {"sasl.mechanism": given.mechanism, "sasl.username": given.user, "sasl.password": given.password}
    if given.protocol.has_tls:
        settings["ssl.ca.location"] = given.ca_file
        if given.certificate_file:
            settings |= dict.fromkeys(("ssl.certificate.location", "ssl.key.location"), given.certificate_file)
    return settings


def _kafka_python(servers: str, given: ClientCredentials) -> dict[str, Any]:
    settings = {"bootstrap_servers": servers, "security_protocol": given.protocol.name}
    if given.protocol.has_sasl:
        settings["sasl_mechanism"] = given.mechanism
        settings |= {"sasl_plain_username": given.user, "sasl_plain_password": given.password}
    if given.protocol.has_tls:
        settings["ssl_cafile"] = given.ca_file
        if given.certificate_file:
            settings |= dict.fromkeys(("ssl_certfile", "ssl_keyfile"), given.certificate_file)
    return settings


def _aiokafka(servers: str, given: ClientCredentials) -> dict[str, Any]:
    settings = {key: each for key, each in _kafka_python(servers, given).items() if not key.startswith("ssl_")}
    if given.protocol.has_tls:
        context = settings["ssl_context"] = ssl.create_default_context(cafile=given.ca_file)
        if given.certificate_file:
            context.load_cert_chain(given.certificate_file)
    return settings


_CLIENTS: Final[Mapping[str, Callable[[str, ClientCredentials], dict[str, Any]]]] = {
    "java": _java,
    "librdkafka": _librdkafka,
    "confluent-kafka": _librdkafka,
    "kafka-python": _kafka_python,
    "aiokafka": _aiokafka,
}


def client_settings(client: str, servers: str, credentials: ClientCredentials) -> dict[str, Any]:
    """Return the connection settings for the client library `client`. Raises FaultError if it is unknown."""
    if client not in _CLIENTS:
        raise unknown("client", client, _CLIENTS)
    return _CLIENTS[client](servers, credentials)
