"""Real Kafka in tests: brokers of any release, with pykraft or Apache Kafka's controller, or with ZooKeeper."""

import logging
import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import count, islice
from pathlib import Path
from typing import Any, Final, Literal, cast
from weakref import WeakSet

from pykraft.broker.mode import BrokerMode, is_zookeeper_mode
from pykraft.common.path_checks import exists
from pykraft.config.setting_text import setting_texts
from pykraft.core.controller.releases import Release
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.errors import PykraftError
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, Node, ZooKeeperNode, new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.lab.readiness import FIRST_METADATA_TIMEOUT_S, STARTED, ClusterBroker, wait_usable
from pykraft.testing.blocks import explained_block
from pykraft.testing.controllers.broker_properties import voters_of
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import Handle, group_of
from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.controllers.simulated_group import free_broker_ids
from pykraft.testing.controllers.start import controller as run_controller
from pykraft.testing.replays.recorded_broker import DEFAULT_LISTENER, RecordedBrokerSpec
from pykraft.testing.replays.replay_handle import NO_ZOOKEEPER_MODE, Replay, broker_place, last_image

type Start[T: (KafkaCluster, ZooKeeperNode)] = Callable[..., AbstractContextManager[T]]
START_TIMEOUT_S: Final = 120.0
labs: Final[WeakSet[Lab]] = WeakSet()
"""The `Lab` (process manager) of each real cluster and ZooKeeper server, so a failed test can show their logs."""
KAFKA_CONTROLLER_ID: Final = 1
_LISTENER_KEYS: Final = ("listeners", "inter.broker.listener.name", "listener.security.protocol.map")

log = logging.getLogger(__name__)


class NoKafkaError(PykraftError):
    """Real Kafka cannot run on this machine; the message says what is missing."""


@dataclass
class KafkaCluster:
    """A cluster of real Kafka brokers. Each item of `brokers` has `kill()`, `start()`, `stop()` and `address`.

    `controller` is the handle of pykraft's controller, or the process of Apache Kafka's controller. In ZooKeeper mode
    it is None, and `zookeeper` is the ZooKeeper server. Use `lab` to start more processes.
    """

    lab: Lab
    controller: Controller | Quorum | Node | None
    zookeeper: ZooKeeperNode | None = None
    brokers: list[Node] = field(default_factory=list)

    @property
    def bootstrap_servers(self) -> str:
        """The value of bootstrap.servers for clients."""
        return ",".join(broker.address for broker in self.brokers)

    @property
    def is_running(self) -> bool:
        """Whether all processes of the cluster are running."""
        return all(node.is_running for node in self.lab.nodes.values())


def require_kafka(release: str) -> str:
    """Return the Kafka version for this release, and download its jars on first use.

    Raises NoKafkaError where Java, Maven or the network is missing, LabError for an unknown release.
    """
    version = jars.patch_release(release)
    try:
        jars.require_programs([version])
        jars.ensure(version)
    except LabError as error:
        raise NoKafkaError(f"Kafka {version} cannot run here: {error}") from error
    return version


@contextmanager
def zookeeper(folder: Path, *, release: str = jars.DEFAULT_VERSION) -> Iterator[ZooKeeperNode]:
    """Run the ZooKeeper that ships with this Kafka release, 3.4 to 3.9; its `address` is the connect string.

    Raises NoKafkaError, LabError.
    """
    with Lab(folder, require_kafka(release)) as lab:
        labs.add(lab)
        yield lab.zookeeper()


