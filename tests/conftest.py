"""pytest setup for all tests: tiers such as `fast` and `kafka`, their order and timeouts, and real Kafka fixtures."""

import gc
import json
import signal
import sys
from collections.abc import Generator, Iterator
from contextlib import nullcontext
from functools import cache
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
lazy import trio

from pykraft.lab import jars
from pykraft.lab.cluster import Lab
from tests.support import idle_clock, situations
from tests.support.defects.plugin import CaughtDefects
from tests.support.jvm import jars_on_demand
from tests.support.log_level import default_log_level
from tests.support.profile import FIRST_SEED, NIGHTLY, seed_id
from tests.support.recording import NIGHTLY_REASON, Recorder, skip_reason
from tests.support.sampling import outside_the_sample
from tests.support.timeouts import timeouts_of
lazy from pykraft.server.node import Node

TIERS = ("fast", "integration", "oracle", "kafka")
RUN_ORDER = ("fast", "integration", "kafka", "oracle")
"""The order in which the tiers run. The short oracle tests keep the workers busy until the last cluster has stopped."""
NEED_ALL_PACKAGES = [Path(__file__).parent / each for each in ("toolkit/ui", "docs/test_site.py")]
"""Test paths that import packages which `tools/setup fast` leaves out. They belong to the tier `integration`."""
YOUNG_OBJECTS_MAX = 20_000
"""The number of new objects after which the garbage collector runs. Python's default makes it run far more often."""
LONG_TIMEOUT_S = 900
"""The timeout outside the tier `fast`, and of all tests in the nightly run, where they try more examples.

It only ends a test that hangs, so it leaves room for a machine on which a test gets a tenth of a core.
"""

# A slow machine fails no property test, and only the nightly run draws other examples each time.
settings.register_profile(
    "pykraft",
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    derandomize=not NIGHTLY,
)
settings.load_profile("pykraft")


def tier_of(item: pytest.Item) -> str:
    """Return the slowest tier whose marker the test has, or `fast` if it has none."""
    return next((tier for tier in reversed(TIERS[1:]) if item.get_closest_marker(tier)), "fast")


@cache
def tier_of_file(path: Path) -> str | None:
    """Return the tier that all tests of a file get from its path, or None."""
    directories = path.relative_to(Path(__file__).parent).parts[:-1]
    by_directory = next((tier for tier in ("kafka", "oracle") if tier in directories), None)
    return by_directory or ("integration" if any(map(path.is_relative_to, NEED_ALL_PACKAGES)) else None)


