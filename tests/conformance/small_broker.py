"""The least that takes a broker through its start, with a planted mistake: `small_broker.py PROPERTIES [MISTAKE]`.

MISTAKE is a key of MISTAKES, or a Python file that defines `Mistaken`, a subclass of `SmallBroker`:

    class Mistaken(SmallBroker):
        def heartbeat(self):
            return replace(super().heartbeat(), broker_epoch=0)

The file can use the names of this module. `pykraft conformance broker -- python small_broker.py {properties} FILE`
tests it. The broker serves clients only ApiVersions, and passes B-REG-01 and B-HB-05.
"""

import runpy
import socket
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from uuid import uuid4

from msgspec.structs import replace

from pykraft.common.address import HostPort
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.log.batch import iter_headers
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.protocol.frame import decode_request_header, decode_response, encode_request, encode_response
from pykraft.protocol.messages import broker_registration_request as registration
from pykraft.protocol.messages import fetch_request as fetch
from pykraft.protocol.messages import fetch_snapshot_request as snapshot
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.uuids import METADATA_TOPIC_ID

PAUSE_S = 0.1


class SmallBroker:
    """A broker of Kafka 3.9. The methods `registration`, `fetch`, `fetch_snapshot` and `heartbeat` build requests."""

    def __init__(self, properties):
        self.id = int(properties["node.id"])
        self.controller = HostPort.parse(properties["controller.quorum.voters"].rpartition("@")[2])
        self.port = int(properties["listeners"].rpartition(":")[2])
        self.directories = [read_meta_properties(Path(each)) for each in properties["log.dirs"].split(",")]
        self.cluster_id, self.incarnation_id = self.directories[0].cluster_id, uuid4().bytes
        self.versions = {1: 13, 59: 0, 62: 2, 63: 0}
        self.broker_epoch, self.leader_epoch, self.offset, self.last_epoch = None, 0, 0, 0
        self.wants_fence = self.is_fenced = True
        self._connections = threading.local()

    def run(self):
        threading.Thread(target=self.repeat, args=[self.follow_log], daemon=True).start()
        self.repeat(self.register, until=lambda: self.broker_epoch is not None)
        self.repeat(self.send_heartbeat, until=lambda: not self.is_fenced)
        threading.Thread(target=self.serve_clients, daemon=True).start()
        self.repeat(self.send_heartbeat)

    def repeat(self, action, until=lambda: False):
        while not until():
            try:
                action()
            except OSError:
                self._connections.own = None
            time.sleep(PAUSE_S)

    def encode(self, request):
        return encode_request(RequestHeaderData(request.API_KEY, self.versions[request.API_KEY], 1, "small"), request)

    def ask(self, request):
        if getattr(self._connections, "own", None) is None:
            self._connections.own = socket.create_connection(self.controller, timeout=2)
        write_frame(self._connections.own, self.encode(request))
        return decode_response(read_frame(self._connections.own), request.API_KEY, self.versions[request.API_KEY]).body

    def registration(self):
        return registration.BrokerRegistrationRequestData(
            broker_id=self.id,
            cluster_id=self.cluster_id,
            incarnation_id=self.incarnation_id,
            listeners=[registration.Listener("PLAINTEXT", "127.0.0.1", self.port, 0)],
            features=[registration.Feature("metadata.version", 1, 21)],
            rack=None,
            log_dirs=[each.directory_id for each in self.directories if each.directory_id],
        )

    def register(self):
        if not (response := self.ask(self.registration())).error_code:
            self.broker_epoch = response.broker_epoch

    def fetch(self, **fields):
        own = {"current_leader_epoch": self.leader_epoch, "fetch_offset": self.offset}
        partition = fetch.FetchPartition(**own | {"last_fetched_epoch": self.last_epoch} | fields)
        topic = fetch.FetchTopic(topic_id=METADATA_TOPIC_ID, partitions=[replace(partition, partition_max_bytes=10**6)])
        return fetch.FetchRequestData(cluster_id=self.cluster_id, replica_id=self.id, max_wait_ms=100, topics=[topic])

    def follow_log(self):
        for topic in self.ask(self.fetch()).responses:
            (partition,) = topic.partitions
            self.leader_epoch = max(self.leader_epoch, partition.current_leader.leader_epoch)
            if partition.snapshot_id.epoch >= 0:
                self.load_snapshot(partition.snapshot_id)
            for _, header in iter_headers(partition.records or b""):
                self.offset, self.last_epoch = header.next_offset, header.leader_epoch

    def fetch_snapshot(self, named, position):
        id_ = snapshot.SnapshotId(named.end_offset, named.epoch)
        topic = snapshot.TopicSnapshot(
            "__cluster_metadata", [snapshot.PartitionSnapshot(0, self.leader_epoch, id_, position)]
        )
        return snapshot.FetchSnapshotRequestData(self.cluster_id, self.id, 100, [topic])

    def load_snapshot(self, named):
        position, size = 0, 1
        while position < size:
            response = self.ask(self.fetch_snapshot(named, position))
            if response.error_code or (partition := response.topics[0].partitions[0]).error_code:
                return
            position, size = partition.position + len(partition.unaligned_records), partition.size
        self.offset, self.last_epoch = named.end_offset, named.epoch

    def heartbeat(self):
        return BrokerHeartbeatRequestData(self.id, self.broker_epoch, self.offset - 1, self.wants_fence)

    def has_recovered(self):
        return True

    def send_heartbeat(self):
        response = self.ask(self.heartbeat())
        if not response.error_code and response.is_caught_up and self.has_recovered():
            self.wants_fence, self.is_fenced = False, response.is_fenced

    def serve_clients(self):
        with socket.create_server(("127.0.0.1", self.port)) as listener:
            while True:
                threading.Thread(target=self.serve_client, args=[listener.accept()[0]], daemon=True).start()

    def serve_client(self, connection):
        with connection, suppress(OSError):
            while (header := decode_request_header(read_frame(connection))[0]).request_api_key == 18:
                response = ApiVersionsResponseData(api_keys=[ApiVersion(18, 0, 4)])
                write_frame(
                    connection, encode_response(18, header.request_api_version, header.correlation_id, response)
                )


