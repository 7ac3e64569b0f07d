"""A cluster shared between tests gets the same unused-rule checks and failure reports as a function-scoped one."""

import re
import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

TESTS = """
import pytest
from pykraft.testing import cluster

NEVER = {"api": "UnregisterBroker", "error": "NOT_CONTROLLER"}

@pytest.fixture(scope="session")
def shared(kraft_controller_factory):
    controller = kraft_controller_factory()
    controller.on(**NEVER)
    return controller

@pytest.fixture
def c(shared):
    yield shared
    shared.reset()

@pytest.fixture
def with_rule(c):
    c.on(**NEVER)

@pytest.fixture(scope="module")
def servers():
    with cluster(1) as handle:
        yield handle.bootstrap_servers

def test_rule_of_a_wider_fixture(c): pass
def test_unmet(c): c.on(**NEVER)
def test_unmet_of_a_fixture(with_rule): pass
def test_removed(c): c.on(**NEVER).remove()
def test_optional(c): c.on(**NEVER, optional=True)
def test_fired(c, simulated_brokers):
    c.on("BrokerHeartbeat", error="NOT_CONTROLLER")
    simulated_brokers(1)
def test_unmet_of_the_factory(kraft_cluster_factory): kraft_cluster_factory(1).on("Produce", close=True)
def test_report(servers): assert not servers
def test_unrelated(): assert False
def test_unmet_at_the_end(c): c.on(**NEVER)
"""


@pytest.fixture(scope="module")
def printed(tmp_path_factory):
    directory = tmp_path_factory.mktemp("shared")
    (directory / "test_it.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "."]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False).stdout


def test_exactly_the_tests_with_an_unmet_rule_fail(printed):
    unmet = {"test_unmet", "test_unmet_of_a_fixture", "test_unmet_of_the_factory", "test_unmet_at_the_end"}
    assert set(re.findall(r"^ERROR test_it.py::(\w+)", printed, re.MULTILINE)) == unmet
    assert set(re.findall(r"^FAILED test_it.py::(\w+)", printed, re.MULTILINE)) == {"test_report", "test_unrelated"}


def test_a_failure_report_includes_a_shared_cluster_only_if_the_test_used_it(printed):
    _, used, unrelated = re.split(r"_ test_(?:report|unrelated) _", printed)
    assert used.count("- journal of controller") == used.count("- events of controller") == 1
    assert "journal of" not in unrelated


def test_the_repr_of_a_recorded_request_shows_the_api_broker_version_and_result(kraft_controller, simulated_brokers):
    simulated_brokers(1)
    assert re.search(r"BrokerRegistration of broker 2, v\d: ok", repr(kraft_controller.requests("BrokerRegistration")))