@explained_block
@contextmanager
def kafka_cluster(
    folder: Path,
    *,
    brokers: int = 1,
    release: str = jars.DEFAULT_VERSION,
    mode: BrokerMode = "kraft",
    controller: Controller | Quorum | Literal["pykraft", "kafka"] = "pykraft",
    **overrides: object,
) -> Iterator[KafkaCluster]:
    """Run real Kafka brokers with their data in `folder`; the block begins when clients can use all of them.

    Args:
        folder: The directory for the nodes' data.
        brokers: The number of brokers.
        release: Their Kafka release.
        mode: `kraft`, or `zk` or `zookeeper` for ZooKeeper mode.
        controller: The controller for KRaft mode: a running `Controller` or `Quorum`, `pykraft` to start a pykraft
            controller, or `kafka` to start Apache Kafka's. With a `Replay`, the brokers get their listener and
            directories as in `Replay.broker_properties`, and the setting `node_id` selects a recorded broker id.
        **overrides: Broker settings with `_` for `.`.

    Raises NoKafkaError, LabError, and ValueError for an unknown mode or controller.
    """
    is_zookeeper = is_zookeeper_mode(mode)
    if "kind" in overrides:
        raise ValueError(f"kind is not a broker setting: use mode={overrides['kind']!r}")
    if not isinstance(controller, Handle) and controller not in ("pykraft", "kafka"):
        raise ValueError(f"controller={controller!r}: use 'pykraft', 'kafka' or a running Controller or Quorum")
    if is_zookeeper and isinstance(controller, Replay):
        raise ValueError(f"mode={mode!r}: {NO_ZOOKEEPER_MODE}")
    if is_zookeeper and isinstance(controller, Handle):
        raise ValueError(
            f"controller={controller!r}: ZooKeeper-mode brokers elect their own controller. For brokers that migrate to"
            " a KRaft controller, use kafka_migration"
        )
    version = require_kafka(release)
    extra: dict[str, object] = {**setting_texts({name.replace("_", "."): each for name, each in overrides.items()})}
    with ExitStack() as stack:
        lab = stack.enter_context(Lab(folder, version))
        labs.add(lab)
        if is_zookeeper:
            ids = list(range(1, brokers + 1))
            cluster = _zookeeper_cluster(lab, ids, extra)
        elif controller == "kafka":
            cluster_id = new_cluster_id()
            node = lab.kraft_controller(KAFKA_CONTROLLER_ID, cluster_id)
            cluster = KafkaCluster(lab, node)
            ids = list(islice(count(KAFKA_CONTROLLER_ID + 1), brokers))
            _add_brokers(cluster, ids, cluster_id, f"{KAFKA_CONTROLLER_ID}@{node.address}", extra)
        else:
            if isinstance(controller, Handle):
                handle = controller
            else:
                handle = stack.enter_context(run_controller(release=jars.release(version)))
            cluster = KafkaCluster(lab, handle)
            ids, taken = _broker_ids(handle, brokers, extra), group_of(handle).state.history.external_broker_ids
            stack.callback(taken.difference_update, set(ids) - taken)
            taken.update(ids)
            voters = voters_of(group_of(handle).threads[0].node.services)
            if isinstance(handle, Replay):
                _warn_of_old_release(handle, version)
                cluster.brokers = [_broker_of_replay(lab, broker_place(handle, each), voters, extra) for each in ids]
            else:
                _add_brokers(cluster, ids, handle.cluster_id, voters, extra)
        for broker in cluster.brokers:
            broker.process.wait_log(STARTED, START_TIMEOUT_S)
        if not isinstance(controller, Replay):  # A recorded log does not list these brokers.
            _wait_for_clients(cluster, ids)
        yield cluster


def _wait_for_clients(cluster: KafkaCluster, ids: list[int]) -> None:
    """Wait until clients can use the brokers, and wrap each broker so that its `start` waits for that too."""
    brokers: dict[int, Node] = {}
    for broker_id, node in zip(ids, cluster.brokers, strict=True):
        brokers[broker_id] = cluster.lab.nodes[node.name] = ClusterBroker(node, brokers)
    cluster.brokers = list(brokers.values())
    wait_usable(brokers, FIRST_METADATA_TIMEOUT_S)


def _zookeeper_cluster(lab: Lab, ids: list[int], extra: dict[str, object]) -> KafkaCluster:
    server = lab.zookeeper()
    started = [lab.zk_broker(each, server.address, extra=extra, wait=False) for each in ids]
    return KafkaCluster(lab, None, server, started)


def _add_brokers(cluster: KafkaCluster, ids: list[int], cluster_id: str, voters: str, extra: dict[str, object]) -> None:
    for broker_id in ids:
        _format(cluster.lab.folder / f"broker-{broker_id}/data", cluster_id, broker_id)
        broker = cluster.lab.kraft_broker(broker_id, cluster_id, voters, extra=extra, wait=False)
        cluster.brokers.append(broker)


