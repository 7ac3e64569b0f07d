"""Tests in-process nodes when the test's process uses frozen clocks, forks, gevent, pyfakefs and the like."""

import gc
import multiprocessing
import socket
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest
import time_machine
import trio
from freezegun import freeze_time

from pykraft.common.host import CHILD_PROCESS_FIXTURE
from pykraft.common.ports import HeldPort
from pykraft.core.log.files import DirectoryLock
from pykraft.journal.file import JournalFile
from pykraft.testing import WaitTimeoutError, cluster
from tests.client_libraries.factories import Clients

pytestmark = [pytest.mark.integration, pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")]

WAIT_S = 60
FORK = multiprocessing.get_context("fork")
CLOCKS = {
    "freezegun": lambda: freeze_time("2024-01-01"),
    "time-machine": lambda: time_machine.travel(1_700_000_000, tick=False),
    "patch": lambda: patch.multiple(time, **dict.fromkeys(("time", "time_ns", "monotonic", "sleep"), lambda *_: 0)),
}


@pytest.fixture
def c():
    with cluster(release="4.1", broker_session_timeout_ms=1000) as handle:
        handle.create_topic("orders", assignments=[[1, 2, 3]])
        yield handle


@pytest.fixture
def write(c):
    def send():
        errors = []
        producer.produce("orders", b"x", on_delivery=lambda error, _: errors.append(error))
        producer.flush(WAIT_S)
        assert errors == [None]

    with closing(Clients(c.bootstrap_servers, "g")) as clients:
        producer = clients.confluent_producer()
        send()
        yield send


def python(*arguments, directory=None):
    done = subprocess.run([sys.executable, *arguments], cwd=directory, capture_output=True, text=True, timeout=200)
    return done.returncode, done.stdout + done.stderr


def pytest_on(source, directory):
    (directory / "test_user.py").write_text(source)
    return python("-m", "pytest", "-v", "--tb=short", directory=directory)


@pytest.mark.parametrize("clock", CLOCKS)
def test_sessions_waits_and_timestamps_use_real_time_when_the_test_mocks_the_clock(c, write, clock):
    begun_ms = int(time.time() * 1000)
    with CLOCKS[clock]():
        c.broker(1).kill()
        write()
        with pytest.raises(WaitTimeoutError):
            c.wait_request("EndTxn", timeout_s=0.05)
        record = c.produce("orders", "x")
    assert begun_ms <= record.timestamp_ms <= time.time() * 1000
    c.wait_request("BrokerHeartbeat", since=c.mark(), timeout_s=WAIT_S)


def test_a_cluster_uses_real_time_even_if_the_clock_is_frozen_before_pykraft_is_imported():
    source = """
import time, freezegun, time_machine
begun_ms = time.time() * 1000
with time_machine.travel(0, tick=False), freezegun.freeze_time("2024-01-01"):
    time.sleep = time.clock_gettime = None
    from pykraft.testing import cluster
    with cluster(2, broker_session_timeout_ms=1000) as c:
        c.create_topic("orders", assignments=[[1, 2]])
        c.broker(1).kill()
        assert c.produce("orders", "x").timestamp_ms > begun_ms
"""
    code, output = python("-c", source)
    assert code == 0, output


def test_a_forked_worker_holds_no_socket_of_a_broker(c, write):
    address = "127.0.0.1", c.broker(1).port
    with FORK.Pool(1) as pool:
        pool.apply(int)
        c.broker(1).kill()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address, WAIT_S)
        write()
        c.broker(1).start()
        c.restart()


def test_a_forked_worker_does_not_inherit_the_journal_and_data_directory_locks(tmp_path):
    journal, lock = JournalFile(tmp_path / "journal", "controller"), DirectoryLock(tmp_path)
    with FORK.Pool(1) as pool:
        pool.apply(int)
        journal.close()
        lock.release()
        JournalFile(tmp_path / "journal", "controller").close()
        assert pool.apply(DirectoryLock, [tmp_path])


def test_a_forked_child_cannot_use_the_handle_and_does_not_end_the_cluster():
    source = """
import os, sys
from pykraft.testing import cluster
with cluster(1) as c:
    if not (child := os.fork()):
        c.produce("orders", "x")
    os.waitpid(child, 0)
    assert (c.data_directory / "meta.properties").exists()
    assert c.produce("orders", "x").offset == 0
"""
    code, output = python("-c", source)
    assert code == 0, output
    assert "forked" in output


async def test_the_blocking_handle_works_in_a_trio_test():
    with cluster(1) as c:
        c.create_topic("orders")
        await trio.lowlevel.checkpoint()
        assert [c.produce("orders", "x")] == c.records("orders")


def test_an_in_process_cluster_does_not_call_gc_freeze_for_a_large_image(monkeypatch):
    monkeypatch.setattr("pykraft.common.collector.FROZEN_OBJECTS_MIN", 0)
    monkeypatch.setattr("pykraft.common.collector._owns_process", False)
    with patch.object(gc, "freeze") as freeze, cluster(1) as c:
        c.create_topic("orders")
        c.restart()
    freeze.assert_not_called()


