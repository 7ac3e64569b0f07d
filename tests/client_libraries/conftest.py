"""Runs each case on pykraft's cluster, and with PYKRAFT_PROFILE=nightly also on Apache Kafka.

`-k on_pykraft` and `-k on_kafka` select one of them. Cases with the same settings share a cluster. On pykraft, a case
with the mark `faults` gets its own.
"""

import gc
import re
import warnings
from contextlib import ExitStack, closing
from itertools import count

import pytest

from tests.client_libraries.factories import Clients
from tests.client_libraries.targets import SETTINGS, fault_settings, kafka_target, pykraft_target
from tests.support.profile import NIGHTLY

MARKS = (
    "cluster(**settings): the case needs a cluster with these Kafka settings, with _ for .",
    "faults: the case kills, stops or cuts off brokers",
    "pykraft_only: the case does not run on Apache Kafka",
)
CLIENTS_WARNINGS = (
    "ignore::DeprecationWarning",
    "ignore::ResourceWarning",
    "ignore:coroutine .* was never awaited:RuntimeWarning",
)
"""Warning filters: the clients leave sockets and coroutines unclosed, and use their own deprecated names."""

_names = count(1)


def pytest_configure(config):
    for mark in MARKS:
        config.addinivalue_line("markers", mark)


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc):
    """Parametrize `target` with pykraft's cluster and, in nightly runs, Kafka's (unless marked `pykraft_only`).

    This hook must run first, or test ids would depend on pytest's path arguments.
    """
    if "target" not in metafunc.fixturenames:
        return
    quiet = [pytest.mark.filterwarnings(each) for each in CLIENTS_WARNINGS]
    targets = [pytest.param(False, id="on_pykraft", marks=[pytest.mark.integration, *quiet])]
    if NIGHTLY and not metafunc.definition.get_closest_marker("pykraft_only"):
        targets.append(pytest.param(True, id="on_kafka", marks=[pytest.mark.kafka, *quiet]))
    metafunc.parametrize("target", targets, indirect=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Garbage-collect the Kafka clients after each test, so that their warnings do not fail a later test.

    A fixture cannot do that: until the test has ended, its arguments and its log records refer to the clients.
    """
    result = yield
    if "clients" in getattr(item, "fixturenames", ()):
        with warnings.catch_warnings(action="ignore"):
            if logs := item.config.pluginmanager.get_plugin("logging-plugin"):
                logs.caplog_handler.reset()
                logs.report_handler.reset()
            gc.collect()
            gc.freeze()  # The next collection need not look at the survivors again.
    return result


@pytest.fixture(scope="package")
def shared_targets(tmp_path_factory):
    """A function that returns the cluster with some settings, and starts it on the first call."""
    started = {}

    def get(is_kafka, settings, has_faults):
        key = (is_kafka, has_faults, *sorted(settings.items()))
        if key not in started:
            if is_kafka:
                start = kafka_target(tmp_path_factory.mktemp("kafka"), settings, has_relays=has_faults)
            else:
                start = pykraft_target(settings)
            started[key] = stack.enter_context(start)
        return started[key]

    with ExitStack() as stack:
        yield get


@pytest.fixture
def target(request, shared_targets):
    """The cluster that the test runs against, as a `targets.Target`."""
    is_kafka, has_faults = request.param, request.node.get_closest_marker("faults") is not None
    settings = SETTINGS | (fault_settings(is_kafka) if has_faults else {})
    for mark in reversed(list(request.node.iter_markers("cluster"))):
        settings |= {key.replace("_", "."): value for key, value in mark.kwargs.items()}
    if has_faults and not is_kafka:
        with pykraft_target(settings) as own:
            yield own
        return
    shared = shared_targets(is_kafka, settings, has_faults)
    yield shared
    if has_faults:
        shared.heal()
    elif not is_kafka:
        try:
            shared.handle.rules.check()
        finally:
            shared.handle.rules.clear()


@pytest.fixture
def name(request):
    """A name for topics, groups and users that no other case has."""
    return f"{re.sub('[^a-z0-9]+', '-', request.node.originalname.removeprefix('test_'))[:40]}-{next(_names)}x"


@pytest.fixture
def clients(target, name):
    """A `factories.Clients` that creates clients for the test's cluster."""
    with closing(Clients(target.bootstrap_servers, name)) as made:
        yield made
