"""Certificates and credentials for a cluster whose nodes use TLS or SASL among themselves and towards ZooKeeper."""

import subprocess
from functools import cached_property
from pathlib import Path
from typing import Final

from pykraft.common.path_checks import exists
from pykraft.config.listeners import SecurityProtocol
from pykraft.errors import require_extra
from pykraft.lab import programs
from pykraft.lab.errors import LabError
from pykraft.security.client import ClientSecurity
from pykraft.security.settings import LOGIN_FILE

PROTOCOLS: Final = ("ssl", "sasl_plaintext", "sasl_ssl")
INTERNAL: Final = "INTERNAL"
"""The name of a secured cluster's inter-broker listener. Clients use another listener."""
USER: Final = "lab"
PASSWORD: Final = "secret-of-the-lab"
KEYTOOL_TIMEOUT_S: Final = 60
_MODULE: Final = "org.apache.kafka.common.security.plain.PlainLoginModule"
_ZOOKEEPER_MODULE: Final = "org.apache.zookeeper.server.auth.DigestLoginModule"


class Security:
    """The TLS and SASL settings of one cluster, with its key and JAAS files in `folder`.

    `protocol` is one of PROTOCOLS. With `ssl` in the name ZooKeeper accepts TLS. With `sasl` ZooKeeper requires
    authentication, and znodes get ACLs. Members that run keytool raise LabError if it fails. Raises MissingExtraError.
    """

    def __init__(self, folder: Path, protocol: str) -> None:
        self.protocol = SecurityProtocol[protocol.upper()]
        if self.protocol.has_sasl:
            require_extra("puresasl", "tls", f"a cluster with {protocol}")
        self._directory = folder
        folder.mkdir(parents=True, exist_ok=True)

    @cached_property
    def node_settings(self) -> dict[str, object]:
        """The settings of every broker and controller for the listeners INTERNAL and CONTROLLER."""
        settings: dict[str, object] = {"inter.broker.listener.name": INTERNAL}
        if self.protocol.has_tls:
            store, certificate = self._certificate
            settings |= {
                "ssl.keystore.type": "PKCS12",
                "ssl.keystore.location": store,
                "ssl.keystore.password": PASSWORD,
                "ssl.truststore.type": "PEM",
                "ssl.truststore.location": certificate,
            }
        if self.protocol.has_sasl:
            line = f'{_MODULE} required username="{USER}" password="{PASSWORD}" user_{USER}="{PASSWORD}";'
            settings |= {"sasl.mechanism.inter.broker.protocol": "PLAIN", "sasl.mechanism.controller.protocol": "PLAIN"}
            for listener in (INTERNAL.lower(), "controller"):
                settings |= {
                    f"listener.name.{listener}.sasl.enabled.mechanisms": "PLAIN",
                    f"listener.name.{listener}.plain.sasl.jaas.config": line,
                }
        return settings

    @cached_property
    def at_controllers(self) -> ClientSecurity | None:
        """The security settings of the lab's own connections to controllers."""
        settings = {key: str(value) for key, value in self.node_settings.items()}
        return ClientSecurity.of_node(settings, "controller", self.protocol, "sasl.mechanism.controller.protocol")

    @property
    def client_settings(self) -> dict[str, object]:
        """The TLS and SASL properties with which a Kafka client connects to the secured listeners."""
        settings = {key: value for key, value in self.node_settings.items() if key.startswith("ssl.")}
        if self.protocol.has_sasl:
            line = f'{_MODULE} required username="{USER}" password="{PASSWORD}";'
            settings |= {"sasl.mechanism": "PLAIN", "sasl.jaas.config": line}
        return {"security.protocol": self.protocol.name, **settings}

    def zookeeper_settings(self, secure_port: int | None) -> dict[str, object]:
        """Return the settings for zoo.cfg, with TLS on `secure_port`."""
        settings: dict[str, object] = {}
        if self.protocol.has_tls:
            store, certificate = self._certificate
            settings |= {
                "secureClientPort": secure_port,
                "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
                "ssl.keyStore.location": store,
                "ssl.keyStore.password": PASSWORD,
                "ssl.trustStore.location": certificate,
            }
        if self.protocol.has_sasl:
            provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
            settings |= {"authProvider.sasl": provider, "sessionRequireClientSASLAuth": "true"}
        return settings

    @cached_property
    def at_zookeeper(self) -> dict[str, object]:
        """The settings with which brokers and controllers connect to ZooKeeper."""
        settings: dict[str, object] = {}
        if self.protocol.has_tls:
            store, certificate = self._certificate
            settings |= {
                "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
                "zookeeper.ssl.client.enable": "true",
                "zookeeper.ssl.keystore.location": store,
                "zookeeper.ssl.keystore.password": PASSWORD,
                "zookeeper.ssl.truststore.location": certificate,
            }
        if self.protocol.has_sasl:
            settings |= {LOGIN_FILE: self._login_file, "zookeeper.set.acl": "true"}
        return settings

    @property
    def zookeeper_login(self) -> dict[str, str] | None:
        """The lab's own ZooKeeper credentials, as kazoo's `sasl_options`."""
        if not self.protocol.has_sasl:
            return None
        return {"mechanism": "DIGEST-MD5", "username": USER, "password": PASSWORD}

    @property
    def jvm_options(self) -> tuple[str, ...]:
        """The JVM options of ZooKeeper and of its clients."""
        return (f"-D{LOGIN_FILE}={self._login_file}",) if self.protocol.has_sasl else ()

    @cached_property
    def _login_file(self) -> Path:
        """The JAAS file of ZooKeeper and of its clients."""
        path = self._directory / "zookeeper.jaas"
        path.write_text(
            f'Server {{ {_ZOOKEEPER_MODULE} required user_{USER}="{PASSWORD}"; }};\n'
            f'Client {{ {_ZOOKEEPER_MODULE} required username="{USER}" password="{PASSWORD}"; }};\n'
        )
        return path

    @cached_property
    def _certificate(self) -> tuple[Path, Path]:
        """The paths of the keystore that all nodes share and of its self-signed certificate, created on first use."""
        store, certificate = self._directory / "nodes.p12", self._directory / "nodes.pem"
        if not exists(certificate):
            own = ("-alias", "node", "-keystore", str(store), "-storepass", PASSWORD)
            names = "san=dns:localhost,ip:127.0.0.1"
            _run("-genkeypair", *own, "-storetype", "PKCS12", "-keyalg", "EC", "-dname", "CN=node", "-ext", names)
            _run("-exportcert", *own, "-rfc", "-file", str(certificate))
        return store, certificate


def _run(*arguments: str) -> None:
    done = subprocess.run(
        [*programs.require({"keytool": 0}), *arguments],
        capture_output=True,
        text=True,
        timeout=KEYTOOL_TIMEOUT_S,
        check=False,
    )
    if done.returncode:
        raise LabError(f"keytool {arguments[0]} failed: {done.stdout.strip()}")
