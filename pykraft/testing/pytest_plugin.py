"""The pytest plugin: controllers, simulated brokers and real Kafka as fixtures.

| fixture | scope | provides |
|---|---|---|
| `kraft_controller` | test | a controller |
| `kraft_controller_factory` | session | starts controllers for fixtures of any scope |
| `kraft_quorum` | test | a quorum of three controllers |
| `kraft_cluster` | test | a controller and brokers that serve Kafka clients |
| `kraft_cluster_factory` | session | starts such clusters for fixtures of any scope |
| `kraft_replay` | test | starts replays of recorded logs |
| `simulated_brokers` | test | starts simulated brokers |
| `zookeeper`, `kafka_broker`, `kafka_cluster` | test | real servers, shared by tests with the same options |
| `zookeeper_factory`, `kafka_cluster_factory` | session | start real servers for fixtures of any scope |
| `kafka_migration` | test | ZooKeeper-mode brokers to migrate to KRaft |
| `kafka_migration_factory` | session | starts such clusters for fixtures of any scope |

Marks with the same names set options, such as
`@pytest.mark.kraft_controller(release="3.8-IV0", broker_session_timeout_ms=1000)`.
Brokers join the cluster of their test. The fixtures import pykraft on first use, so that the plugin loads fast.
Jedi completes the members of a fixture that is annotated as a `Generator`, but not as an `Iterator`.
"""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

import pytest

from pykraft.common.host import UnsupportedHostError, require_host, require_posix
from pykraft.common.terminal import one_line
from pykraft.errors import root_causes
from pykraft.testing import avoided_problems
from pykraft.testing.plain_imports import PlainImports

if TYPE_CHECKING:
    from pykraft.broker.broker import SimulatedBroker
    from pykraft.lab.cluster import Node, ZooKeeperNode
    from pykraft.testing.clusters.cluster_handle import Cluster
    from pykraft.testing.controllers.controller_handle import Controller
    from pykraft.testing.controllers.handle import Handle
    from pykraft.testing.controllers.quorum_handle import Quorum
    from pykraft.testing.controllers.simulated_group import StartBrokers
    from pykraft.testing.migration.handle import KafkaMigration
    from pykraft.testing.real_kafka import KafkaCluster, SharedKafka
    from pykraft.testing.replays.replay_handle import Replay

MARKS: Final = {
    "kraft_controller": "see pykraft.testing.controller",
    "kraft_quorum": "see pykraft.testing.quorum",
    "kraft_cluster": "see pykraft.testing.cluster",
    "zookeeper": "release; fresh=True for an unshared one",
    "kafka_broker": "release, and settings with _ for .; fresh=True for an unshared one",
    "kafka_cluster": "brokers, release, mode, controller, and settings with _ for .; fresh=True for an unshared one",
    "kafka_migration": "see pykraft.testing.kafka_migration",
}
_CLUSTERS: Final = ("kraft_controller", "kraft_quorum", "kraft_cluster")
"""The fixtures that each start a cluster of their own."""
_COUNTED: Final = {
    "kraft_quorum": "controllers",
    "kraft_cluster": "brokers",
    "kafka_cluster": "brokers",
    "kafka_migration": "brokers",
}
_REAL_BROKERS: Final = ("kafka_broker", "kafka_cluster")