def test_the_limit_of_open_files_leaves_room_for_replication_and_clients():
    source = """
import resource, socket
resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
from pykraft.testing import cluster
with cluster(12, broker_session_timeout_ms=60_000, replica_lag_time_max_ms=60_000) as c:
    clients = [socket.create_connection((each.host, each.port)) for each in c.brokers.values() for _ in range(15)]
    c.create_topic("orders", partitions=12, replication_factor=12)
    for _ in range(12):
        c.produce("orders", "x")
"""
    code, output = python("-c", source)
    assert (code, "RLIMIT_NOFILE" in output) == (0, False), output


@pytest.mark.parametrize(
    ("library", "head", "fixture"),
    [("gevent", "from gevent import monkey; monkey.patch_all()", ""), ("pyfakefs", "", "fs")],
)
def test_the_error_under_gevent_or_pyfakefs_names_the_cause_and_a_working_fixture(tmp_path, library, head, fixture):
    source = f"""{head}
import json, subprocess, sys, pytest
from confluent_kafka import Producer
{CHILD_PROCESS_FIXTURE}
def test_inside(kraft_cluster, {fixture}): pass
def test_started_later(request, {fixture}): request.getfixturevalue("kraft_controller")
def test_recipe(kafka, {fixture}):
    producer = Producer({{"bootstrap.servers": kafka["bootstrap_servers"]}})
    producer.produce("orders", "x")
    assert producer.flush(60) == 0
"""
    _, output = pytest_on(source, tmp_path)
    assert "test_recipe PASSED" in output, output
    assert output.partition("short test summary")[0].count(f"because {library} has") == 2, output
    assert CHILD_PROCESS_FIXTURE in (Path(__file__).parents[2] / "docs/test-process.md").read_text()


@pytest.mark.parametrize("name", ["controller", "cluster", "kafka_migration", "replay"])
def test_a_first_import_under_pyfakefs_names_the_cause(name):
    patch = "from pyfakefs.fake_filesystem_unittest import Patcher; Patcher().setUp()"
    _, output = python("-c", f"{patch}; from pykraft.testing import {name}")
    assert "because pyfakefs has" in output, output


def test_a_test_with_pyfakefs_passes_beside_a_shared_cluster_that_it_does_not_use(tmp_path):
    source = """
import pytest
from confluent_kafka.admin import AdminClient, NewTopic
@pytest.fixture(scope="session", autouse=True)
def kafka(kraft_cluster_factory):
    return kraft_cluster_factory(1, broker_session_timeout_ms=600_000)
def test_first(fs): pass
def test_later(fs, kafka): pass
def test_used(fs, kafka):
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap_servers})
    # The request itself must end: with an open one, confluent-kafka hangs at the exit of Python 3.15.
    admin.create_topics([NewTopic("orders", 1, 1)], request_timeout=3)["orders"].result()
"""
    _, output = pytest_on(source, tmp_path)
    assert "test_first PASSED" in output, output
    assert "test_later PASSED" in output, output
    assert "because pyfakefs has" in output.partition("why a shared cluster")[2], output


def test_a_shared_cluster_outlives_another_test_with_pyfakefs(tmp_path):
    source = """
import pytest
from confluent_kafka import Producer
shared = []
def test_before(kraft_cluster_factory):
    shared.append(kraft_cluster_factory(1))
    shared[0].create_topic("orders")
def test_meanwhile(fs):
    with pytest.raises(Exception, match="pyfakefs"):
        shared[0].create_topic("other")
    shared[0].wait_request("BrokerHeartbeat", since=shared[0].mark(), timeout_s=60)
def test_after():
    shared[0].produce("other", "x")
"""
    code, output = pytest_on(source, tmp_path)
    assert code == 0, output


@pytest.mark.parametrize(
    "use",
    [
        "from pykraft.cli.main import main; sys.exit(main(['log', 'dump', '.']))",
        "from pykraft import open_log",
        "from pykraft.testing import cluster",
        "from pykraft.testing import pytest_plugin as p; next(p.kraft_cluster.__wrapped__(None))",
    ],
)
def test_the_error_on_windows_suggests_wsl_or_the_container(use):
    windows = "sys.platform = 'win32'; sys.modules['fcntl'] = sys.modules['resource'] = None; del signal.SIGHUP"
    code, output = python("-c", f"import signal, sys, pytest, trio; {windows}; {use}")
    assert code
    last = [line for line in output.splitlines() if not line.startswith("lazy import of")][-1]  # Python's own note
    assert all(each in last for each in ("WSL", "container")), output


@pytest.mark.parametrize(("platform", "is_held"), [("linux", True), ("darwin", False)])
def test_a_port_is_reserved_only_on_platforms_where_a_reserved_port_refuses_connections(platform, is_held):
    with patch.object(sys, "platform", platform), closing(HeldPort("127.0.0.1", 0)) as held:
        assert [each.fileno() >= 0 for each in held._sockets] == [is_held]
