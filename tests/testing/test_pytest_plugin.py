"""Tests the pytest plugin by running sample user tests with it."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

ROOT: Final = Path(__file__).parents[2]


def run(folder: Path, text: str, *options: str, path: str | None = None) -> str:
    """Write `text` as a test file, run pytest on it, and return the output."""
    (folder / "test_it.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-W", "error", *options, "."]
    environment = {
        "PYTHONPATH": str(ROOT),
        "PATH": path or "/usr/bin:/bin",
        "PYTEST_ADDOPTS": os.environ["PYTEST_ADDOPTS"],
    }
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


@pytest.mark.integration
def test_a_failed_tests_report_shows_its_controllers_requests_and_events(tmp_path: Path) -> None:
    printed = run(
        tmp_path,
        """
import pykraft.testing

def test_with_fixtures(kraft_controller, simulated_brokers):
    kraft_controller.on("BrokerHeartbeat", broker=2, error="NOT_CONTROLLER")
    simulated_brokers(1)
    assert False

def test_without():
    with pykraft.testing.controller(node_id=77):
        assert False

def test_that_has_nothing_to_do_with_it():
    assert False
""",
    )
    first, second, third = printed.split("____ test_")[1:]
    assert "journal of controller 1 at 127.0.0.1:" in first
    assert "BrokerHeartbeat v1: NOT_CONTROLLER" in first
    assert "on('BrokerHeartbeat', broker=2, error='NOT_CONTROLLER')" in first
    assert "broker_registered broker_id=2" in first
    assert "INFO     pykraft." in first
    assert "events of controller 77 at 127.0.0.1:" in second
    assert "controller 1 " not in second
    assert "controller" not in third.partition("short test summary")[0]


@pytest.mark.integration
def test_a_module_scoped_controller_checks_and_removes_each_tests_own_fault_rules(tmp_path: Path) -> None:
    printed = run(
        tmp_path,
        """
import pytest

@pytest.fixture(scope="module")
def shared(kraft_controller_factory):
    controller = kraft_controller_factory(release="3.8")
    controller.on("Vote", error="NOT_CONTROLLER", optional=True)
    return controller

def test_one(shared):
    shared.on("CreateTopics", error="NOT_CONTROLLER", times=None)

def test_another(shared, simulated_brokers):
    simulated_brokers(1, controller=shared)[0].create_topic("orders")
    assert len(shared.rules) == 1

def test_that_the_first_has_failed_at_its_end():
    pass
""",
    )
    assert "ERROR at teardown of test_one" in printed
    assert "UnmetRuleError: <on('CreateTopics', times=None, error='NOT_CONTROLLER'): applied to 0 of 0>" in printed
    assert "3 passed, 1 error" in printed


REAL: Final = """
import pytest

def test_zookeeper(zookeeper):
    pass

@pytest.mark.kafka_broker(release="4.4.0")
def test_broker(kafka_broker):
    pass

def test_cluster(kafka_cluster_factory):
    kafka_cluster_factory(brokers=2)
"""


@pytest.mark.integration
def test_tests_that_need_real_kafka_are_skipped_if_java_is_missing(tmp_path: Path) -> None:
    printed = run(tmp_path, REAL, "-rs", path=str(tmp_path))
    assert printed.count("cannot run here: not found on the PATH: java") == 3
    assert "Kafka 4.4.0 cannot run here" in printed
    assert "3 skipped" in printed


@pytest.mark.integration
def test_loading_the_plugin_imports_nothing_of_the_server() -> None:
    code = "import sys, pykraft.testing.pytest_plugin; print(*(name for name in sys.modules if 'pykraft' in name))"
    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True)
    loaded = {name.removeprefix("pykraft.") for name in done.stdout.split()}
    small = {"errors", "common", "common.host", "common.terminal", "common.wording", "testing.avoided_problems"}
    assert loaded - small == {"pykraft", "testing", "testing.pytest_plugin", "testing.plain_imports"}


@pytest.mark.integration
def test_the_documented_example_tests_with_simulated_brokers_pass(tmp_path: Path) -> None:
    options = ["-q", "-c", "/dev/null", "--rootdir", str(tmp_path)]
    path = ROOT / "docs/examples/test_simulated_brokers.py"
    printed = run(tmp_path, path.read_text(), *options)
    assert " passed in " in printed, printed
    assert "failed" not in printed
    assert "error" not in printed


@pytest.mark.kafka
def test_the_documented_example_tests_with_real_kafka_pass(tmp_path: Path, kafka_class_path: str) -> None:
    options = ["-q", "-c", "/dev/null", "--rootdir", str(tmp_path)]
    printed = run(tmp_path, (ROOT / "docs/examples/test_real_kafka.py").read_text(), *options)
    assert " passed in " in printed, printed
    assert "skipped" not in printed


@pytest.mark.integration
def test_a_failed_teardown_leaves_no_rule_on_a_shared_controller(tmp_path):
    printed = run(
        tmp_path,
        """