def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Turn off assertion rewriting for pykraft's modules, before the user's conftest.py can import them."""
    finder = PlainImports()
    finder.install()
    early_config.add_cleanup(finder.uninstall)


def pytest_configure(config: pytest.Config) -> None:
    for name, options in MARKS.items():
        config.addinivalue_line("markers", f"{name}(**options): options for the fixture {name}: {options}")
    jar_cache = os.environ.get("PYKRAFT_JARS")
    if jar_cache and not Path(jar_cache).is_absolute():  # Tests often change the working directory.
        from pykraft.common.user_files import user_path

        environment = pytest.MonkeyPatch()
        environment.setenv("PYKRAFT_JARS", str(user_path(jar_cache)))
        config.add_cleanup(environment.undo)


# -- controllers and simulated brokers ---------------------------------------------------------------------------


@pytest.fixture
def kraft_controller(request: pytest.FixtureRequest) -> Generator[Controller]:
    """A running KRaft controller: `kraft_controller.address`, `.cluster_id`, `.node_id`."""
    _fail_unless(require_host)
    from pykraft.testing.controllers.start import controller

    with _logs(), controller(**_cluster_options(request, "kraft_controller")) as handle:
        yield handle


@pytest.fixture(scope="session")
def kraft_controller_factory() -> Generator[Callable[..., Controller]]:
    """A function that starts a controller with the options of `pykraft.testing.controller`.

    The controller runs until the end of the session, or until its `stop()`.
    """
    with _logs(), ExitStack() as stack:

        def start(**options: Any) -> Controller:
            _fail_unless(require_host)
            from pykraft.testing.controllers.start import controller

            return stack.enter_context(controller(**options))

        yield start


@pytest.fixture
def kraft_quorum(request: pytest.FixtureRequest) -> Generator[Quorum]:
    """A quorum of three controllers, with the interface of `kraft_controller`, plus `.leader` and `.kill_leader()`."""
    _fail_unless(require_host)
    from pykraft.testing.controllers.quorum_handle import quorum

    with _logs(), quorum(**_cluster_options(request, "kraft_quorum")) as controllers:
        yield controllers


@pytest.fixture
def kraft_cluster(request: pytest.FixtureRequest) -> Generator[Cluster]:
    """A cluster without Java for Kafka clients: `kraft_cluster.bootstrap_servers`, `.broker(id)`."""
    _fail_unless(require_host)
    from pykraft.testing.clusters.cluster_handle import cluster

    with _logs(), cluster(**_cluster_options(request, "kraft_cluster")) as handle:
        yield handle


@pytest.fixture(scope="session")
def kraft_cluster_factory() -> Generator[Callable[..., Cluster]]:
    """A function that starts a cluster with the arguments of `pykraft.testing.cluster`.

    The cluster runs until the end of the session, or until its `stop()`.
    """
    with _logs(), ExitStack() as stack:

        def start(*arguments: Any, **options: Any) -> Cluster:
            _fail_unless(require_host)
            from pykraft.testing.clusters.cluster_handle import cluster

            return stack.enter_context(cluster(*arguments, **options))

        yield start


@pytest.fixture
def kraft_replay() -> Generator[Callable[..., Replay]]:
    """A function that starts a replay of a recorded log, with the arguments of `pykraft.testing.replay`.

    The replay runs until the end of the test.
    """
    with _logs(), ExitStack() as stack:

        def start(*arguments: Any, **options: Any) -> Replay:
            _fail_unless(require_host)
            from pykraft.testing.replays.replay_handle import replay

            return stack.enter_context(replay(*arguments, **options))

        yield start


@pytest.fixture
def simulated_brokers(request: pytest.FixtureRequest) -> Generator[StartBrokers]:
    """A function that starts brokers with the arguments of `pykraft.testing.simulated_brokers`.

    They run until the end of the test. Without a controller among the arguments they join the test's cluster, such as
    `kraft_quorum`, or else `kraft_controller`.
    """
    with ExitStack() as stack:

        def start(*arguments: Any, controller: Handle | None = None, **options: Any) -> list[SimulatedBroker]:
            from pykraft.testing import Handle, simulated_brokers

            if controller is None and arguments and isinstance(arguments[0], Handle):
                controller, arguments = arguments[0], arguments[1:]
            controller = controller or _cluster_of(request)
            if controller is None:
                if real := [name for name in _REAL_BROKERS if name in request.fixturenames]:
                    message = f"simulated brokers cannot join {real[0]}, whose controller is not pykraft's"
                    pytest.fail(f"{message}: say with controller= where they are to register", pytrace=False)
                controller = request.getfixturevalue("kraft_controller")
            return stack.enter_context(simulated_brokers(controller, *arguments, **options))

        yield start


def _fail_unless(require: Callable[[], None]) -> None:
    """Call the host check `require`, and fail the test without a traceback if pykraft cannot run here.

    Call this before a fixture's imports, which may fail on such a host too.
    """
    try:
        require()
    except UnsupportedHostError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None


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
    _fail_unless(require_posix)
    from pykraft.testing.real_kafka import SharedKafka

    with _own_directory(tmp_path_factory, "kafka") as directory, closing(SharedKafka(directory)) as shared:
        yield shared


def _own_directory(tmp_path_factory: pytest.TempPathFactory, name: str) -> AbstractContextManager[Path]:
    """Return a context manager with a new temporary directory, in which pykraft skips fsync during the block."""
    from pykraft.core.log.files import without_sync

    return without_sync(tmp_path_factory.mktemp(name))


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
def zookeeper(request: pytest.FixtureRequest, _shared_kafka: SharedKafka) -> Generator[ZooKeeperNode]:
    """A running ZooKeeper; `zookeeper.address` is its connect string. Shared with other tests."""
    from pykraft.testing import real_kafka

    with _skips_without_kafka(), _shared_kafka.use(real_kafka.zookeeper, **_marked(request, "zookeeper")) as server:
        yield server


@pytest.fixture
def kafka_cluster(request: pytest.FixtureRequest, _shared_kafka: SharedKafka) -> Generator[KafkaCluster]:
    """A running Kafka cluster: `.bootstrap_servers`, `.brokers`, `.controller`.

    Tests share the cluster under the same conditions as for the fixture `kafka_broker`.
    """
    from pykraft.testing import real_kafka

    options = _real_options(request, "kafka_cluster")
    with _skips_without_kafka(), _shared_kafka.use(real_kafka.kafka_cluster, **options) as cluster:
        yield cluster


@pytest.fixture
def kafka_broker(request: pytest.FixtureRequest, _shared_kafka: SharedKafka) -> Generator[Node]:
    """A running Kafka broker; `kafka_broker.address` is its bootstrap.servers.

    In a test that also has a controller or a quorum, a new broker registers there. Otherwise the broker is shared with
    other tests.
    """
    from pykraft.testing import real_kafka

    if "kafka_cluster" in request.fixturenames and not _marked(request, "kafka_broker") and not _named(request):
        yield request.getfixturevalue("kafka_cluster").brokers[0]
        return
    options = _real_options(request, "kafka_broker")
    with _skips_without_kafka(), _shared_kafka.use(real_kafka.kafka_cluster, **options) as cluster:
        yield cluster.brokers[0]


@pytest.fixture
def kafka_migration(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Generator[KafkaMigration]:
    """ZooKeeper and ZooKeeper-mode brokers: `.advance("dual-write")`, `.rollback()`, `.controller`, `.broker(id)`."""
    with _own_directory(tmp_path_factory, "migration") as directory:
        options = _marked(request, "kafka_migration")
        with _logs(), _skips_without_kafka(), _migration(directory, **options) as migration:
            yield migration


@pytest.fixture(scope="session")
def kafka_migration_factory(
    tmp_path_factory: pytest.TempPathFactory,
) -> Generator[Callable[..., KafkaMigration]]:
    """A function that starts a new cluster with the options of `pykraft.testing.kafka_migration`.

    The cluster runs until the end of the session, or until its `stop()`. The test is skipped where Kafka cannot run.
    """
    with _logs(), ExitStack() as stack:

        def start(**options: Any) -> KafkaMigration:
            directory = stack.enter_context(_own_directory(tmp_path_factory, "migration"))
            with _skips_without_kafka():
                return stack.enter_context(_migration(directory, **options))

        yield start


@contextmanager
def _migration(own_directory: Path, /, folder: Path | str | None = None, **options: Any) -> Iterator[KafkaMigration]:
    """Start a fixture's cluster. Unless the options state `like_kafka`, an avoided problem fails the test."""
    _fail_unless(require_host)
    from pykraft.testing import kafka_migration

    directory = own_directory if folder is None else Path(folder).absolute()
    watching = nullcontext() if "like_kafka" in options else avoided_problems.watching_for_failures(directory)
    with watching, kafka_migration(folder=directory, **options) as migration:
        yield migration


