"""The plan, properties files and ZooKeeper dump of a realistic secured cluster.

It has generated broker ids, a chroot, SASL, ACLs, two disks, a config provider, plugins and dynamic configs.
"""

import json
from random import Random

from pykraft.core.migration.passwords import EncryptingPasswordEncoder
from pykraft.zookeeper import paths
from pykraft.zookeeper.dump import ZnodeDump, tree_to_json
from pykraft.zookeeper.fake.small_cluster import cluster_znodes

BROKERS = (1001, 1002)
LOGIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="pw" user_node="pw";'
BROKER = f"""\
# The id is generated.
zookeeper.connect={{address}}/streams/eu
log.dirs=/srv/a/kafka,/srv/b/kafka
listeners=clients://{{address}},REPLICATION://127.0.0.1:{{other_port}}
listener.security.protocol.map=clients:SSL,REPLICATION:SASL_PLAINTEXT
inter.broker.listener.name=REPLICATION
inter.broker.protocol.version=3.8
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.replication.plain.sasl.jaas.config={LOGIN}
config.providers=vault
config.providers.vault.class=com.example.Vault
listener.name.clients.ssl.keystore.location=/srv/keys/broker.p12
listener.name.clients.ssl.keystore.password=${{vault:kafka:store}}
listener.name.clients.ssl.key.password=${{vault:kafka:key}}
password.encoder.secret=site-secret
authorizer.class.name=kafka.security.authorizer.AclAuthorizer
super.users=User:node
create.topic.policy.class.name=com.example.Names
metric.reporters=com.example.Reporter
num.partitions=5
delete.topic.enable=false
"""
CONTROLLER = f"""\
process.roles=controller
node.id=9000
controller.quorum.voters=9000@{{address}}
controller.listener.names=QUORUM
listeners=QUORUM://{{address}}
listener.security.protocol.map=QUORUM:SASL_PLAINTEXT,REPLICATION:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.controller.protocol=PLAIN
listener.name.quorum.plain.sasl.jaas.config={LOGIN}
log.dirs=/srv/controller
"""
CLIENT = f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={LOGIN}\n"
PLAN = """\
zookeeper = "{address}/streams/eu"
command_config = "client.properties"
[controllers]
properties = "controller-{id}.properties"
restart = "touch ran"
stop = "touch ran"
check = "touch ran"
hosts = {9000 = "127.0.0.1"}
[brokers]
properties = "broker-{id}.properties"
restart = "touch ran"
check = "touch ran"
hosts = {1001 = "127.0.0.1", 1002 = "127.0.0.1"}
"""


def config(configs):
    return {"version": 1, "config": configs}


def write_cluster(directory, port, znodes=()):
    """Write the cluster's plan, properties and ZooKeeper dump, and return the `migration rehearse` arguments.

    Every node gets the address 127.0.0.1:`port`.
    """
    address, entry = f"127.0.0.1:{port}", {"principal": "User:app", "permissionType": "Allow", "host": "*"}
    files = {"PLAN.toml": PLAN, "controller-9000.properties": CONTROLLER, "client.properties": CLIENT}
    for name, text in (files | {f"broker-{id_}.properties": BROKER for id_ in BROKERS}).items():
        (directory / name).write_text(text.replace("{address}", address).replace("{other_port}", str(port - 1)))
    registration = {
        "version": 5,
        "endpoints": [f"CLIENTS://{address}", f"REPLICATION://{address}"],
        "listener_security_protocol_map": {"CLIENTS": "SSL", "REPLICATION": "SASL_PLAINTEXT"},
    }
    password = EncryptingPasswordEncoder("site-secret", Random(1)).encode("key-password")
    more = {
        **{paths.broker_id(id_): registration for id_ in BROKERS},
        "/kafka-acl/Topic/clicks": {"version": 1, "acls": [{**entry, "operation": "Write"}]},
        "/config/clients/export": config({"producer_byte_rate": "1024"}),
        "/config/users/app": config({"SCRAM-SHA-256": "salt=AA==,stored_key=AA==,server_key=AA==,iterations=4096"}),
        "/config/brokers/<default>": config({"log.retention.ms": "86400000"}),
        "/config/brokers/1001": config(
            {
                "advertised.listeners": f"CLIENTS://{address},REPLICATION://127.0.0.1:{port - 1}",
                "listener.name.clients.ssl.key.password": password,
            }
        ),
        "/config/changes/config_change_2000000000": {"version": 2, "entity_path": "topics/clicks"},
        **dict(znodes),
    }
    data = cluster_znodes("c2VjdXJlZC1jbHVzdGVyLQ", BROKERS, {"clicks": 2}) | {"/other-service": b"\xff"}
    data |= {parent: None for path in more for parent in paths.ancestors(path) if parent not in data}
    data |= {path: json.dumps(value).encode() for path, value in more.items()}
    tree = {path: ZnodeDump(content, 10**9, ephemeral=False) for path, content in data.items()}
    (directory / "dump.json").write_bytes(tree_to_json(tree))
    return ["migration", "rehearse", str(directory / "PLAN.toml"), "--dump", str(directory / "dump.json"), "--json"]
