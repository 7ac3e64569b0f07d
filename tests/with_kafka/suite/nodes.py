"""Runs all pykraft controllers and brokers for one JVM's tests, so that no test has to start Python itself.

The program prints its port. A client sends one JSON line, [function, node, arguments...], and gets the result or the
error.
"""

import json
import logging
import socketserver
import sys
import threading
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path

from pykraft.broker.broker import SimulatedBroker, running, server_of
from pykraft.broker.settings import check_settings
from pykraft.broker.state import SimulatedBrokerError
from pykraft.common.address import HostPort
from pykraft.config.errors import ConfigError
from pykraft.core.controller.configs.controller_config import SETTINGS, STANDARD_AUTHORIZER
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.log.checkpoint import CheckpointWriter, checkpoint_name, read_checkpoint
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.server.bootstrap import FORMATTED
from pykraft.testing import controller
from pykraft.testing.clusters.cluster_layout import is_of_listeners

DEADLINE_S = 60
SHUTDOWN_S = 5
OF_THE_PROCESS = ("node.id", "broker.id", "controller.", "zookeeper.")
"""Prefixes of the Java tests' settings that are dropped, as this module sets each node's id and connections."""
BUILDER = "principal.builder.class"
AS_MAPPING_RULES = {
    "kafka.api.SslEndToEndAuthorizationTest$TestPrincipalBuilder": (
        "RULE:^O=A server.CN=.*$/server/,RULE:^O=A .*.CN=super-user$/server/,DEFAULT"
    ),
}
"""Maps a Java test's TLS principal builder class to equivalent ssl.principal.mapping.rules. Principal builders for
PLAINTEXT run in PykraftBroker.java instead.
"""

log = logging.getLogger(__name__)
stacks, brokers = {}, {}


@cache
def _is_accepted(key, value):
    """Return whether to pass a Java test's setting on to pykraft. A refused one is dropped, and the log says why."""
    if key == "authorizer.class.name":  # A test's own class cannot run here; then everything is allowed.
        return value == STANDARD_AUTHORIZER
    try:
        check_settings({key: value}, warn=False)
    except ConfigError as error:
        log.info("%s", error)
        return False
    return not key.startswith(OF_THE_PROCESS)


def _fit_to_release(checkpoint, release):
    """Reduce a bootstrap checkpoint to its SCRAM credentials if `release` does not support its metadata.version.

    Most tests' checkpoints have the metadata.version and the features of the next release.
    """
    records = {each: decode_record(each).message for each in read_checkpoint(checkpoint)} if checkpoint.exists() else {}
    levels = {each.name: each.feature_level for each in records.values() if isinstance(each, FeatureLevelRecord)}
    if levels.get("metadata.version") in Release.from_text(release).metadata_versions:
        return
    checkpoint.unlink(missing_ok=True)
    if kept := [value for value, record in records.items() if isinstance(record, UserScramCredentialRecord)]:
        writer = CheckpointWriter(checkpoint.parent, FORMATTED, last_contained_timestamp_ms=0, timestamp_ms=0)
        writer.append(kept)
        writer.finish()
        checkpoint.with_name(checkpoint_name(FORMATTED)).rename(checkpoint)


def start_controller(node, node_id, cluster_id, release, directory, port, properties):
    own = {
        key.replace(".", "_"): each
        for key, each in properties.items()
        if key in SETTINGS and not is_of_listeners(key) and _is_accepted(key, each)
    }
    if BUILDER in properties:  # Those of the tests make a super user of whoever comes to the controller's listener.
        own["super_users"] = f"{own.get('super_users', '')};User:ANONYMOUS"
    _fit_to_release(Path(directory, "bootstrap.checkpoint"), release)
    stacks[node] = ExitStack()
    start = controller(
        release=release, node_id=node_id, cluster_id=cluster_id, data_directory=directory, port=port, **own
    )
    return HostPort.parse(stacks[node].enter_context(start).address).port


def start_broker(node, broker_id, cluster_id, release, controller_port, principals, properties):
    """Start a broker, or start it again, and return the ports of its listeners once it is unfenced."""
    if node in brokers:
        brokers[node][0].start()
    else:
        address = HostPort("127.0.0.1", controller_port)
        broker = SimulatedBroker(broker_id, cluster_id, address, release=release, advertised_host="localhost")
        own = {key: each for key, each in properties.items() if _is_accepted(key, each) and not key.endswith(BUILDER)}
        own["listeners"] = ",".join(f"{name}://:0" for name in principals)
        own.pop("advertised.listeners", None)
        if properties.get(BUILDER) in AS_MAPPING_RULES:
            own["ssl.principal.mapping.rules"] = AS_MAPPING_RULES[properties[BUILDER]]
        clients = broker.serve_clients({"broker.heartbeat.interval.ms": "250", **own})
        clients.listener.principals |= principals
        brokers[node], stacks[node] = (broker, clients), ExitStack()
        stacks[node].enter_context(running([broker]))
    brokers[node][0].wait_unfenced(DEADLINE_S)
    return {each.name: each.port for each in server_of(brokers[node][0]).state.endpoints()}


def expired_sessions(node):
    return brokers[node][1].listener.expired_sessions.total()


def stop_broker(node):
    broker, _ = brokers[node]
    try:
        broker.shut_down(SHUTDOWN_S)
    except SimulatedBrokerError:
        broker.kill()


def stop_controller(node):
    """Stop a controller, and discard the stopped brokers of its cluster."""
    cluster_id = node.partition("/")[0]
    for each in [key for key in list(brokers) if key.startswith(cluster_id) and not brokers[key][0].running]:
        del brokers[each]
        stacks.pop(each).close()
    stacks.pop(node).close()


def metadata_offset(node):
    return brokers[node][0].fetched_offset - 1


def replica(node, topic, index):
    """Return the state of a broker's replica for the Java tests, or None if the broker does not host it."""
    with suppress(ApiError):
        found = brokers[node][1].replicas.find(topic, index)
        return {
            "start": found.log.start_offset,
            "end": found.log.end_offset,
            "highWatermark": found.log.high_watermark,
            "leader": found.state.leader,
            "leaderEpoch": found.state.leader_epoch,
            "producers": [(key, each.epoch) for key, each in dict(found.log.producers.by_id).items()],
        }
    return None


FUNCTIONS = {
    each.__name__: each
    for each in (
        start_controller,
        stop_controller,
        start_broker,
        stop_broker,
        expired_sessions,
        metadata_offset,
        replica,
    )
}


class Call(socketserver.StreamRequestHandler):
    def handle(self):
        name, *arguments = json.loads(self.rfile.readline())
        try:
            result = {"result": FUNCTIONS[name](*arguments)}
        except Exception as error:
            log.exception("%s has failed", name)
            result = {"error": repr(error)}
        self.wfile.write(json.dumps(result).encode() + b"\n")


if __name__ == "__main__":
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s %(name)s %(message)s")
    log.setLevel(logging.INFO)
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Call) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        print(server.server_address[1], flush=True)  # noqa: T201 - the JVM reads it
        sys.stdin.read()  # Until the JVM ends.
