"""Feeds synthetic requests to the chaos traffic recorder, with a fake clock and no sockets."""

from types import SimpleNamespace

from pykraft.broker.network.connection import Exchange
from pykraft.broker.storage.record_batch import encode_batch, stamped, with_crc
from pykraft.chaos.catch_up import CatchUp, Phase
from pykraft.chaos.causes import Cause
from pykraft.chaos.consumers import Fetched
from pykraft.chaos.recorder import Recorder
from pykraft.core.image.model import TopicPartition
from pykraft.core.log.batch import HEADER_SIZE, read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import encode_request, encode_response
from pykraft.protocol.messages.produce_response import (
    PartitionProduceResponse,
    ProduceResponseData,
    TopicProduceResponse,
)
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.testing.clusters.chaos.injector import InjectedFault
from tests.chaos.wire import produce_request_of

ID = b"i" * 16
NAME, KEY = ("t", 0), TopicPartition(ID, 0)
IMAGE = SimpleNamespace(
    topics_by_name={"t": SimpleNamespace(name="t", id=ID), "orders": SimpleNamespace(name="orders", id=b"o" * 16)}
)
BROKER = SimpleNamespace(broker_id=1, image=IMAGE)
SILENCE = "no response"


class Leader(list):
    """A fake of both a leader partition and its log: a list of batches with one record each."""

    start_offset = size_bytes = 0
    end_offset = high_watermark = last_stable_offset = property(len)
    log = property(lambda self: self)
    state, config = SimpleNamespace(replicas=[1, 2, 3]), SimpleNamespace(min_insync_replicas=2)

    def batches(self, offset, end_offset):
        return self[offset:end_offset]

    def aborted_transactions(self, *_):
        return iter(())

    def count_records(self, offset, end_offset):
        return sum(read_header(each).record_count for each in self[offset:end_offset])


class Wire:
    def __init__(self, monkeypatch, written=None):
        self.now_s, self.leaders, self.port = 1000.0, [Leader(), Leader()], 1
        clock = SimpleNamespace(time=lambda: self.now_s, monotonic=lambda: self.now_s)
        monkeypatch.setattr("pykraft.chaos.recorder.real_time", clock)
        self.recorder = Recorder(lambda key: self.leaders[key.partition] if key.topic_id == ID else None, written)
        self.ledger = self.recorder.ledger

    def exchange(self, request, response, client="p", version=1):
        self.now_s += 0.01
        frames = encode_request(RequestHeaderData(request.API_KEY, version, 1, client), request), None
        if response is not None:
            frames = frames[0], encode_response(request.API_KEY, version, 1, response)
        self.recorder(Exchange(BROKER, f"{client}:{self.port}", self.now_s - 0.005, *frames, False))

    def send(
        self, value, error=None, *, stores=None, at=None, to=0, sequence=None, epoch=0, age_s=0, acks=-1, client="p"
    ):
        """Record a Produce request for `value` to partition `to`, with a new timestamp, and any response to it.

        With `at`, the response reports that offset, as for a deduplicated retry. By default, the record is stored only
        if neither `error` nor `at` is given.
        """
        request, log = produce_request_of([b""], partition=to, acks=acks), self.leaders[to]
        batch = encode_batch([(None, str(value).encode())], int((self.now_s - age_s) * 1000))
        if sequence is not None:
            header = read_header(batch)._replace(
                producer_id=sequence[0], producer_epoch=epoch, base_sequence=sequence[1]
            )
            batch = with_crc(header, batch[HEADER_SIZE:])
        request.topic_data[0].partition_data[0].records = batch
        code = ErrorCode.NONE if error in (None, SILENCE) else ErrorCode[error]
        result = PartitionProduceResponse(to, code, len(log) if at is None else at)
        if (error, at) == (None, None) if stores is None else stores:
            log.append(stamped(batch, len(log), 0))
        response = ProduceResponseData([TopicProduceResponse(name="t", partition_responses=[result])])
        self.exchange(request, None if error == SILENCE or not acks else response, client, 9)

    def fill(self, count):
        for _ in range(count):
            self.send(len(self.leaders[0]))

    def fetch(self, start, end, client="c"):
        fetched = Fetched(client, 1, self.now_s, start, [*map(read_header, self.leaders[0][start:end])], 0, self.now_s)
        self.ledger.consumers.on_fetch(NAME, self.recorder.bounds(KEY), fetched)

    def commit(self, *offsets, group="g"):
        self.ledger.consumers.on_join("c", group, ["t"], 1, self.now_s)
        for each in offsets:
            self.ledger.consumers.on_commit(NAME, self.recorder.bounds(KEY), "c", group, each, self.now_s)

    def writes(self):
        self.recorder.close({"t": ID})
        return list(self.ledger.evidence())

    def stalls(self, meanwhile=lambda: None, stored=(), input_topic="t", is_output_complete=False):
        clients = self.clients = CatchUp(self.ledger, self.now_s + 0.001, 60, 0, input_topic)
        self.recorder.follow_bounds({"t": ID})
        while clients.advance(self.now_s, {"t": ID}, dict(stored), self.recorder.count_from) is not Phase.DECIDED:
            self.now_s += 20
            meanwhile()
            self.recorder.follow_bounds({"t": ID})
        self.recorder.read_contents()
        return list(clients.evidence(is_output_complete=is_output_complete))


def injected(fault, note=None, began_s=999):
    found = InjectedFault(1, fault, None)
    found.began_ms, found.note, found.description = began_s * 1000, note, fault.describe("broker 1")
    return Cause.of(found)
