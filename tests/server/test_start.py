"""What a process of pykraft's own imports, and when."""

import json
import re
import subprocess
import sys

import pytest
import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.common.address import HostPort
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.testing import kafka_migration, small_zookeeper
from pykraft.testing.migration.handle import stages_of
from pykraft.transport import BlockingConnection
from tests.support import operating
from tests.support.command import DEADLINE_S, started
from tests.support.raw_request import send_request
from tests.support.waiting import until

LIBRARIES = "asyncio cryptography email h11 http jwt kazoo multiprocessing prometheus_client ssl"
PACKAGES = "broker chaos conformance core.migration faults lab rehearsal simulator testing toolkit zookeeper"
MODULES = "server.gated_node server.http server.metrics server.migration"
NOT_IMPORTED = {*LIBRARIES.split(), *(f"pykraft.{name}" for name in f"{PACKAGES} {MODULES}".split())}
CODE = """
import sys, threading
from pykraft.__main__ import main
threading.Thread(target=lambda: [print(*sys.modules, flush=True) for _ in sys.stdin], daemon=True).start()
main()
"""
NOTING_IMPORTS = """
import sys
from pykraft.__main__ import main

class Finder:
    def find_spec(self, name, path, target):
        if name.partition(".")[0] not in sys.stdlib_module_names:
            print("imports", name, file=sys.stderr, flush=True)

sys.meta_path.insert(0, Finder())
sys.exit(main())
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


@pytest.mark.integration
def test_a_migration_and_a_rollback_import_nothing_after_their_first_step(tmp_path):
    """An upgrade of the package would otherwise give them modules of another release."""
    with kafka_migration(tmp_path, simulated=True) as m, operating.operated(stages_of(m).nodes.operate) as operator:
        nodes, plan = stages_of(m).nodes.plan, stages_of(m).nodes.directory / "own.toml"
        brokers, controllers = nodes.brokers, nodes.controllers
        lines = [
            f'zookeeper = "{m.zookeeper.address}"',
            "settle_s = 0",
            "[brokers]",
            operating.nodes(operator, brokers.properties, operating.BROKER, *brokers.hosts),
            "[controllers]",
            operating.nodes(operator, controllers.properties, operating.CONTROLLER, *controllers.hosts),
        ]
        plan.write_text("\n".join(lines))
        for words in ["run", "--until", "kraft-brokers"], ["rollback"]:
            command = [sys.executable, "-c", NOTING_IMPORTS, "migration", *words, plan, "--approve", "never"]
            done = subprocess.run(command, capture_output=True, text=True, timeout=3 * DEADLINE_S)
            before, _, after = done.stderr.partition("step 1 of")
            assert (done.returncode, "imports kazoo" in before) == (0, True), done.stderr
            assert re.findall("imports .*", after) == []


@pytest.mark.integration
def test_a_controller_with_zookeeper_imports_nothing_once_it_is_ready(tmp_path):
    async def migrate(ready):
        address = HostPort.parse(ready["listener"])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(SimulatedBroker(1, ready["cluster_id"], address, kind="zookeeper").serve)
            await trio.to_thread.run_sync(create_a_topic_in_dual_write, ready["listener"])
            nursery.cancel_scope.cancel()

    def create_a_topic_in_dual_write(listener):
        request = CreateTopicsRequestData([CreatableTopic("later", 1, 1)], 1000 * DEADLINE_S)
        until(
            lambda: send_request(listener, request, 7).topics[0].error_code == 0, "a new topic", deadline_s=DEADLINE_S
        )
        zookeeper.wait(lambda tree: "later" in tree.get_children("/brokers/topics"), DEADLINE_S)

    zookeeper = small_zookeeper([1])
    words = "--zookeeper", zookeeper.address, "--listen", "127.0.0.1:0", "--node-id", 3000, "--data", tmp_path
    words += "--override", "authorizer.class.name="
    with started("controller", *words, program=[sys.executable, "-c", NOTING_IMPORTS]) as controller:
        ready, before = controller.ready, controller.stderr
        trio.run(migrate, ready)
    assert "imports kazoo" in before
    assert re.findall("imports .*", controller.stderr.removeprefix(before)) == []
