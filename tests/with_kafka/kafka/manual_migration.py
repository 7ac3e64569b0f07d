"""Two real brokers that an operator takes to KRaft mode by hand, under Kafka's controller, with a plan for rollback."""

import json
import shutil
from contextlib import contextmanager

from pykraft.cli.main import main
from pykraft.lab import jars
from pykraft.lab.admin import AdminShell
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab
from pykraft.testing.migration.nodes import edit_config
from pykraft.testing.migration.real_nodes import RealNodes
from pykraft.testing.migration.stages import Stages
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER, IBP, MIGRATION_FLAG, STANDARD_AUTHORIZER
from tests.lab.helpers import require_whole
from tests.support import operating

BROKERS = (0, 1)
CONTROLLER = 3000
TOPIC = "orders"
DEADLINE_S = 180
MAP = "listener.security.protocol.map"
SETTINGS = {
    "offsets.topic.replication.factor": 2,
    "zookeeper.session.timeout.ms": 17_000,
    "zookeeper.connection.timeout.ms": 23_000,
}


class ManualMigration:
    """Running ZooKeeper-mode brokers with a topic. `plan` is the path of a migration plan for them."""

    def __init__(self, lab):
        self.lab, self.zookeeper, self.plan = lab, lab.zookeeper(), str(lab.folder / "PLAN.toml")
        self.nodes = RealNodes(lab, self.zookeeper.address, BROKERS, [CONTROLLER], extra=SETTINGS)
        self.originals = self.zookeeper_settings()
        self._bootstrap = ",".join(node.address for node in self.nodes.brokers.values())
        for broker in BROKERS:
            self.nodes.brokers.wait_started(broker, DEADLINE_S)
        self._create(TOPIC)

    def write_plan(self, operator):
        plan = self.nodes.plan
        logins = {key: getattr(plan, key) for key in ("command_config", "zk_tls_config_file")}
        lines = [
            f'zookeeper = "{plan.zookeeper}"',
            "settle_s = 1",
            *(f'{key} = "{name}"' for key, name in logins.items() if name),
            "[brokers]",
            operating.nodes(operator, plan.brokers.properties, operating.BROKER, *BROKERS),
            "[controllers]",
            operating.nodes(operator, plan.controllers.properties, operating.CONTROLLER, CONTROLLER),
        ]
        (self.lab.folder / "PLAN.toml").write_text("\n".join(lines))

    def zookeeper_settings(self):
        files = {broker: self.nodes.config(broker) for broker in BROKERS}
        return {id_: {key: file[key] for key in file if key.startswith("zookeeper.")} for id_, file in files.items()}

    def migrate(self, *, keeps_zookeeper_settings):
        """Take the brokers to KRaft mode. Their files keep all zookeeper.* settings, or only the flag, set to false."""
        address = {"zookeeper.connect": self.nodes.plan.zookeeper}
        self.nodes.operate("format", CONTROLLER)
        self._restart(CONTROLLER, {MIGRATION_FLAG: "true", **address})
        controller = self.nodes.config(CONTROLLER)
        quorum = {key: controller[key] for key in ("controller.quorum.voters", "controller.listener.names")}
        for broker in BROKERS:
            path, config = self.nodes.path(broker), self.nodes.config(broker)
            shutil.copy(path, f"{path}.before-migration")
            protocols = controller.protocol_map | config.protocol_map
            entries = ",".join(f"{name}:{protocol.name}" for name, protocol in protocols.items())
            self._restart(broker, {MIGRATION_FLAG: "true", MAP: entries, **quorum})
        self._wait_for("dual-write")
        for broker in BROKERS:
            changes = {"process.roles": "broker", "node.id": str(broker), "broker.id": None, IBP: None}
            if AUTHORIZER in self.nodes.config(broker):
                changes[AUTHORIZER] = STANDARD_AUTHORIZER
            if not keeps_zookeeper_settings:
                changes |= dict.fromkeys(self.originals[broker]) | {MIGRATION_FLAG: "false"}
            self._restart(broker, changes)
        self._wait_for("kraft-brokers")

    def _restart(self, node_id, changes):
        edit_config(self.nodes.path(node_id), changes)
        self.nodes.operate("restart", node_id)
        Stages(self.nodes).wait_registered(node_id, DEADLINE_S)

    def _wait_for(self, stage):
        plan = self.nodes.plan
        options = ["--bootstrap-controller", self.nodes.controllers[CONTROLLER].address, "--zookeeper", plan.zookeeper]
        for option, name in (
            ("--command-config", plan.command_config),
            ("--zk-tls-config-file", plan.zk_tls_config_file),
        ):
            options += [option, str(self.lab.folder / name)] if name else []
        assert main(["migration", "wait", "--until", stage, "--timeout", str(DEADLINE_S), *options]) == 0

    def _create(self, topic):
        with AdminShell(self.lab.folder, self._bootstrap) as shell:
            shell.call("create_topics", topics=[{"name": topic, "partitions": 2, "replication_factor": 2}])

    def require_writes(self):
        """Assert that a broker is the controller, that it creates a topic, and that messages are written and read."""
        assert json.loads(self.zookeeper.get("/controller"))["brokerid"] in BROKERS
        self._create("afterwards")
        workload = Workload(self.lab.folder, self._bootstrap, TOPIC, 2, rate=20, version=self.lab.version)
        self.lab.own(workload.process)
        workload.start().wait_flowing()
        require_whole(workload.finish())


@contextmanager
def manual_migration(directory, security=None):
    """Yield a `ManualMigration` whose plan's commands this process executes."""
    jars.ensure(jars.DEFAULT_VERSION)
    with Lab(directory, security=security) as lab:
        migration = ManualMigration(lab)
        with operating.operated(migration.nodes.operate) as operator:
            migration.write_plan(operator)
            yield migration
