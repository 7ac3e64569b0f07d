"""Tests the cost of a Fetch from a metadata log replay, and the replay's `wait_for` option.

`wait_for` must wait until a broker has finished starting, and a timeout must report its real cause.
"""

import shutil
import socket
import struct
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from pykraft import open_log
from pykraft.common.address import HostPort
from pykraft.conformance.endpoint.messages import message
from pykraft.core.log.batch import encode_batch
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.journal import secrets
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.api import api_name, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.uuids import METADATA_TOPIC_ID
from pykraft.testing import WaitTimeoutError, replay, simulated_brokers
from pykraft.toolkit.log.timeline.history import SubjectError
from pykraft.toolkit.replay import timeouts
from pykraft.transport import BlockingConnection
from tests.toolkit.log.following import WAIT_S
from tests.toolkit.log.logs import Log, config, topic
from tests.toolkit.log.samples import DATA

pytestmark = pytest.mark.integration
INCIDENT = DATA / "incident/follower"


@contextmanager
def reader(r, client_id="reader", software="reader"):
    """Connect to the metadata log replay `r`, and yield a function that sends a request and returns the response."""
    with BlockingConnection(*HostPort.parse(r.address), client_id, WAIT_S) as connection:

        def send(key, version, **fields):
            return connection.ask(message(key, **fields), version, response_class(key))

        send(K.API_VERSIONS, 3, client_software_name=software, client_software_version="3.9.1")
        yield send


def fetch(send, offset):
    epoch = open_log(INCIDENT).image().epoch
    partition = {"current_leader_epoch": epoch, "fetch_offset": offset, "last_fetched_epoch": epoch}
    topics = [{"topic_id": METADATA_TOPIC_ID, "partitions": [partition]}]
    return send(K.FETCH, 13, replica_id=11, max_bytes=8 << 20, topics=topics).responses[0].partitions[0].records


def test_an_api_versions_request_of_a_newer_client_gets_unsupported_version():
    request = struct.pack(">hhihb", K.API_VERSIONS, 99, 1, -1, 0)
    with replay(INCIDENT) as r, socket.create_connection(HostPort.parse(r.address), WAIT_S) as connection:
        connection.sendall(len(request).to_bytes(4) + request)
        with connection.makefile("rb") as response:
            _size, correlation_id, error_code = struct.unpack(">iih", response.read(10))
    assert (correlation_id, error_code) == (1, ErrorCode.UNSUPPORTED_VERSION)


@pytest.mark.parametrize(
    ("software", "kibibytes"), [("apache-kafka-java", range(120, 129)), ("kgo", range(1400, 1500))]
)
def test_only_kafkas_fetch_is_kept_short_and_the_journal_redacts_it_without_decoding_every_batch(
    tmp_path, software, kibibytes
):
    directory = shutil.copytree(INCIDENT, tmp_path / "log")
    image = open_log(directory).image()
    secret = encode_record(ConfigRecord(4, "11", "ssl.key.password", "open sesame"), 0)
    with max(directory.rglob("*.log")).open("ab") as file:
        for number, value in enumerate([NO_OP_VALUE] * 700 + [secret] + [NO_OP_VALUE] * 20_000, 1):
            place = {"base_offset": image.offset + number, "timestamp_ms": 1_798_272_755_000 + 500 * number}
            file.write(encode_batch([value], leader_epoch=image.epoch, **place))
    with replay(directory, serve_secrets=True) as r, reader(r, "raft-client-11", software) as send:
        r.advance()
        with patch.object(secrets, "decode_batch", wraps=secrets.decode_batch) as decode:
            records = fetch(send, image.offset + 1)
        [kept] = r.requests("Fetch")
    assert len(records) // 1024 in kibibytes
    assert decode.call_count < 10
    assert (b"open sesame" in records, b"open sesame" in kept.answer) == (True, False)


def test_a_replay_step_waits_until_a_kafka_broker_has_registered_and_finished_starting():
    def assert_waits(reason):
        with pytest.raises(WaitTimeoutError, match=reason):
            r.advance(r.offset, wait_for=11, timeout_s=0.05)

    with replay(INCIDENT, start=400) as r, reader(r, "raft-client-11", "apache-kafka-java") as send:
        fetch(send, r.offset + 1)
        assert_waits("has not registered")
        send(K.BROKER_REGISTRATION, 0, broker_id=11, cluster_id=r.cluster_id)
        send(K.BROKER_HEARTBEAT, 0, broker_id=11, current_metadata_offset=r.offset, want_fence=True)
        assert_waits("has not finished starting")
        send(K.BROKER_HEARTBEAT, 0, broker_id=11, current_metadata_offset=r.offset, want_fence=False)
        assert r.advance(r.offset, wait_for=11, timeout_s=WAIT_S) == []