def write_frame(connection, frame):
    connection.sendall(len(frame).to_bytes(4) + frame)


def read_frame(connection):
    def read(size):
        data = b""
        while len(data) < size:
            if not (more := connection.recv(size - len(data))):
                raise ConnectionResetError
            data += more
        return data

    return read(int.from_bytes(read(4)))


def instead(**methods):
    """Return a broker that has these methods instead of its own."""
    return type("Mistaken", (SmallBroker,), methods)


def sending(request, **fields):
    """Return a broker whose method `request` builds a request with these fields."""
    return instead(**{request: lambda self: replace(getattr(SmallBroker, request)(self), **fields)})


def fetching(**fields):
    return instead(fetch=lambda self: SmallBroker.fetch(self, **fields))


def without_header_tags(self, request):
    frame = SmallBroker.encode(self, request)
    return frame[:15] + frame[16:]


def gives_up(self):
    with suppress(OSError):
        SmallBroker.register(self)
    time.sleep(3600)


def forgets_the_snapshot(self, named):
    SmallBroker.load_snapshot(self, named)
    self.offset = self.last_epoch = 0


def in_one_piece(self, named, position):
    return replace(SmallBroker.fetch_snapshot(self, named, position), max_bytes=10**6)


def with_zero_topic_id(self):
    request = SmallBroker.fetch(self)
    return replace(request, topics=[replace(request.topics[0], topic_id=bytes(16))])


def stays_at_the_snapshot(self):
    if self.offset:
        self.ask(self.fetch())
    else:
        SmallBroker.follow_log(self)


def after(seconds, method):
    return lambda self: (time.sleep(seconds), method(self))


def recovering_for(seconds):
    return instead(
        has_recovered=lambda self: time.monotonic() - vars(self).setdefault("since_s", time.monotonic()) > seconds
    )


MISTAKES = {
    # These are no mistakes.
    "none": SmallBroker,
    "starts-after-8-s": instead(run=after(8, SmallBroker.run)),
    "starts-after-120-s": instead(run=after(120, SmallBroker.run)),
    "recovers-for-8-s": recovering_for(8),
    # These are.
    "silent": instead(run=lambda _: time.sleep(3600)),
    "no-header-tags": instead(encode=without_header_tags),
    "no-metadata-version": sending("registration", features=[]),
    "no-log-dirs": sending("registration", log_dirs=[]),
    "other-cluster-id": sending("registration", cluster_id="another"),
    "other-broker-id": sending("registration", broker_id=1),
    "registers-once": instead(register=gives_up),
    "no-fetch": instead(follow_log=lambda _: None),
    "zero-topic-id": instead(fetch=with_zero_topic_id),
    "no-last-fetched-epoch": fetching(last_fetched_epoch=-1),
    "leader-epoch-0": fetching(current_leader_epoch=0),
    "last-fetched-epoch-0": fetching(last_fetched_epoch=0),
    "same-fetch-offset": instead(follow_log=stays_at_the_snapshot),
    "no-fetch-snapshot": instead(load_snapshot=lambda _self, _named: None),
    "forgets-the-snapshot": instead(load_snapshot=forgets_the_snapshot),
    "forgets-a-whole-snapshot": instead(load_snapshot=forgets_the_snapshot, fetch_snapshot=in_one_piece),
    "snapshot-position-0": instead(fetch_snapshot=lambda self, named, _: SmallBroker.fetch_snapshot(self, named, 0)),
    "no-broker-epoch": sending("heartbeat", broker_epoch=-1),
    "no-metadata-offset": sending("heartbeat", current_metadata_offset=0),
    "wants-shut-down": sending("heartbeat", want_shut_down=True),
    "wants-fence": sending("heartbeat", want_fence=True),
    "no-listener": instead(serve_clients=lambda _: None),
    "mute-listener": instead(serve_client=lambda _self, _connection: time.sleep(3600)),
}

if __name__ == "__main__":
    name = sys.argv[2] if len(sys.argv) > 2 else "none"
    kind = MISTAKES[name] if name in MISTAKES else runpy.run_path(name, globals())["Mistaken"]
    kind(KafkaConfig.read(Path(sys.argv[1]))).run()