import pytest

@pytest.fixture(scope="module")
def c(kraft_controller_factory):
    c = kraft_controller_factory()
    c.on("DeleteTopics", drop=True, optional=True)
    return c

@pytest.fixture
def client(c):
    c.on("CreateTopics", drop=True)
    yield
    raise TimeoutError("the client did not close")

def test_first(c, client):
    c.on("BrokerRegistration", drop=True)

def test_second(c):
    [rule] = c.rules
    assert "DeleteTopics" in repr(rule)
""",
    )
    assert "2 passed, 1 error" in printed
    assert "E       TimeoutError" in printed


@pytest.mark.integration
def test_in_a_migration_a_timeout_fails_one_test_and_ctrl_c_ends_the_session(tmp_path):
    printed = run(
        tmp_path,
        """
import os, signal, pytest

@pytest.mark.timeout(600)
@pytest.mark.kafka_migration(simulated=True)
@pytest.mark.parametrize("number", [signal.SIGALRM, signal.SIGINT])
def test_interrupted(kafka_migration, number):
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signals = [number]

    def interrupt(request):
        if signals:
            os.kill(os.getpid(), signals.pop())
        return True

    kafka_migration.controller.on("DeleteTopics", drop=True)  # This rule never fires.
    kafka_migration.controller.on("BrokerRegistration", when=interrupt, drop=True, times=None)
    kafka_migration.advance("dual-write")

def test_that_is_not_reached():
    pass
""",
        # A signal can arrive between `open()` and its `with` block, and Python then warns of an unclosed file.
        "-Wignore:unclosed file:ResourceWarning",
    )
    assert "! KeyboardInterrupt !" in printed
    assert " 1 failed in " in printed
    assert "Traceback" not in printed
    assert "Failed: Timeout" in printed


@pytest.mark.integration
def test_a_failed_set_up_leaves_no_rule_on_a_shared_controller(tmp_path):
    printed = run(
        tmp_path,
        """
import pytest

@pytest.fixture(scope="module")
def c(kraft_controller_factory):
    c = kraft_controller_factory()
    c.on("DeleteTopics", drop=True, optional=True)
    return c

@pytest.fixture
def client(c):
    c.on("CreateTopics", drop=True)
    raise TimeoutError("the client did not connect")

@pytest.fixture(scope="module")
def missing_client(c):
    c.on("CreateTopics", drop=True)
    pytest.skip("the client is not installed")

def test_failed(client):
    pass

@pytest.mark.skip
def test_skipped_by_a_mark(client):
    pass

@pytest.mark.xfail
def test_expected_to_fail(client):
    pass

def test_skipped_by_a_fixture(missing_client):
    pass

def test_last(c):
    [rule] = c.rules
    assert "DeleteTopics" in repr(rule)
""",
    )
    assert "= 1 passed, 2 skipped, 1 xfailed, 1 error in " in printed


@pytest.mark.integration
def test_in_a_trio_test_a_timeout_fails_once_and_ctrl_c_ends_the_session(tmp_path):
    printed = run(
        tmp_path,
        """
import signal, pytest

@pytest.mark.trio
@pytest.mark.timeout(600)
@pytest.mark.parametrize("number", [signal.SIGALRM, signal.SIGINT])
async def test_interrupted(kraft_controller, number):
    signal.signal(signal.SIGINT, signal.default_int_handler)
    kraft_controller.on("DeleteTopics", drop=True)  # This rule never fires.
    signal.raise_signal(number)

def test_that_is_not_reached():
    pass
""",
    )
    assert "= 2 failed in " in printed
    assert "Interrupted: KeyboardInterrupt" in printed


@pytest.mark.integration
def test_a_relative_jar_cache_stays_in_place_when_a_test_changes_the_directory(tmp_path):
    (tmp_path / "conftest.py").write_text("import os\nos.environ['PYKRAFT_JARS'] = 'cache'\n")
    printed = run(
        tmp_path,
        """
from pykraft.lab import jars

