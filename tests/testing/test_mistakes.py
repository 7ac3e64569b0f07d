"""Misusing a test fixture raises an error that shows the correct usage, and method names are consistent."""

import asyncio
import contextlib
import re
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
import trio

from pykraft import testing
from pykraft.errors import PykraftError
from pykraft.testing import blocks
from pykraft.testing.migration import local_cluster

pytestmark = pytest.mark.integration
LOOPS = pytest.mark.parametrize("run", [lambda main: asyncio.run(main()), trio.run], ids=["asyncio", "trio"])


@pytest.fixture(scope="module")
def c():
    with testing.cluster(2, topics={"orders": 3}) as c:
        yield c


@pytest.fixture
def m():
    with testing.kafka_migration(simulated=True, topics={"orders": 1}) as m:
        yield m


@pytest.mark.parametrize(
    ("start", "options", "named"),
    [
        ("cluster", {"version": "4.1"}, "The options are brokers"),
        ("cluster", {"config": {"num.partitions": 3}}, "settings by itself"),
        ("cluster", {"topics": ["orders"]}, "{'orders': 3}"),
        ("cluster", {"brokers": "3"}, "number of brokers"),
        ("cluster", {"racks": 3}, "racks=3: give a list"),
        ("controller", {"release": 3.9}, "'3.9'"),
        ("controller", {"cluster_id": 5}, "cluster_id=5"),
        ("kafka_migration", {"simulated": True, "topics": ["orders"]}, "{'orders': 3}"),
        ("kafka_migration", {"simulated": True, "folder": 3}, "folder=3"),
        ("small_zookeeper", {"brokers": 3}, "[1, 2]"),
        ("async_cluster", {}, "async with async_cluster"),
    ],
)
def test_an_invalid_fixture_option_raises_an_error_with_a_usage_hint(start, options, named):
    with pytest.raises(PykraftError, match=re.escape(named)), getattr(testing, start)(**options):
        pass


@pytest.mark.parametrize(
    ("call", "error", "named"),
    [
        (lambda c: c.wait_records("orders", timeout=5), TypeError, "did you mean timeout_s"),
        (lambda c: c.wait_records("orders", 5), TypeError, "count="),
        (lambda c: c.create_topic("t", partitions="3"), testing.FaultError, "partitions='3'"),
        (lambda c: c.on("Produce", delay_s="1s"), testing.FaultError, "seconds"),
        (lambda c: c.wait(lambda: True), TypeError, "one argument"),
        (lambda c: c.wait_records("orders", timeout_ms=500), TypeError, "timeout_s (in seconds)"),
        (lambda c: c.on("Produce", delay_ms=500), testing.FaultError, "(in seconds)"),
        (lambda c: c.consume, AttributeError, "It has address"),
        (lambda c: c.create_topic("audit", assignments=[1]), testing.FaultError, "[[2, 3]]"),
        (lambda c: c.inject("freeze", 1), testing.FaultError, "name=value"),
        (lambda c: c.wait_consumed("orders", timeout_s=1), PykraftError, "give the group.id"),
        (lambda c: c.broker(1).shutdown, AttributeError, "shut_down"),
        (lambda c: c.leader.bootstrap_servers, AttributeError, "kraft_cluster"),
        (lambda c: c.brokers[0], KeyError, "[1, 2]"),
        (lambda c: c.kill(2), TypeError, "broker(id).kill()"),
        (lambda c: c.restart(broker=2), TypeError, "broker(id).restart()"),
        (lambda c: c.inject("network_partition"), testing.FaultError, "'isolate'"),
        (lambda c: c.chaos(seed=1).wait(), AttributeError, "with chaos("),
        (lambda c: c[1], KeyError, "3000"),
        (lambda c: testing.cluster().bootstrap_servers, AttributeError, "with cluster("),
    ],
)
def test_misusing_a_test_clusters_methods_raises_an_error_that_shows_the_correct_usage(c, call, error, named):
    with pytest.raises(error, match=re.escape(named)):
        call(c)


