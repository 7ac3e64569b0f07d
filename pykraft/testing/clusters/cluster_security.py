"""Implements `cluster(security=...)`: creates certificates, a test user, and the broker and client settings."""

import secrets
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

lazy import trustme
lazy from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig, listener_prefix
from pykraft.config.listeners import SecurityProtocol
from pykraft.errors import require_extra
from pykraft.security.login_contexts import PLAIN_MODULE
from pykraft.security.scram import HASHES
from pykraft.testing.clusters.client_settings import ClientCredentials

SECURITY_CHOICES: Final = ("sasl_ssl", "ssl", "sasl_plaintext")
USER: Final = "test"
_PASSWORD_MECHANISMS: Final = ("PLAIN", *HASHES)
_COMMON_NAME_RULES: Final = "RULE:^CN=([^,]*).*$/$1/,DEFAULT"


def secured_settings(
    security: str, given: Mapping[str, str], directory: Path, hosts: Iterable[str | None]
) -> tuple[dict[str, str], ClientCredentials]:
    """Add the broker settings that `security` needs to `given`. Return them and the first listener's credentials.

    Certificates are written to `directory`. The brokers' certificate is valid for `hosts`, the listeners' hosts and the
    loopback addresses. Raises ConfigError, MissingExtraError.
    """
    if str(security).lower() not in SECURITY_CHOICES:
        raise ConfigError(f"security={security!r}: give one of {', '.join(SECURITY_CHOICES)}")
    protocol = SecurityProtocol[security.upper()]
    defaults, made = {"listeners": f"{protocol.name}://:0"}, {}
    config = KafkaConfig.of(defaults | dict(given))
    protocols = {name: config.protocol_map.get(name, SecurityProtocol.PLAINTEXT) for name in config.listeners}
    first = next(iter(protocols), "")
    if protocols.get(first) is not protocol:
        raise ConfigError(
            f"the security {security} is that of the first listener: begin listeners with a {protocol.name} one"
        )
    credentials = ClientCredentials(protocol)
    if any(each.has_sasl for each in protocols.values()):
        password = secrets.token_hex(12)
        defaults["sasl.enabled.mechanisms"] = ",".join(_PASSWORD_MECHANISMS)
        line = f'{PLAIN_MODULE} required username="{USER}" password="{password}" user_{USER}="{password}";'
        for name in (name for name, each in protocols.items() if each.has_sasl):
            made[f"{listener_prefix(name)}plain.sasl.jaas.config"] = line
        key = config.key_for("sasl.enabled.mechanisms", first)
        usable = [each for each in config.names(key, "PLAIN") if each in _PASSWORD_MECHANISMS]
        if protocol.has_sasl and not usable:
            raise ConfigError(f"{config.shown(key)}: the user of {security} needs {' or '.join(_PASSWORD_MECHANISMS)}")
        credentials = credentials._replace(mechanism=next(iter(usable), ""), user=USER, password=password)
    if any(each.has_tls for each in protocols.values()):
        require_extra("trustme", "tls", f"the security {security}")
        named = (each.host for each in (*config.listeners.values(), *config.advertised_listeners.values()))
        ca, broker, client = _write_certificates(directory, filter(None, [*hosts, *named]))
        made |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": broker}
        made |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": ca}
        defaults["ssl.principal.mapping.rules"] = _COMMON_NAME_RULES
        for name in (name for name, each in protocols.items() if each is SecurityProtocol.SSL):
            if "ssl.client.auth" not in given:
                defaults[f"{listener_prefix(name)}ssl.client.auth"] = "required"
        has_certificate = protocol is SecurityProtocol.SSL or f"{listener_prefix(first)}ssl.client.auth" in given
        credentials = credentials._replace(ca_file=ca, certificate_file=client if has_certificate else "")
    for key in given:
        if key in made or ("ssl.keystore.type" in made and key.startswith(("ssl.keystore.", "ssl.truststore."))):
            raise ConfigError(f"{key} contradicts the security {security}, which makes its own: give only one of them")
    return {**defaults, **made, **given}, credentials


def _write_certificates(directory: Path, hosts: Iterable[str]) -> tuple[str, str, str]:
    """Write a new CA certificate, a broker certificate and a client certificate as PEM, and return the three paths.

    The broker and client files include the private key.
    """
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    ca = trustme.CA(organization_name="pykraft")
    names = dict.fromkeys(["localhost", "127.0.0.1", "::1", *(each.partition("%")[0] for each in hosts)])
    try:
        broker = ca.issue_cert(*names, common_name="broker", organization_name="pykraft")
    except ValueError as error:
        raise ConfigError(f"no certificate can name the hosts {', '.join(names)}: {error}") from None
    client = ca.issue_cert(USER, common_name=USER, organization_name="pykraft")
    ca.cert_pem.write_to_path(directory / "ca.pem")
    for name, leaf in (("broker", broker), ("client", client)):
        key = load_pem_private_key(leaf.private_key_pem.bytes(), None)
        pkcs8 = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())  # Java reads no other format.
        (directory / f"{name}.pem").write_bytes(pkcs8 + b"".join(each.bytes() for each in leaf.cert_chain_pems))
    return str(directory / "ca.pem"), str(directory / "broker.pem"), str(directory / "client.pem")
