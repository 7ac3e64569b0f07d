"""Generates descriptions ("blueprints") of ZooKeeper-mode clusters, with the expected result of migrating each.

`test_blueprints.py` runs the dry-run checks on them, and `tests/with_kafka/kafka/test_generated_migrations.py` builds
them with real Kafka. The expected results, `hazards` and `session_ms`, are independent of pykraft's own tables.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

VERSIONS = ("3.6.2", "3.7.2", "3.8.1", "3.9.1")
BROKERS, CONTROLLER = (1, 2), 3000
TOPIC = "orders"
MAP = "listener.security.protocol.map"
UNCLEAN = "unclean.leader.election.enable"
STORE = "listener.name.internal.ssl.keystore."
PASSWORD = "secret-of-the-lab"
LOGIN = (
    "org.apache.kafka.common.security.plain.PlainLoginModule required"
    f' username="kafka" password="{PASSWORD}" user_kafka="{PASSWORD}";'
)
NAMED_BROKER = "/config/brokers/broker07"
OLD_CONTROLLERS = f"controller-release:{UNCLEAN}"


@dataclass(frozen=True)
class Places:
    """A cluster's directory, ZooKeeper address and ports.

    All nodes share one host. `port(node id, listener name)` returns a listener's port.
    """

    directory: Path
    zookeeper: str
    port: Callable[[int, str], int]


@dataclass(frozen=True)
class Blueprint:
    """Describes a test cluster with two brokers and one controller, and the course of its migration.

    `unclean` says at which config level unclean leader elections are enabled, and `changes` lists the changes made with
    kafka-configs. `turn` is the stage at which the migration is rolled back and started again, and `event` is an
    incident that happens at that stage. `is_repaired` means that the operator has applied the remedies that the dry run
    suggests.
    """

    brokers_version: str = "3.9.1"
    controllers_version: str = "3.9.1"
    is_dynamic_quorum: bool = False
    protocol: str = "PLAINTEXT"
    has_authorizer: bool = False
    has_racks: bool = False
    disks: int = 1
    tick_ms: int = 500
    requested_session_ms: int | None = None
    encoder_secret: str = "none"
    unclean: str = "nowhere"
    static: tuple[tuple[str, str], ...] = ()
    changes: frozenset[str] = frozenset()
    turn: str = "dual-write"
    event: str = "none"
    is_repaired: bool = False

    @property
    def release(self):
        return self.brokers_version[:3]

    @property
    def session_ms(self):
        """The session timeout that ZooKeeper grants the brokers."""
        return self.granted_ms(self.requested_session_ms or 18_000)

    def granted_ms(self, requested_ms):
        return min(max(requested_ms, 2 * self.tick_ms), 20 * self.tick_ms)

    @property
    def controller_protocol(self):
        """The controller listener's security protocol, which is normally the brokers' `protocol`.

        With an authorizer, PLAINTEXT becomes SASL_PLAINTEXT, because the brokers must authenticate.
        """
        return "SASL_PLAINTEXT" if self.has_authorizer and self.protocol == "PLAINTEXT" else self.protocol

    def hazards(self):
        """Return the ids of the blocking findings that a migration dry run must report for this cluster.

        Each is a reason why migrating would fail or change the cluster's behaviour.
        """
        found = {f"several-log-dirs:nodes/broker-{id_}.properties" for id_ in BROKERS if self._lacks_directory_ids}
        if self.is_repaired:
            return found
        if "added-listener" in self.changes:
            found |= {"dynamic-differs:listeners", f"dynamic-differs:{MAP}"}
        if self.changes & {"added-listener", "same-map"}:
            found.add(f"dynamic-hides:{MAP}")
        if "rotated-key-store" in self.changes:
            found.add(f"dynamic-differs:{STORE}location")
        if "named-broker" in self.changes:
            found.add(f"copy-fails:{NAMED_BROKER}")
        return found

    @property
    def _lacks_directory_ids(self):
        return self.disks > 1 and self.release == "3.6"

    @property
    def has_old_controllers(self):
        """Whether unclean leader elections are enabled but the controllers are older than 3.9, and so would ignore
        that.
        """
        return self.unclean not in ("nowhere", "overruled") and self.controllers_version < "3.9"

    @property
    def elects_unclean(self):
        return self.unclean not in ("nowhere", "overruled")

    def repaired(self):
        return replace(self, is_repaired=True)

    def file(self, id_, places):
        """Return the contents of broker `id_`'s server.properties as a dict."""
        settings = {
            "broker.id": id_,
            "zookeeper.connect": places.zookeeper,
            "inter.broker.protocol.version": self.release,
            "log.dirs": ",".join(map(str, self.log_directories(id_, places))),
            "inter.broker.listener.name": "INTERNAL",
            "log.cleaner.dedupe.buffer.size": 4 << 20,
            "num.network.threads": 1,
            "controller.socket.timeout.ms": 5_000,
            "replica.fetch.backoff.ms": 200,
            **self._listeners(id_, places, with_added=self.is_repaired),
            **self._security(places),
            **dict(self.static),
        }
        optional = {
            "broker.rack": self.has_racks and f"rack-{id_}",
            "zookeeper.session.timeout.ms": self.requested_session_ms,
            "zookeeper.connection.timeout.ms": 60_000,
            "password.encoder.secret": {"none": None, "shared": "s", "own": f"s{id_}"}[self.encoder_secret],
            UNCLEAN: self.unclean in ("file", "overruled") and "true",
            f"{STORE}location": self.is_repaired
            and "rotated-key-store" in self.changes
            and places.directory / "new.p12",
        }
        return {key: str(value) for key, value in (settings | {k: v for k, v in optional.items() if v}).items()}

    def log_directories(self, id_, places):
        return [places.directory / f"broker-{id_}" / f"disk-{number}" for number in range(self.disks)]

    def _listeners(self, id_, places, *, with_added):
        protocols = {"CLIENTS": "PLAINTEXT", "INTERNAL": self.protocol}
        if with_added and "added-listener" in self.changes:
            protocols["APPS"] = "PLAINTEXT"
        return {
            "listeners": ",".join(f"{name}://127.0.0.1:{places.port(id_, name)}" for name in protocols),
            MAP: ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
        }

    def _security(self, places):
        settings = {}
        if "SSL" in self.protocol:
            settings |= {
                "ssl.keystore.type": "PKCS12",
                "ssl.keystore.location": places.directory / "nodes.p12",
                "ssl.keystore.password": PASSWORD,
                "ssl.truststore.type": "PEM",
                "ssl.truststore.location": places.directory / "nodes.pem",
                "ssl.client.auth": "required",
            }
        if "SASL" in self.protocol:
            settings |= {
                "sasl.enabled.mechanisms": "PLAIN",
                "sasl.mechanism.inter.broker.protocol": "PLAIN",
                "listener.name.internal.plain.sasl.jaas.config": LOGIN,
            }
        if self.has_authorizer:
            settings |= {
                "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
                "super.users": "User:kafka;User:CN=node",
                "allow.everyone.if.no.acl.found": "true",
            }
        return settings

    def dynamic(self, id_, places):
        """Return a broker's dynamic configs, or the cluster-wide ones if `id_` is None. Secrets are not encrypted."""
        if id_ is None:
            found = {"log.retention.ms": "86400000"} if "retention" in self.changes else {}
            return found | {"cluster": {UNCLEAN: "true"}, "overruled": {UNCLEAN: "false"}}.get(self.unclean, {})
        found = {UNCLEAN: "true"} if self.unclean == "each-broker" else {}
        if self.changes & {"added-listener", "same-map"}:
            found |= self._listeners(id_, places, with_added=True)
            found[MAP] += f",CONTROLLER:{self.controller_protocol}" * self.is_repaired
        if "rotated-key-store" in self.changes:
            found[f"{STORE}location"] = str(places.directory / "new.p12")
        if "dynamic-password" in self.changes:
            found[f"{STORE}password"] = PASSWORD
        if "threads" in self.changes and id_ == BROKERS[0]:
            found |= {"num.io.threads": "10", "listener.name.clients.max.connections": "500"}
        return found

    @property
    def topic_config(self):
        return {UNCLEAN: "true"} if self.unclean == "topic" else {}