def test_calling_create_topic_on_a_migration_raises_and_suggests_controller_create_topic(m):
    with pytest.raises(AttributeError, match=r"write controller\.create_topic"):
        m.create_topic("payments")


def test_a_type_error_from_a_users_callback_propagates_unchanged(c):
    with pytest.raises(TypeError, match=r"^unsupported operand"):
        c.read(lambda image: image + 1)


def test_an_exception_from_a_callback_decorated_with_mock_patch_propagates_unchanged(c):
    @mock.patch("os.getcwd")
    def patched(image, getcwd):
        raise LookupError

    with pytest.raises(LookupError):
        c.read(patched)


def test_a_users_annotations_may_name_what_only_a_type_checker_imports(c):
    class Tagged(testing.SimulatedBroker):
        def tag(self, name: Unimported):  # noqa: F821 - as with an import under TYPE_CHECKING
            pass

    def is_never(request: Unimported):  # noqa: F821 - as with an import under TYPE_CHECKING
        return False

    with pytest.raises(testing.FaultError, match="did you mean name"):
        Tagged.__new__(Tagged).tag(nme=7)
    with pytest.raises(PykraftError, match="Vote"):
        c.wait_request("Vote", when=is_never, timeout_s=0)


def test_a_simulated_broker_subclass_keeps_its_own_exceptions_and_gets_hints_for_keyword_typos():
    class Tagged(testing.SimulatedBroker):
        def tag(self, name):
            raise LookupError(name)

    broker = Tagged.__new__(Tagged)
    with pytest.raises(LookupError):
        broker.tag(name=7)
    with pytest.raises(testing.FaultError, match="did you mean name"):
        broker.tag(nme=7)


def test_controller_is_only_a_sync_context_manager_and_async_controller_only_an_async_one():
    kinds = contextlib.AbstractContextManager, contextlib.AbstractAsyncContextManager
    made = testing.controller(), testing.async_controller()
    blocks.unentered.clear()  # They are not meant to start.
    assert [[isinstance(block, kind) for kind in kinds] for block in made] == [[True, False], [False, True]]


@LOOPS
def test_async_with_on_a_sync_context_manager_suggests_plain_with(run):
    async def main():
        async with testing.controller():
            pass

    with pytest.raises(testing.FaultError, match="with controller"):
        run(main)


def test_the_controller_context_manager_works_as_a_decorator():
    @testing.controller()
    def threads():
        return threading.active_count()

    assert min(threads(), threads()) > 1


@LOOPS
def test_a_timeout_suggests_async_cluster_only_if_the_wait_blocked_an_event_loop(c, run):
    rule = c.on("DeleteAcls", drop=True, optional=True)

    def mentions():
        found = []
        for wait, *args in (
            (c.wait_records, "t"),
            (c.wait_request, "DeleteAcls"),
            (c.broker(1).wait, callable),
            [rule.wait],
        ):
            with pytest.raises(PykraftError) as raised:
                wait(*args, timeout_s=0.01)
            found.append(str(raised.value).count("async_cluster"))
        return found

    async def main():
        return mentions(), await testing.in_thread(mentions)

    assert run(main) == ([1] * 4, [0] * 4)


@LOOPS
def test_leaving_an_async_with_block_ends_the_injected_fault(c, run):
    async def main():
        async with testing.AsyncCluster(c).inject("freeze", broker=2) as fault:
            assert fault.sync.ended_ms is None
        return fault.sync.ended_ms

    assert run(main) is not None


def test_async_inject_can_be_passed_to_asyncio_create_task(c):
    async def main():
        async with await asyncio.create_task(testing.AsyncCluster(c).inject("freeze", broker=2)) as fault:
            return fault.sync.brokers

    assert asyncio.run(main()) == (2,)


def test_initial_topics_have_a_replica_on_every_broker_and_still_exist_after_a_data_reset(c):
    c.reset(data=True)
    partitions = c.read(lambda image: image.topics_by_name["orders"].partitions)
    assert [sorted(state.replicas) for state in partitions.values()] == [[1, 2]] * 3