@pytest.mark.parametrize(("client_id", "software"), [("raft-client-11", "kgo"), ("11", "apache-kafka-java")])
def test_a_replay_treats_a_client_other_than_a_kafka_broker_as_caught_up_after_one_fetch(client_id, software):
    with replay(INCIDENT, start=400) as r, reader(r, client_id, software) as send:
        r.broker_properties(11)
        fetch(send, r.offset + 1)
        assert r.advance(r.offset, wait_for=11, timeout_s=WAIT_S) == []


@pytest.mark.parametrize(("api", "action"), [("Fetch", "hold"), ("BrokerHeartbeat", "hold"), ("Fetch", "drop")])
def test_a_replay_step_timeout_names_the_broker_requests_that_timed_out(monkeypatch, api, action):
    monkeypatch.setattr(timeouts, "SILENCE_S", 1)
    monkeypatch.setattr(timeouts, "REQUEST_TIMEOUT_S", 0.1)
    with replay(INCIDENT) as r, simulated_brokers(r, [99]):
        r.step(wait_for=99, timeout_s=WAIT_S)
        rule = r.on(api, times=None, **{action: True})
        rule.wait(WAIT_S)
        with pytest.raises(WaitTimeoutError, match=f"its {api} requests have timed out") as raised:
            r.step(wait_for=99, timeout_s=1.5)
        rule.remove()
    assert "Controller" not in str(raised.value)


@pytest.mark.parametrize(
    ("key", "fields"),
    [(K.FETCH_SNAPSHOT, {"replica_id": 11, "topics": []}), (K.BROKER_REGISTRATION, {"broker_id": 11})],
)
def test_a_replays_timeout_error_mentions_a_slow_fetch_snapshot_or_registration_request(monkeypatch, key, fields):
    monkeypatch.setattr(timeouts, "REQUEST_TIMEOUT_S", 0.1)
    with replay(INCIDENT, start=400) as r, reader(r, "raft-client-11", "apache-kafka-java") as send:
        if key is K.BROKER_REGISTRATION:
            fetch(send, r.offset + 1)
        r.on(api_name(key), delay_s=0.2)
        send(key, 0, cluster_id=r.cluster_id, **fields)
        with pytest.raises(WaitTimeoutError, match=f"its {api_name(key)} requests have timed out. That says nothing"):
            r.advance(r.offset, wait_for=11, timeout_s=0.05)


@pytest.mark.parametrize("partition", [99, "7", "orders-7"])
def test_advancing_to_a_partition_that_the_topic_never_has_fails_and_releases_nothing(partition):
    with replay(INCIDENT) as r:
        with pytest.raises(SubjectError, match=f"no partition {partition!r}"):
            r.advance(topic="orders", partition=partition)
        assert r.read(lambda image: "orders" not in image.topics_by_name)
        r.advance(topic="orders", partition=7)
        assert r.read(lambda image: "orders" in image.topics_by_name)


def test_advancing_to_a_topics_config_with_a_partition_that_the_topic_lacks_is_an_error(tmp_path):
    log = Log(tmp_path)
    log.add(*topic("orders", [1]))
    changed = log.add(config(2, "orders", "retention.ms", "5"))
    with replay(tmp_path) as r:
        with pytest.raises(SubjectError, match="no partition 1"):
            r.advance(topic="orders", partition=1, config="retention.ms")
        r.advance(topic="orders", partition=0, config="retention.ms")
        assert r.offset == changed


def test_advancing_to_a_config_of_a_broker_that_is_not_in_the_log_stops_at_the_cluster_wide_config(tmp_path):
    directory = shutil.copytree(INCIDENT, tmp_path / "log")
    image = open_log(directory).image()
    with max(directory.rglob("*.log")).open("ab") as file:
        for offset, key in enumerate(["log.cleaner.threads", "num.io.threads"], image.offset + 1):
            value = encode_record(ConfigRecord(4, "", key, "4"), 0)
            file.write(encode_batch([value], leader_epoch=image.epoch, base_offset=offset, timestamp_ms=0))
    with replay(directory) as r:
        with pytest.raises(SubjectError, match="no broker 99"):
            r.advance(broker=99)
        r.advance(broker=99, config="log.cleaner.threads")
        assert r.offset == image.offset + 1
