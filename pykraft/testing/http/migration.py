"""The routes that drive a migration, on simulated and on real brokers. Each calls the handle of `kafka_migration`."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Annotated, Any, Final, Literal, TypedDict

from pykraft.faults.errors import FaultError
from pykraft.server.http import HttpError
from pykraft.testing import avoided_problems
from pykraft.testing.clusters.client_calls import brokers_of
from pykraft.testing.errors import ControllerError
from pykraft.testing.http import brokers, controllers, responses, rules
from pykraft.testing.http.routes import Arguments, Routes, Seconds, about, not_found
from pykraft.testing.migration.controllers_handle import MigratingControllers
from pykraft.testing.migration.handle import STEP_TIMEOUT_S, KafkaMigration, MigratingBroker, stages_of
from pykraft.testing.migration.kafka_controllers import KafkaControllers
from pykraft.toolkit.migration.orchestrator.decisions.steps import STAGES
from pykraft.toolkit.migration.orchestrator.observation.checks import MISSING_SETTLE_S
from pykraft.zookeeper.fake.server import FakeZooKeeper

DRIVING: Final = Routes("A migration of pykraft cluster or pykraft lab")
END_TIMEOUT_S: Final = 60.0
"""How long the command's end waits for a cancelled step, which may be in the middle of a broker's start."""


class DrivenMigration:
    """The target of these routes. `zookeeper` is the connect string for clients."""

    def __init__(self, migration: KafkaMigration, zookeeper: str, cluster_id: str) -> None:
        self.migration, self.zookeeper, self.cluster_id = migration, zookeeper, cluster_id
        self.has_pykraft = not isinstance(migration.controller, KafkaControllers)
        self.is_simulated = isinstance(migration.zookeeper, FakeZooKeeper)
        self._step = threading.Lock()

    @contextmanager
    def only_step(self) -> Iterator[None]:
        """Run the block unless another request advances the migration or rolls it back. Raises HttpError."""
        if not self._step.acquire(blocking=False):
            raise HttpError(HTTPStatus.CONFLICT, "another request advances or rolls back the migration: wait for it")
        try:
            yield
        finally:
            self._step.release()

    def end_steps(self) -> None:
        """Cancel a running step and refuse further ones, so that none starts a node after the cluster's end."""
        stages_of(self.migration).watch = _refuse_to_go_on
        self._step.acquire(timeout=END_TIMEOUT_S)


def _refuse_to_go_on() -> None:
    raise ControllerError("the cluster is ending")


class MigratingBrokerProcess(brokers.BrokerProcess):
    """A broker of the migration, with its mode and its faults."""

    mode: Annotated[str, about("the mode in which it runs, or would start", "migration")]


class MigratingCluster(TypedDict):
    """The addresses and the brokers of the migration."""

    bootstrap_servers: Annotated[str, about("the value of bootstrap.servers", "127.0.0.1:9092,127.0.0.1:9093")]
    zookeeper: Annotated[str, about("the value of zookeeper.connect", "127.0.0.1:2181")]
    cluster_id: responses.Id
    brokers: Annotated[list[MigratingBrokerProcess], about("the brokers")]


class Differences(TypedDict):
    """The result of the comparison of ZooKeeper with the metadata log."""

    missing: Annotated[list[str], about("the changes that ZooKeeper lacks, as `pykraft zk diff` names them", [])]


class Rollback(Arguments):
    accept: Annotated[tuple[str, ...], about("the ids of findings to ignore, as in a plan")] = ()
    wait_s: Annotated[Seconds, about("wait this long for each step")] = STEP_TIMEOUT_S


class Advance(Rollback, kw_only=True):
    stage: Annotated[str, about("the stage at whose end to stop", words=STAGES)]


class Comparison(Arguments):
    wait_s: Annotated[Seconds, about("a difference counts once it has lasted this long")] = MISSING_SETTLE_S


class BrokerStart(brokers.OneBroker):
    wait_s: Annotated[Seconds, about("wait this long until clients can use it; with 0, do not wait")] = STEP_TIMEOUT_S


class BrokerRestart(BrokerStart):
    mode: Annotated[Literal["zookeeper", "zk", "migration", "kraft"] | None, about("default: its present mode")] = None
    release: Annotated[str | None, about("the Kafka release that it runs from then on")] = None


class ControllerRestart(controllers.Start):
    mode: Annotated[Literal["migration", "kraft"] | None, about("default: its present mode")] = None


@DRIVING.add("POST /migration/advance", example={"stage": "dual-write"})
def advance(driven: DrivenMigration, arguments: Advance) -> MigratingCluster:
    """Migrate until the end of a `stage`: `quorum`, `dual-write`, `kraft-brokers` or `finalized`.

    The response comes when clients can use the cluster. If a step takes too long, the error says what it waited for.
    """
    stage: Any = arguments.stage
    with driven.only_step():
        driven.migration.advance(stage, accept=arguments.accept, timeout_s=arguments.wait_s)
    return describe_migrating_cluster(driven, arguments)


@DRIVING.add("POST /migration/rollback")
def rollback(driven: DrivenMigration, arguments: Rollback) -> MigratingCluster:
    """Return to ZooKeeper mode, from any stage before `finalized`."""
    with driven.only_step():
        driven.migration.rollback(accept=arguments.accept, timeout_s=arguments.wait_s)
    return describe_migrating_cluster(driven, arguments)


@DRIVING.add("GET /migration/zk_diff")
def zk_diff(driven: DrivenMigration, arguments: Comparison) -> Differences:
    """Return as `missing` the changes in the metadata log that ZooKeeper still lacks after `wait_s`."""
    return {"missing": driven.migration.zk_diff(timeout_s=arguments.wait_s)}


