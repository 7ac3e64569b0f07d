"""Real brokers with production-like settings: generated ids, a chroot, SASL, ACLs, two disks and policies."""

import json
import re
import shutil
from pathlib import Path

from pykraft.config.properties import Properties
from pykraft.lab import jars, tools
from pykraft.lab.cluster import Lab, Node
from pykraft.lab.jvm import jvm_command
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.process import Process
from pykraft.toolkit.migration.orchestrator.plans.plan import read_plan

CONTROLLER_ID = 3000
START_TIMEOUT_S = 180.0
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
BROKER_FILE = """\
# Managed by the platform team. No broker.id: ZooKeeper generates it.
zookeeper.connect = {zookeeper}
log.dirs={folder}/disk-1,\\
         {folder}/disk-2
broker.rack=rack-{number}

listeners=EXTERNAL://{host}:{external},INTERNAL://{host}:{internal}
listener.security.protocol.map=INTERNAL:SASL_PLAINTEXT,EXTERNAL:SASL_PLAINTEXT
inter.broker.listener.name=INTERNAL
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.internal.plain.sasl.jaas.config={plain} required \\
    username="kafka" password="secret-of-kafka" user_kafka="secret-of-kafka";
listener.name.external.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256
listener.name.external.plain.sasl.jaas.config={plain} required \\
    user_admin="secret-of-admin" user_alice="secret-of-alice" user_mallory="secret-of-mallory";
listener.name.external.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=kafka.security.authorizer.AclAuthorizer\x20
super.users=User:kafka;User:admin

inter.broker.protocol.version=3.8
num.partitions=1
! The next line overrides the one above.
num.partitions=4
default.replication.factor=3
min.insync.replicas=2
unclean.leader.election.enable=true
delete.topic.enable=false
auto.leader.rebalance.enable=false
log.retention.hours=72
create.topic.policy.class.name=rules.Names
rules.forbidden.prefix=tmp-
alter.config.policy.class.name=rules.Retention

offsets.topic.num.partitions=2
group.initial.rebalance.delay.ms=0
log.cleaner.dedupe.buffer.size=8388608
"""


def login(user: str, mechanism: str = "PLAIN") -> dict[str, str]:
    """Return librdkafka's settings for a user of the listener EXTERNAL."""
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.username": user,
        "sasl.password": f"secret-of-{user}",
    }


def java_login(user: str) -> dict[str, str]:
    """Return the settings of a Java client, or of pykraft, for a user."""
    jaas = f'{PLAIN} required username="{user}" password="secret-of-{user}";'
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": jaas}


class OperatorsCluster:
    """Three running brokers, and a host for one controller. `operate` executes the migration plan's commands."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        libraries = jars.class_path(lab.version)
        self._class_path = (
            f"{libraries}:{jars.compile_sources(lab.version, Path(__file__).with_name('policies'), libraries)}"
        )
        self.zookeeper = lab.zookeeper()
        self.connect = f"{self.zookeeper.address}/kafka/prod"
        self.controller = self._node("controller")
        self.restarts = 0
        started = [self._start_broker(number) for number in (1, 2, 3)]
        for node in started:
            node.process.wait_port(node.port, START_TIMEOUT_S)
        self.brokers = {
            int(Properties.read(node.folder / "disk-1/meta.properties")["broker.id"]): node for node in started
        }
        self.files = [node.folder / "server.properties" for node in started]
        self.bootstrap = ",".join(node.address for node in started)

    def _node(self, name: str) -> Node:
        directory = self.lab.folder / name
        arguments = [str(directory / "server.properties")]
        command = jvm_command(
            self.lab.version, directory, "kafka.Kafka", arguments, class_path=self._class_path, heap_mb=384
        )
        node = self.lab.nodes[name] = Node(Process(name, command, directory), free_port(), directory)
        return node

    def _start_broker(self, number: int) -> Node:
        node = self._node(f"host-{number}")
        text = BROKER_FILE.format(
            zookeeper=self.connect,
            folder=node.folder,
            number=number,
            host=HOST,
            external=node.port,
            internal=free_port(),
            plain=PLAIN,
        )
        (node.folder / "server.properties").write_text(text)
        node.process.start()
        return node

    @property
    def plan_options(self) -> list[str]:
        """The options of `migration plan` for this cluster."""
        return [
            "--zookeeper",
            self.connect,
            "--voters",
            f"{CONTROLLER_ID}@{self.controller.address}",
            "--log-dir",
            str(self.controller.folder / "data"),
            "--properties",
            *map(str, self.files),
        ]

    def adopt(self, path: Path, operator: str) -> None:
        """Edit a new migration plan so that its commands call the URL `operator` and its waiting periods are zero."""
        self._path, self._plan = path, read_plan(path)
        text = re.sub(
            r"(?m)^(format|restart|stop|check) = .*$",
            lambda line: f"{line[1]} = " + json.dumps(f"curl -sf {operator}/{line[1]}/{{id}}"),
            path.read_text(),
        )
        text = re.sub(r"(?m)^fetch = .*$", "", text)  # The tests edit the plan's copies.
        path.write_text(re.sub(r"(?m)^(settle_s|reversible_days) = .*$", r"\1 = 0", text))

    def operate(self, action: str, node_id: int) -> bool:
        node = self.brokers.get(node_id, self.controller)
        if action == "check":
            node.restart_if_lost()
            return node.is_running
        if node.is_running:
            node.stop()
        if action != "stop":
            nodes = self._plan.controllers if node is self.controller else self._plan.brokers
            shutil.copy(self._path.parent / nodes.path(node_id), node.folder / "server.properties")
        if action == "format":
            shutil.rmtree(node.folder / "data", ignore_errors=True)
            options = re.search(r"kafka-storage.sh (format .* --config) ", self._plan.controllers.format)[1].split()
            tools.run(tools.STORAGE, *options, str(node.folder / "server.properties"), class_path=self._class_path)
        elif action == "restart":
            self.restarts += 1
            node.process.start()
        return True