@contextmanager
def _skips_without_kafka() -> Iterator[None]:
    from pykraft.testing.real_kafka import NoKafkaError

    try:
        yield
    except NoKafkaError as error:
        pytest.skip(str(error))


def _marked(request: pytest.FixtureRequest, name: str) -> dict[str, Any]:
    """Return the options of the test's mark with this name."""
    request.node.stash.setdefault(_READ_MARKS, set()).add(name)
    marker = request.node.get_closest_marker(name)
    if marker is None:
        return {}
    if marker.args:
        given = ", ".join(map(repr, marker.args))
        pytest.fail(
            f"@pytest.mark.{name}({given}): give options by name, such as {_by_name(name, marker.args[0])}",
            pytrace=False,
        )
    return dict(marker.kwargs)


def _by_name(mark: str, value: object) -> str:
    """Return the keyword form to suggest for a pytest mark's positional argument, such as `release='3.9'`."""
    if isinstance(value, dict):
        return f"**{value!r}"
    if isinstance(value, int) and mark in _COUNTED:
        return f"{_COUNTED[mark]}={value}"
    return f"release={value!r}"


# -- the cluster of a test ---------------------------------------------------------------------------------------


def _named(request: pytest.FixtureRequest) -> list[str]:
    return [name for name in _CLUSTERS if name in request.fixturenames]


