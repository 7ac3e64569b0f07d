"""Finds the certificate that a controller will show to the brokers: in its key store, or at its own listener.

Hosts often have different key stores at the same path, so a file on this machine need not be the controller's.
"""

import ssl
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio
lazy from cryptography import x509

from pykraft.common.address import HostPort
from pykraft.common.path_checks import is_file
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.errors import PykraftError
from pykraft.security.key_stores import own_keys
from pykraft.security.settings import SecuritySettings
from pykraft.security.tls import connect_tls
from pykraft.toolkit.migration.settings.logins import Connection

HANDSHAKE_TIMEOUT_S: Final = 5.0
_LOCATION: Final = "ssl.keystore.location"


def stored_certificates(files: Mapping[str, KafkaConfig]) -> dict[str, bytes]:
    """Return the DER certificate of each controller whose key store is on this machine, by file name.

    A store is taken to be the controller's if it is inline in the settings, if no other node uses the same path, or if
    its certificate names the controller's host.
    """
    found = {}
    for name, config in files.items():
        with suppress(ImportError, PykraftError, ValueError):  # The preflight then warns of an unknown principal.
            connection = Connection.to_brokers(config)
            if "controller" not in config.process_roles or connection.protocol is not SecurityProtocol.SSL:
                continue
            location = _location(connection)
            if location and not (Path(location).is_absolute() and is_file(Path(location))):
                continue
            (key,) = own_keys(SecuritySettings(config, connection.listener))
            others = [_location(Connection.to_brokers(files[other])) for other in files if other != name]
            if not location or location not in others or _address(config).host in _host_names(key.chain[0]):
                found[name] = key.chain[0]
    return found


async def presented_certificate(controller: KafkaConfig, context: ssl.SSLContext) -> bytes | None:
    """Fetch a running controller's certificate through a TLS handshake with its listener.

    Return None if that fails, or if the controller uses another key store for its connections to brokers.
    """
    with suppress(ConfigError, OSError), trio.move_on_after(HANDSHAKE_TIMEOUT_S):
        location = _location(Connection.to_brokers(controller))
        host, port = _address(controller)
        if host and location and location == _location(Connection.to_controllers(controller)):
            async with await trio.open_tcp_stream(host, port) as stream:
                certificate: bytes | None = (await connect_tls(stream, context, host)).getpeercert(binary_form=True)
                return certificate
    return None


def _location(connection: Connection) -> str:
    return connection.settings().get(_LOCATION, "")


def _address(controller: KafkaConfig) -> HostPort:
    """Return the address of a controller's listener, whose host is empty if the file does not tell it."""
    for voter in controller.voters:
        if voter.id == controller.integer("node.id", -1):
            return HostPort(voter.host, voter.port)
    listeners = {**controller.listeners, **controller.advertised_listeners}
    address = listeners.get(Connection.to_controllers(controller).listener)
    return HostPort("", 0) if address is None or address.host in ("0.0.0.0", "::") else address


def _host_names(certificate: bytes) -> list[str]:
    values = [extension.value for extension in x509.load_der_x509_certificate(certificate).extensions]
    return [str(name.value) for value in values if isinstance(value, x509.SubjectAlternativeName) for name in value]
