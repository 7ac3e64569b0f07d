"""A common interface for starting, killing and polling a Kafka or pykraft controller node.

`poll(offset)` makes the migration driver retry without its backoff, so that tests need no fixed sleeps. It returns the
driver's state, EXITED, NO_DRIVER, or BUSY while the node has not processed the log up to `offset`.
"""

from contextlib import suppress
from pathlib import Path

import trio

from pykraft.core.migration.events import Poll
from pykraft.lab import releases
from pykraft.lab.configs import LISTENER_MAP, properties_text
from pykraft.lab.jvm import jvm_command
from pykraft.lab.ports import HOST
from pykraft.lab.process import JsonProcess
from pykraft.testing import ControllerError
from pykraft.testing.controllers.controller_handle import Controller, thread_of
from pykraft.testing.controllers.start import node_of
from pykraft.zookeeper.fake.small_cluster import CLUSTER_ID
from tests.server.channels import is_sending

TIMEOUT_S = 60
BUSY = "busy"
EXITED = "exited"
NO_DRIVER = "no driver"


def start_host(lab):
    """Start the JVM for Kafka's controllers."""
    directory = lab.folder / "host"
    source = Path(__file__).with_name("ControllerHost.java")
    command = jvm_command(lab.version, directory, str(source), [], heap_mb=1024, log_target="System.err")
    host = JsonProcess("host", command, directory)
    lab.own(host)
    return host.start()


class KafkaNode:
    def __init__(self, host, node_id, port, directory, zookeeper, settings):
        self._host = host
        self._file = directory.with_suffix(".properties")
        properties = {
            "process.roles": "controller",
            "node.id": node_id,
            "log.dirs": directory,
            "listeners": f"CONTROLLER://{HOST}:{port}",
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "PLAINTEXT",
            "listener.security.protocol.map": LISTENER_MAP,
            "controller.quorum.append.linger.ms": 0,
            "zookeeper.connect": zookeeper,
            "zookeeper.metadata.migration.enable": zookeeper and "true",
        }
        self._file.write_text(properties_text(properties | settings))
        self._call("start", cluster_id=CLUSTER_ID)

    def kill(self):
        self._call("kill")

    def poll(self, offset):
        return self._call("poll", offset=offset)

    def _call(self, action, **arguments):
        self._host.events.clear()
        self._host.send({"action": action, "file": str(self._file), **arguments})
        return self._host.wait_event(bool, f"responded to {action}", TIMEOUT_S)["result"]


class PykraftNode:
    """A pykraft controller in a thread. The name of each Kafka problem that it reports is appended to `told`."""

    def __init__(self, version, like_kafka, told, node_id, port, directory, zookeeper, settings):
        def note(event, **fields):
            if event == "kafka_problem_avoided":
                told.append(fields["problem"])

        release = releases.metadata_version([version])
        node = node_of(directory, release, node_id, CLUSTER_ID, HOST, port, zookeeper, None, like_kafka, **settings)
        self._thread = thread_of(Controller(*node, emit=note))
        self._thread.launch()

    def kill(self):
        self._thread.kill()

    def poll(self, offset):
        async def poll(node):
            if node.migration is None:
                return NO_DRIVER
            runner = node.migration.runner
            if node.services.quorum.epoch != runner.driver.leadership.kraft_controller_epoch:
                return BUSY
            is_behind = node.writer.is_active and await node.writer.read(lambda image: image.offset < offset)
            await runner._deliver(Poll())
            while runner.driver._job is not None:  # noqa: ASYNC110 - the end of a job is no event
                await trio.sleep(0.001)
            is_busy = is_behind or runner.is_writing or is_sending(node.migration.channels)
            return BUSY if is_busy else runner.driver.state.name

        with suppress(ControllerError):
            return self._thread.call(poll)
        return BUSY if self._thread.is_running else EXITED