@DRIVING.add("GET /cluster")
def describe_migrating_cluster(driven: DrivenMigration, arguments: Arguments) -> MigratingCluster:
    """Return `bootstrap_servers`, `zookeeper`, and the mode of each broker."""
    migration = driven.migration
    return {
        "bootstrap_servers": migration.bootstrap_servers,
        "zookeeper": driven.zookeeper,
        "cluster_id": driven.cluster_id,
        "brokers": [_state(driven, each) for each in migration.brokers],
    }


@DRIVING.add("POST /brokers/{broker}/restart", example={"broker": 1, "mode": "migration"})
def restart_broker(driven: DrivenMigration, arguments: BrokerRestart) -> MigratingBrokerProcess:
    """Restart a broker in a `mode`: `zookeeper`, `migration` or `kraft`. Nothing checks that the cluster is ready."""
    wait: Any = {"wait": bool(arguments.wait_s), "timeout_s": arguments.wait_s}
    return _act(driven, arguments, lambda each: each.restart(arguments.mode, release=arguments.release, **wait))


@DRIVING.add("POST /brokers/{broker}/kill", example={"broker": 1})
def kill_migrating_broker(driven: DrivenMigration, arguments: brokers.OneBroker) -> MigratingBrokerProcess:
    """Stop a broker as SIGKILL would."""
    return _act(driven, arguments, MigratingBroker.kill)


@DRIVING.add("POST /brokers/{broker}/shut_down", example={"broker": 1})
def shut_down_migrating_broker(driven: DrivenMigration, arguments: brokers.OneBroker) -> MigratingBrokerProcess:
    """Stop a broker as SIGTERM would."""
    return _act(driven, arguments, MigratingBroker.shut_down)


@DRIVING.add("POST /brokers/{broker}/start", example={"broker": 1})
def start_migrating_broker(driven: DrivenMigration, arguments: BrokerStart) -> MigratingBrokerProcess:
    """Start a stopped broker in its mode."""
    return _act(driven, arguments, lambda each: each.start(wait=bool(arguments.wait_s), timeout_s=arguments.wait_s))


@DRIVING.add("POST /controllers/{node_id}/restart", example={"node_id": 3000})
def restart_controller(driven: DrivenMigration, arguments: ControllerRestart) -> None:
    """Restart a controller in a `mode`: `migration` or `kraft`. Nothing checks that the cluster is ready."""
    _controller(driven, arguments).restart(arguments.mode, wait=bool(arguments.wait_s), timeout_s=arguments.wait_s)


@DRIVING.add("POST /controllers/{node_id}/start", example={"node_id": 3000})
def start_migrating_controller(driven: DrivenMigration, arguments: controllers.Start) -> None:
    """Start a stopped controller in its mode."""
    _controller(driven, arguments).start(wait=bool(arguments.wait_s), timeout_s=arguments.wait_s)


@DRIVING.add("POST /restart")
def restart_controllers(driven: DrivenMigration, arguments: Arguments) -> responses.Identity:
    """Stop all controllers, and start them in their modes."""
    driven.migration.controllers.restart()
    return controllers.identify(driven.migration.controller, arguments)


@DRIVING.add("POST /zookeeper/stop")
def stop_zookeeper(driven: DrivenMigration, arguments: Arguments) -> None:
    """Begin an outage of ZooKeeper."""
    if driven.migration.zookeeper.is_running:
        driven.migration.zookeeper.stop()


@DRIVING.add("POST /zookeeper/start")
def start_zookeeper(driven: DrivenMigration, arguments: Arguments) -> None:
    """End the outage."""
    if not driven.migration.zookeeper.is_running:
        driven.migration.zookeeper.start()


@DRIVING.add("GET /check", example={"wait_s": 10})
async def check_migration(driven: DrivenMigration, arguments: rules.CheckWait) -> None:
    """Fail for a rule that has not fired, and for a problem of Kafka's controller that pykraft has spared the test."""
    if driven.has_pykraft:
        await rules.check(driven.migration.controller, arguments)
    if problems := avoided_problems.failures():
        raise HttpError(HTTPStatus.CONFLICT, avoided_problems.verdict(problems, "--like-kafka", "--no-like-kafka"))


@DRIVING.add("POST /reset")
def refuse_reset(driven: DrivenMigration, arguments: Arguments) -> None:
    """Fail, because a migration cannot be undone. Start a cluster for each test."""
    raise FaultError("a migration cannot be reset: start a cluster for each test, or send DELETE /rules and /faults")


def _act(
    driven: DrivenMigration, arguments: brokers.OneBroker, action: Callable[[MigratingBroker], None]
) -> MigratingBrokerProcess:
    with not_found():
        broker = driven.migration.broker(arguments.broker)
    action(broker)
    return _state(driven, broker)


def _controller(driven: DrivenMigration, arguments: controllers.OneController) -> MigratingControllers:
    with not_found():
        return driven.migration.controllers[arguments.node_id]


def _state(driven: DrivenMigration, broker: MigratingBroker) -> MigratingBrokerProcess:
    simulated = brokers_of(driven.migration)[broker.broker_id] if driven.is_simulated else None
    return {
        "id": broker.broker_id,
        "address": broker.address,
        "running": broker.is_running,
        "cut_off": simulated is not None and simulated.is_cut_off,
        "replication_paused": simulated is not None and simulated.is_replication_paused,
        "mode": broker.mode,
    }
