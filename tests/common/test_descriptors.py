"""The controller and simulated brokers under `ulimit -n 256`, the default of a terminal on macOS."""

import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest

from pykraft.common.address import HostPort
from pykraft.common.descriptors import require_descriptors
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.transport import BlockingConnection
from tests.support.command import started
from tests.support.proxies import open_directly

pytestmark = pytest.mark.integration

TIMEOUT_S = 60.0
SILENT_CONNECTIONS = 350
BROKERS = """
from pykraft.testing import controller, simulated_brokers
with controller() as c, simulated_brokers(c, {count}) as brokers:
    brokers[0].create_topic("orders")
"""


def limited(option, *arguments):
    return ["sh", "-c", f'ulimit {option} 256 && exec "$@"', "sh", sys.executable, *arguments]


@pytest.mark.parametrize(("option", "count"), [("-S -n", 50), ("-n", 30)])
def test_simulated_brokers_start_under_a_low_file_descriptor_limit(option, count):
    subprocess.run(limited(option, "-c", BROKERS.format(count=count)), check=True, timeout=TIMEOUT_S)


def test_simulated_brokers_fail_with_ulimit_advice_if_the_hard_descriptor_limit_is_too_low():
    done = subprocess.run(limited("-n", "-c", BROKERS.format(count=50)), capture_output=True, text=True)
    assert "50 simulated brokers need a limit of" in done.stderr
    assert "cannot raise its limit above 256: start it with `ulimit -n " in done.stderr


def test_idle_connections_do_not_exhaust_the_descriptors_of_active_clients(tmp_path):
    """The test sends CreateTopics because its handler is imported on first use, which needs a file descriptor."""
    require_descriptors(2 * SILENT_CONNECTIONS, "the test's connections")
    any_port = "127.0.0.1:0"
    arguments = ("controller", "--data", tmp_path / "data", "--listen", any_port, "--metrics", any_port)
    with ExitStack() as stack:
        controller = stack.enter_context(started(*arguments, program=limited("-n", "-m", "pykraft")))
        ready = controller.ready

        def client():
            connection = stack.enter_context(BlockingConnection(*HostPort.parse(ready["listener"]), "test", TIMEOUT_S))
            connection.ask(ApiVersionsRequestData(), 0, ApiVersionsResponseData)
            return connection

        established = client()
        for address in (ready["listener"], ready["metrics"]):
            for _ in range(SILENT_CONNECTIONS):
                stack.enter_context(socket.create_connection(HostPort.parse(address), TIMEOUT_S))
        with open_directly(f"http://{ready['metrics']}/healthz", timeout=TIMEOUT_S) as health:
            assert health.status == 200
        request = CreateTopicsRequestData(topics=[CreatableTopic("t", 1, 1)], timeout_ms=10_000)
        for connection in (client(), established):
            assert connection.ask(request, 7, CreateTopicsResponseData).topics[0].name == "t"
    text = controller.stderr
    assert "RLIMIT_NOFILE" in text
    assert "Traceback" not in text
    assert "Too many open files" not in text