_STATIC = {
    "num.partitions": "3",
    "default.replication.factor": "2",
    "delete.topic.enable": "false",
    "auto.leader.rebalance.enable": "false",
    "log.retention.hours": "72",
    "compression.type": "lz4",
}


def generate(seed):
    rng = Random(seed)
    at = rng.choice([0, 1, 2, 2, 3, 3])
    protocol = rng.choice(["PLAINTEXT", "PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])
    encoder_secret = rng.choice(["none", "shared", "shared", "own"])
    possible = ["added-listener", "same-map", "named-broker", "retention", "threads"]
    if "SSL" in protocol:
        possible += ["rotated-key-store", *["dynamic-password"] * (encoder_secret == "shared")]
    return Blueprint(
        brokers_version=VERSIONS[at],
        controllers_version=rng.choice([VERSIONS[at], rng.choice(VERSIONS[at:])]),
        is_dynamic_quorum=VERSIONS[at] == "3.9.1" and rng.random() < 0.4,
        protocol=protocol,
        has_authorizer=rng.random() < 0.4,
        has_racks=rng.random() < 0.5,
        disks=rng.choice([1, 1, 2]),
        tick_ms=rng.choice([500, 600]),
        requested_session_ms=rng.choice([None, 8_000, 90_000]),
        encoder_secret=encoder_secret,
        unclean=rng.choice(["nowhere", "nowhere", "file", "cluster", "each-broker", "topic", "overruled"]),
        static=tuple(entry for entry in _STATIC.items() if rng.random() < 0.4),
        changes=frozenset(change for change in possible if rng.random() < 0.3),
        turn=rng.choice(["dual-write", "kraft-brokers"]),
        event=rng.choice(["none", "new-topic", "changed-quota", "removed-quota", "replaced-broker", "replaced-broker"]),
    )