@pytest.mark.parametrize("verb", ["stop", "shut_down", "restart"])
def test_cluster_and_migration_brokers_have_the_same_stop_and_restart_methods(c, m, verb):
    epoch, runs = c.broker(1).epoch, verb == "restart"
    for broker in c.broker(1), m.broker(1):
        getattr(broker, verb)()
    assert (c.broker(1).running, m.broker(1).is_running) == (runs, runs)
    c.broker(1).restart()
    assert (c.broker(1).epoch > epoch, c.broker(1).fenced) == (True, False)


def test_kafka_migration_with_an_unsupported_release_suggests_only_releases_up_to_3_9():
    with pytest.raises(PykraftError, match=r"3\.9$"), testing.kafka_migration(simulated=True, release="2.8"):
        pass


def test_errors_distinguish_a_controller_that_has_not_started_from_a_stopped_one(m):
    with pytest.raises(testing.ControllerError, match="advance"):
        m.controller.create_topic("t")
    m.advance("quorum")
    m.controllers.stop()
    with pytest.raises(testing.ControllerError, match="stopped"):
        m.controller.create_topic("t")


def test_a_migrations_timeout_error_mentions_a_stopped_broker_only_once(m):
    m.broker(1).stop()
    with pytest.raises(testing.WaitTimeoutError) as raised:
        m.advance("quorum", timeout_s=0.5)
    assert str(raised.value).count("broker 1 is not running") == 1


def test_advance_waits_for_a_broker_that_another_thread_starts(m, monkeypatch):
    monkeypatch.setattr(local_cluster, "STOPPED_BROKER_TIMEOUT_S", 0)
    m.broker(1).stop()

    def start_later():
        time.sleep(0.5)
        m.broker(1).start()

    # A pool's thread outlives its task. Otherwise `advance` could see a thread's end before the broker's start.
    with ThreadPoolExecutor() as pool:
        started = pool.submit(start_later)
        m.advance("quorum")
    started.result()
    assert m.controller.is_running


NEWCOMER = """
import pytest

@pytest.mark.kafka_cluster(release="4.1")
def test_other_mark(kraft_cluster): pass

@pytest.mark.kraft_cluster(brokers=1)
def test_factory(kraft_cluster_factory): pass

@pytest.mark.kraft_controller(node_id=5)
@pytest.mark.kraft_controller(release="4.1")
def test_two_marks(kraft_controller): pass

@pytest.mark.kraft_controller(node_id=5)
@pytest.mark.parametrize("name", ["kraft_controller", "tmp_path"])
def test_used_in_one_run(request, name): request.getfixturevalue(name)

@pytest.mark.zookeeper
def test_only_for_selection(): pass

@pytest.mark.kafka_migration(simulated=True, version="4.1", listeners="")
def test_word_that_is_no_option(request):
    with pytest.raises(Exception, match="version"):
        request.getfixturevalue("kafka_migration")

def test_no_block(kraft_cluster): kraft_cluster.chaos(seed=1)

@pytest.mark.kafka_migration(simulated=True)
def test_stopped_broker(kafka_migration, monkeypatch):
    monkeypatch.setattr("pykraft.testing.migration.local_cluster.STOPPED_BROKER_TIMEOUT_S", 0)
    kafka_migration.broker(1).stop()
    with pytest.raises(Exception, match="the test has stopped"):
        kafka_migration.advance("quorum")
"""


def test_the_plugin_reports_pytest_marks_that_have_no_effect(tmp_path):
    (tmp_path / "test_it.py").write_text(NEWCOMER)
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error"]
    printed = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    assert re.findall(r"::(\w+): .*no effect", printed) == [
        "test_factory",
        "test_other_mark",
        "test_two_marks",
        "test_word_that_is_no_option",
    ]
    assert re.findall(r"::(\w+): .*only in a block", printed) == ["test_no_block"]
    assert "9 passed" in printed


def test_the_rollback_error_after_finalization_does_not_suggest_calling_advance(m):
    m.advance("finalized")
    with pytest.raises(PykraftError, match="finalized") as raised:
        m.rollback()
    assert "advance(" not in str(raised.value)
