"""How ZooKeeper is reached, by the settings that Kafka has for it: with TLS, with a login, or both.

Source: core/.../zk/KafkaZkClient.scala, org.apache.zookeeper.common.ClientX509Util, ….client.ZooKeeperSaslClient
(ZooKeeper 3.8).
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from pathlib import PurePath
from typing import Final, NamedTuple

from msgspec.structs import replace

from pykraft.config.kafka_config import KafkaConfig
from pykraft.errors import require_extra
from pykraft.security.login_contexts import file_context
from pykraft.security.settings import LOGIN_FILE, SecurityError, SecuritySettings
from pykraft.security.tls_contexts import client_context

PREFIX: Final = "zookeeper."
_TYPES: Final = {".pem": "PEM", ".p12": "PKCS12"}
"""What ZooKeeper takes a store for whose type is not given."""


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
        settings = SecuritySettings(KafkaConfig.of(properties), prefix=PREFIX)
        tls, has_certificate = _context(settings), settings.is_set("ssl.keystore.location")
        login, sets_acl = _login(settings), settings.boolean("set.acl")
        security = cls(tls, tls is not None and has_certificate, login, sets_acl)
        if sets_acl and not security.has_certificate and security.login is None:
            raise SecurityError(
                f"{PREFIX}set.acl=true needs authentication to ZooKeeper: set {LOGIN_FILE} to the JAAS file that the"
                f" brokers have in KAFKA_OPTS, or give a certificate with {PREFIX}ssl.keystore.location"
            )
        return security

    def is_named(self, scheme: str, name: str) -> bool:
        """Whether an entry of an access list means this side. A certificate is taken for that of its owner."""
        if scheme == "sasl":
            return self.login is not None and self.login.username == name
        return scheme == "world" or (scheme == "x509" and self.has_certificate)


IN_PLAINTEXT: Final = ZooKeeperSecurity()
"""Neither TLS nor a login."""


def _context(settings: SecuritySettings) -> ssl.SSLContext | None:
    if not settings.boolean("ssl.client.enable"):
        return None
    for name in ("ssl.crl.enable", "ssl.ocsp.enable"):
        if settings.boolean(name):
            raise SecurityError(
                f"{settings.shown(name)}: pykraft does not check certificate revocation; remove the setting"
            )
    # Where ZooKeeper's client reads its settings differently from Kafka's clients.
    changes = {}
    for store in ("ssl.keystore", "ssl.truststore"):
        suffix = PurePath(settings.get(f"{store}.location")).suffix.lower()
        type_ = changes[f"{store}.type"] = settings.get(f"{store}.type").upper() or _TYPES.get(suffix, "JKS")
        if type_ == "PEM" or not settings.is_set(f"{store}.location"):
            changes[f"{store}.password"] = ""
    if changes["ssl.keystore.type"] == "PEM":
        changes["ssl.key.password"] = settings.get("ssl.keystore.password")
    if settings.get("ssl.endpoint.identification.algorithm", "https").lower() != "https":
        changes["ssl.endpoint.identification.algorithm"] = ""
    if not settings.is_set("ssl.enabled.protocols"):
        changes["ssl.enabled.protocols"] = ""  # Leaves the choice to zookeeper.ssl.protocol.
    config = settings.config | {PREFIX + name: value for name, value in changes.items()}
    try:
        return client_context(replace(settings, config=config))
    except SecurityError as error:  # ZooKeeper has one password for the store and its key.
        raise SecurityError(str(error).replace("ssl.key.password", "ssl.keystore.password")) from None


def _login(settings: SecuritySettings) -> ZooKeeperLogin | None:
    """Return the user in the section `Client` of the JAAS file; None without the file or the section, as in Java."""
    if settings.get("sasl.client").lower() == "false":
        return None
    context = file_context(settings.config, settings.get("sasl.clientconfig") or "Client")
    if context is None:
        return None
    options = context.password_options()
    require_extra("puresasl", "tls", f"authentication with {context.source}")
    return ZooKeeperLogin(options["username"], options["password"])