def _cluster_options(request: pytest.FixtureRequest, name: str) -> dict[str, Any]:
    """Return the options from the pytest mark for the cluster fixture `name`.

    Fails a test that has the wrong mark instead, such as `kraft_quorum` although it only uses `kraft_cluster`.
    Parametrized tests are exempt.
    """
    # A parametrized test can use the other fixture in another of its runs.
    is_exempt = hasattr(request.node, "callspec") or request.node.get_closest_marker(name) is not None
    if not is_exempt:
        for mark in request.node.own_markers:
            if mark.name in _CLUSTERS and mark.name not in request.fixturenames:
                pytest.fail(
                    f"@pytest.mark.{mark.name} would have no effect, because this test uses {name}: give the options to"
                    f" @pytest.mark.{name}, or use the fixture {mark.name}",
                    pytrace=False,
                )
    return _marked(request, name)


def _cluster_of(request: pytest.FixtureRequest) -> Handle | None:
    """Return the handle of the test's cluster, if it has one. Fails a test that has several."""
    watching = _loaded()
    found: list[Handle] = [request.getfixturevalue(name) for name in _named(request)]
    if not found and watching:
        found = watching.clusters_of_test(request.node.funcargs.values())
    if len(found) > 1:
        pytest.fail(
            f"this test has several clusters, {' and '.join(sorted(map(repr, found)))}: say with controller= which one"
            f" {request.fixturename} is to join",
            pytrace=False,
        )
    return found[0] if found else None


def _real_options(request: pytest.FixtureRequest, name: str) -> dict[str, Any]:
    """Return the options for a fixture with real Kafka brokers.

    The brokers join the test's pykraft cluster, if it has one, unless the mark selects another `controller` or `mode`.
    """
    options = _marked(request, name)
    if options.get("controller", "pykraft") != "pykraft" or options.get("mode", "kraft") != "kraft":
        return options
    if (handle := _cluster_of(request)) is not None:
        return options | {"fresh": True, "controller": handle}
    uses = [each for each in (*_REAL_BROKERS, "simulated_brokers") if each in request.fixturenames]
    is_joined = "simulated_brokers" in uses or (len(uses) > 1 and bool(_marked(request, "kafka_broker")))
    return options | {"fresh": True} if is_joined else options


# -- rules and reports -------------------------------------------------------------------------------------------


