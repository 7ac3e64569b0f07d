"""The server.properties of a lab's brokers and controllers, and the zoo.cfg of its ZooKeeper."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from pykraft.config import properties
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.security import INTERNAL, USER, Security

# Allocated anew when log.cleaner.threads changes: Kafka's default, 128 MiB, may then not fit into the heap.
CLEANER_BUFFER_BYTES = 8 << 20
LISTENER_MAP = "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"
ZK_AUTHORIZER = "kafka.security.authorizer.AclAuthorizer"
KRAFT_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
SASL_SETTINGS = {
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": f"{SCRAM_MODULE} required;",
}
TOKEN_SETTINGS = {"delegation.token.secret.key": "secret-of-the-lab"}
AUTHORIZER_SETTINGS = {"super.users": "User:ANONYMOUS", "allow.everyone.if.no.acl.found": "true"}

GROUP_SETTINGS = {"offsets.topic.num.partitions": "4", "group.initial.rebalance.delay.ms": "0"}

Config = Mapping[str, object]


def scram_client(user: str, password: str) -> dict[str, str]:
    """Return the settings of a Kafka client that authenticates at a broker's `sasl_port`."""
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.jaas.config": f'{SCRAM_MODULE} required username="{user}" password="{password}";',
    }


def properties_text(config: Config) -> str:
    """Return a configuration as escaped KEY=VALUE lines. A key whose value is None is omitted."""
    return properties.properties_text({key: str(value) for key, value in config.items() if value is not None})


@dataclass(frozen=True, slots=True)
class NodeConfigs:
    """Builds the configuration of each kind of node, for a lab with this `sasl` and `security`."""

    sasl: bool
    security: Security | None

    def zookeeper(self, data: Path, port: int, secure_port: int | None) -> dict[str, object]:
        """Return the zoo.cfg of a standalone server."""
        return {
            "tickTime": 500,
            "minSessionTimeout": 1000,
            "dataDir": data,
            "clientPort": port,
            "clientPortAddress": HOST,
            "maxClientCnxns": 0,
            "admin.enableServer": "false",
            "4lw.commands.whitelist": "*",
            **({} if self.security is None else self.security.zookeeper_settings(secure_port)),
        }

    def zookeeper_client(self, connect: str) -> dict[str, object]:
        """Return the settings with which Apache Kafka's brokers and controllers connect to ZooKeeper."""
        return {"zookeeper.connect": connect, "zookeeper.session.timeout.ms": 6000, **self.zookeeper_security()}

    def zookeeper_security(self) -> Config:
        """Return the TLS and SASL settings of a ZooKeeper client."""
        return {} if self.security is None else self.security.at_zookeeper

    def common(self) -> dict[str, object]:
        """Return the settings that all brokers and controllers have."""
        config: dict[str, object] = {
            "listener.security.protocol.map": LISTENER_MAP,
            "inter.broker.listener.name": "PLAINTEXT",
            "authorizer.class.name": KRAFT_AUTHORIZER,
            **AUTHORIZER_SETTINGS,
            **(TOKEN_SETTINGS if self.sasl else {}),
        }
        if self.security is not None:
            protocol = self.security.protocol.name
            config["listener.security.protocol.map"] = (
                f"{LISTENER_MAP.removesuffix('PLAINTEXT')}{protocol},{INTERNAL}:{protocol}"
            )
            config["super.users"] = f"{AUTHORIZER_SETTINGS['super.users']};User:{USER}"
            config |= self.security.node_settings
        return config

    def broker(self, port: int, sasl_port: int | None, rack: str | None) -> dict[str, object]:
        """Return the settings of a broker in either mode."""
        listeners = f"PLAINTEXT://{HOST}:{port}"
        if sasl_port is not None:
            listeners += f",SASL_PLAINTEXT://{HOST}:{sasl_port}"
        if self.security is not None:
            listeners += f",{INTERNAL}://{HOST}:{free_port()}"
        return {
            "listeners": listeners,
            "advertised.listeners": listeners,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            **GROUP_SETTINGS,
            "log.cleaner.dedupe.buffer.size": CLEANER_BUFFER_BYTES,
            **(SASL_SETTINGS if self.sasl else {}),
            **self.common(),
            "broker.rack": rack or None,
        }
