"""A controller without optional features starts without importing them."""

import json
import subprocess
import sys

import pytest

from pykraft.common.address import HostPort
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.transport import BlockingConnection

LIBRARIES = "asyncio cryptography h11 http jwt kazoo multiprocessing prometheus_client"
PACKAGES = "broker chaos conformance core.migration faults lab rehearsal simulator testing toolkit zookeeper"
MODULES = "server.gated_node server.http server.metrics server.migration"
NOT_IMPORTED = {*LIBRARIES.split(), *(f"pykraft.{name}" for name in f"{PACKAGES} {MODULES}".split())}
CODE = """
import sys, threading
from pykraft.cli.main import main
threading.Thread(target=lambda: (input(), print(*sys.modules, flush=True)), daemon=True).start()
main(sys.argv[1:])
"""


@pytest.mark.integration
def test_no_optional_module_is_imported_before_the_first_response(tmp_path):
    command = [sys.executable, "-c", CODE, "controller", "--listen", "127.0.0.1:0", "--data", tmp_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            address = HostPort.parse(json.loads(process.stdout.readline())["listener"])
            assert json.loads(process.stdout.readline())["event"] == "leader"
            with BlockingConnection(*address, "test", 60) as connection:
                assert connection.ask(ApiVersionsRequestData(), 0, ApiVersionsResponseData).error_code == 0
            print(file=process.stdin, flush=True)
            modules = set(process.stdout.readline().split())
        finally:
            process.kill()
    assert {name for name in modules if ".handlers." in name} == {"pykraft.server.handlers.api_versions"}
    assert modules & NOT_IMPORTED == set()