def _loaded() -> ModuleType | None:
    """Import and return `pykraft.testing.plugin.watching`; None if the module that starts controllers is not loaded."""
    if "pykraft.testing.controllers.start" not in sys.modules:
        return None
    from pykraft.testing.plugin import watching

    return watching


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_setup() -> Iterator[None]:
    """Record what predates the test. This hook is a wrapper, so that it also runs if another hook skips the test."""
    if watching := _loaded():
        watching.begin_set_up()
    yield


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest) -> Iterator[None]:
    """Record which controllers and clusters a fixture starts and, if tests share it, the existing fault rules.

    A fixture that raises or skips gets no teardown, so its rules end with the current test, whatever its scope.
    """
    before = set(watching.started) if (watching := _loaded()) else set()
    outcome: Any = yield
    if has_failed := outcome.excinfo is not None:
        request.config.stash[_HAS_FAILED_SET_UP] = True
    if watching := _loaded():
        watching.note_fixture(fixturedef.argname, before, is_shared=fixturedef.scope != "function" and not has_failed)


@pytest.hookimpl(trylast=True, specname="pytest_runtest_setup")
def pytest_runtest_setup_finished() -> None:
    """Fail a test after set-up if it has its own cluster and a library such as pyfakefs prevents nodes from running.

    A cluster shared between tests is not checked here, since this test may not need it. Such a cluster reports the same
    error when it is used or has failed.
    """
    if (watching := _loaded()) and watching.has_own_cluster():
        _fail_unless(require_host)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call() -> Iterator[None]:
    """Record the fault rules that the test function adds, so they can be checked even if teardown removes them."""
    if watching := _loaded():
        watching.begin_call()
    yield
    if watching := _loaded():
        watching.end_call()


@pytest.hookimpl(trylast=True, specname="pytest_runtest_call")
def pytest_runtest_call_passed() -> None:
    """Fail a test that may have passed only because pykraft has spared it a problem."""
    _fail_for_avoided_problems()


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown() -> None:
    """Remove the test's fault rules from shared controllers; a rule that never fired fails the test."""
    if watching := _loaded():
        watching.end_test()
    _fail_for_avoided_problems()


def _fail_for_avoided_problems() -> None:
    if problems := avoided_problems.take_failures():
        pytest.fail(avoided_problems.verdict(problems, "like_kafka=True", "like_kafka=False"), pytrace=False)


@pytest.hookimpl(hookwrapper=True, specname="pytest_runtest_teardown")
def pytest_runtest_teardown_failed(item: pytest.Item) -> Iterator[None]:
    """Remove the test's fault rules if a fixture has raised, and may therefore not have removed its own.

    After an error in a teardown, pytest also skips the hook above.
    """
    outcome: Any = yield
    has_fixture_failed = outcome.excinfo is not None or item.config.stash.get(_HAS_FAILED_SET_UP, False)
    item.config.stash[_HAS_FAILED_SET_UP] = False
    if has_fixture_failed and (watching := _loaded()):
        watching.remove_rules_of_test()


def pytest_keyboard_interrupt() -> None:
    """Keep the rules that have not fired before Ctrl-C from raising an error while pytest ends the session."""
    if watching := _loaded():
        watching.excuse_unfired_rules(with_shared=True)


