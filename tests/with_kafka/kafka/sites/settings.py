"""The configuration files for each host of a secured test cluster."""

from functools import cache

from pykraft.lab.configs import KRAFT_AUTHORIZER, ZK_AUTHORIZER
from pykraft.lab.ports import HOST, free_port
from pykraft.security.login_contexts import PLAIN_MODULE
from pykraft.security.settings import KRB5_FILE, LOGIN_FILE
from pykraft.toolkit.migration.settings.logins import jaas_text

from .designs import ZOOKEEPER
from .identities import PASSWORD

SESSION_MS = 18_000


def node_id(host):
    return int(host.rpartition("-")[2])


def stores(prefix, listener):
    return {
        f"{prefix}ssl.keystore.type": "PKCS12",
        f"{prefix}ssl.keystore.location": f"{listener}.p12",
        f"{prefix}ssl.keystore.password": PASSWORD,
        f"{prefix}ssl.truststore.type": "PEM",
        f"{prefix}ssl.truststore.location": "trust.pem",
    }


class Settings:
    def __init__(self, design, directory, identities):
        self._design = design
        self._directory = directory
        self._identities = identities
        self._has_tls = design.authentication == "certificates"
        self._protocol = "SSL" if self._has_tls else "SASL_PLAINTEXT"
        self.port = cache(lambda _host, _purpose="nodes": free_port())

    def address(self, host):
        return f"{host}.test:{self.port(host)}"

    def zookeeper(self):
        settings = {"dataDir": "data", "tickTime": 2000, "admin.enableServer": "false", "forceSync": "no"}
        if self._has_tls:
            return settings | {
                "secureClientPort": self.port(ZOOKEEPER),
                "secureClientPortAddress": HOST,
                "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
                "authProvider.x509": "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
                "ssl.keyStore.location": "zookeeper.p12",
                "ssl.keyStore.password": PASSWORD,
                "ssl.trustStore.location": "trust.pem",
                "ssl.hostnameVerification": "false",
            }
        return settings | {
            "clientPort": self.port(ZOOKEEPER),
            "clientPortAddress": HOST,
            "authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            "kerberos.removeHostFromPrincipal": "true",
            "kerberos.removeRealmFromPrincipal": "true",
        }

    def broker(self, host):
        users = jaas_text(PLAIN_MODULE, {"user_client": PASSWORD})
        return self._node(host) | {
            "broker.id": node_id(host),
            "listeners": f"INTERNAL://{self.address(host)},CLIENTS://{HOST}:{self.port(host, 'clients')}",
            "listener.name.clients.sasl.enabled.mechanisms": "PLAIN",
            "listener.name.clients.plain.sasl.jaas.config": users,
            "authorizer.class.name": ZK_AUTHORIZER,
            "inter.broker.protocol.version": "3.9",
            "zookeeper.connection.timeout.ms": 60_000,
            "broker.heartbeat.interval.ms": 500,
            "replica.fetch.backoff.ms": 200,
            "controlled.shutdown.retry.backoff.ms": 500,
            "log.cleaner.enable": "false",
        }

    def controller(self, host):
        voters = ",".join(f"{node_id(voter)}@{self.address(voter)}" for voter in self._design.controllers)
        settings = self._node(host) | {
            "process.roles": "controller",
            "node.id": node_id(host),
            "controller.quorum.voters": voters,
            "controller.quorum.fetch.timeout.ms": 5000,
            "controller.listener.names": "CONTROLLER",
            "listeners": f"CONTROLLER://{self.address(host)}",
            "authorizer.class.name": KRAFT_AUTHORIZER,
            "broker.session.timeout.ms": SESSION_MS,
            "zookeeper.connection.timeout.ms": 12_000,
            "zookeeper.metadata.migration.enable": "true",
        }
        if self._design.has_kafkas_controller:
            return settings
        return settings | self._jvm_properties() | {"inter.broker.protocol.version": "3.9"}

    def command_config(self, host, listener):
        """Return the settings with which pykraft's commands on a host connect to a listener."""
        if self._has_tls:
            return {"security.protocol": "SSL", **stores("", listener)}
        return self._jvm_properties() | {
            "security.protocol": self._protocol,
            "sasl.mechanism": self._identities.mechanism(listener),
            "sasl.kerberos.service.name": "kafka",
            "sasl.jaas.config": self._identities.login(host, listener),
        }

    def zookeeper_config(self):
        """Return the settings with which pykraft's commands connect to ZooKeeper."""
        return self._zookeeper_client() | self._jvm_properties()

    def _jvm_properties(self):
        return {
            "certificates": {},
            "sasl": {LOGIN_FILE: "jaas.conf"},
            "kerberos": {LOGIN_FILE: "jaas.conf", KRB5_FILE: "krb5.conf"},
        }[self._design.authentication]

    def _zookeeper_client(self):
        settings = {"zookeeper.set.acl": "true"}
        if self._has_tls:
            settings["zookeeper.ssl.client.enable"] = "true"
            settings["zookeeper.clientCnxnSocket"] = "org.apache.zookeeper.ClientCnxnSocketNetty"
            settings |= stores("zookeeper.", ZOOKEEPER)
        return settings

    def _node(self, host):
        protocols = f"INTERNAL:{self._protocol},CONTROLLER:{self._protocol},CLIENTS:SASL_PLAINTEXT"
        settings = self._zookeeper_client() | {
            "zookeeper.connect": self.address(ZOOKEEPER),
            "log.dirs": self._directory / host / "data",
            "listener.security.protocol.map": protocols,
            "inter.broker.listener.name": "INTERNAL",
            "super.users": self._identities.super_users(host),
            "default.replication.factor": 2,
            "offsets.topic.replication.factor": 2,
            "offsets.topic.num.partitions": 1,
            "num.network.threads": 1,
            "num.io.threads": 2,
        }
        for listener, purpose in (("internal", "inter.broker"), ("controller", "controller")):
            prefix = f"listener.name.{listener}."
            if self._has_tls:
                settings |= stores(prefix, listener)
                settings[f"{prefix}ssl.client.auth"] = "required"
                settings[f"{prefix}ssl.principal.mapping.rules"] = "RULE:^CN=([^,]*),.*$/$1/"
            else:
                settings[f"{prefix}sasl.enabled.mechanisms"] = self._identities.mechanism(listener)
                settings[f"sasl.mechanism.{purpose}.protocol"] = self._identities.mechanism(listener)
        if self._design.authentication == "kerberos":
            settings["sasl.kerberos.service.name"] = "kafka"
            settings["sasl.kerberos.principal.to.local.rules"] = "RULE:[2:$2](.*)s/.test//"
        return settings
