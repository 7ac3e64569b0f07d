"""The pytest plugin: controllers, simulated brokers and real Kafka as fixtures.

| fixture | scope | provides |
|---|---|---|
| `kraft_controller` | test | a controller |
| `kraft_controller_factory` | session | starts controllers for fixtures of any scope |
| `kraft_quorum` | test | a quorum of three controllers |
| `simulated_brokers` | test | starts simulated brokers |
| `zookeeper`, `kafka_broker`, `kafka_cluster` | test | real servers, shared by tests with the same options |
| `zookeeper_factory`, `kafka_cluster_factory` | session | start real servers for fixtures of any scope |

Marks with the same names set options, such as
`@pytest.mark.kraft_controller(release="3.8-IV0", broker_session_timeout_ms=1000)`.
The fixtures import pykraft on first use, so that the plugin loads fast.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from pykraft.fakes.broker.broker import SimulatedBroker
    from pykraft.lab.cluster import Node, ZooKeeperNode
    from pykraft.testing.controller_handle import Controller
    from pykraft.testing.quorum_handle import Quorum
    from pykraft.testing.real_kafka import KafkaCluster, SharedKafka

MARKS: Final = {
    "kraft_controller": "see pykraft.testing.controller",
    "kraft_quorum": "see pykraft.testing.quorum",
    "zookeeper": "release; fresh=True for an unshared one",
    "kafka_broker": "release, and settings with _ for .; fresh=True for an unshared one",
    "kafka_cluster": "brokers, release, mode, controller, and settings with _ for .; fresh=True for an unshared one",
}


def pytest_configure(config: pytest.Config) -> None:
    for name, options in MARKS.items():
        config.addinivalue_line("markers", f"{name}(**options): options for the fixture {name}: {options}")


# -- controllers and simulated brokers ---------------------------------------------------------------------------


@pytest.fixture
def kraft_controller(request: pytest.FixtureRequest) -> Iterator[Controller]:
    """A running KRaft controller: `kraft_controller.address`, `.cluster_id`, `.node_id`."""
    from pykraft.testing.start import controller

    with _logs(), controller(**_marked(request, "kraft_controller")) as handle:
        yield handle


@pytest.fixture(scope="session")
def kraft_controller_factory() -> Iterator[Callable[..., Controller]]:
    """A function that starts a controller with the options of `pykraft.testing.controller`.

    The controller runs until the end of the session, or until its `stop()`.
    """
    with _logs(), ExitStack() as stack:

        def start(**options: Any) -> Controller:
            from pykraft.testing.start import controller

            return stack.enter_context(controller(**options))

        yield start


@pytest.fixture
def kraft_quorum(request: pytest.FixtureRequest) -> Iterator[Quorum]:
    """A quorum of three controllers: `kraft_quorum.leader`, `.kill_leader()`."""
    from pykraft.testing.quorum_handle import quorum

    with _logs(), quorum(**_marked(request, "kraft_quorum")) as controllers:
        yield controllers


@pytest.fixture
def simulated_brokers(request: pytest.FixtureRequest) -> Iterator[Callable[..., list[SimulatedBroker]]]:
    """A function that starts brokers with the options of `pykraft.testing.simulated_brokers`.

    They run until the end of the test, and register with `kraft_controller` unless `controller=` is given.
    """
    with ExitStack() as stack:

        def start(
            brokers: int | Iterable[int] = 1, *, controller: Controller | Quorum | None = None, **options: Any
        ) -> list[SimulatedBroker]:
            from pykraft.testing import simulated_brokers

            if controller is None:
                controller = request.getfixturevalue("kraft_controller")
            return stack.enter_context(simulated_brokers(controller, brokers, **options))

        yield start


@contextmanager
def _logs() -> Iterator[None]:
    """Have pytest capture the controllers' INFO log, which it shows after a failure."""
    log = logging.getLogger("pykraft")
    level = log.level
    log.setLevel(level or logging.INFO)
    try:
        yield
    finally:
        log.setLevel(level)


# -- real Kafka --------------------------------------------------------------------------------------------------


@pytest.fixture(scope="session")
def _shared_kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedKafka]:
    from pykraft.testing.real_kafka import SharedKafka

    shared = SharedKafka(tmp_path_factory.mktemp("kafka"))
    try:
        yield shared
    finally:
        shared.close()


