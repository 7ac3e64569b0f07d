"""Generates random ZooKeeper-mode clusters as properties files for brokers and controllers.

The controller files either come from `pykraft migration plan` or imitate handwritten ones.
"""

from random import Random
from typing import NamedTuple

from pykraft.common.address import HostPort
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import Properties
from pykraft.toolkit.migration.findings import blockers
from pykraft.toolkit.migration.orchestrator.plans.cluster_files import ClusterFiles
from pykraft.toolkit.migration.orchestrator.plans.controller_files import Quorum, controller_files
from pykraft.toolkit.migration.orchestrator.plans.first_plan import first_plan
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, NodeProperties, parse
from pykraft.toolkit.migration.orchestrator.plans.plan import Plan, parse_plan
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.zookeeper.znodes import BrokerRegistration
from tests.config.spellings import spell

ZOOKEEPER = "zk:2181/kafka"
CLUSTER_ID = "R0VORVJBVEVELUNMVVNURQ"
MAP = "listener.security.protocol.map"
ACL_AUTHORIZER = "kafka.security.authorizer.AclAuthorizer"
STANDARD_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
PASSWORD = "hush-1"
PLAIN = (
    f'org.apache.kafka.common.security.plain.PlainLoginModule required username="kafka" password="{PASSWORD}"'
    f' user_kafka="{PASSWORD}" user_shop="{PASSWORD}2";'
)
SCRAM = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="kafka" password="{PASSWORD}";'
OPTIONAL = {
    "num.partitions": ("4", "1"), "default.replication.factor": ("2",), "min.insync.replicas": ("2 ",),
    "delete.topic.enable": ("false", "TRUE"), "unclean.leader.election.enable": ("true",),
    "auto.leader.rebalance.enable": ("False",), "log.retention.hours": ("24",), "log.retention.ms": ("-1",),
    "log.message.format.version": ("3.0",), "message.max.bytes": ("2000000",), "zookeeper.set.acl": ("true",),
    "zookeeper.session.timeout.ms": ("6000", "30000"), "zookeeper.ssl.truststore.password": (PASSWORD,),
    "password.encoder.secret": (PASSWORD,), "delegation.token.master.key": (PASSWORD,), "broker.rack": ("r\xe4ck",),
    "create.topic.policy.class.name": ("java.lang.Object",), "policy.rules.token": (PASSWORD,),
    "remote.log.storage.system.enable": ("false",), "controller.quorum.voters": ("9@old:1",),
}  # fmt: skip


class Cluster(NamedTuple):
    nodes: dict[int, NodeProperties]
    plan: Plan
    facts: SurveyedCluster
    client: KafkaConfig | None

    @property
    def files(self):
        return ClusterFiles(self.nodes, self.plan, {})

    def findings(self):
        return self.files.findings(self.facts, self.client)

    def blockers(self):
        return sorted(finding.id for finding in blockers(self.findings()))


def cluster_of(brokers, controllers, client=None, **plan_options):
    """Build a cluster from properties texts by node id. Each broker is registered with the listeners of its file."""
    nodes = {node_id: NodeProperties(Kind.BROKER, text) for node_id, text in brokers.items()}
    nodes |= {node_id: NodeProperties(Kind.CONTROLLER, text) for node_id, text in controllers.items()}
    configs = {node_id: parse(text) for node_id, text in brokers.items()}
    registered = {
        node_id: BrokerRegistration(
            version=5,
            endpoints=[f"{name}://{address}" for name, address in config.listeners.items()],
            listener_security_protocol_map={name: config.protocol_map[name].name for name in config.listeners},
        )
        for node_id, config in configs.items()
    }
    plan_options.setdefault("release", configs[min(configs)].get("inter.broker.protocol.version", "3.9"))
    hosts = [dict.fromkeys(ids, "host") for ids in (controllers, brokers)]
    plan = parse_plan(first_plan(ZOOKEEPER, CLUSTER_ID, *hosts, **plan_options))
    facts = SurveyedCluster(brokers=registered, cluster_id=CLUSTER_ID)
    return Cluster(nodes, plan, facts, None if client is None else KafkaConfig.of(Properties(client)))


def planned(brokers, controller_ids=(3000,), *, is_dynamic=False):
    """Return the cluster with the controller files that `pykraft migration plan` writes."""
    quorum = Quorum({node_id: HostPort(f"c{node_id}.invalid", 9093) for node_id in controller_ids}, is_dynamic)
    texts, client, _, _ = controller_files(
        {f"b{id_}": parse(text) for id_, text in brokers.items()}, quorum, ZOOKEEPER, PASSWORD
    )
    return cluster_of(brokers, texts, client, quorum=quorum)


