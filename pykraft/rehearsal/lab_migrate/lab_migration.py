"""An end-to-end migration with real processes: from a ZooKeeper cluster under load to dual write, or on to KRaft."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from operator import not_
from typing import Any

import trio

from pykraft.common import real_time
from pykraft.common.polling import poll
from pykraft.errors import PykraftError
from pykraft.lab import jars, releases, tools
from pykraft.lab.admin import AdminShell
from pykraft.lab.clients import Workload, has_librdkafka
from pykraft.lab.cluster import Lab
from pykraft.lab.configs import scram_client
from pykraft.lab.errors import LabError
from pykraft.lab.facts import LogImage, differences, facts_of_tree, read_tree
from pykraft.lab.nodes import Mode, Node, PykraftNode, ZooKeeperNode
from pykraft.lab.ports import HOST
from pykraft.lab.quorum import FIRST_ID, PYKRAFT, Quorum
from pykraft.lab.releases import TOKENS
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.rehearsal.lab_migrate.claim import claim_problems
from pykraft.rehearsal.lab_migrate.report import Check, Report, RunStage
from pykraft.rehearsal.lab_migrate.scenario import ALICE, JAVA_TOPIC, LIBRDKAFKA_TOPIC, WORKLOAD_PARTITIONS, Scenario
from pykraft.rehearsal.lab_migrate.view import View
from pykraft.rehearsal.lab_migrate.watch import Status, Watch
from pykraft.testing.migration.real_nodes import RealNodes
from pykraft.testing.migration.stages import Stages
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode as NodeMode
from pykraft.toolkit.migration.orchestrator.runner import ApprovalRequest

ISR_TIMEOUT_S = 120.0
STEP_TIMEOUT_S = 300.0
STEP_INTERVAL_S = 0.5
LINES_SHOWN_MAX = 10
DUAL_WRITE_TIMEOUT_S = 180.0
LEADERS_MOVED_TIMEOUT_S = 60.0
AGREE_TIMEOUT_S = 60.0
FINALIZE_TIMEOUT_S = 60.0
POLL_INTERVAL_S = 0.2
MIGRATION, POST_MIGRATION = 1, 3
COPIES, DUAL_WRITE = "ZK_MIGRATION", "DUAL_WRITE"


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of a run. Raises LabError for a combination that cannot be migrated.

    `versions` are assigned to the brokers round-robin. `controllers` are implementations as in
    `pykraft.lab.quorum.Quorum`; if there are several, the active controller is killed. `rate` is in messages per
    second. With `finalize` the run continues past dual write until ZooKeeper is stopped.
    """

    versions: tuple[str, ...] = (jars.DEFAULT_VERSION,)
    brokers: int = 3
    partitions: int = 50
    rate: int = 200
    controllers: tuple[str, ...] = (PYKRAFT,)
    finalize: bool = False

    def __post_init__(self) -> None:
        releases.require_migratable(self.versions, [each for each in self.controllers if each != PYKRAFT])
        if self.brokers < len(self.versions):
            raise LabError(
                f"{len(self.versions)} releases need at least {len(self.versions)} brokers, not {self.brokers}"
            )

    def version_of(self, broker: int) -> str:
        """Return the Kafka version of a broker."""
        return self.versions[broker % len(self.versions)]

    @property
    def has_tokens(self) -> bool:
        """Whether the run has delegation tokens, which need SASL. KRaft brokers before 3.6 reject a token secret."""
        return TOKENS not in releases.left_out(self.versions)

    @property
    def newest(self) -> str:
        """The newest of the brokers' Kafka versions, which the clients use."""
        return releases.newest(self.versions)

    @property
    def metadata_version(self) -> str:
        """The newest metadata.version that all brokers support, such as 3.9-IV0."""
        return releases.metadata_version(self.versions)