@pytest.fixture(scope="session")
def zookeeper_factory(_shared_kafka: SharedKafka) -> Callable[..., ZooKeeperNode]:
    """A function that returns the ZooKeeper of a Kafka `release`; with `fresh=True`, a new one on each call.

    The servers run until the end of the session. The test is skipped where Kafka cannot run.
    """

    def start(**options: Any) -> ZooKeeperNode:
        from pykraft.testing import real_kafka

        with _skips_without_kafka():
            return _shared_kafka.get(real_kafka.zookeeper, **options)

    return start


@pytest.fixture(scope="session")
def kafka_cluster_factory(_shared_kafka: SharedKafka) -> Callable[..., KafkaCluster]:
    """A function that returns a `pykraft.testing.kafka_cluster`; with `fresh=True`, a new one on each call.

    The servers run until the end of the session. The test is skipped where Kafka cannot run.
    """

    def start(**options: Any) -> KafkaCluster:
        from pykraft.testing import real_kafka

        with _skips_without_kafka():
            return _shared_kafka.get(real_kafka.kafka_cluster, **options)

    return start


@pytest.fixture
def zookeeper(request: pytest.FixtureRequest, _shared_kafka: SharedKafka) -> Iterator[ZooKeeperNode]:
    """A running ZooKeeper; `zookeeper.address` is its connect string. Shared with other tests."""
    from pykraft.testing import real_kafka

    with _skips_without_kafka(), _shared_kafka.use(real_kafka.zookeeper, **_marked(request, "zookeeper")) as server:
        yield server


@pytest.fixture
def kafka_cluster(request: pytest.FixtureRequest, _shared_kafka: SharedKafka) -> Iterator[KafkaCluster]:
    """A running Kafka cluster: `.bootstrap_servers`, `.brokers`, `.controller`. Shared with other tests."""
    from pykraft.testing import real_kafka

    options = _marked(request, "kafka_cluster")
    with _skips_without_kafka(), _shared_kafka.use(real_kafka.kafka_cluster, **options) as cluster:
        yield cluster


@pytest.fixture
def kafka_broker(request: pytest.FixtureRequest, _shared_kafka: SharedKafka) -> Iterator[Node]:
    """A running Kafka broker; `kafka_broker.address` is its bootstrap.servers.

    In a test that also uses `kraft_controller`, a new broker registers with that controller. Otherwise the broker is
    shared with other tests.
    """
    from pykraft.testing import real_kafka

    options = _marked(request, "kafka_broker")
    if "kraft_controller" in request.fixturenames:
        options |= {"fresh": True, "controller": request.getfixturevalue("kraft_controller")}
    with _skips_without_kafka(), _shared_kafka.use(real_kafka.kafka_cluster, **options) as cluster:
        yield cluster.brokers[0]


@contextmanager
def _skips_without_kafka() -> Iterator[None]:
    from pykraft.testing.real_kafka import NoKafkaError

    try:
        yield
    except NoKafkaError as error:
        pytest.skip(str(error))


def _marked(request: pytest.FixtureRequest, name: str) -> dict[str, Any]:
    """Return the options of the test's mark with this name."""
    marker = request.node.get_closest_marker(name)
    if marker is None:
        return {}
    if marker.args:
        given = ", ".join(map(repr, marker.args))
        pytest.fail(
            f"@pytest.mark.{name}({given}): give options by name, such as release={marker.args[0]!r}", pytrace=False
        )
    return dict(marker.kwargs)


# -- rules and reports -------------------------------------------------------------------------------------------


def _loaded() -> ModuleType | None:
    """Return the module `watching` if any test has started a controller."""
    if "pykraft.testing.start" not in sys.modules:
        return None
    from pykraft.testing import watching

    return watching


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    if watching := _loaded():
        watching.forget_stopped()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call() -> None:
    if watching := _loaded():
        watching.begin_test()


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown() -> None:
    """Remove the test's fault rules from shared controllers; a rule that never fired fails the test."""
    if watching := _loaded():
        watching.end_test()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    """Add the latest requests, events and logs of the test's nodes to a failure report."""
    outcome: Any = yield
    report: pytest.TestReport = outcome.get_result()
    if report.failed and (watching := _loaded()):
        uses_shared = any(name in _FIXTURES for name in getattr(item, "fixturenames", ()))
        report.sections += watching.sections(uses_shared=uses_shared)


_FIXTURES: Final = (
    *MARKS,
    "kraft_controller_factory",
    "simulated_brokers",
    "zookeeper_factory",
    "kafka_cluster_factory",
)