def test_elsewhere(tmp_path, monkeypatch, pytestconfig):
    monkeypatch.chdir(tmp_path)
    assert jars.cache_folder() == pytestconfig.invocation_params.dir / "cache"
""",
    )
    assert "= 1 passed in " in printed


@pytest.mark.integration
def test_a_skip_excuses_only_the_unfired_rules_of_the_skipped_test(tmp_path):
    printed = run(
        tmp_path,
        """
import pytest

@pytest.fixture(scope="module")
def shared(kraft_controller_factory):
    c = kraft_controller_factory()
    c.on("DeleteTopics", drop=True)
    return c

def test_without_java(shared, kraft_controller, kafka_cluster_factory):
    shared.on("CreateAcls", drop=True)
    kraft_controller.on("BrokerRegistration", drop=True)
    kafka_cluster_factory(controller=kraft_controller)

def test_with_an_unfired_rule(shared):
    shared.on("CreateTopics", drop=True)

def test_that_ends_the_shared_controller():
    pass
""",
        path=str(tmp_path),
    )
    assert "= 2 passed, 1 skipped, 2 errors in " in printed
    assert "ERROR test_it.py::test_without_java" not in printed


@pytest.mark.integration
def test_a_lasting_rule_of_a_function_scoped_fixture_stays_if_no_set_up_of_its_test_has_failed(tmp_path):
    printed = run(
        tmp_path,
        """
import pytest

@pytest.fixture(scope="module")
def c(kraft_controller_factory):
    return kraft_controller_factory()

@pytest.fixture
def missing_client():
    pytest.skip("the client is not installed")

@pytest.fixture
def lasting_rule(c):
    c.on("DeleteTopics", drop=True)

def test_skipped_by_a_fixture(c, missing_client):
    pass

def test_that_adds_the_rule(lasting_rule):
    pass

@pytest.mark.skip
def test_skipped_by_a_mark():
    pass

def test_last(c):
    [rule] = c.rules
    assert not rule.optional
    rule.remove()
""",
    )
    assert "= 2 passed, 2 skipped in " in printed


@pytest.mark.integration
def test_a_call_of_xfail_excuses_an_unfired_rule_but_a_failure_or_a_skipped_subtest_does_not(tmp_path):
    printed = run(
        tmp_path,
        """
import pytest

def test_called(kraft_controller):
    kraft_controller.on("CreateTopics", drop=True)
    pytest.xfail("not yet")

@pytest.mark.xfail(raises=KeyError)
def test_marked(kraft_controller):
    kraft_controller.on("CreateTopics", drop=True)
    raise KeyError

def test_subtest(kraft_controller, subtests):
    kraft_controller.on("CreateTopics", drop=True)
    with subtests.test():
        pytest.skip("not here")
""",
    )
    errors = [name for name in ("called", "marked", "subtest") if f"ERROR at teardown of test_{name}" in printed]
    assert errors == ["marked", "subtest"], printed


@pytest.mark.integration
def test_a_test_may_use_several_clusters_and_fixtures_of_its_own(tmp_path: Path) -> None:
    printed = run(
        tmp_path,
        """
import pytest

def test_both(kraft_controller, kraft_quorum, simulated_brokers):
    for each in kraft_controller, kraft_quorum:
        assert simulated_brokers(1, controller=each)[0].cluster_id == each.cluster_id

class TestUnderAutouse:
    @pytest.fixture(autouse=True)
    def _controller(self, kraft_controller):
        pass

    @pytest.mark.kraft_controller(node_id=7)
    def test_quorum(self, kraft_quorum):
        assert kraft_quorum.leader

@pytest.mark.kraft_controller(node_id=7)
@pytest.mark.kraft_quorum(controllers=1, node_id=7)
@pytest.mark.parametrize("name", ["kraft_controller", "kraft_quorum"])
def test_parametrized(request, name):
    assert request.getfixturevalue(name).node_id == 7

def test_guess(kraft_controller, kraft_quorum, simulated_brokers):
    with pytest.raises(pytest.fail.Exception, match="controller="):
        simulated_brokers(1)

@pytest.fixture
def slow_controller(kraft_controller):
    kraft_controller.on("UnregisterBroker", delay_s=1)
    yield kraft_controller
    kraft_controller.rules.clear()

def test_a_fixture_may_clear_a_rule_that_never_fired(slow_controller):
    assert [rule.applied for rule in slow_controller.rules] == [0]
""",
    )
    assert "6 passed" in printed, printed