def sequence_of(item: pytest.Item) -> str:
    """Return the test's file if it shares real Kafka nodes with other tests of that file, or else an empty string."""
    scopes = {each.scope for fixtures in item._fixtureinfo.name2fixturedefs.values() for each in fixtures}
    return item.nodeid.partition("::")[0] if tier_of(item) == "kafka" and "module" in scopes else ""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", action="append", choices=TIERS, help="run this tier only, or with it another --tier")
    parser.addoption("--rewrite", action="store_true", help="write the traces of scenario files anew")
    parser.addoption("--switch-interval", type=float, metavar="S", help="switch threads this often, to provoke races")
    parser.addoption("--record", type=Path, metavar="FILE", help="append each result, for the verdict of tools/test")
    parser.addoption("--listing", type=Path, metavar="FILE", help="write the collected tests, for the nightly run")
    parser.addoption("--selection", type=Path, metavar="FILE", help="run only the tests in this JSON list")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    if NIGHTLY and config.option.hypothesis_seed is None:  # Before the plugin of Hypothesis reads it.
        config.option.hypothesis_seed = FIRST_SEED
    if (path := config.getoption("--record")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(path))
    config.pluginmanager.register(CaughtDefects(config))
    config.pluginmanager.register(situations)
    config.pluginmanager.register(idle_clock)
    # Many tests run a user's pytest, each start of which would take a second longer with this plugin.
    environment = pytest.MonkeyPatch()
    environment.setenv("PYTEST_ADDOPTS", "-p no:schemathesis", prepend=" ")
    environment.setenv("LANGUAGE", "C")  # Otherwise argparse searches the disk for a translation of each of its texts.
    config.add_cleanup(environment.undo)
    # A shell's background job ignores SIGINT. The processes that tests interrupt would inherit that.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Disable the garbage collector during test collection, which creates millions of long-lived objects."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(YOUNG_OBJECTS_MAX)
        gc.enable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    is_wanted = "integration" in (config.getoption("--tier") or TIERS)
    return True if collection_path in NEED_ALL_PACKAGES and not is_wanted else None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark each test with its tier, select the wanted tiers, and order them with the fast one first."""
    is_chosen_by_name = config.option.file_or_dir or config.option.keyword
    for item in () if is_chosen_by_name else outside_the_sample(items):
        item.add_marker("nightly")
    tier_by_item = {}
    for item in items:
        if tier := tier_of_file(item.path):
            item.add_marker(tier)
        tier = tier_by_item[item] = tier_of(item)
        if (NIGHTLY or tier != "fast") and item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_S))
        if item.get_closest_marker("nightly") and not NIGHTLY:
            item.add_marker(pytest.mark.skip(reason=NIGHTLY_REASON))
        item.user_properties.append(("tier", tier))
        if tier == "kafka" and (sequence := sequence_of(item)):
            item.user_properties.append(("sequence", sequence))
    tiers, selection = config.getoption("--tier") or TIERS, config.getoption("--selection")
    names = set(json.loads(selection.read_text()) if selection else (item.nodeid for item in items))
    wanted = dict.fromkeys(item for item in items if tier_by_item[item] in tiers and item.nodeid in names)
    if left_out := [item for item in items if item not in wanted]:
        config.hook.pytest_deselected(items=left_out)
    items[:] = sorted(wanted, key=lambda item: RUN_ORDER.index(tier_by_item[item]))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    if interval_s := item.config.getoption("--switch-interval"):
        sys.setswitchinterval(interval_s)  # For each test, since commands set their own.
    needs_jars = tier_of(item) in ("oracle", "kafka")
    with default_log_level(item), timeouts_of(item), jars_on_demand() if needs_jars else nullcontext():
        return (yield)


def pytest_collection_finish(session: pytest.Session) -> None:
    if path := session.config.getoption("--listing"):
        path.write_text(json.dumps([(tier_of(item), item.nodeid, sequence_of(item)) for item in session.items]))


def pytest_make_parametrize_id(val: object, argname: str) -> str | None:
    """Show nightly seeds in test ids relative to the first seed, so that a test has the same id in every run."""
    return seed_id(val) if argname == "seed" and isinstance(val, int) else None


def pytest_report_teststatus(report: pytest.TestReport) -> tuple[str, str, str] | None:
    """Report skipped nightly tests in a category of their own, so that they are counted but not listed."""
    return ("nightly", "n", "NIGHTLY") if report.skipped and skip_reason(report) == NIGHTLY_REASON else None


@pytest.fixture
def rewrite(request: pytest.FixtureRequest) -> bool:
    """Whether `--rewrite` was given, which regenerates the traces in scenario files (tests/support/trace_files)."""
    return bool(request.config.getoption("--rewrite"))


@pytest.fixture(scope="session")
def kafka_class_path() -> str:
    """The class path of Kafka 3.9.1; fetched through Maven when it is not there yet."""
    return jars.ensure()


@pytest.fixture
def lab(tmp_path: Path, kafka_class_path: str) -> Iterator[Lab]:
    """Real Kafka 3.9.1 processes in a folder of their own, ended after the test."""
    with Lab(tmp_path / "lab") as lab:
        yield lab


@pytest.fixture
async def node(nursery: trio.Nursery) -> Node:
    """A running controller, on a real socket."""
    from pykraft.testing import serve_controller

    return await serve_controller(nursery, seed=1)
