"""A running secured cluster: its processes, the commands of its migration plan, and its operator's terminal."""

import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

from pykraft.common.polling import poll
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.lab import jars
from pykraft.lab.cluster import Lab
from pykraft.lab.configs import properties_text
from pykraft.lab.jvm import jvm_command
from pykraft.lab.nodes import LOST_THREAD
from pykraft.lab.ports import HOST, is_open
from pykraft.lab.process import Process
from pykraft.security.settings import KRB5_FILE, LOGIN_FILE
from tests.security.kdc import running_kdc
from tests.support import operating

from .client import Client
from .designs import BROKERS, DESK, ZOOKEEPER
from .identities import Identities
from .settings import Settings, node_id

PYKRAFT = ["env", "-u", "KRB5_CONFIG", sys.executable, "-P", str(Path(__file__).with_name("on_host.py"))]
FILE = "server.properties"
START_S = 90
CONTROLLER_START_S = 15
"""How long to wait for a controller's port. It is short, as a controller that waits for ZooKeeper never listens."""
STOP_S = 40
LEADER_CHANGE_S = 30


class Site:
    """A running secured cluster.

    `outages` has the brokers whose restart made a partition unwritable without warning.
    """

    def __init__(self, design, lab, kdc):
        self.design = design
        self.kdc = kdc
        self._lab = lab
        self.identities = Identities(design, lab.folder, kdc)
        self.identities.write(with_mistake=not design.is_late)
        self._settings = Settings(design, lab.folder, self.identities)
        self._hosts = {node_id(host): host for host in (*BROKERS, *design.controllers)}
        self._processes = {host: self._process(host) for host in (ZOOKEEPER, *self._hosts.values())}
        self._terminal = lab.folder / "terminal.log"
        self._read_to = 0
        self._is_out = False
        self.client = Client(",".join(f"{HOST}:{self._settings.port(host, 'clients')}" for host in BROKERS))
        self.outages = []
        self.output = ""

    # -- the hosts -------------------------------------------------------------------------------------------------

    def _process(self, host):
        home = self._lab.folder / host
        options = ["-Xms128m", "-XX:-UsePerfData", "-Djdk.net.hosts.file=hosts"]
        if self.design.authentication != "certificates":
            options.append(f"-D{LOGIN_FILE}=jaas.conf")
        if self.kdc is not None:
            options.append(f"-D{KRB5_FILE}={self.kdc.krb5}")
        if host == ZOOKEEPER:
            main = "org.apache.zookeeper.server.ZooKeeperServerMain"
            settings = self._settings.zookeeper()
        else:
            main = "kafka.Kafka"
            settings = self._settings.broker(host) if host in BROKERS else self._settings.controller(host)
        (home / FILE).write_text(properties_text(settings))
        command = jvm_command(self._lab.version, home, main, [FILE], log_level="WARN", jvm_options=tuple(options))
        if host in self.design.controllers and not self.design.has_kafkas_controller:
            command = [*PYKRAFT, "controller", FILE]
        process = Process(host, command, home)
        self._lab.own(process)
        return process

    def start(self, *hosts):
        """Start the nodes on `hosts`, and wait until each has opened its port or exited. A timeout is not an error."""

        def has_started(host):
            return is_open(self._settings.port(host)) or not self._processes[host].running

        for host in hosts:
            self._processes[host].start()
        timeout_s = CONTROLLER_START_S if hosts[0] in self.design.controllers else START_S
        poll(lambda: all(map(has_started, hosts)), timeout_s, interval_s=0.2)

    def stop(self, host):
        if self._processes[host].running:
            self._processes[host].stop(STOP_S)

    def restart(self, host):
        self.stop(host)
        self.start(host)

    def change_identities(self, *, with_mistake):
        """Rewrite the hosts' credentials, with the injected misconfiguration only if `with_mistake` is set.

        A host whose outgoing connections it breaks is then restarted, if the migration has already backed up that
        host's properties file.
        """
        self.identities.write(with_mistake=with_mistake)
        for host in dict(self.design.broken):
            if (self._lab.folder / host / f"{FILE}.before-migration").exists():
                self.restart(host)

    # -- the plan --------------------------------------------------------------------------------------------------

    def operate(self, action, id_):
        host = self._hosts[id_]
        if action == "check":
            if self._processes[host].has_logged(LOST_THREAD):  # A race in Kafka: the operator follows the advice.
                self.restart(host)
            return self._processes[host].running
        if action == "format":
            self._format(host)
        elif host in BROKERS:
            self._stop_broker(host)
        else:
            self.stop(host)
        if action == "restart":
            self.start(host)
        return True

    def _format(self, host):
        """Delete a controller's data directory. For Kafka's controller, recreate it with only a meta.properties.

        This is faster than running kafka-storage. Without a bootstrap.checkpoint, Kafka uses the latest
        metadata.version.
        """
        data = self._lab.folder / host / "data"
        shutil.rmtree(data, ignore_errors=True)
        if self.design.has_kafkas_controller:
            data.mkdir()
            write_meta_properties(data, MetaProperties(self.client.cluster_id(), node_id(host)))

    def _stop_broker(self, host):
        """Stop a broker, and record an outage if writes then fail although the migration has not warned of that."""
        printed = self._terminal.read_text()
        is_announced = re.search(rf"not checked.* broker {node_id(host)} restarts", printed[self._read_to :])
        self._read_to = len(printed)
        self._is_out = bool(is_announced) or (self._is_out and not self.client.can_write(2))
        self.stop(host)
        if not self._is_out and not self.client.can_write(LEADER_CHANGE_S):
            self.outages.append(host)

    def write_plans(self, operator):
        lines = [
            f'zookeeper = "{self._settings.address(ZOOKEEPER)}"',
            "settle_s = 0",
            'command_config = "controller.properties"',
            'broker_command_config = "internal.properties"',
            'zk_tls_config_file = "zookeeper.properties"',
            'notify = "cat >> ../notifications"',
            "[brokers]",
            operating.nodes(operator, f"../broker-{{id}}/{FILE}", operating.BROKER, *map(node_id, BROKERS)),
            "[controllers]",
            operating.nodes(
                operator, f"../controller-{{id}}/{FILE}", operating.CONTROLLER, *map(node_id, self.design.controllers)
            ),
        ]
        for host in (DESK, *self._hosts.values()):
            home = self._lab.folder / host
            (home / "PLAN.toml").write_text("\n".join(lines))
            (home / "zookeeper.properties").write_text(properties_text(self._settings.zookeeper_config()))
            for listener in ("internal", "controller"):
                settings = self._settings.command_config(host, listener)
                (home / f"{listener}.properties").write_text(properties_text(settings))

    def add_to_plans(self, line):
        for plan in self._lab.folder.glob("*/PLAN.toml"):
            plan.write_text(f"{line}\n{plan.read_text()}")

    # -- the operator ----------------------------------------------------------------------------------------------

    def start_agents(self):
        self.add_to_plans("agents = true")
        for id_, host in self._hosts.items():
            command = [*PYKRAFT, "migration", "agent", "PLAN.toml", "--node-id", str(id_)]
            self._lab.own(Process("agent", command, self._lab.folder / host).start())

    def migration(self, *arguments):
        """Run `pykraft migration`, and return whether it succeeded."""
        with self._terminal.open("a") as terminal:
            print("$ pykraft migration", *arguments, file=terminal, flush=True)
            begin = terminal.tell()
            done = subprocess.run(
                [*PYKRAFT, "migration", *arguments],
                cwd=self._lab.folder / DESK,
                input=b"finalize\n",
                stdout=terminal,
                stderr=terminal,
            )
        self.output = self._terminal.read_bytes()[begin:].decode()
        assert done.returncode in (0, 1), self.output
        return done.returncode == 0

    def run(self, goal, timeout_s=90):
        """Migrate up to the stage `goal`, or roll back if it is `rollback`.

        Return whether the command has succeeded.
        """
        command = ["rollback", "PLAN.toml"] if goal == "rollback" else ["run", "PLAN.toml", "--until", goal]
        return self.migration(*command, "--approve", "never", "--timeout", str(timeout_s))

    def require_healthy(self, new_topic):
        self.client.create(new_topic)
        assert self.client.can_write()
        assert not self.client.lost()
        assert not self.outages


@contextmanager
def running_site(design, directory):
    """Yield a secured cluster whose brokers run in ZooKeeper mode, with a client that keeps producing."""
    jars.ensure()
    with ExitStack() as stack:
        kdc = stack.enter_context(running_kdc(directory)) if design.authentication == "kerberos" else None
        site = Site(design, stack.enter_context(Lab(directory)), kdc)
        site.write_plans(stack.enter_context(operating.operated(site.operate)))
        site.start(ZOOKEEPER)
        site.start(*BROKERS)
        stack.enter_context(site.client)
        assert site.client.can_write()
        yield site