def pytest_exception_interact(node: pytest.Item | pytest.Collector, call: pytest.CallInfo[Any]) -> None:
    """Excuse the rules that had not fired before a timeout, and end the session after Ctrl-C.

    pytest-trio wraps a test's error in a group, in which pytest itself does not recognise a KeyboardInterrupt.
    """
    if call.excinfo is None or not (watching := _loaded()):
        return
    for error in root_causes(call.excinfo.value):
        # pytest-timeout has no exception class of its own.
        if isinstance(error, pytest.fail.Exception) and str(error).startswith("Timeout"):
            watching.excuse_unfired_rules(with_shared=False)
        elif isinstance(error, KeyboardInterrupt):
            watching.excuse_unfired_rules(with_shared=True)
            node.session.shouldstop = "KeyboardInterrupt"


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Excuse the rules that had not fired before a skip or `pytest.xfail()`, for which the hook above is not called."""
    is_subtest = hasattr(report, "context")  # The test goes on after a skipped subtest.
    has_failed_as_marked = hasattr(report, "wasxfail") and not hasattr(report, _CALLED_XFAIL)
    if report.skipped and not is_subtest and not has_failed_as_marked and (watching := _loaded()):
        watching.excuse_unfired_rules(with_shared=False)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Iterator[None]:
    """Add sections to a failed test's report: client activity first, and the nodes' requests, events and logs last.

    Also attaches avoided problems and unused marks to the report, for pytest's summary.
    """
    outcome: Any = yield
    report: pytest.TestReport = outcome.get_result()
    if call.excinfo is not None and isinstance(call.excinfo.value, pytest.xfail.Exception):
        vars(report)[_CALLED_XFAIL] = True
    if not report.passed:
        avoided_problems.take_failures()  # A test that has not passed needs no second verdict.
    if problems := avoided_problems.take():
        vars(report)[_AVOIDED] = problems  # pytest-xdist sends the attributes of a report to the main process.
    if report.when == "call" and not report.skipped and any(mark.name in _FIXTURES for mark in item.own_markers):
        from pykraft.testing.plugin.unused_marks import notes_on

        vars(report)[_UNUSED_MARKS] = list(notes_on(item, item.stash.get(_READ_MARKS, ()), MARKS, _FIXTURES))
    elif report.when == "setup" and report.skipped and (read := item.stash.get(_READ_MARKS, None)):
        from pykraft.testing.plugin.unused_marks import notes_on_skipped

        if notes := list(notes_on_skipped(item, read)):
            vars(report)[_UNUSED_MARKS] = notes
    if blocks := sys.modules.get("pykraft.testing.blocks"):
        if report.when == "call" and report.passed and blocks.unentered:
            vars(report).setdefault(_UNUSED_MARKS, []).extend(blocks.unentered.values())
        blocks.unentered.clear()
    if report.failed and (watching := _loaded()):
        if report.when == "call" and (advice := watching.host_advice()):
            report.sections.append(("why a shared cluster may not have responded", advice))
        fixtures = getattr(item, "fixturenames", ())
        uses_shared = any(name in _FIXTURES for name in fixtures)
        report.sections[:0] = watching.client_sections(fixtures, uses_shared=uses_shared)
        report.sections += watching.sections(fixtures, uses_shared=uses_shared)


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Report the marks that had no effect, and the migration problems that Kafka's controller would have caused."""
    from pykraft.testing.plugin import unused_marks

    marked = (report for group in terminalreporter.stats.values() for report in group if hasattr(report, _UNUSED_MARKS))
    if lines := unused_marks.summary((report.nodeid, getattr(report, _UNUSED_MARKS)) for report in marked):
        terminalreporter.section("calls and marks of pykraft without effect")
        for line in lines:
            terminalreporter.write_line(one_line(line))
    reports = (each for group in terminalreporter.stats.values() for each in group if hasattr(each, _AVOIDED))
    if lines := avoided_problems.summary((each.nodeid, getattr(each, _AVOIDED)) for each in reports):
        terminalreporter.section("problems of Kafka's controller that pykraft avoided")
        for line in lines:
            terminalreporter.write_line(one_line(line))


_READ_MARKS: Final = pytest.StashKey[set[str]]()
"""The stash key for the marks that a test's fixtures have read, including dynamically requested fixtures."""
_HAS_FAILED_SET_UP: Final = pytest.StashKey[bool]()
_UNUSED_MARKS: Final = "pykraft_unused_marks"
_CALLED_XFAIL: Final = "pykraft_called_xfail"
_AVOIDED: Final = "pykraft_avoided_problems"
_FIXTURES: Final = (
    *MARKS,
    "kraft_controller_factory",
    "kraft_cluster_factory",
    "kraft_replay",
    "simulated_brokers",
    "zookeeper_factory",
    "kafka_cluster_factory",
    "kafka_migration_factory",
)
