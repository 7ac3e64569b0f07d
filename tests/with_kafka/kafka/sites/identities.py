"""Writes the keys, logins and hosts file of each host in a secured cluster, at the same relative paths on all hosts.

An injected misconfiguration goes into these files on the connecting host, so no server.properties shows it. That host
gets a certificate from another CA or another user's login. Only the servers of the connections that are meant to break
reject this identity.
"""

import socket

import trustme
from cryptography.hazmat.primitives.serialization import PrivateFormat, load_pem_private_key, pkcs12
from cryptography.x509 import load_pem_x509_certificate

from pykraft.security.login_contexts import DIGEST_MODULE, PLAIN_MODULE
from pykraft.toolkit.migration.progress.links import Link
from pykraft.toolkit.migration.settings.logins import jaas_text
from tests.security.kdc import REALM, with_keytab

from .designs import BROKERS, DESK, ZOOKEEPER

PASSWORD = "secret-of-the-site"
OTHER_NAME = "newcomer"
TICKET_LIFETIME_S = 20
"""The lifetime of the Kerberos tickets that pykraft requests."""
LISTENERS = {
    Link.CONTROLLER_TO_BROKER: "internal",
    Link.BROKER_TO_CONTROLLER: "controller",
    Link.CONTROLLER_TO_CONTROLLER: "controller",
    Link.CONTROLLER_TO_ZOOKEEPER: ZOOKEEPER,
}


class Identities:
    def __init__(self, design, directory, kdc):
        self._design = design
        self._directory = directory
        self._kdc = kdc
        self._hosts = (ZOOKEEPER, DESK, *BROKERS, *design.controllers)
        self._authority = trustme.CA()
        self._other_authority = trustme.CA()
        self._keytabs = {}
        self._broken = []

    def mechanism(self, listener):
        """Return a listener's SASL mechanism. pykraft's controller listener uses PLAIN even in a
        cluster with Kerberos.
        """
        is_kafkas = listener != "controller" or self._design.has_kafkas_controller
        return "GSSAPI" if self._design.authentication == "kerberos" and is_kafkas else "PLAIN"

    def is_lenient(self, host):
        """Return whether `host` must accept the deliberately wrong credentials, because no connection to it should
        fail.
        """
        return host not in {target for _, target in self._design.broken}

    def super_users(self, host):
        names = ["client", DESK, *BROKERS, *self._design.controllers]
        if self._design.link is Link.CONTROLLER_TO_BROKER and self.is_lenient(host):
            names.append(OTHER_NAME)
        return ";".join(f"User:{name}" for name in names)

    def write(self, *, with_mistake):
        self._broken = self._design.broken if with_mistake else []
        for host in self._hosts:
            home = self._directory / host
            home.mkdir(parents=True, exist_ok=True)
            (home / "hosts").write_text(self._known_names(host))
            if self._design.authentication == "certificates":
                self._write_stores(host, home)
            else:
                (home / "jaas.conf").write_text(self._jaas(host))
            if self._kdc is not None:
                short = f"[libdefaults]\nticket_lifetime = {TICKET_LIFETIME_S}s\nclockskew = 5"
                (home / "krb5.conf").write_text(self._kdc.krb5.read_text().replace("[libdefaults]", short))

    def _mistake(self, host, listener):
        is_affected = host in dict(self._broken) and LISTENERS[self._design.link] == listener
        return self._design.mistake if is_affected else None

    def _name(self, host, listener):
        """Return the user name that a host has at a listener.

        At ZooKeeper all nodes share one, as its ACLs require. A misconfigured host may have OTHER_NAME instead.
        """
        if self._mistake(host, listener) in ("missing-right", "wrong-login"):
            return OTHER_NAME
        return "kafka" if listener == ZOOKEEPER else host

    def _known_names(self, host):
        unknown = self._broken if self._design.mistake == "unreachable-address" else []
        names = [f"{other}.test" for other in self._hosts if (host, other) not in unknown]
        return "".join(f"127.0.0.1 {name}\n" for name in ("localhost", socket.gethostname(), *names))

    def _write_stores(self, host, home):
        trusted = [self._authority, self._other_authority] if self.is_lenient(host) else [self._authority]
        (home / "trust.pem").write_bytes(b"".join(authority.cert_pem.bytes() for authority in trusted))
        encryption = PrivateFormat.PKCS12.encryption_builder().kdf_rounds(1).build(PASSWORD.encode())
        for listener in set(LISTENERS.values()):
            is_untrusted = self._mistake(host, listener) == "untrusted-certificate"
            authority = self._other_authority if is_untrusted else self._authority
            name = self._name(host, listener)
            issued = authority.issue_cert(f"{host}.test", common_name=name, organization_unit_name="site")
            key = load_pem_private_key(issued.private_key_pem.bytes(), None)
            certificate = load_pem_x509_certificate(issued.cert_chain_pems[0].bytes())
            store = pkcs12.serialize_key_and_certificates(b"own", key, certificate, None, encryption)
            (home / f"{listener}.p12").write_bytes(store)

    def _jaas(self, host):
        if host != ZOOKEEPER:
            sections = {
                f"{listener}.KafkaServer": self.login(host, listener) for listener in ("internal", "controller")
            }
            sections["Client"] = self.login(host, ZOOKEEPER)
        elif self._kdc is None:
            sections = {"Server": jaas_text(DIGEST_MODULE, self._users(host))}
        else:
            sections = {"Server": self._kerberos_login("zookeeper/localhost")}
        return "".join(f"{name} {{ {module} }};\n" for name, module in sections.items())

    def login(self, host, listener):
        """Return a host's JAAS configuration for a listener, which serves for outgoing and incoming connections."""
        name = self._name(host, listener)
        if self.mechanism(listener) == "GSSAPI":
            return self._kerberos_login(f"{name}/{host}.test" if listener == ZOOKEEPER else f"kafka/{name}.test")
        module = DIGEST_MODULE if listener == ZOOKEEPER else PLAIN_MODULE
        return jaas_text(module, {"username": name, "password": f"{name}-{PASSWORD}", **self._users(host)})

    def _users(self, host):
        users = {f"user_{name}": f"{name}-{PASSWORD}" for name in (*self._hosts, "kafka", OTHER_NAME)}
        if self._design.mistake == "wrong-login" and not self.is_lenient(host):
            users[f"user_{OTHER_NAME}"] = "another-password"
        return users

    def _kerberos_login(self, principal):
        if principal not in self._keytabs:
            self._keytabs[principal] = self._kdc.add(principal)
        return with_keytab(f"{principal}@{REALM}", self._keytabs[principal])
