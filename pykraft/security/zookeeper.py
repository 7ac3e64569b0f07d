"""Reads Kafka's TLS and SASL settings for connections to ZooKeeper.

Source: core/.../zk/KafkaZkClient.scala, org.apache.zookeeper.common.ClientX509Util, ….client.ZooKeeperSaslClient
(ZooKeeper 3.8).
"""

import re
import ssl
from collections.abc import Mapping
from pathlib import PurePath
from typing import Final, NamedTuple

from msgspec.structs import replace

from pykraft.common.java.text import is_true
from pykraft.config.kafka_config import KafkaConfig
from pykraft.errors import require_extra
from pykraft.security.kerberos import ServicePrincipal, kerberos_client
from pykraft.security.kerberos_names import canonical_host, service_host, zookeeper_ids
from pykraft.security.kerberos_settings import Renewal
from pykraft.security.login_contexts import KERBEROS_MODULE, LoginContext, file_context
from pykraft.security.sasl import Messages
from pykraft.security.settings import LOGIN_FILE, SecurityError, SecuritySettings
from pykraft.security.tls_contexts import client_context

PREFIX: Final = "zookeeper."
_TYPES: Final = {".pem": "PEM", ".p12": "PKCS12"}
"""The store type that ZooKeeper infers from a file extension when no type is set."""


class ZooKeeperLogin(NamedTuple):
    """A ZooKeeper user name and password, for SASL with DIGEST-MD5."""

    username: str
    password: str

    def __repr__(self) -> str:
        return f"ZooKeeperLogin({self.username})"  # The password is a secret.


class ZooKeeperKerberos:
    """Authenticates to ZooKeeper with Kerberos (SASL GSSAPI), deriving the servers' principals from the settings.

    Raises SecurityError for unusable settings.
    """

    def __init__(self, settings: SecuritySettings, context: LoginContext) -> None:
        self._canonicalizes = settings.boolean("sasl.client.canonicalize.hostname", default=True)
        service, realm = settings.get("sasl.client.username") or "zookeeper", settings.get("server.realm")
        self._server = ServicePrincipal(service, "", realm)
        if settings.is_set("server.principal"):
            found = re.fullmatch(r"([^/@]+)/([^/@]+)(?:@([^/@]+))?", settings.get("server.principal"))
            if found is None:
                raise SecurityError(f"{settings.shown('server.principal')}: write SERVICE/HOST or SERVICE/HOST@REALM")
            self._server = ServicePrincipal(found[1], found[2].lower(), found[3] or realm)
        self.client = kerberos_client(context, settings.config, Renewal())

    def messages(self, host: str, address: str) -> Messages:
        """Return a generator of the GSSAPI messages that authenticate to the server at `host` and IP `address`.

        Advancing the generator blocks on DNS and the KDC.
        """
        return self.client.messages(lambda: self.server(host, address))

    def server(self, host: str, address: str) -> ServicePrincipal:
        """Return the Kerberos principal of the ZooKeeper server at `host` and IP `address`. May block on DNS."""
        if self._server.host:
            return self._server
        name = (canonical_host(address) or host) if self._canonicalizes else host
        return self._server._replace(host=service_host(name, address))


class ZooKeeperSecurity(NamedTuple):
    """The TLS context and SASL login for connections to ZooKeeper.

    `has_certificate` says whether the client presents a certificate. With `sets_acl`, only the client may change the
    znodes that it creates; None stands for no zookeeper.set.acl.
    """

    tls: ssl.SSLContext | None = None
    has_certificate: bool = False
    login: ZooKeeperLogin | ZooKeeperKerberos | None = None
    sets_acl: bool | None = None

    @classmethod
    def of(cls, properties: Mapping[str, str]) -> ZooKeeperSecurity:
        """Read the `zookeeper.ssl.*` settings and the JAAS file. Raises SecurityError.

        `zookeeper.set.acl` requires authentication, because the ACLs let only a znode's creator change it.
        """
        settings = SecuritySettings(KafkaConfig.of(properties), prefix=PREFIX)
        tls, has_certificate = _context(settings), settings.is_set("ssl.keystore.location")
        login, sets_acl = _login(settings), settings.boolean("set.acl") if settings.is_set("set.acl") else None
        security = cls(tls, tls is not None and has_certificate, login, sets_acl)
        if sets_acl and not security.has_certificate and security.login is None:
            raise SecurityError(
                f"{PREFIX}set.acl=true needs authentication to ZooKeeper: set {LOGIN_FILE} to the JAAS file that the"
                f" brokers have in KAFKA_OPTS, or give a certificate with {PREFIX}ssl.keystore.location"
            )
        return security

    def is_named(self, scheme: str, name: str) -> bool:
        """Return whether the ZooKeeper ACL id `scheme:name` matches this client.

        A client with a certificate is assumed to match every x509 id.
        """
        if scheme == "sasl":
            if isinstance(self.login, ZooKeeperKerberos):
                return name in zookeeper_ids(self.login.client.principal)
            return self.login is not None and self.login.username == name
        return scheme == "world" or (scheme == "x509" and self.has_certificate)


IN_PLAINTEXT: Final = ZooKeeperSecurity()
"""The settings of a ZooKeeper connection without TLS and without SASL."""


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


def _login(settings: SecuritySettings) -> ZooKeeperLogin | ZooKeeperKerberos | None:
    """Return the login in the JAAS file's section `Client`, or in the one that `zookeeper.sasl.clientconfig` names.

    As in Java, the result is None without the file or the section, or if `zookeeper.sasl.client` is false.
    """
    if not is_true(settings.get("sasl.client") or "true"):
        return None
    context = file_context(settings.config, settings.get("sasl.clientconfig") or "Client")
    if context is None:
        return None
    if context.has(KERBEROS_MODULE):
        return ZooKeeperKerberos(settings, context)
    options = context.password_options()
    require_extra("puresasl", "tls", f"authentication with {context.source}")
    return ZooKeeperLogin(options["username"], options["password"])
