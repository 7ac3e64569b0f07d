"""How ZooKeeper is reached, by the settings that Kafka has for it: with TLS, with a login, or both.

Source: core/.../zk/KafkaZkClient.scala, org.apache.zookeeper.common.ClientX509Util, ….client.ZooKeeperSaslClient
(ZooKeeper 3.8).
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from pathlib import Path, PurePath
from typing import Final, NamedTuple

from pykraft.errors import require_extra
from pykraft.security.jaas import parse_section
from pykraft.security.settings import LOGIN_FILE, SecurityError, SecuritySettings
from pykraft.security.tls import client_context

PREFIX: Final = "zookeeper."
DIGEST_MODULE: Final = "org.apache.zookeeper.server.auth.DigestLoginModule"
_TYPES: Final = {".pem": "PEM", ".p12": "PKCS12"}
"""What ZooKeeper takes a store for whose type is not given."""
_REFUSED: Final = ("ssl.crl.enable", "ssl.ocsp.enable")


class ZooKeeperLogin(NamedTuple):
    """A user of ZooKeeper's, for SASL with DIGEST-MD5."""

    username: str
    password: str

    def __repr__(self) -> str:
        return f"ZooKeeperLogin({self.username})"  # The password is a secret.


class ZooKeeperSecurity(NamedTuple):
    """What connections to ZooKeeper begin with. `has_certificate` says whether this side shows one, `sets_acl` whether
    only this side may change what it creates."""

    tls: ssl.SSLContext | None = None
    has_certificate: bool = False
    login: ZooKeeperLogin | None = None
    sets_acl: bool = False

    @classmethod
    def of(cls, properties: Mapping[str, str]) -> ZooKeeperSecurity:
        """That of `zookeeper.ssl.*` and of the JAAS file. Raises SecurityError.

        With `zookeeper.set.acl` ZooKeeper has to know who writes, as only they may change what they have written.
        """
        own = {key.removeprefix(PREFIX): value.strip() for key, value in properties.items() if key.startswith(PREFIX)}
        tls, has_certificate = _context(own), bool(own.get("ssl.keystore.location"))
        login, sets_acl = _login(properties.get(LOGIN_FILE, "").strip(), own), own.get("set.acl", "").lower() == "true"
        security = cls(tls, tls is not None and has_certificate, login, sets_acl)
        if sets_acl and not security.has_certificate and security.login is None:
            raise SecurityError(
                f"{PREFIX}set.acl=true needs authentication to ZooKeeper: set {LOGIN_FILE} to the JAAS file that the"
                " brokers"
                f" have in KAFKA_OPTS, or give a certificate with {PREFIX}ssl.keystore.location"
            )
        return security

    def is_named(self, scheme: str, name: str) -> bool:
        """Whether an entry of an access list means this side. A certificate is taken for that of its owner."""
        if scheme == "sasl":
            return self.login is not None and self.login.username == name
        return scheme == "world" or (scheme == "x509" and self.has_certificate)


IN_PLAINTEXT: Final = ZooKeeperSecurity()
"""Neither TLS nor a login."""


def _context(own: dict[str, str]) -> ssl.SSLContext | None:
    if own.get("ssl.client.enable", "").lower() != "true":
        return None
    for key in _REFUSED:
        if own.get(key, "").lower() == "true":
            raise SecurityError(
                f"{PREFIX}{key}=true: pykraft does not check certificate revocation; remove the setting"
            )
    stores = dict(own)
    for store in ("ssl.keystore", "ssl.truststore"):
        suffix = PurePath(own.get(f"{store}.location", "")).suffix
        stores.setdefault(f"{store}.type", _TYPES.get(suffix, "JKS"))
    if stores["ssl.keystore.type"] == "PEM":
        stores["ssl.key.password"] = stores.pop("ssl.keystore.password", "")
    return client_context(SecuritySettings(stores, ""))


def _login(location: str, own: Mapping[str, str]) -> ZooKeeperLogin | None:
    """The user in the section `Client` of a JAAS file; None without the file or the section, as in Java."""
    if not location or own.get("sasl.client", "").lower() == "false":
        return None
    source = f"{LOGIN_FILE}={location}"
    try:
        text = Path(location).read_text("utf-8")
    except OSError as error:
        raise SecurityError(f"{source} cannot be read: {error.strerror}") from None
    section = own.get("sasl.clientconfig") or "Client"
    module = parse_section(text, section, source)
    if module is None:
        return None
    if module.name != DIGEST_MODULE:
        raise SecurityError(f"{source} has {module.name} in {section}: pykraft supports only {DIGEST_MODULE}")
    if "username" not in module.options or "password" not in module.options:
        raise SecurityError(f"{source} needs both username and password in {section}")
    require_extra("puresasl", "tls", f"authentication with {source}")
    return ZooKeeperLogin(module.options["username"], module.options["password"])