def generate(seed):
    """Return a random cluster, and whether its controller files come from `pykraft migration plan`."""
    rng = Random(seed)
    shared = {key: rng.choice(values) for key, values in OPTIONAL.items() if rng.random() < 0.25}
    shared |= {
        "zookeeper.connect": rng.choice([ZOOKEEPER, "localhost:2181/kafka"]),
        "inter.broker.protocol.version": rng.choice(["3.9", "3.9", "3.7-IV4"]),
    }
    if rng.random() < 0.5:
        shared["authorizer.class.name"] = ACL_AUTHORIZER + rng.choice(["", " ", "\t"])
        shared["super.users"] = rng.choice(["User:kafka;User:admin", "User:ANONYMOUS; User:kafka", "User:admin"])
    names = _listeners(rng, shared)
    first_id, brokers = rng.choice([0, 1, 1001]), {}
    for node_id in (first_id, first_id + 1):
        own = {"listeners": ",".join(f"{name}://b{node_id}:{9092 + at}" for at, name in enumerate(names))}
        if rng.random() < 0.4:
            own["advertised.listeners"] = own["listeners"].replace(",", ", ")
        ids = [
            {},
            {"broker.id": "-1"},
            {"node.id": "-1"},
            {"broker.id": str(node_id), "reserved.broker.max.id": "2000"},
        ]
        own |= rng.choice(ids if first_id > 1000 else [{"broker.id": f"{node_id} "}, {"node.id": str(node_id)}])
        own["log.dirs"] = rng.choice(["/data/1", "/data/1,/data/2"])
        brokers[node_id] = spell(rng, shared | own)
    controller_ids = rng.choice([(3000,), (3000, 3001)])
    if rng.random() < 0.5:
        is_dynamic = shared["inter.broker.protocol.version"] == "3.9" and rng.random() < 0.4
        return planned(brokers, controller_ids, is_dynamic=is_dynamic), True
    settings, client = _hand_written(rng, controller_ids)
    own = [{"node.id": str(node_id)} for node_id in controller_ids]
    return cluster_of(brokers, {int(each["node.id"]): spell(rng, settings | each) for each in own}, client), False


def _listeners(rng, shared):
    protocol = rng.choice(["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])
    if rng.random() < 0.3:
        names = [protocol]
        shared["security.inter.broker.protocol"] = protocol
    else:
        names = ["EXTERNAL", rng.choice(["INTERNAL", "internal"])]
        shared["inter.broker.listener.name"] = names[-1]
        shared[MAP] = f"EXTERNAL:PLAINTEXT, {names[-1]}:{protocol}"
    prefix = f"listener.name.{names[-1].lower()}."
    if MAP in shared and rng.random() < 0.3:
        shared["control.plane.listener.name"] = name = rng.choice(["CONTROLLER", "CONTROL"])
        shared[MAP] += f",{name}:{rng.choice(['PLAINTEXT', 'PLAINTEXT', 'SSL'])}"
        names.insert(rng.randrange(3), name)
    if protocol.endswith("SSL"):
        scope = rng.choice(["", prefix])
        shared |= {f"{scope}ssl.{store}.location": f"/etc/{store}.jks" for store in ("keystore", "truststore")}
        shared |= {
            f"{scope}ssl.keystore.password": PASSWORD,
            f"{scope}ssl.client.auth": rng.choice(["none", "required"]),
        }
    if protocol.startswith("SASL"):
        mechanism, login = rng.choice([("PLAIN", PLAIN), ("PLAIN", PLAIN), ("SCRAM-SHA-512", SCRAM)])
        shared |= {
            "sasl.mechanism.inter.broker.protocol": mechanism,
            f"{prefix}{mechanism.lower()}.sasl.jaas.config": login,
        }
        shared[rng.choice(["", prefix]) + "sasl.enabled.mechanisms"] = mechanism
    return names


def _hand_written(rng, controller_ids):
    """Return random controller settings as an operator might write them, sometimes with a mistake.

    The result is (settings common to all controllers, client properties text). The text is None without SASL.
    """
    settings = {
        "process.roles": "controller",
        "controller.listener.names": "CONTROLLER",
        "listeners": "CONTROLLER://:9093",
        "controller.quorum.voters": ",".join(f"{node_id}@c{node_id}.invalid:9093" for node_id in controller_ids),
    }
    settings |= rng.choice([{}, {MAP: "CONTROLLER:PLAINTEXT"}, {MAP: "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT"}])
    client = None
    if rng.random() < 0.5:
        settings |= {
            MAP: "CONTROLLER:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": PLAIN,
        }
        client = f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN}\n"
    mistakes = [
        {"controller.listener.names": "controller"},
        {"listeners": "CONTROLLER://0.0.0.0:9093"},
        {"listeners": "CONTROLLER://:9093,PLAINTEXT://:9092"},
        {"inter.broker.listener.name": "INTERNAL"},
        {"security.inter.broker.protocol": "SASL_PLAINTEXT"},
        {"num.partitions": "many"},
        {"zookeeper.metadata.migration.enable": "true"},
        {"num.io.threads": "8 threads"},
        {"control.plane.listener.name": "CONTROLLER"},
        {"sasl.enabled.mechanisms": "PLAIN,GSSAPI"},
    ]
    return settings | (rng.choice(mistakes) if rng.random() < 0.3 else {}), client