def _broker_ids(handle: Controller | Quorum, brokers: int, extra: dict[str, object]) -> list[int]:
    """Return unused ids for new brokers. For a `Replay`, use the node.id in `extra` if it is set.

    Raises ValueError, FaultError.
    """
    given = str(extra.get("node.id"))
    if not isinstance(handle, Replay) or not given.isdecimal():
        return free_broker_ids(handle, brokers)
    if brokers > 1:
        raise ValueError(f"node_id={given} is the id of one broker: start each of the {brokers} with a call of its own")
    history = group_of(handle).state.history
    if int(given) in history.controller_ids:
        raise history.not_a_broker(int(given))
    return [int(given)] * brokers


def _warn_of_old_release(handle: Replay, version: str) -> None:
    recorded = last_image(handle).metadata_version
    if (needed := Release.of_metadata_version(recorded)) > Release.from_text(version):
        log.warning("Kafka %s lacks the log's metadata.version %s: give release='%s'", version, recorded.text, needed)


def _broker_of_replay(lab: Lab, place: RecordedBrokerSpec, voters: str, extra: dict[str, object]) -> Node:
    """Start a real broker that follows a `Replay`, with the listener and the log directories from `place`.

    The settings in `extra` take precedence.
    """
    data, shared = lab.folder / f"broker-{place.node_id}/data", dict[str, object]()
    if "log.dirs" in extra:
        _format(data, place.cluster_id, place.node_id)  # Or the lab would format the caller's directories.
    else:
        shared["log.dirs"] = place.format_directories(data)
    if not _needs_default_listeners(extra):
        shared |= {**place.listener_settings(), "advertised.listeners": None}
    elif place.listener_name != DEFAULT_LISTENER:
        log.warning("The broker's Metadata lists recorded brokers only at a listener named %s.", place.listener_name)
    settings = shared | extra
    broker = lab.kraft_broker(place.node_id, place.cluster_id, voters, extra=settings, wait=False)
    if first := re.match(r"[^,]*:(\d+)", str(settings.get("listeners"))):
        broker.port = int(first[1])
    return broker


def _needs_default_listeners(extra: dict[str, object]) -> bool:
    """Return whether the settings in `extra` rely on the default PLAINTEXT or SASL_PLAINTEXT listener."""
    values = [extra[key] or DEFAULT_LISTENER for key in _LISTENER_KEYS if key in extra]
    values.append(extra.get("advertised.listeners") or "")
    names = {each.partition(":")[0].strip().upper() for value in values for each in str(value).split(",")}
    return not names.isdisjoint({DEFAULT_LISTENER, "SASL_PLAINTEXT"})


def _format(data: Path, cluster_id: str, node_id: int) -> None:
    """Format a log directory; `kafka-storage format` would take a second or two."""
    data.mkdir(parents=True, exist_ok=True)
    if not exists(data / "meta.properties"):
        write_meta_properties(data, MetaProperties(cluster_id, node_id))


class SharedKafka:
    """Starts clusters and ZooKeeper servers; tests that request the same options share one instance."""

    def __init__(self, folder: Path) -> None:
        self._directory = folder
        self._numbers = count(1)
        self._shared: dict[object, KafkaCluster | ZooKeeperNode] = {}
        self._stack = ExitStack()

    def get[T: (KafkaCluster, ZooKeeperNode)](self, start: Start[T], *, fresh: bool = False, **options: Any) -> T:
        """Return the shared cluster or ZooKeeper for these options, which runs until `close`.

        Starts a new instance on first use, if `fresh` is true, or if a test has stopped one of the shared processes.
        """
        if "mode" in options:  # Both spellings share an instance.
            options["mode"] = "zookeeper" if is_zookeeper_mode(options["mode"]) else "kraft"
        key = (start, *sorted(options.items()))
        instance = self._shared.get(key)
        if fresh or instance is None or not instance.is_running:
            instance = self._stack.enter_context(start(self._new_directory(), **options))
            if not fresh:
                self._shared[key] = instance
        return cast("T", instance)

    @contextmanager
    def use[T: (KafkaCluster, ZooKeeperNode)](
        self, start: Start[T], *, fresh: bool = False, **options: Any
    ) -> Iterator[T]:
        """Use the shared instance, or with `fresh` a new one that stops at the end of the block."""
        if fresh:
            with start(self._new_directory(), **options) as started:
                yield started
        else:
            yield self.get(start, **options)

    def close(self) -> None:
        """Stop all instances."""
        self._stack.close()

    def _new_directory(self) -> Path:
        return self._directory / str(next(self._numbers))