class LabMigration:
    """One migration run in `lab`, which needs `sasl` if the settings have delegation tokens."""

    def __init__(self, lab: Lab, settings: Settings, view: View) -> None:
        self.lab, self.settings, self.view = lab, settings, view
        left_out = releases.left_out(settings.versions)
        self.report = Report(
            settings.controllers, ", ".join(settings.versions), settings.brokers, str(lab.folder), left_out=left_out
        )
        self.scenario = Scenario(settings.brokers, settings.partitions, left_out=frozenset(left_out))
        self._quorum: Quorum
        self._watch: Watch
        self._controllers: dict[int, Node] = {}
        """The controllers by node id. Empty until the controllers and their status monitor have started."""
        self._killed: int | None = None
        """The controller that the run has killed on purpose."""
        self._restarted: int | None = None
        """The broker that the orchestrator is restarting."""
        self._epoch_before = 0
        self._stages: Stages
        self._zookeeper: ZooKeeperNode
        self._brokers: dict[int, Node] = {}
        self._shell: AdminShell
        self._alice: AdminShell | None = None
        self._workloads: dict[str, Workload] = {}

    @property
    def _bootstrap(self) -> str:
        return ",".join(broker.address for broker in self._brokers.values())

    def run(self) -> Report:
        """Run all stages and checks. Raises LabError if the ZooKeeper cluster cannot be set up.

        An error after that becomes the report's `failure`.
        """
        self.view.start(self.report)
        self._set_up()
        try:
            self._migrate()
        except PykraftError as error:
            self.report.failure = str(error)
        finally:
            self._close()
        return self.report

    def _set_up(self) -> None:
        with self._stage("start ZooKeeper and brokers") as stage:
            self._zookeeper = self.lab.zookeeper()
            self._stages = Stages(self._start_nodes(), accept=[Code.NO_SPARE_REPLICA], poll_interval_s=STEP_INTERVAL_S)
            self._shell = AdminShell(self.lab.folder, self._bootstrap, version=self.settings.newest).start()
            self.lab.own(self._shell.process)
            self._wait(
                lambda: len(self._shell.call("describe_cluster")["nodes"]) == self.settings.brokers,
                "all brokers are in the cluster",
                ISR_TIMEOUT_S,
            )
            for node in self._brokers.values():
                self.view.node(node.name, Mode.ZOOKEEPER)
            stage.detail = f"brokers of Kafka {self.report.kafka}"
        with self._stage("create topics, configs, users") as stage:
            self.scenario.populate(self._shell)
            if TOKENS in self.scenario.security:
                self._alice = self._start_alice()
                self.scenario.create_tokens(self._alice)
            self._wait_in_sync()
            topics = self._shell.call("describe_topics")
            partitions = sum(len(topic["partitions"]) for topic in topics.values())
            stage.detail = f"{len(topics)} topics, {partitions} partitions"
        with self._stage("start producer and consumer") as stage:
            self._start_clients(JAVA_TOPIC).process.on_event(self.view.messages)
            if has_librdkafka():
                self._start_clients(LIBRDKAFKA_TOPIC)
            stage.detail = f"{self.settings.rate} messages/s, idempotent, acks=all"
        tree = self._tree()
        self._epoch_before = int(tree["/controller_epoch"].data)

    def _migrate(self) -> None:
        with self._stage(f"start {self.report.controller_name}") as stage:
            quorum = self._quorum
            self._advance("quorum")
            controllers = list(quorum.nodes.values())
            self._watch = Watch(
                controllers, self._zookeeper.address, self._on_status, self.view.note, self._zookeeper_login
            )
            self._watch.start()
            self._controllers = quorum.nodes
            if len(controllers) > 1:
                self._kill_while_copying(quorum)
            stage.detail = ", ".join(f"{each.name} at {each.address}" for each in controllers)
        with self._stage("brokers into migration mode"):
            self._advance("dual-write")
        with self._stage("copy metadata, dual write") as stage:
            self._wait_dual_write()
            status = self._watch.status
            self.report.copied_records, self.report.copy_ms = status.copied_records, status.copy_ms
            self._wait_flowing()
            stage.detail = f"{status.copied_records} records copied in {status.copy_ms:.0f} ms"
        with self._stage("change topics, configs, users") as stage:
            self.scenario.change(self._shell)
            if self._alice is not None:
                self.scenario.change_tokens(self._alice)
            self._agree()
            stage.detail = "through the brokers"
        if len(quorum.nodes) > 1:
            self._kill_controller(quorum)
        if self.settings.brokers > 1:
            self._kill_and_restart()
        if self.settings.finalize:
            self._restart_brokers_in_kraft_mode()
        with self._stage("compare ZooKeeper with log"):
            self._wait_in_sync()
            self._compare()
        if self.settings.finalize:
            self._finalize()
        with self._stage("read every message"):
            self._wait_in_sync()
            accounts = {topic: workload.finish() for topic, workload in self._workloads.items()}
            self.report.messages, self.report.librdkafka = accounts[JAVA_TOPIC], accounts.get(LIBRDKAFKA_TOPIC)
        self.report.checks += [
            self._messages_check(),
            Check("no offline or under-replicated partitions", tuple(self._unhealthy_partitions())),
        ]

    def _start_nodes(self) -> RealNodes:
        """Start the brokers, and write the files of the controllers."""
        settings, replication = self.settings, self.scenario.workload_replication
        brokers, implementations = range(settings.brokers), dict(enumerate(settings.controllers, FIRST_ID))
        kafka = {node_id: version for node_id, version in implementations.items() if version != PYKRAFT}
        nodes = RealNodes(
            self.lab,
            self._zookeeper.address,
            brokers,
            implementations,
            pykraft=implementations.keys() - kafka.keys(),
            extra={
                "offsets.topic.replication.factor": replication,
                "transaction.state.log.replication.factor": replication,
            },
            versions={broker: settings.version_of(broker) for broker in brokers} | kafka,
            racks={broker: f"rack-{broker % 2}" for broker in brokers},
            secure_zookeeper=self._zookeeper.connect,
        )
        self._brokers, nodes.on_restart = nodes.brokers, self._on_restart
        self._quorum = Quorum(self.lab, settings.controllers)
        self._quorum.nodes = nodes.controllers  # The orchestrator starts them.
        return nodes

    def _advance(self, stage: str) -> None:
        """Migrate until the end of a stage of `pykraft migration run`. Raises LabError."""

        async def approve(_request: ApprovalRequest) -> bool:
            await trio.to_thread.run_sync(self._between_restarts)
            return True

        lines: list[str] = []
        if not self._stages.run(stage, lines.append, STEP_TIMEOUT_S, approver=approve).reached:
            raise LabError("\n  ".join([f"the stage {stage} was not reached", *lines[-LINES_SHOWN_MAX:]]))
        self._between_restarts()

    def _on_restart(self, node_id: int) -> None:
        if node_id in self._brokers:
            self._restarted = node_id
            self.view.node(self._brokers[node_id].name, Mode.RESTARTING)

    def _between_restarts(self) -> None:
        """Update the display after a broker's restart.

        After the first restart in KRaft mode, also run the admin operations that test a mixed-mode cluster.
        """
        broker, self._restarted = self._restarted, None
        if broker is None:
            return
        in_kraft_mode = [each for each in self._brokers if self._stages.nodes.mode(each) is NodeMode.KRAFT]
        self.view.node(self._brokers[broker].name, Mode.KRAFT if broker in in_kraft_mode else Mode.MIGRATION)
        if in_kraft_mode == [broker]:
            self._wait_in_sync()
            self.scenario.change_hybrid(self._shell)

    def _on_status(self, status: Status) -> None:
        """Show the status. Once another controller has taken over dual write, start the controller that was killed."""
        self.view.update(status)
        killed = self._killed
        if killed is not None and status.state == DUAL_WRITE and not self._controllers[killed].is_running:
            self._controllers[killed].process.start()
            self._killed = None

    def _start_clients(self, topic: str) -> Workload:
        """Start a producer and a consumer that use `topic` until the end of the run."""
        self._workloads[topic] = workload = Workload(
            self.lab.folder,
            self._bootstrap,
            topic,
            WORKLOAD_PARTITIONS,
            rate=self.settings.rate,
            version=self.settings.newest,
            librdkafka=topic == LIBRDKAFKA_TOPIC,
        )
        self.lab.own(workload.process)
        return workload.start()

    def _wait_flowing(self) -> None:
        for workload in self._workloads.values():
            workload.wait_flowing()

    def _start_alice(self) -> AdminShell:
        """Start an authenticated admin client: only authenticated users get delegation tokens."""
        shell = AdminShell(
            self.lab.folder,
            ",".join(f"{HOST}:{broker.sasl_port}" for broker in self._brokers.values()),
            version=self.settings.newest,
            config=scram_client(*ALICE),
            name="admin-alice",
        ).start()
        self.lab.own(shell.process)
        return shell

    def _kill_while_copying(self, quorum: Quorum) -> None:
        """Kill the first pykraft controller that reports that it is copying ZooKeeper's metadata."""

        once = threading.Lock()

        def kill(node_id: int, node: Node, event: dict[str, Any]) -> None:
            if event.get("state") == COPIES and once.acquire(blocking=False):
                self._killed = node_id
                node.process.send_signal(signal.SIGKILL)
                self.view.note(f"controller {node_id} was killed during the metadata copy")

        for node_id, node in quorum.nodes.items():
            if isinstance(node, PykraftNode):
                node.process.on_event(partial(kill, node_id, node))

    def _kill_controller(self, quorum: Quorum) -> None:
        """Kill the active controller in dual write, and wait until another controller continues."""
        with self._stage("kill -9 the active controller") as stage:
            leader, begun = quorum.wait_leader(), real_time.monotonic()
            quorum.kill_leader()
            self._killed = leader
            self.report.without_controller_s = round(real_time.monotonic() - begun, 2)
            self._wait_dual_write()
            self._wait(lambda: self._killed is None, f"controller {leader} runs again", STEP_TIMEOUT_S)
            quorum.wait_caught_up(leader)
            self._wait_flowing()
            stage.detail = f"new leader after {self.report.without_controller_s:.1f} s"

    def _kill_and_restart(self) -> None:
        victim = max(self._brokers)
        node = self._brokers[victim]
        with self._stage(f"kill -9 broker {victim}") as stage:
            led = self._elect_preferred()  # so that the victim, which was restarted last, leads something
            self.report.leaders_moved = sum(p["leader"] == victim for p in led)
            killed = real_time.monotonic()
            node.kill()
            self.view.node(node.name, Mode.KILLED)

            def have_moved() -> bool:
                now = self._partitions()
                return self._is_complete(now) and not any(p["leader"] in (victim, -1) for p in now)

            self._wait(have_moved, f"all leaders of broker {victim} have moved", LEADERS_MOVED_TIMEOUT_S)
            self.report.leaders_moved_s = round(real_time.monotonic() - killed, 2)
            self._wait_flowing()
            moved, took_s = self.report.leaders_moved, self.report.leaders_moved_s
            stage.detail = f"{moved} leaders moved in {took_s:.1f} s"
        with self._stage(f"restart broker {victim}"):
            restarted = real_time.monotonic()
            self.view.node(node.name, Mode.RESTARTING)
            node.start()
            self._wait_in_sync()
            self.view.node(node.name, Mode.MIGRATION)
            self.report.isr_restored_s = round(real_time.monotonic() - restarted, 2)
            self._elect_preferred()

    def _elect_preferred(self) -> list[dict[str, Any]]:
        """Elect preferred leaders; returns the partitions as brokers describe them afterwards. Raises LabError."""
        outcome = self._shell.call("elect_leaders", type="preferred")
        refused = {tp: error for tp, error in outcome.items() if error not in ("NONE", "ELECTION_NOT_NEEDED")}
        if refused:
            raise LabError(f"preferred leaders were not elected: {refused}")
        led: list[dict[str, Any]] = []

        def are_elected() -> bool:
            led[:] = self._partitions()
            return self._is_complete(led) and all(p["leader"] == p["replicas"][0] for p in led)

        # Brokers see the election shortly after the response, and each call may reach another broker.
        self._wait(are_elected, "all partitions are led by their preferred leaders", LEADERS_MOVED_TIMEOUT_S)
        return led

    def _restart_brokers_in_kraft_mode(self) -> None:
        with self._stage("brokers into KRaft mode"):
            self._advance("kraft-brokers")
            self._wait_flowing()

    def _finalize(self) -> None:
        with self._stage("finalize, stop ZooKeeper") as stage:
            self._advance("finalized")
            self._wait(
                lambda: self._image().migration_state == POST_MIGRATION,
                "the migration is finalized",
                FINALIZE_TIMEOUT_S,
            )
            self._zookeeper.stop()
            self.view.node(self._zookeeper.name, Mode.STOPPED)
            self.scenario.change_final(self._shell)
            self._wait_flowing()
            image = self._image()
            stage.detail = f"{len(image.facts)} values in the log"
        in_zk_mode = [each for each, data in image.brokers.items() if data.get("isMigratingZkBroker")]
        modes = [f"broker {each} is in ZooKeeper mode" for each in in_zk_mode]
        missing = [f"broker {each} is not registered" for each in self._brokers if each not in image.brokers]
        self.report.checks += [
            Check("all brokers are in KRaft mode", (*modes, *missing)),
            Check("admin changes are in the log after finalizing", tuple(self.scenario.missed(image.facts, "the log"))),
        ]

    def _compare(self) -> None:
        left = self._agree()
        image, tree = self._image(), self._tree()
        self._watch.stop()
        zookeeper_facts = facts_of_tree(tree)
        self.report.zookeeper_facts, self.report.image_facts = len(zookeeper_facts), len(image.facts)
        self.report.zookeeper_writes = self._watch.status.zookeeper_writes
        self.report.claim = {
            path: tree[path].data.decode()
            for path in ("/controller", "/controller_epoch", "/migration")
            if path in tree
        }
        expected = self.scenario.missed(image.facts, "the image") + self.scenario.missed(zookeeper_facts, "ZooKeeper")
        log_end = self._watch.status.log_end_offset
        self.report.checks += [
            Check("ZooKeeper and the metadata log agree", tuple(left), f"{len(image.facts)} values"),
            Check(
                "admin changes are in ZooKeeper and the log", tuple(expected), f"{len(self.scenario.expected)} values"
            ),
            Check(
                "/controller, /controller_epoch and /migration are as in KIP-866",
                tuple(claim_problems(tree, self._quorum.wait_leader(), self._epoch_before, log_end)),
            ),
        ]
        if image.migration_state != MIGRATION:
            self.report.checks.append(Check("the log is in state MIGRATION", (f"state {image.migration_state}",)))

    def _messages_check(self) -> Check:
        accounts = {"Java": self.report.messages, "librdkafka": self.report.librdkafka}
        known = {clients: each for clients, each in accounts.items() if each is not None}
        return Check(
            "no message lost, duplicated or out of order",
            tuple(f"{clients}: {each}" for clients, each in known.items() if not each.is_whole),
            ", ".join(f"{each.received:,} received by {clients}" for clients, each in known.items()),
        )

    def _agree(self) -> list[str]:
        """Wait until ZooKeeper and the metadata log agree. Return the differences that remain at the deadline."""
        return poll(
            lambda: differences(facts_of_tree(self._tree()), self._image().facts, "ZooKeeper", "image"),
            AGREE_TIMEOUT_S,
            until=not_,
            interval_s=POLL_INTERVAL_S,
        )

    def _tree(self) -> dict[str, Any]:
        return read_tree(self._zookeeper.address, login=self._zookeeper_login)

    @property
    def _zookeeper_login(self) -> dict[str, str] | None:
        return None if self.lab.security is None else self.lab.security.zookeeper_login

    def _image(self) -> LogImage:
        directory = self._quorum.nodes[self._quorum.wait_leader()].folder
        segments = sorted((directory / "data" / METADATA_DIRECTORY).glob("*.log"))
        files = ",".join(map(str, segments))
        dump = self._shell.tool(tools.DUMP_LOG, "--cluster-metadata-decoder", "--files", files)
        return LogImage.from_dump(dump.splitlines())

    def _partitions(self) -> list[dict[str, Any]]:
        return [
            {"topic": name, **partition}
            for name, topic in self._shell.call("describe_topics").items()
            for partition in topic["partitions"]
        ]

    def _is_complete(self, partitions: list[dict[str, Any]]) -> bool:
        """Return whether the responding broker already knows all topics."""
        return self.scenario.topics <= {partition["topic"] for partition in partitions}

    def _unhealthy_partitions(self) -> list[str]:
        """List offline and under-replicated partitions, and topics that the responding broker does not know yet."""
        described = self._partitions()
        known = {partition["topic"] for partition in described}
        return [f"{topic} is not known" for topic in self.scenario.topics - known] + [
            f"{p['topic']}-{p['id']}: leader {p['leader']}, isr {p['isr']} of {p['replicas']}"
            for p in described
            if p["leader"] < 0 or set(p["isr"]) != set(p["replicas"])
        ]

    def _wait_in_sync(self) -> None:
        """Wait until no partition is offline or under-replicated. Raises LabError, also if a broker exits."""

        def is_in_sync() -> bool:
            for node in self._brokers.values():
                node.process.require_running()
            return not self._unhealthy_partitions()

        self._wait(is_in_sync, "no partition is offline or under-replicated", ISR_TIMEOUT_S, self._unhealthy_partitions)

    def _wait_dual_write(self) -> None:
        self._wait(lambda: self._watch.status.state == DUAL_WRITE, "dual write has begun", DUAL_WRITE_TIMEOUT_S)

    def _wait(
        self,
        condition: Callable[[], bool],
        what: str,
        timeout_s: float,
        missing: Callable[[], list[str]] = list,
    ) -> None:
        """Wait until `condition()`, which `what` describes. Raises LabError on timeout or if a controller exits."""
        controllers = self._controllers

        def is_met() -> bool:
            if condition():
                return True
            for node_id, node in controllers.items():
                if node_id != self._killed:
                    node.process.require_running()
            return False

        if not poll(is_met, timeout_s, interval_s=POLL_INTERVAL_S):
            state = self._watch.status.state if controllers else "not started"
            problem = f"timed out after {timeout_s:.0f} s waiting until {what} (migration state: {state})"
            reason = "\n  ".join([problem, *missing()[:10]])
            raise controllers[self._quorum.wait_leader()].process.failure(reason) if controllers else LabError(reason)

    @contextmanager
    def _stage(self, name: str) -> Iterator[RunStage]:
        stage = RunStage(name)
        self.report.stages.append(stage)
        self.view.begin(name)
        begun = real_time.monotonic()
        yield stage
        stage.seconds = round(real_time.monotonic() - begun, 2)
        self.view.end(name, stage.seconds, stage.detail)

    def _close(self) -> None:
        for client in (*self._workloads.values(), self._shell, self._alice):
            if client is not None:
                client.close()
        if self._controllers:
            self._watch.stop()
            self.report.driver = self._watch.states
