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
from tests.support.proxies import open_directly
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
import runpy, sys

class Finder:
    def find_spec(self, name, path, target):
        if name.partition(".")[0] not in sys.stdlib_module_names:
            print("imports", name, file=sys.stderr, flush=True)

def note_table(event, arguments):
    if event == "open" and str(arguments[0]).endswith(".tsv"):
        print("imports", arguments[0], file=sys.stderr, flush=True)

sys.meta_path.insert(0, Finder())
sys.addaudithook(note_table)
runpy.run_module(sys.argv.pop(1), run_name="__main__")
"""
NOTING = sys.executable, "-c", NOTING_IMPORTS
"""Runs the module that the next argument names, and prints each module and table that it loads."""
WITHOUT_EXTRAS = """
import sys
sys.modules |= dict.fromkeys("cryptography gssapi jwt prometheus_client puresasl pyarrow rich shtab trustme".split())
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
            command = [*NOTING, "pykraft", "migration", *words, plan, "--approve", "never"]
            done = subprocess.run(command, capture_output=True, text=True, timeout=3 * DEADLINE_S)
            before, _, after = done.stderr.partition("step 1 of")
            assert (done.returncode, "imports kazoo" in before) == (0, True), done.stderr
            assert re.findall("imports .*", after) == []


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["plain", "with a page", "launched", "without extras"])
def test_a_controller_with_zookeeper_imports_nothing_once_it_is_ready(tmp_path, kind):
    async def migrate(ready):
        address = HostPort.parse(ready["listener"])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(SimulatedBroker(1, ready["cluster_id"], address, kind="zookeeper").serve)
            await trio.to_thread.run_sync(create_a_topic_in_dual_write, ready["listener"])
            if "ui" in ready:
                zookeeper.delete("/brokers/ids/1")  # Its data is no registration, at which the status would stop.
                await trio.to_thread.run_sync(until, lambda: '"stages"' in migration_page(ready["ui"]))
            nursery.cancel_scope.cancel()

    def migration_page(link):
        with open_directly(f"{link}view?tab=migration", timeout=DEADLINE_S) as response:
            return response.read().decode()

    def create_a_topic_in_dual_write(listener):
        request = CreateTopicsRequestData([CreatableTopic("later", 1, 1)], 1000 * DEADLINE_S)
        until(
            lambda: send_request(listener, request, 7).topics[0].error_code == 0, "a new topic", deadline_s=DEADLINE_S
        )
        zookeeper.wait(lambda tree: "later" in tree.get_children("/brokers/topics"), DEADLINE_S)

    zookeeper = small_zookeeper([1])
    words = "--zookeeper", zookeeper.address, "--listen", "127.0.0.1:0", "--node-id", 3000, "--data", tmp_path
    words += "--override", "authorizer.class.name="
    words += ("--ui", "127.0.0.1:0") if kind == "with a page" else ()
    program = "pykraft", "controller"
    if kind == "launched":
        program = "pykraft.cli.launched", "3.9.1"
        cluster_id = json.loads(zookeeper.get("/cluster/id"))["id"]
        (tmp_path / "meta.properties").write_text(f"version=1\nnode.id=3000\ncluster.id={cluster_id}\n")
    code = (WITHOUT_EXTRAS if kind == "without extras" else "") + NOTING_IMPORTS
    with started(*program, *words, program=[sys.executable, "-c", code]) as controller:
        print(file=controller.process.stdin, flush=True)  # For the launcher, this ends the JVM's system properties.
        ready, before = controller.ready, controller.stderr
        trio.run(migrate, ready)
        controller.process.terminate()
        controller.process.wait(DEADLINE_S)  # The end of stdin would kill a launched controller.
    assert ("imports kazoo" in before, "imports gssapi" in before) == (True, False)
    assert re.findall("imports .*", controller.stderr.removeprefix(before)) == []


@pytest.mark.integration
def test_the_table_of_configs_is_read_only_with_its_module(tmp_path):
    (tmp_path / "ask.py").write_text("""
import sys
from pykraft.core.controller.configs.release_definitions import Release, definitions
print("asks", file=sys.stderr)
assert definitions("topic", Release(3, 6))
""")
    done = subprocess.run([*NOTING, "ask"], cwd=tmp_path, capture_output=True, text=True, check=True)
    before, _, after = done.stderr.partition("asks\n")
    assert (".tsv" in before, after) == (True, "")
